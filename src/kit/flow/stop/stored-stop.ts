/** The fields of a run's record that say why the run has stopped. Also runs in a browser. */
import { shardOfKey } from '../../../base/key-hash.ts';
import { stopOfSentence } from './older-stops.ts';
import { traitsOf, type RunStop } from './run-stop.ts';
import { reasonOfStop } from './stop-reason.ts';

export interface StopFields {
  /** Reason of the stop, after `HELD` if the run is held. Absent unless the run has stopped. */
  readonly stuck?: string;
  readonly stop?: RunStop;
  /** Hash of the `stuck` that belongs to `stop`. An instance of 0.10.0 changes only `stuck`. */
  readonly stopHash?: number;
}

/** Why a run needs help. */
export interface RunHalt {
  readonly state: 'held' | 'stuck';
  readonly reason: string;
  readonly stop: RunStop;
}

/**
 * A message that is no JSON. An instance of 0.10.0 cannot read such a run, and so leaves it alone:
 * it would repeat a payment that waits for an operator, or refund a shipped order.
 */
export const STOP_BARRIER_PART = 'm/++';
/** Short enough for the error of `JSON.parse` to quote all of it. */
export const STOP_BARRIER_TEXT = 'this run needs 0.11';

const HELD = 'held: ';

export function stopFields(stop: RunStop): Required<StopFields> {
  const stuck = (traitsOf(stop).state === 'held' ? HELD : '') + reasonOfStop(stop);
  return { stuck, stop, stopHash: hashOf(stuck) };
}

export function withoutStop<T extends StopFields>(record: T): Omit<T, keyof StopFields> {
  const { stuck: _stuck, stop: _stop, stopHash: _hash, ...others } = record;
  return others;
}

/** Null if the run needs no help. */
export function haltOf({ stuck, stop, stopHash }: StopFields): RunHalt | null {
  if (stuck === undefined) return null;
  const [state, reason] = stuck.startsWith(HELD)
    ? (['held', stuck.slice(HELD.length)] as const)
    : (['stuck', stuck] as const);
  return {
    state,
    reason,
    stop: stop !== undefined && stopHash === hashOf(stuck) ? stop : stopOfSentence(state, reason),
  };
}

function hashOf(text: string): number {
  return shardOfKey(text, 2 ** 30);
}
