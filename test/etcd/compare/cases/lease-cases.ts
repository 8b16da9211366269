/** Cases of the Lease service. */
import type { Message } from '../grpc-client.ts';
import type { Case, Side } from '../side.ts';
import { ALL, exchange, LONG_TTL, MAX_INT64, MIN_INT64, put, putMany } from './requests.ts';

/** The remaining time depends on the clock, and etcd returns the keys in random order. */
export async function timeToLive(side: Side, request: Message): Promise<void> {
  const answer = await side.client.call('Lease.LeaseTimeToLive', request);
  const { TTL, grantedTTL, keys } = answer as { TTL: number; grantedTTL: number; keys?: string[] };
  const remaining = TTL < grantedTTL && TTL > grantedTTL - 120 ? 'a little below the granted TTL' : TTL;
  side.record(`LeaseTimeToLive ${JSON.stringify(request)}`, { ...answer, TTL: remaining, keys: keys?.toSorted() });
}

/** The order of the leases is not defined. */
export async function listLeases(side: Side): Promise<void> {
  const answer = await side.client.call('Lease.LeaseLeases');
  const leases = (answer['leases'] as Message[] | undefined)?.map(({ ID }) => String(ID)).toSorted();
  side.record('LeaseLeases', { ...answer, leases });
}

export const LEASE_CASES: readonly Case[] = [
  {
    name: 'Lease: grant, list and revoke',
    async run(side) {
      await listLeases(side);
      const ids = [1, 1000, '9007199254740993', MAX_INT64, -1, MIN_INT64];
      for (const ID of [...ids, 1, -1]) {
        await side.call('Lease.LeaseGrant', { ID, TTL: LONG_TTL });
        await put(side, `b${ID}`, '', { lease: ID });
        await put(side, `a${ID}`, '', { lease: ID });
        await timeToLive(side, { ID, keys: true });
      }
      await listLeases(side);
      await side.call('KV.Range', ALL);
      for (const ID of [...ids, 1, 0]) {
        await timeToLive(side, { ID });
        await side.call('Lease.LeaseRevoke', { ID });
        await timeToLive(side, { ID, keys: true });
      }
      await side.call('KV.Range', ALL);
      await side.call('Lease.LeaseGrant', { ID: 1, TTL: LONG_TTL });
      await side.call('Lease.LeaseRevoke', { ID: 1 });
    },
  },
  {
    name: 'Lease: ids that the server chooses',
    async run(side) {
      for (const TTL of [LONG_TTL, 86_401, 9_000_000_000]) {
        const { ID, ...answer } = await side.client.call('Lease.LeaseGrant', { TTL });
        side.record(`LeaseGrant of ${TTL} s`, { ...answer, isPositive: BigInt(ID as string) > 0n });
        side.record('put', await side.client.call('KV.Put', { key: 'a', lease: ID }));
        side.record('grant again', await side.client.call('Lease.LeaseGrant', { ID, TTL }));
        side.record('revoke', await side.client.call('Lease.LeaseRevoke', { ID }));
      }
      for (const TTL of [9_000_000_001, MAX_INT64]) await side.call('Lease.LeaseGrant', { TTL });
    },
  },
  {
    name: 'Lease: keep alive',
    async run(side) {
      for (const ID of [1, -2]) await side.call('Lease.LeaseGrant', { ID, TTL: LONG_TTL + ID });
      const stream = side.stream('Lease.LeaseKeepAlive');
      for (const ID of [1, -2, 3, 0, 1]) await exchange(side, stream, { ID });
      await side.call('Lease.LeaseRevoke', { ID: 1 });
      const ids = Array.from({ length: 90 }, (_, at) => [1, -2, 3][at % 3]);
      for (const ID of ids) stream.send({ ID });
      stream.end();
      for (const ID of [...ids, 'the end']) side.record(`answer for ${ID}`, await stream.next());
    },
  },
  {
    name: 'Lease: keys that come and go',
    async run(side) {
      for (const ID of [1, 2]) await side.call('Lease.LeaseGrant', { ID, TTL: LONG_TTL });
      for (const key of 'abcd') await put(side, key, '', { lease: 1 });
      await put(side, 'a', '', { lease: 2 });
      await put(side, 'b');
      await side.call('KV.DeleteRange', { key: 'c' });
      await putMany(side, 'k', 1100, { lease: 2 });
      for (const ID of [1, 2]) await timeToLive(side, { ID, keys: true });
      for (const ID of [1, 2]) await side.call('Lease.LeaseRevoke', { ID });
      await side.call('KV.Range', ALL);
    },
  },
  {
    name: 'Lease: shortest TTL and expiry',
    isSlow: true,
    async run(side) {
      const watch = side.stream('Watch.Watch');
      await exchange(side, watch, { create_request: { key: 'a', prev_kv: true } });
      for (const [ID, TTL] of [MIN_INT64, -1, 0, 1, 2].entries())
        await side.call('Lease.LeaseGrant', { ID: ID + 1, TTL });
      await put(side, 'a', '1', { lease: 5 });
      side.record('the put', await watch.next());
      side.record('the expiry', await watch.next());
      await timeToLive(side, { ID: 5 });
      await exchange(side, side.stream('Lease.LeaseKeepAlive'), { ID: 5 });
    },
  },
  {
    name: 'Lease: more than a page of leases',
    isSlow: true,
    async run(side) {
      for (let from = 1; from < 1100; from += 100) {
        const grants = Array.from({ length: 100 }, (_, at) => ({ ID: (from + at) * (at % 2 ? 1 : -1), TTL: LONG_TTL }));
        await Promise.all(grants.map((grant) => side.client.call('Lease.LeaseGrant', grant)));
      }
      await listLeases(side);
    },
  },
];
