/** Icons of the console: lines of 16 by 16, in the colour of the text beside them. */
import type { JSX } from 'preact';

const SHAPES = {
  overview: (
    <>
      <path d="M2.2 10.8a6 6 0 1 1 11.6 0M8 9.4l2.6-3.2" />
      <circle cx="8" cy="9.6" r=".9" />
    </>
  ),
  activity: <path d="M1.8 8.4h2.8L6.4 3.6l3 9 1.7-4.2h3.1" />,
  keys: (
    <>
      <circle cx="5" cy="11" r="2.6" />
      <path d="m6.9 9.1 6-6M10.4 5.6l2 2" />
    </>
  ),
  locks: (
    <>
      <rect x="3" y="7" width="10" height="6.5" rx="1.6" />
      <path d="M5.2 7V5.2a2.8 2.8 0 0 1 5.6 0V7" />
    </>
  ),
  unlocked: (
    <>
      <rect x="3" y="7" width="10" height="6.5" rx="1.6" />
      <path d="M5.2 7V5a2.8 2.8 0 0 1 5.4-1" />
    </>
  ),
  signOut: <path d="M6.5 2.5h-3v11h3M10.5 5l3 3-3 3M13.5 8h-7" />,
  elections: <path d="M4 14V2.5M4 3h8.2l-2 2.8 2 2.8H4" />,
  leases: (
    <path d="M4.5 2h7M4.5 14h7M5.2 2c0 3.4 5.6 4.4 5.6 6s-5.6 2.6-5.6 6M10.8 2c0 3.4-5.6 4.4-5.6 6s5.6 2.6 5.6 6" />
  ),
  services: (
    <>
      <rect x="2.3" y="2.3" width="4.7" height="4.7" rx="1.2" />
      <rect x="9" y="2.3" width="4.7" height="4.7" rx="1.2" />
      <rect x="2.3" y="9" width="4.7" height="4.7" rx="1.2" />
      <rect x="9" y="9" width="4.7" height="4.7" rx="1.2" />
    </>
  ),
  usage: <path d="M2.5 3.5h11M2.5 8h7M2.5 12.5h3.5" />,
  shards: <path d="M2.5 4h11M2.5 8h11M2.5 12h11M6 2.5v11M10.2 2.5v11" />,
  flows: (
    <>
      <circle cx="3.8" cy="4" r="1.6" />
      <circle cx="12.2" cy="8" r="1.6" />
      <circle cx="3.8" cy="12" r="1.6" />
      <path d="M5.4 4h1.8c2 0 1.4 4 3.4 4M5.4 12h1.8c2 0 1.4-4 3.4-4" />
    </>
  ),
  members: (
    <>
      <circle cx="8" cy="3.6" r="1.7" />
      <circle cx="3.6" cy="11.4" r="1.7" />
      <circle cx="12.4" cy="11.4" r="1.7" />
      <path d="M7.2 5.1 4.4 9.9M8.8 5.1l2.8 4.8M5.3 11.4h5.4" />
    </>
  ),
  dht: (
    <>
      <circle cx="8" cy="8" r="5.2" />
      <circle cx="8" cy="2.8" r="1.2" fill="currentColor" />
      <circle cx="12.5" cy="10.6" r="1.2" fill="currentColor" />
      <circle cx="3.5" cy="10.6" r="1.2" fill="currentColor" />
    </>
  ),
  search: (
    <>
      <circle cx="7" cy="7" r="4.3" />
      <path d="m10.3 10.3 3.2 3.2" />
    </>
  ),
  folder: (
    <path d="M2.2 4.6c0-.7.5-1.2 1.2-1.2h2.9l1.5 1.7h4.8c.7 0 1.2.5 1.2 1.2v5.3c0 .7-.5 1.2-1.2 1.2H3.4c-.7 0-1.2-.5-1.2-1.2Z" />
  ),
  theme: <path d="M13.2 9.6A5.6 5.6 0 0 1 6.4 2.8a5.6 5.6 0 1 0 6.8 6.8Z" />,
} as const satisfies Record<string, JSX.Element>;

export type IconName = keyof typeof SHAPES;

export function Icon({ name }: { readonly name: IconName }): JSX.Element {
  return (
    <svg class="icon" viewBox="0 0 16 16" aria-hidden="true">
      {SHAPES[name]}
    </svg>
  );
}

export function Logo(): JSX.Element {
  return (
    <svg width="30" height="30" viewBox="0 0 30 30" aria-hidden="true">
      <rect width="30" height="30" rx="8" fill="var(--live)" />
      <g fill="var(--card)">
        <circle cx="15" cy="7.6" r="2.5" />
        <circle cx="22.1" cy="12.7" r="2.5" />
        <circle cx="7.9" cy="12.7" r="2.5" />
      </g>
      <g fill="none" stroke="var(--card)" stroke-opacity=".6" stroke-width="1.3">
        <circle cx="10.6" cy="21" r="1.95" />
        <circle cx="19.4" cy="21" r="1.95" />
      </g>
    </svg>
  );
}
