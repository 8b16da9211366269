/**
 * A member of etcd applies a write before it answers, so even its stale reads show the write. A
 * follower of Kvorum answers with the result of the leader, and may apply the write a moment later.
 */
import type { CallOptions } from '../../api/calls.ts';
import { KvorumError } from '../../errors.ts';
import { IS_ABANDONED, type ProposeOptions } from '../../node/api/request-handler.ts';
import type { Call } from '../handler.ts';

export interface ReadLimits {
  readonly consistency: 'linearizable' | 'stale';
  readonly timeoutMs: number | undefined;
}

/** Longest wait of a stale read for the leader. */
const CATCH_UP_MS = 500;

/** A write may wait long. If its call ends meanwhile, it must not overwrite later writes. */
export function writeOptions(call: Call): CallOptions {
  const options: ProposeOptions = { timeoutMs: call.timeoutMs, [IS_ABANDONED]: () => call.isAbandoned };
  return options;
}

/** Returns the highest revision that this node has applied or answered. */
export function answeredRevision(call: Call): number {
  const { revision } = call.header();
  // A header also has 1 for the revision 0 of an empty store below feature level 5.
  return revision > 1 ? revision : call.node.head().revision;
}

/** Runs the first read of a call. While there is a leader, a stale read shows answered writes. */
export function readWith<T>(
  call: Call,
  consistency: ReadLimits['consistency'],
  read: (options: ReadLimits) => Promise<T>,
): Promise<T> {
  return consistency === 'stale' ? readStale(call, read) : read({ consistency, timeoutMs: call.timeoutMs });
}

async function readStale<T>(call: Call, read: (options: ReadLimits) => Promise<T>): Promise<T> {
  const { node, timeoutMs } = call;
  if (answeredRevision(call) > node.head().revision && node.cluster().leader !== null) {
    try {
      return await read({ consistency: 'linearizable', timeoutMs: Math.min(timeoutMs ?? Infinity, CATCH_UP_MS) });
    } catch (error) {
      if (!KvorumError.is(error, 'ERR_NO_LEADER') && !KvorumError.is(error, 'ERR_TIMEOUT')) throw error;
    }
  }
  return await read({ consistency: 'stale', timeoutMs: call.timeoutMs });
}
