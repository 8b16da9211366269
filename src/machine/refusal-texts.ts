/**
 * Messages of the refusals that programs must tell from others of the same code, and the fields by
 * which they do so.
 *
 * The result of a command with an idempotency key is part of the replicated state. If members of
 * two versions stored other messages or `details`, their states would differ. So these messages
 * cannot change without a feature level, and the fields are not stored: the node that responds
 * derives them from the message, also from one that is stored or forwarded.
 */
import type { CommandRefusal } from '../kv/types.ts';
import type { LockKind } from '../lock/types.ts';
import { COUNTERS_FULL } from './limits.ts';

export function nameInUse(name: string, kind: LockKind, limit: number): string {
  return `${name} is in use as a ${kind} of ${limit}`;
}

export function otherShardCount(space: string, shards: number, asked: number): string {
  return `shard space ${space} has ${shards} shards, not ${asked}; the number cannot change while the space exists`;
}

/** Returns the fields that the error of a refusal has beside the stored `details`. */
export function fieldsOfRefusal({ code, message }: CommandRefusal): Readonly<Record<string, unknown>> {
  // The state machine knows no load, only full tables. All but the counters empty by themselves.
  if (code === 'ERR_OVERLOADED') return { isFull: true, ...(message === COUNTERS_FULL && { isLasting: true }) };
  if (code !== 'ERR_INVALID_ARGUMENT') return {};
  // Each pattern reaches to the end, because a name may contain any text.
  const [, permits] = / is in use as a semaphore of (\d+)$/u.exec(message) ?? [];
  if (permits !== undefined) return { permits: Number(permits) };
  const [, shards] =
    / has (\d+) shards, not \d+; the number cannot change while the space exists$/u.exec(message) ?? [];
  return shards === undefined ? {} : { shards: Number(shards) };
}
