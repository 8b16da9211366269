/**
 * Deletes a range in parts, each of which even a full cluster accepts.
 *
 * The deletion notes the revision at which it begins. It then lists the range page by page, and
 * deletes the keys that have not been written since. So it need not catch up with other writers,
 * and an undo to that revision restores what it has deleted. Each page is read at the newest
 * revision, because a full cluster drops its history early.
 *
 * All keys in this file are those of the cluster, without a scope, and each character is one byte.
 */
import { prefixEnd } from '../base/prefix-end.ts';
import { KvorumError } from '../errors.ts';
import { byteKeyOf, byteKeyOfText, bytesOfByteKey } from './bytes.ts';
import { runOptions } from './calls/run-options.ts';
import type { ClientContext } from './client-context.ts';
import type { CallOptions } from './options.ts';
import { RESERVED } from './scope.ts';
import { outerSpan } from './scoped-transport.ts';
import type { ByteKey, Key, KeySpan, RawKeyEntry } from './transport/api.ts';

/** Keys of a part: the largest page. A full cluster accepts ten times as many. */
const PART_KEYS = 1000;
/** Ranges of a part: the most steps that a transaction can have. */
const PART_RANGES = 128;
/**
 * Limit on the new keys of other writers that a deletion skips, in addition to as many as it had to
 * delete. Writers that are faster than the lists would otherwise keep it running forever.
 */
const MAX_NEW_KEYS = 100_000;

export async function deleteInParts(
  context: ClientContext,
  given: KeySpan,
  options: CallOptions,
): Promise<{ revision: number; deleted: number; startRevision: number }> {
  const { caller } = context.root;
  // The bounds of a part could mean something else inside of a scope, such as its services.
  const span = context.scope ? outerSpan(context.scope, given) : given;
  const start = asByteKey('prefix' in span ? span.prefix : span.start);
  const end = 'prefix' in span ? prefixEnd(start) : span.end ? asByteKey(span.end) : null;
  // A part can lie within the reserved keys although the whole range does not.
  const keepsReserved = !(start.startsWith(RESERVED) && end !== null && end <= prefixEnd(RESERVED)!);
  const { once, ...run } = runOptions(options);
  const list = (from: ByteKey) => {
    const bounds = { start: bytesOfByteKey(from), end: end === null ? undefined : bytesOfByteKey(end) };
    const request = { ...bounds, limit: PART_KEYS, keysOnly: true };
    return caller.run('read', run, (transport, attempt) => transport.list(request, attempt));
  };

  // A repetition has other parts, so they cannot carry the idempotency key. This transaction only
  // reads, but its repetition returns the first revision, and is refused for another range.
  const marker = { if: [], then: [{ range: { ...span, limit: 1, keysOnly: true } }], else: [] };
  const marked = once && (await caller.run('write', { ...run, once }, (to, attempt) => to.txn(marker, attempt)));
  let page = await list(start);
  const { revision: listed, count } = page;
  const startRevision = marked ? marked.revision : listed;
  const result = { revision: listed, deleted: 0, startRevision };
  const isDoomed = ({ key, modRevision }: RawKeyEntry): boolean =>
    modRevision <= startRevision && !(keepsReserved && key.startsWith(RESERVED));
  let oldKeys = 0;
  let newKeys = 0;
  try {
    for (;;) {
      const { ranges, covered } = nextPart(page.entries, isDoomed);
      if (ranges.length > 0) {
        const part = { if: [], then: ranges.map((range) => ({ delete: range })), else: [] };
        const write = once === false ? { ...run, once } : run;
        const { revision, responses } = await caller.run('write', write, (to, attempt) => to.txn(part, attempt));
        result.revision = revision;
        for (const response of responses) if ('delete' in response) result.deleted += response.delete.deleted;
      }
      for (const { createRevision } of covered) {
        if (createRevision <= listed) oldKeys++;
        else newKeys++;
      }
      if (oldKeys >= count || (page.nextCursor === null && covered.length === page.entries.length)) return result;
      if (newKeys > count + MAX_NEW_KEYS) {
        throw new KvorumError('ERR_OVERLOADED', 'others add keys to the range faster than it is read: stop them first');
      }
      page = await list(`${covered.at(-1)!.key}\0`);
    }
  } catch (error) {
    if (!KvorumError.is(error) || error === run.signal?.reason) throw error;
    const { deleted } = result;
    const amount = `${error.outcome === 'unknown' ? 'at least ' : ''}${deleted}`;
    throw new KvorumError(error.code, `${error.message}; ${amount} keys were deleted`, {
      outcome: deleted > 0 ? 'unknown' : error.outcome,
      cause: error,
      details: { ...error.details, deleted, startRevision },
    });
  }
}

/** Returns a range for each series of keys to delete, and the entries that this part deals with. */
function nextPart(entries: readonly RawKeyEntry[], isDoomed: (entry: RawKeyEntry) => boolean) {
  const ranges: { start: Key; end: Key }[] = [];
  let first: ByteKey | null = null;
  let length = 0;
  while (length < entries.length && ranges.length < PART_RANGES) {
    const entry = entries[length++]!;
    if (!isDoomed(entry)) continue;
    first ??= entry.key;
    if (length < entries.length && isDoomed(entries[length]!)) continue;
    ranges.push({ start: bytesOfByteKey(first), end: bytesOfByteKey(`${entry.key}\0`) });
    first = null;
  }
  return { ranges, covered: entries.slice(0, length) };
}

function asByteKey(key: Key): ByteKey {
  return typeof key === 'string' ? byteKeyOfText(key) : byteKeyOf(key);
}
