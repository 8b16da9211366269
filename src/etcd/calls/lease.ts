/** The Lease service. */
import type { LeaseAnswer } from '../../api/coordination.ts';
import { etcdCallsOf } from '../../api/etcd-calls.ts';
import { MAX_PAGE } from '../../api/limits.ts';
import { KvorumError } from '../../errors.ts';
import { ENTRY_WEIGHT } from '../../base/outflow.ts';
import { etcdError } from '../errors.ts';
import type { Call, RequestOf, ResponseOf, Service, StreamCall } from '../handler.ts';
import { responseOf, type LongResponse } from '../long-message.ts';
import { bytesOf, leaseIdOf, optionalLeaseIdOf, wireIdOf } from './key-values.ts';
import { writeOptions } from './own-writes.ts';

/** etcd with its default timing raises each shorter TTL to this value. */
const MIN_TTL_SECONDS = 2;
const MAX_TTL_SECONDS = 9_000_000_000;
/** Limit on the renewals of one stream that wait for their commit. */
const MAX_PENDING_RENEWALS = 1024;
/** Memory of an item of a list of keys or leases, besides its key. */
const LISTED_BYTES = 64;

export const leaseService: Service = () => ({
  LeaseGrant: grant,
  LeaseRevoke: revoke,
  LeaseKeepAlive: keepAlive,
  LeaseTimeToLive: timeToLive,
  LeaseLeases: list,
});

async function grant({ ID, TTL }: RequestOf<'LeaseGrant'>, call: Call): Promise<ResponseOf<'LeaseGrant'>> {
  if (TTL > MAX_TTL_SECONDS) throw etcdError('leaseTtlTooLarge');
  const request = { id: optionalLeaseIdOf(ID), ttlMs: Math.max(TTL, MIN_TTL_SECONDS) * 1000 };
  try {
    const { revision, id, ttlMs } = await etcdCallsOf(call.node).leaseGrantAs(request, writeOptions(call));
    return { header: call.header(revision), ID: wireIdOf(id), TTL: secondsOf(ttlMs) };
  } catch (error) {
    throw KvorumError.is(error, 'ERR_CAS_FAILED') ? etcdError('leaseExists', { cause: error }) : error;
  }
}

async function revoke({ ID }: RequestOf<'LeaseRevoke'>, call: Call): Promise<ResponseOf<'LeaseRevoke'>> {
  const { revision } = await call.node.leases.revoke(leaseIdOf(ID), { timeoutMs: call.timeoutMs });
  return { header: call.header(revision) };
}

/**
 * Answers the renewals of a stream in their order. A client sends those of all its leases on one
 * stream, so they run concurrently and share a commit. No renewal waits for later ones, because a
 * client of etcd cannot say whether it awaits the response before it renews its next lease.
 */
async function keepAlive(
  requests: AsyncIterable<RequestOf<'LeaseKeepAlive'>>,
  call: StreamCall<ResponseOf<'LeaseKeepAlive'>>,
): Promise<void> {
  const failure = Promise.withResolvers<never>();
  const read = async (): Promise<void> => {
    let answered = Promise.resolve();
    let pending = 0;
    for await (const { ID } of requests) {
      // The lease was alive at the revision of its header, so the header precedes the renewal.
      const header = call.header();
      const renewal = unlessEnded<LeaseAnswer>(call.node.leases.renew(leaseIdOf(ID), { timeoutMs: call.timeoutMs }));
      answered = Promise.all([renewal, answered]).then(async ([lease]) => {
        if (!call.send({ header, ID, TTL: secondsOf(lease?.ttlMs ?? 0) })) await call.drained();
        pending--;
      });
      // A failure ends the stream at once, not with the next request.
      answered.catch(failure.reject);
      if (++pending >= MAX_PENDING_RENEWALS) await answered;
    }
    await answered;
  };
  await Promise.race([read(), failure.promise]);
}

async function timeToLive(
  request: RequestOf<'LeaseTimeToLive'>,
  call: Call,
): Promise<ResponseOf<'LeaseTimeToLive'> | LongResponse> {
  const { ID } = request;
  const id = leaseIdOf(ID);
  const lease = await unlessEnded(call.node.leases.get(id, { timeoutMs: call.timeoutMs }));
  let keys = request.keys ? (lease?.keys ?? null) : [];
  if (keys?.length === MAX_PAGE) {
    keys = await unlessEnded(etcdCallsOf(call.node).leaseKeys(id, { timeoutMs: call.timeoutMs }));
  }
  if (lease === null || keys === null) return { header: call.header(), ID, TTL: -1 };
  // The store has these keys in memory anyway, so only their encoding counts.
  const bytes = keys.reduce((sum, key) => sum + LISTED_BYTES + key.length, 0);
  return responseOf<'LeaseTimeToLiveResponse'>(call.node, bytes, (listOf) => ({
    header: call.header(),
    ID,
    // Some time has passed since the last renewal, even if it rounds to 0 ms.
    TTL: Math.floor(Math.min(lease.remainingMs, lease.ttlMs - 1) / 1000),
    grantedTTL: secondsOf(lease.ttlMs),
    keys: listOf(keys, (key) => ENTRY_WEIGHT + key.length, bytesOf),
  }));
}

async function list(_: unknown, call: Call): Promise<ResponseOf<'LeaseLeases'> | LongResponse> {
  const leases: { ID: bigint }[] = [];
  for (let after: string | undefined; ;) {
    const page = await call.node.leases.list({ after, timeoutMs: call.timeoutMs });
    for (const { id } of page) leases.push({ ID: wireIdOf(id) });
    if (page.length < MAX_PAGE) break;
    after = page.at(-1)!.id;
  }
  return responseOf<'LeaseLeasesResponse'>(call.node, LISTED_BYTES * leases.length, (listOf) => ({
    header: call.header(),
    leases: listOf(
      leases,
      () => ENTRY_WEIGHT,
      (lease) => lease,
    ),
  }));
}

/** Rounds down: a client must not count on more time than the lease has. */
function secondsOf(ttlMs: number): number {
  return Math.floor(ttlMs / 1000);
}

/** Resolves with null if the lease has ended. */
async function unlessEnded<T>(result: Promise<T>): Promise<T | null> {
  try {
    return await result;
  } catch (error) {
    if (KvorumError.is(error, 'ERR_LEASE_NOT_FOUND')) return null;
    throw error;
  }
}
