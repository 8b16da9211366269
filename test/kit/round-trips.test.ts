/** Counts the round trips between members that the calls of a service take, on virtual time. */
import { afterAll, beforeAll, expect, test, vi } from 'vitest';
import { z } from 'zod';
import { json, type Client } from '../../src/client/index.ts';
import { service, topic } from '../../src/kit/index.ts';
import { simCluster, type SimCluster, type SimNode } from '../../src/testing/index.ts';

const ROUND_TRIP_MS = 20;
/** The first three orders of a client take one more round trip. The median leaves them out. */
const SAMPLES = 9;

/** A client and a service that are next to one member. */
interface Caller {
  readonly client: Client<number>;
  readonly checkOut: (id: string) => Promise<unknown>;
  /** Publishes an event, and resolves when its handler begins. */
  readonly announce: (id: string) => Promise<void>;
}

/** Makes a call with a new name, and resolves with the time of the part that counts. */
type Call = (caller: Caller, name: string) => Promise<number>;

let cluster: SimCluster;
let atLeader: Caller;
let atFollower: Caller;
let atOtherFollower: Client;

beforeAll(async () => {
  cluster = await simCluster({ network: { delayMs: () => ROUND_TRIP_MS / 2 }, writeMs: () => 0.1 });
  const [follower, other] = cluster.nodes.filter((node) => node !== cluster.leader);
  atLeader = await callerAt(cluster.leader!);
  atFollower = await callerAt(follower!);
  atOtherFollower = clientAt(other!);
  await cluster.advance('10s');
});

afterAll(() => cluster.close());

function clientAt(member: SimNode): Client {
  const nodes = vi.spyOn(cluster.cell(0), 'nodes', 'get').mockReturnValue([member]);
  const client = cluster.client();
  nodes.mockRestore();
  return client;
}

async function callerAt(member: SimNode): Promise<Caller> {
  const client = clientAt(member);
  const process = await cluster.startProcess(async (options) => {
    const orders = service(member.name, { ...options, cluster: client });
    const checkout = orders.flow('checkout', async (run) => {
      for (const name of ['reserve', 'charge', 'ship']) await run.step(name, () => name);
    });
    const { placed } = topic(member.name, { placed: z.object({ id: z.string() }) }, { key: 'id' });
    const listeners = new Map<string, () => void>();
    orders.on(placed, ({ data }) => listeners.get(data.id)?.());
    await orders.start();
    return {
      checkOut: (id: string) => orders.execute(checkout, id, null),
      announce: async (id: string): Promise<void> => {
        await Promise.all([new Promise<void>((resolve) => listeners.set(id, resolve)), orders.publish(placed, { id })]);
      },
    };
  });
  return {
    client: client.with(json<number>()),
    checkOut: (id) => process.call((app) => app.checkOut(id)),
    announce: (id) => process.call((app) => app.announce(id)),
  };
}

async function timeOf(work: () => Promise<unknown>): Promise<number> {
  const startMs = cluster.now;
  await work();
  return cluster.now - startMs;
}

/** Lets a waiter or a watch reach its member. */
const settle = (): Promise<void> => new Promise((resolve) => cluster.time.schedule(200, resolve));

const order: Call = ({ client }, name) =>
  timeOf(() =>
    client.transact(
      async (tx) => {
        const lower = async (key: string): Promise<void> => tx.put(key, ((await tx.get<number>(key)) ?? 9) - 1);
        await Promise.all([lower(`stock/${name}`), lower(`wallet/${name}`)]);
        tx.put(`orders/${name}`, 1);
      },
      { once: name },
    ),
  );

const lockWait: Call = ({ client }, name) => {
  const startMs = cluster.now;
  return client.withLock(name, () => cluster.now - startMs);
};

const handoff: Call = async ({ client }, name) => {
  const held = await client.lock(name);
  const waiting = atOtherFollower.lock(name, { wait: '5s' });
  await settle();
  const released = held.release();
  const ms = await timeOf(() => waiting);
  const lock = await waiting;
  await Promise.all([released, lock.release()]);
  return ms;
};

const watchedPut: Call = async ({ client }, name) => {
  const events = atOtherFollower.watch({ key: name })[Symbol.asyncIterator]();
  const event = events.next();
  await settle();
  const written = client.put(name, 1);
  const ms = await timeOf(() => event);
  await Promise.all([written, events.return?.()]);
  return ms;
};

let serial = 0;

/** Returns the median, rounded to half a round trip. */
async function roundTripsOf(call: Call, caller: Caller): Promise<number> {
  const times: number[] = [];
  while (times.length < SAMPLES) {
    times.push(await cluster.run(call(caller, `name${serial++}`)));
    await cluster.advance(137);
  }
  return Math.round((2 * times.toSorted((a, b) => a - b)[SAMPLES >> 1]!) / ROUND_TRIP_MS) / 2;
}

test.each<[string, number, Call]>([
  ['a put', 1, ({ client }, name) => timeOf(() => client.put(name, 1))],
  ['a get', 1, ({ client }, name) => timeOf(() => client.get(name))],
  ['an update', 1, ({ client }, name) => timeOf(() => client.update(name, (sum) => (sum ?? 0) + 1))],
  ['an order', 1, order],
  ['a lock, until its work begins', 1, lockWait],
  ['a lock with its release', 2, ({ client }, name) => timeOf(() => client.withLock(name, () => undefined))],
  ['a release, until a waiter at another follower has the lock', 1, handoff],
  ['a put, until a watch at another follower has it', 1, watchedPut],
])('%s: a follower needs %d round trips, and the leader no fewer', async (_, roundTrips, call) => {
  expect(await roundTripsOf(call, atFollower)).toBe(roundTrips);
  expect(await roundTripsOf(call, atLeader)).toBeGreaterThanOrEqual(roundTrips);
});

test.each<[string, number, Call]>([
  ['a flow of three steps', 5, ({ checkOut }, name) => timeOf(() => checkOut(name))],
  ['an event, until its handler begins', 3, ({ announce }, name) => timeOf(() => announce(name))],
])('%s: %d round trips at a follower and at the leader', async (_, roundTrips, call) => {
  expect([await roundTripsOf(call, atFollower), await roundTripsOf(call, atLeader)]).toEqual([roundTrips, roundTrips]);
});
