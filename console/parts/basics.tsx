/** Small parts that most views share: cards, times, names, and displays of missing data. */
import { Fragment } from 'preact';
import { useEffect, useState } from 'preact/hooks';
import type { ComponentChildren, JSX } from 'preact';

import { status } from '../tab/live.ts';
import { clockSeconds, moment, utc } from '../state/format.ts';
import { visibleName } from '../state/text.ts';
import type { Loaded } from './use-load.ts';

interface CardProps {
  readonly title: string;
  /** Link at the right. */
  readonly more?: { readonly text: string; readonly href: string };
  /** Columns of twelve. */
  readonly span?: 4 | 8 | 12;
  readonly children: ComponentChildren;
}

export function Card({ title, more, span = 12, children }: CardProps): JSX.Element {
  return (
    <section class={`card span-${span}`}>
      <header>
        <h2>{title}</h2>
        {more !== undefined && (
          <a class="more link" href={more.href}>
            {more.text}
          </a>
        )}
      </header>
      {children}
    </section>
  );
}

/** Text of others, such as a key. It never becomes markup, and cannot reorder what follows. */
export function Name({ text, mono = false }: { readonly text: string; readonly mono?: boolean }): JSX.Element {
  return <bdi class={mono ? 'mono' : undefined}>{visibleName(text)}</bdi>;
}

/** Local time, with UTC as the tooltip. */
export function Time({ ms, now = Date.now() }: { readonly ms: number; readonly now?: number }): JSX.Element {
  return (
    <time dateTime={new Date(ms).toISOString()} title={utc(ms)}>
      {moment(ms, now)}
    </time>
  );
}

interface LoadingProps {
  readonly rows?: number;
  /** Only the leader can answer. */
  readonly needsLeader?: boolean;
}

/** Grey bars in place of rows. They appear after 150 ms, so a quick answer does not flicker. */
export function Loading({ rows = 5, needsLeader = false }: LoadingProps): JSX.Element | null {
  const [isShown, setShown] = useState(false);
  useEffect(() => {
    const timer = setTimeout(() => setShown(true), 150);
    return () => clearTimeout(timer);
  }, []);
  if (!isShown) return null;
  if (needsLeader && status.value?.hasLeader === false) return <p class="soft">Waiting for a leader</p>;
  return (
    <div class="loading" role="status" aria-label="Loading">
      {Array.from({ length: rows }, (_, row) => (
        <i key={row} />
      ))}
    </div>
  );
}

interface EmptyProps {
  readonly text: string;
  /** Command that creates the first item. */
  readonly command?: string;
}

export function Empty({ text, command }: EmptyProps): JSX.Element {
  return (
    <div class="empty">
      <p>
        {text}
        {command !== undefined && ' Create the first one:'}
      </p>
      {command !== undefined && (
        <code>
          {command.split(' ').map((word, at) => (
            // A line ends between words, and not behind a hyphen.
            <Fragment key={at}>
              {at > 0 && ' '}
              <span>{word}</span>
            </Fragment>
          ))}
        </code>
      )}
    </div>
  );
}

/** Age of data that cannot be refreshed now. */
export function AsOf({ ms }: { readonly ms: number }): JSX.Element {
  return (
    <p class="as-of" role="status">
      As of {clockSeconds(ms)}
    </p>
  );
}

/** Shows the age of an answer if newer data could not be read. */
export function Age({ data, isOld, at }: Pick<Loaded<unknown>, 'data' | 'isOld' | 'at'>): JSX.Element | null {
  return isOld && data !== null ? <AsOf ms={at} /> : null;
}

export function Problem({ error }: { readonly error: Error }): JSX.Element {
  return (
    <p class="problem" role="alert">
      {visibleName(error.message)}
    </p>
  );
}

/** Bar for a part of a whole, 0 to 1. The number stands beside it. */
export function Share({ of: part }: { readonly of: number }): JSX.Element {
  return (
    <span class="share">
      <i style={{ width: `${Math.min(100, Math.max(2, part * 100))}%` }} />
    </span>
  );
}

/** Value of `aria-current` for a link of a group. */
export function isCurrent(is: boolean): 'true' | undefined {
  return is ? 'true' : undefined;
}
