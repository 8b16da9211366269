/**
 * The table of the refusals that programs must tell from others of the same code.
 *
 * The result of a command with an idempotency key is part of the replicated state, and a refusal is
 * stored and forwarded as its code and its message. If members of two versions stored other bytes,
 * their states would differ. So these messages are a stored format, which cannot change without a
 * feature level. Each row writes one message, and decodes its fields for the node that responds.
 * All other code gets these fields in the `details` of an error, and reads no message.
 */
import type { ErrorCode } from '../errors.ts';
import type { CommandRefusal } from '../kv/types.ts';
import type { LockKind } from '../lock/types.ts';
import { MAX_COUNTERS } from './limits.ts';

type Fields = Readonly<Record<string, unknown>>;

interface RefusalText {
  readonly code: ErrorCode;
  readonly text: (...values: never[]) => string;
  /** It reaches to the end of the message, because a name may contain any text. */
  readonly pattern: RegExp;
  /** `number`: the group of the pattern. */
  readonly fields: (number: number) => Fields;
}

export const REFUSAL_TEXTS = {
  nameInUse: {
    code: 'ERR_INVALID_ARGUMENT',
    text: (name: string, kind: LockKind, limit: number) => `${name} is in use as a ${kind} of ${limit}`,
    pattern: / is in use as a semaphore of (\d+)$/u,
    fields: (permits) => ({ permits }),
  },
  otherShardCount: {
    code: 'ERR_INVALID_ARGUMENT',
    text: (space: string, shards: number, asked: number) =>
      `shard space ${space} has ${shards} shards, not ${asked}; the number cannot change while the space exists`,
    pattern: / has (\d+) shards, not \d+; the number cannot change while the space exists$/u,
    fields: (shards) => ({ shards }),
  },
  // All other tables empty automatically.
  countersFull: {
    code: 'ERR_OVERLOADED',
    text: () => `there are ${MAX_COUNTERS} counters already`,
    pattern: /^there are (\d+) counters already$/u,
    fields: () => ({ isLasting: true }),
  },
} as const satisfies Readonly<Record<string, RefusalText>>;

/** Returns the fields that the error of a refusal has in addition to the stored `details`. */
export function fieldsOfRefusal({ code, message }: CommandRefusal): Fields {
  // The state machine knows no load, only full tables.
  const ofCode = code === 'ERR_OVERLOADED' ? { isFull: true } : {};
  for (const row of Object.values<RefusalText>(REFUSAL_TEXTS)) {
    const match = row.code === code ? row.pattern.exec(message) : null;
    if (match !== null) return { ...ofCode, ...row.fields(Number(match[1])) };
  }
  return ofCode;
}
