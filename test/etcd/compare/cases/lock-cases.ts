/** Cases of the services Lock and Election. */
import { until } from '../../../../src/lab/until.ts';
import type { CallOptions, Message } from '../grpc-client.ts';
import type { Case, Side } from '../side.ts';
import { ALL, LONG_TTL } from './requests.ts';

async function grant(side: Side, ...ids: number[]): Promise<void> {
  for (const ID of ids) await side.call('Lease.LeaseGrant', { ID, TTL: LONG_TTL });
}

async function untilKeys(side: Side, count: number): Promise<void> {
  const hasCount = async (): Promise<boolean> => (await side.client.call('KV.Range', ALL))['count'] === count;
  await until(hasCount, { what: `${count} keys` });
}

/** Begins a call that waits, and resolves when its key is in the queue. */
async function enqueue(side: Side, name: string, request: Message, options: CallOptions = {}) {
  const { count = 0 } = await side.client.call('KV.Range', ALL);
  const answer = side.client.call(name, request, options);
  await untilKeys(side, (count as number) + 1);
  return { finish: async () => side.record(`${name} ${JSON.stringify(request)}`, await answer) };
}

export const LOCK_CASES: readonly Case[] = [
  {
    name: 'Lock: arguments',
    async run(side) {
      await grant(side, 255, -255);
      for (const name of ['a', 'a', '', '\xff\0']) await side.call('Lock.Lock', { name, lease: 255 });
      await side.call('Lock.Lock', { name: 'b', lease: -255 });
      await side.call('Lock.Lock', { name: 'c', lease: 9 });
      await side.call('KV.Range', ALL);
      for (const key of ['a/ff', 'a/ff', '']) await side.call('Lock.Unlock', { key });
      // The server grants a lease, with an id of its choice.
      const { key, header } = await side.client.call('Lock.Lock', { name: 'd' });
      const ID = BigInt(`0x${(key as string).slice(2)}`).toString();
      const { grantedTTL } = await side.client.call('Lease.LeaseTimeToLive', { ID });
      side.record('a lock without a lease', { header, grantedTTL });
    },
  },
  {
    name: 'Lock: queue',
    async run(side) {
      await grant(side, 1, 2, 3, 4);
      await side.call('Lock.Lock', { name: 'a', lease: 4 });
      const abort = new AbortController();
      const second = await enqueue(side, 'Lock.Lock', { name: 'a', lease: 3 });
      const cancelled = await enqueue(side, 'Lock.Lock', { name: 'a', lease: 2 }, { signal: abort.signal });
      const third = await enqueue(side, 'Lock.Lock', { name: 'a', lease: 1 });
      abort.abort();
      await cancelled.finish();
      await untilKeys(side, 3);
      await side.call('Lock.Unlock', { key: 'a/4' });
      await second.finish();
      await side.call('Lease.LeaseRevoke', { ID: 3 });
      await third.finish();
      await side.call('KV.Range', ALL);
    },
  },
  {
    name: 'Lock: a waiter loses its lease',
    async run(side) {
      for (const name of ['Lock.Lock', 'Election.Campaign']) {
        await grant(side, 1, 2);
        await side.call(name, { name: 'a', lease: 1 });
        const waiter = await enqueue(side, name, { name: 'a', lease: 2 });
        for (const ID of [2, 1]) await side.call('Lease.LeaseRevoke', { ID });
        await waiter.finish();
      }
    },
  },
  {
    name: 'Election: campaign, proclaim, observe and resign',
    async run(side) {
      await grant(side, 1, 2);
      await side.call('Election.Leader', { name: 'e' });
      const { leader } = await side.call('Election.Campaign', { name: 'e', lease: 2, value: 'first' });
      const observer = side.stream('Election.Observe');
      observer.send({ name: 'e' });
      observer.end();
      const observe = async (): Promise<unknown> => side.record('observed', await observer.next());
      await observe();
      await side.call('Election.Campaign', { name: 'e', lease: 2, value: 'first' });
      await side.call('Election.Campaign', { name: 'e', lease: 2, value: 'again' });
      await observe();
      await side.call('Election.Proclaim', { leader, value: '\xff' });
      await observe();
      const second = await enqueue(side, 'Election.Campaign', { name: 'e', lease: 1, value: 'second' });
      await side.call('Election.Leader', { name: 'e' });
      await side.call('Election.Resign', { leader });
      await second.finish();
      await observe();
      await side.call('Election.Proclaim', { leader, value: 'late' });
      await side.call('Election.Resign', { leader });
      await side.call('Lease.LeaseRevoke', { ID: 1 });
      await side.call('Election.Leader', { name: 'e' });
      await side.call('Election.Campaign', { name: 'e', lease: 2, value: 'third' });
      await observe();
    },
  },
  {
    name: 'Election: arguments',
    async run(side) {
      await grant(side, 1);
      await side.call('Election.Campaign', { name: 'e', lease: 9 });
      const { leader } = await side.call('Election.Campaign', { lease: 1 });
      await side.call('Election.Leader', {});
      const leaders = [undefined, { lease: 1 }, { ...leader, rev: 1 }, { ...leader, rev: -1 }, { ...leader, lease: 9 }];
      for (const name of ['Election.Proclaim', 'Election.Resign']) {
        for (const each of leaders) await side.call(name, { leader: each });
      }
      await side.call('KV.Range', ALL);
    },
  },
];
