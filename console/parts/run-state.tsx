/** State of a run, and the instance that works on it. */
import type { JSX } from 'preact';

import { SHARDS } from '../../src/kit/browser-tools.ts';
import type { RunState as State } from '../../src/kit/browser-tools.ts';
import type { ShardMap } from '../state/types.ts';
import { Name, Time } from './basics.tsx';
import { useLoad } from './use-load.ts';
import { useNow } from './use-now.ts';

export const STATES = {
  held: 'Held',
  stuck: 'Stuck',
  undoing: 'Undo',
  waiting: 'Waiting',
  running: 'Running',
  finished: 'Finished',
  failed: 'Failed',
  cancelled: 'Cancelled',
} as const;

const CLASSES: Readonly<Record<State, string>> = {
  held: 'chip warn',
  stuck: 'chip bad',
  undoing: 'chip warn',
  waiting: 'soft',
  running: 'soft',
  finished: 'chip',
  failed: 'chip bad',
  cancelled: 'chip warn',
};

interface Props {
  readonly state: State;
  /** Messages that the run waits for. */
  readonly messages?: readonly string[];
  /** Time at which its next wait ends. */
  readonly due?: number | null;
  /** Why the run is held or stuck, or has failed. */
  readonly reason?: string | null;
  readonly sleeps?: readonly string[];
  readonly isQueued?: boolean;
}

export function RunState({
  state,
  messages = [],
  due = null,
  reason = null,
  sleeps = [],
  isQueued = false,
}: Props): JSX.Element {
  const isWaiting = state === 'waiting' && !isQueued;
  return (
    <span class="run-state">
      <span class={CLASSES[state]}>
        {isQueued ? 'Queued' : STATES[state]}
        {isWaiting && messages.length > 0 && (
          <>
            {' for "'}
            <Name text={messages.join('", "')} />"
          </>
        )}
        {state === 'waiting' && sleeps.length > 0 && <Name text={` (${sleeps.join(', ')})`} />}
        {state === 'waiting' && due !== null && (
          <>
            {isQueued ? ' since ' : ' until '}
            <Time ms={due} />
          </>
        )}
      </span>
      {reason !== null && (
        <span class="soft">
          {state === 'waiting' || state === 'running' ? '. ' : ' '}
          <Name text={reason} />
        </span>
      )}
    </span>
  );
}

/** Shards change their owners rarely: the map is read again after this time at the earliest, ms. */
const OWNERS_MS = 10_000;

/**
 * Returns the name of the instance that owns a shard of the service; null while it has none. The
 * shard space has the name of the service. `at`: time of the newest data on the page.
 */
export function useOwners(service: string, at: number): (shard: number) => string | null {
  const path = at === 0 ? null : `/v1/shards/${encodeURIComponent(service)}`;
  const { data } = useLoad<ShardMap>(path, { version: Math.floor(at / OWNERS_MS) });
  const names = new Map(data?.instances.map(({ lease, name }) => [lease, name]));
  const owners = data?.owners ?? [];
  // The space of a cell has every C-th shard of the service, numbered from 0.
  return (shard) => names.get(owners[Math.floor((shard * owners.length) / SHARDS)]?.lease ?? '') ?? null;
}

/** Says that the unfinished runs of a service wait for an instance. `at`: see `useOwners`. */
export function NoInstance({ service, at }: { readonly service: string; readonly at: number }): JSX.Element | null {
  // Once more after the last change, which may be the end of the last instance.
  const version = Math.floor(Math.min(useNow(), at + OWNERS_MS) / OWNERS_MS);
  const { data, error } = useLoad<ShardMap>(`/v1/shards/${encodeURIComponent(service)}`, { version });
  if (data?.instances.length !== 0 && error?.code !== 'ERR_NOT_FOUND') return null;
  return (
    <p class="problem run-state" role="status">
      No instance of <Name text={service} /> is running, so its runs wait.
    </p>
  );
}
