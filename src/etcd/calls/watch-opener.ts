/** Opens the node's watch for a create request, with etcd's rules for the first revision. */
import type { Watch, WatchEvent, WatchOptions } from '../../api/coordination.ts';
import { replicaStatusOf } from '../../api/replica-status.ts';
import { KvorumError } from '../../errors.ts';
import type { KeyRange, KvEntry } from '../../kv/types.ts';
import { lazily } from '../../node/api/watch/long-batch.ts';
import { runAs } from '../../node/platform/caller.ts';
import type { Call } from '../handler.ts';
import type { Message } from '../messages.ts';
import { bytesOf, clamp, isSingleKey, spanOf } from './key-values.ts';
import { rangeStep, readRange } from './range-reader.ts';

const DELETED = { value: new Uint8Array(0), createRevision: 0, version: 0, lease: null, contentType: null };

export interface OpenedWatch {
  /** Null if the start revision is compacted. */
  readonly watch: Watch | null;
  /** Oldest revision at which a watch can start; 0 unless `watch` is null. */
  readonly compactRevision: number;
  /** Events that precede those of `watch`. */
  readonly firstEvents: readonly WatchEvent[];
  /** Revision that the client may have received from another member, and that this node lacks. */
  readonly awaitedRevision?: number;
}

export async function openWatch(
  call: Call,
  range: KeyRange,
  request: Message<'WatchCreateRequest'>,
): Promise<OpenedWatch> {
  const { filters, startRevision } = request;
  const options = lazily({
    ...(isSingleKey(range) ? { key: bytesOf(range.start) } : spanOf(range)),
    prev: request.prevKv,
    filter: filters.includes('NOPUT') ? 'delete' : filters.includes('NODELETE') ? 'put' : undefined,
  });
  try {
    if (startRevision === 0) return { watch: await openNow(call, options), compactRevision: 0, firstEvents: [] };
    const from = Math.max(1, clamp(startRevision));
    const mayLag = from - 1 > call.node.head().revision && !(await catchUp(call));
    return { ...(await openAt(call, range, options, from)), ...(mayLag && { awaitedRevision: from - 1 }) };
  } catch (error) {
    const compactRevision = compactRevisionOf(error);
    if (compactRevision === null) throw error;
    return { watch: null, compactRevision, firstEvents: [] };
  }
}

/** Returns null for any other error than ERR_COMPACTED. */
export function compactRevisionOf(error: unknown): number | null {
  return KvorumError.is(error, 'ERR_COMPACTED') ? (error.details['compactRevision'] as number) : null;
}

/** Waits until this node has all acknowledged writes. Resolves with false without a leader. */
async function catchUp({ node, timeoutMs }: Call): Promise<boolean> {
  if (node.cluster().leader === null) return false;
  try {
    // The range is empty, so the caller needs no permission for it.
    await runAs(null, () => node.list({ start: '\0', end: '\0', countOnly: true, timeoutMs }));
    return true;
  } catch (error) {
    if (!KvorumError.is(error, 'ERR_NO_LEADER') && !KvorumError.is(error, 'ERR_TIMEOUT')) throw error;
    return false;
  }
}

/**
 * Begins after all acknowledged writes, so that a client does not see its own earlier write at a
 * lagging member. etcd needs no leader for a watch: without one, this node's revision counts.
 */
async function openNow({ node, timeoutMs }: Call, options: WatchOptions): Promise<Watch> {
  try {
    if (node.cluster().leader !== null) return await node.watch({ ...options, timeoutMs });
  } catch (error) {
    if (!KvorumError.is(error, 'ERR_NO_LEADER') && !KvorumError.is(error, 'ERR_TIMEOUT')) throw error;
  }
  return await node.watch({ ...options, from: node.head().revision + 1 });
}

/**
 * A watch of etcd can start at the compacted revision itself, and one of the node only after it.
 * The keys at that revision tell its puts, and a member remembers its deletions. Its previous
 * values are lost, as in etcd. If the deletions are not known, the watch is refused as compacted.
 */
async function openAt(call: Call, range: KeyRange, options: WatchOptions, from: number): Promise<OpenedWatch> {
  try {
    return { watch: await call.node.watch({ ...options, from }), compactRevision: 0, firstEvents: [] };
  } catch (error) {
    if (compactRevisionOf(error) !== from) throw error;
  }
  const deleted = options.filter === 'put' ? [] : (replicaStatusOf(call.node)?.deletedAt(from) ?? null);
  // Some clients resume at the revision of a refusal, so that must be a later one.
  if (deleted === null) return { watch: null, compactRevision: from + 1, firstEvents: [] };
  const deletions = deleted
    .filter((key) => key >= range.start && (range.end === null || key < range.end))
    .map((key): WatchEvent => ({ type: 'delete', entry: { ...DELETED, key, modRevision: from } }));
  const step = rangeStep(range, { revision: from, minModRevision: from });
  const entries = options.filter === 'delete' ? [] : (await readRange(call, step, 'stale')).entries;
  return {
    watch: await call.node.watch({ ...options, from: from + 1 }),
    compactRevision: 0,
    firstEvents: [...deletions, ...entries.map((entry): WatchEvent => ({ type: 'put', entry: entry as KvEntry }))],
  };
}
