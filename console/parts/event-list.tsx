/** Events, newest first, each with its time. */
import type { JSX } from 'preact';

import { lineOf } from '../state/activity.ts';
import { clock, dayOrClock, utc } from '../state/format.ts';
import type { ClusterEvent } from '../state/types.ts';
import { Pill } from './held-table.tsx';
import { useHeld } from './use-held.ts';
import type { Held } from './use-held.ts';

interface EventListProps {
  readonly events: readonly ClusterEvent[];
  /** Shows the day of events that are not of today. */
  readonly withDays?: boolean;
}

/** Holds the events while the pointer or the focus is in their list. */
export function useHeldEvents(events: readonly ClusterEvent[], scope?: string): Held<ClusterEvent> {
  return useHeld(events, ({ key }) => key, scope);
}

/** The newest events, for a card. */
export function RecentEvents({ events }: Pick<EventListProps, 'events'>): JSX.Element {
  const held = useHeldEvents(events);
  return (
    <div class="holding" {...held.handlers}>
      <Pill held={held} />
      <EventList events={held.rows} withDays />
    </div>
  );
}

export function EventList({ events, withDays = false }: EventListProps): JSX.Element {
  return (
    <ol class="feed" data-rows>
      {events.map((event) => (
        <Line
          key={event.key}
          event={event}
          time={withDays ? dayOrClock(event.timeMs, Date.now()) : clock(event.timeMs)}
        />
      ))}
    </ol>
  );
}

function Line({ event, time }: { readonly event: ClusterEvent; readonly time: string }): JSX.Element {
  const { subject, text, note, href, tone } = lineOf(event);
  return (
    <li>
      <time dateTime={new Date(event.timeMs).toISOString()} title={utc(event.timeMs)}>
        {time}
      </time>
      <span class={tone}>
        {subject !== '' && (
          <a href={href ?? '#/'}>
            <bdi class="link">{subject}</bdi>
          </a>
        )}{' '}
        {text}
        {note !== null && <small>{note}</small>}
      </span>
    </li>
  );
}
