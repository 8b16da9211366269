/** Activity: changes in the cluster, newest first. */
import { useEffect, useState } from 'preact/hooks';
import type { JSX } from 'preact';

import { address } from '../tab/address-bar.ts';
import { events, readEvents } from '../tab/live.ts';
import { Empty, isCurrent, Loading } from '../parts/basics.tsx';
import { EventList, useHeldEvents } from '../parts/event-list.tsx';
import { Pill } from '../parts/held-table.tsx';
import { byDay, FILTERS } from '../state/activity.ts';
import { addressOf } from '../state/address.ts';
import { clock } from '../state/format.ts';
import type { ClusterEvent } from '../state/types.ts';

/** Events on the page. */
const FIRST = 200;

export function ActivityPage(): JSX.Element {
  const { kind, at, rows } = address.value.options;
  const untilMs = Number(at) + 60_000;
  const most = Number(rows) || FIRST;
  const fitting = (events.value ?? [])
    .filter((event) => kind === undefined || event.kind === kind)
    .filter(({ timeMs }) => at === undefined || timeMs < untilMs);
  const kindText = String(kind);
  /** Kind whose older events have come. */
  const [readKind, setReadKind] = useState('');
  useEffect(() => {
    void readEvents(kind).then(() => setReadKind(kindText));
  }, [kindText]);
  return (
    <>
      <h1>Activity</h1>
      <div class="filters">
        <nav class="tabs" aria-label="Filter">
          <a href={addressOf('activity', '', { at })} aria-current={isCurrent(kind === undefined)}>
            All
          </a>
          {Object.entries(FILTERS).map(([name, title]) => (
            <a key={name} href={addressOf('activity', '', { kind: name, at })} aria-current={isCurrent(name === kind)}>
              {title}
            </a>
          ))}
        </nav>
        {at !== undefined && (
          <a class="btn" href={addressOf('activity', '', { kind })}>
            Until {clock(Number(at))} ×
          </a>
        )}
      </div>
      <Days
        events={
          fitting.length === 0 && (events.value === null || readKind !== kindText) ? null : fitting.slice(0, most)
        }
        scope={JSON.stringify([kind, at, rows, readKind])}
      />
      {fitting.length > most && (
        <a class="button" href={addressOf('activity', '', { kind, at, rows: most * 2 })}>
          Show more
        </a>
      )}
    </>
  );
}

interface DaysProps {
  /** Null until they have come. */
  readonly events: readonly ClusterEvent[] | null;
  readonly scope: string;
}

function Days({ events: shown, scope }: DaysProps): JSX.Element {
  const held = useHeldEvents(shown ?? [], scope);
  if (shown === null) return <Loading rows={8} />;
  if (held.rows.length === 0) return <Empty text="No events yet." />;
  return (
    <div class="grid holding" {...held.handlers}>
      <Pill held={held} />
      {byDay(held.rows, Date.now()).map(({ title, events: day }) => (
        <section key={title} class="card span-12">
          <header>
            <h2>{title}</h2>
          </header>
          <EventList events={day} />
        </section>
      ))}
    </div>
  );
}
