/** Events that a service could not process, with the buttons that retry or drop them. */
import type { JSX } from 'preact';

import { repairParked, ServiceKeys } from '../../src/kit/browser-tools.ts';
import { announce, minutesLeft } from '../tab/changes.ts';
import { Age, Name, Time } from '../parts/basics.tsx';
import { ChangeButton } from '../parts/change-button.tsx';
import { useLoad } from '../parts/use-load.ts';
import { repairClient } from '../tab/repair-client.ts';
import { count, counted } from '../state/format.ts';
import { withQuery } from '../state/key-path.ts';
import { parkedHeads } from '../state/parked-events.ts';
import type { ParkedHead } from '../state/parked-events.ts';
import { kitCommand } from '../state/repair-form.ts';
import type { EntryList } from '../state/types.ts';

const MOST_EVENTS = 100;

export function ParkedEvents({ service }: { readonly service: string }): JSX.Element | null {
  const prefix = new ServiceKeys(service).allParked;
  const loaded = useLoad<EntryList>(withQuery('/v1/kv', { prefix, consistency: 'stale', limit: MOST_EVENTS }));
  const { data } = loaded;
  if (data === null || data.count === 0) return null;
  return (
    <section class="card span-12">
      <header class="wraps">
        <h2>Parked events: {count(data.count)}</h2>
        {data.nextCursor !== null && <span class="more">First {MOST_EVENTS}</span>}
      </header>
      <Age {...loaded} />
      <ul class="parked">
        {parkedHeads(prefix, data.entries).map((head) => (
          <Event key={JSON.stringify([head.topic, head.key, head.position])} service={service} head={head} />
        ))}
      </ul>
    </section>
  );
}

function Event({ service, head }: { readonly service: string; readonly head: ParkedHead }): JSX.Element {
  const { topic, event, key, position, attempts, due, error, waiting } = head;
  const title = `${topic}.${event} ${key}`;
  const request = async (action: 'retry' | 'drop'): Promise<void> => {
    const { isApplied } = await repairParked(repairClient, { service, topic, key, position }, action);
    const done = `${title} ${action === 'retry' ? 'is tried again' : 'dropped'}`;
    announce(isApplied ? done : `Requested: ${service} does so as soon as an instance owns the key`);
  };
  return (
    <li>
      <div>
        <Name text={title} /> {due === null && <span class="chip bad">Dead</span>}
        {error !== null && (
          <p class="soft">
            <Name text={error} />
          </p>
        )}
        <small>
          {counted(attempts, 'attempt')}
          {due !== null && due > 0 && (
            <>
              , the next at <Time ms={due} />
            </>
          )}
          {waiting > 0 && `. Behind it: ${counted(waiting, 'event')}`}
        </small>
      </div>
      {minutesLeft.value !== null && (
        <div class="buttons">
          <ChangeButton
            title="Retry now"
            command={kitCommand('replay', [service, topic, key])}
            run={() => request('retry')}
          >
            <p>
              <Name text={service} /> tries <Name text={title} /> again, with new attempts.
            </p>
          </ChangeButton>
          <ChangeButton
            title="Drop"
            isDanger
            command={kitCommand('drop', [service, topic, key])}
            run={() => request('drop')}
          >
            <p>
              <Name text={service} /> never processes <Name text={title} />. This cannot be undone. The next event of
              the key follows.
            </p>
          </ChangeButton>
        </div>
      )}
    </li>
  );
}
