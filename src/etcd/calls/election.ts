/** The Election service. */
import type { TxnAnswer, TxnRequestStep, WatchOptions } from '../../api/coordination.ts';
import type { Logger } from '../../api/kvorum-node.ts';
import { compareBytes } from '../../base/bytes.ts';
import { KvorumError } from '../../errors.ts';
import type { KvEntry } from '../../kv/types.ts';
import { EtcdError } from '../errors.ts';
import type { Call, RequestOf, ResponseOf, Service, StreamCall } from '../handler.ts';
import type { Message } from '../messages.ts';
import { createdAt, KeyQueue, leaseOrNew } from './key-queue.ts';
import { bytesOf, clamp, keyValueOf, leaseIdOf, spanOf, writtenKey } from './key-values.ts';
import { writeOptions } from './own-writes.ts';
import { withUnknownStatus } from './refusals.ts';

type LeaderKey = Message<'LeaderKey'>;
type ObserveCall = StreamCall<ResponseOf<'Observe'>>;

export const electionService: Service = ({ logger }) => ({
  Campaign: withUnknownStatus((request: RequestOf<'Campaign'>, call: Call) => campaign(request, call, logger)),
  Proclaim: withUnknownStatus(proclaim),
  Leader: withUnknownStatus(leader),
  Observe: observe,
  Resign: withUnknownStatus(resign),
});

async function campaign(
  { name, lease, value }: RequestOf<'Campaign'>,
  call: Call,
  logger: Logger | null,
): Promise<ResponseOf<'Campaign'>> {
  const queue = new KeyQueue(call, name);
  const place = await queue.enter(lease, value);
  const own = { name, key: bytesOf(place.key), rev: place.createRevision, lease: place.lease };
  if (place.existing !== null && compareBytes(place.existing.value, value) !== 0) {
    await proclaim({ leader: own, value }, call);
  }
  if ((await queue.waitForTurn(place, logger)) === null) throw notLeader();
  return { header: call.header(place.revision), leader: own };
}

async function proclaim(request: RequestOf<'Proclaim'>, call: Call): Promise<ResponseOf<'Proclaim'>> {
  const own = requiredLeader(request.leader);
  const lease = leaseIdOf(await leaseOrNew(call, own.lease));
  const { succeeded, revision } = await ifCandidate(call, own, { put: { key: own.key, value: request.value, lease } });
  if (!succeeded) throw notLeader();
  return { header: call.header(revision) };
}

async function resign(request: RequestOf<'Resign'>, call: Call): Promise<ResponseOf<'Resign'>> {
  const own = requiredLeader(request.leader);
  const { revision } = (await deleteIfKnown(call, own)) ?? (await ifCandidate(call, own, { delete: { key: own.key } }));
  return { header: call.header(revision) };
}

/**
 * Deletes the key of a candidate as this node knows it. The deletion of one key passes the writes
 * that wait at a member, and a transaction does not. Resolves with null if the key is not as known.
 */
async function deleteIfKnown({ node, timeoutMs }: Call, { key, rev }: LeaderKey): Promise<{ revision: number } | null> {
  const { entry } = await node.get(key, { consistency: 'stale', timeoutMs });
  if (entry === null || entry.createRevision !== clamp(rev)) return null;
  try {
    return await node.delete(key, { condition: { type: 'modRevision', revision: entry.modRevision }, timeoutMs });
  } catch (error) {
    if (KvorumError.is(error, 'ERR_CAS_FAILED')) return null;
    throw error;
  }
}

/** Runs a step if the key of the candidate is still that of its campaign. */
function ifCandidate(call: Call, { key, rev }: LeaderKey, step: TxnRequestStep): Promise<TxnAnswer> {
  const revision = rev < 0 ? Number.MAX_SAFE_INTEGER : clamp(rev);
  return call.node.txn({ if: [createdAt(key, revision)], then: [step] }, writeOptions(call));
}

async function leader({ name }: RequestOf<'Leader'>, call: Call): Promise<ResponseOf<'Leader'>> {
  const { revision, entry } = await new KeyQueue(call, name).first();
  if (entry === null) throw new EtcdError('UNKNOWN', 'election: no leader');
  return { header: call.header(revision), kv: keyValueOf(entry) };
}

/** Sends each leader, and each value that it proclaims. */
async function observe({ name }: RequestOf<'Observe'>, call: ObserveCall): Promise<void> {
  const queue = new KeyQueue(call, name);
  let last: KvEntry | null = null;
  const send = async (entry: KvEntry, revision: number): Promise<void> => {
    if (entry.key === last?.key && entry.modRevision === last.modRevision) return;
    last = entry;
    if (!call.send({ header: call.header(revision), kv: keyValueOf(entry) })) await call.drained();
  };
  while (!call.signal.aborted) {
    const { revision, entry } = await queue.first();
    if (entry !== null) await send(entry, revision);
    const keys = entry === null ? spanOf(queue.range) : { key: bytesOf(entry.key) };
    try {
      await followLeader(call, { ...keys, from: revision + 1 }, send);
    } catch (error) {
      // The next read finds the present leader.
      if (!KvorumError.is(error, 'ERR_COMPACTED')) throw error;
    }
  }
}

/** Follows the first of the watched keys that changes, until that key is deleted. */
async function followLeader(
  { node, signal }: Call,
  options: WatchOptions,
  send: (entry: KvEntry, revision: number) => Promise<void>,
): Promise<void> {
  let key: string | undefined;
  for await (const { revision, events } of await node.watch({ ...options, signal })) {
    for (const { type, entry } of events) {
      key ??= entry.key;
      if (entry.key !== key) continue;
      if (type === 'delete') return;
      await send(entry, revision);
    }
  }
}

function requiredLeader(given: LeaderKey | undefined): LeaderKey {
  if (given === undefined) throw new EtcdError('UNKNOWN', '"leader" field must be provided');
  writtenKey(given.key);
  return given;
}

function notLeader(): EtcdError {
  return new EtcdError('UNKNOWN', 'election: not leader');
}
