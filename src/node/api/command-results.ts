/** Turns the result of a command into the response or the error of its call. */
import { KvorumError } from '../../errors.ts';
import { heapFullMessage } from '../../kv/heap-room.ts';
import { fieldsOfRefusal } from '../../machine/refusal-texts.ts';
import type { CommandResult } from '../../machine/types.ts';
import { decodeOwner } from './argument-checks.ts';

export type Done = CommandResult & { ok: true };

export function unexpected(): KvorumError {
  return new KvorumError('ERR_INTERNAL', 'unexpected result type from the state machine', { outcome: 'unknown' });
}

/** Returns the remedies for a store that fills the memory. */
export type HeapAdvice = () => string;

/** Error for a command that had no effect. */
export function refused(result: CommandResult & { ok: false }, heapAdvice: HeapAdvice | null): KvorumError {
  const replayed = result.replayed === true ? { replayed: true } : {};
  if (!('message' in result)) {
    return new KvorumError(result.code, 'the condition does not hold', {
      details: { current: result.current, revision: result.revision, ...replayed },
    });
  }
  const { code, details } = result;
  // The state machine cannot name a member: it knows no heaps, and its results are replicated.
  const isHeapFull = heapAdvice !== null && details?.['heapLimitBytes'] !== undefined;
  const message = isHeapFull ? heapFullMessage(details, heapAdvice()) : result.message;
  // The results of this session are no longer known.
  const outcome = code === 'ERR_SESSION_EXPIRED' ? 'unknown' : 'none';
  const fields = fieldsOfRefusal(result);
  return new KvorumError(code, message, { outcome, details: { ...readableHolder(details), ...fields, ...replayed } });
}

function readableHolder(details: Readonly<Record<string, unknown>> = {}): Readonly<Record<string, unknown>> {
  const holder = details['holder'] as { owner?: unknown } | null | undefined;
  if (holder === undefined || holder === null) return details;
  return { ...details, holder: { ...holder, owner: decodeOwner(holder.owner) } };
}

/** Returns the revision of the store, and whether the result is that of an earlier attempt. */
export function written(result: Done): { revision: number; replayed?: true } {
  return result.replayed === true ? { revision: result.revision, replayed: true } : { revision: result.revision };
}

/** Returns the result if it has the expected type. Throws ERR_INTERNAL otherwise. */
export function typed<T extends (Done & { type: string })['type']>(
  result: Done,
  type: T,
): Extract<Done, { readonly type: T }> {
  if ('type' in result && result.type === type) return result as Extract<Done, { readonly type: T }>;
  throw unexpected();
}
