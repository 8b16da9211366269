/** Keys that work on every page. */
import { signal } from '@preact/signals';

import { open } from './address-bar.ts';
import { addressOf } from '../state/address.ts';
import type { PageName } from '../state/address.ts';

export const SHORTCUTS: readonly (readonly [keys: string, effect: string])[] = [
  ['/', 'Search'],
  ['g o', 'Overview'],
  ['g k', 'Keys'],
  ['g l', 'Locks'],
  ['g s', 'Services'],
  ['g m', 'Members'],
  ['g a', 'Activity'],
  ['j', 'Next row'],
  ['k', 'Previous row'],
  ['Enter', 'Open'],
  ['Esc', 'Back'],
  ['e', 'Edit'],
  ['?', 'Keyboard shortcuts'],
];

const PAGES: Readonly<Record<string, PageName>> = {
  o: 'overview',
  k: 'keys',
  l: 'locks',
  s: 'services',
  m: 'members',
  a: 'activity',
};

/** The list of shortcuts is open. */
export const isHelpOpen = signal(false);

/** Time for the second key after `g`, ms. */
const SECOND_KEY_MS = 1500;
let goneAt = -Infinity;

export function listenForKeys(): void {
  document.addEventListener('keydown', (event) => {
    const { key, target, ctrlKey, metaKey, altKey } = event;
    if (ctrlKey || metaKey || altKey || event.defaultPrevented || document.querySelector('dialog[open]') !== null)
      return;
    if (target instanceof HTMLElement && target.matches('input, textarea, select')) return;
    if (!act(key, event.timeStamp)) return;
    event.preventDefault();
  });
}

function act(key: string, time: number): boolean {
  const isSecond = time - goneAt < SECOND_KEY_MS;
  goneAt = key === 'g' ? time : -Infinity;
  const page = isSecond ? PAGES[key] : undefined;
  if (page !== undefined) {
    open(addressOf(page));
    return true;
  }
  if (key === '/') document.querySelector<HTMLInputElement>('#search')?.focus();
  else if (key === '?') isHelpOpen.value = true;
  else if (key === 'j' || key === 'k') step(key === 'j' ? 1 : -1);
  else if (key === 'Escape') history.back();
  else if (key === 'e') document.querySelector<HTMLButtonElement>('button[data-edit]')?.click();
  else return false;
  return true;
}

/** Moves the focus to the link of the next or previous row. */
function step(by: 1 | -1): void {
  const links = [...document.querySelectorAll<HTMLElement>('[data-rows] :is(tbody tr, li)')]
    .map((row) => row.querySelector<HTMLElement>('a, button'))
    .filter((link) => link !== null);
  const at = links.findIndex((link) => link === document.activeElement);
  const next = at === -1 ? (by === 1 ? 0 : links.length - 1) : Math.min(links.length - 1, Math.max(0, at + by));
  links[next]?.focus();
}
