/**
 * Shows that a state which has filled up disturbs no other call:
 * `node test/suites/load/old-state.ts [expiry] [counters]`, on three members with defaults.
 *
 * - `expiry`: a client puts `--keys` keys, whose TTLs all end `--seconds` after its start.
 * - `counters`: a client reads and writes, and adds to a counter ten times a second. In every
 *   second round that counter is new, and the full table refuses it.
 */
import { equal, ok, rejects } from 'node:assert/strict';
import { setTimeout as sleep } from 'node:timers/promises';
import { parseArgs } from 'node:util';

import { connect, type Client } from '../../../src/client/index.ts';
import { MAX_COUNTERS } from '../../../src/machine/limits.ts';
import { Cluster } from '../../support/processes/node-cluster.ts';
import { until } from '../../../src/lab/until.ts';
import { builtProgram } from './built-program.ts';

const SHARDS = 256;
const MAX_READ_MS = 1000;
/** Limit on the time from the end of the TTLs to the last deletion. */
const MAX_EXPIRY_MS = 120_000;
/** Least part of their speed that other calls keep. The rest is the noise of a machine. */
const MIN_SPEED = 0.8;
const ROUNDS = 5;
const ROUND_MS = 2000;
const PARTS = new Map([
  ['expiry', expiry],
  ['counters', counters],
]);

const { values, positionals } = parseArgs({
  options: { keys: { type: 'string', default: '500000' }, seconds: { type: 'string', default: '120' } },
  allowPositionals: true,
});
const [keys, seconds] = [Number(values.keys), Number(values.seconds)];
if (
  ![keys, seconds].every((each) => Number.isSafeInteger(each) && each > 0) ||
  positionals.some((name) => !PARTS.has(name))
) {
  throw new RangeError('usage: node test/suites/load/old-state.ts [expiry] [counters] [--keys N] [--seconds N]');
}

/** Writes through the peer port, which is several times as fast as HTTP. */
async function fill(
  cluster: Cluster,
  count: number,
  write: (client: Client, number: number) => Promise<unknown>,
): Promise<void> {
  await using client = connect(`kvorum://${(await cluster.leader()).peerAddress}`, { secret: cluster.secret });
  let next = 0;
  const writer = async (): Promise<void> => {
    while (next < count) await write(client, next++);
  };
  await Promise.all(Array.from({ length: 256 }, writer));
}

async function expiry(cluster: Cluster, client: Client): Promise<void> {
  const urls = cluster.nodes.map(({ url }) => url);
  const end = performance.now() + seconds * 1000;
  await fill(cluster, keys, (filler, number) => {
    const ttl = Math.round(end - performance.now());
    ok(ttl > 5000, `only ${number} keys were put in time: raise --seconds`);
    return filler.put(`sessions/${number}`, 'x', { ttl });
  });
  const owned: AbortSignal[] = [];
  await client.shards('orders').join({ shards: SHARDS, onAcquire: ({ signal }) => void owned.push(signal) });
  await until(() => owned.length === SHARDS, { what: 'the owner has all shards' });
  equal(await keysAt(urls[0]!), keys);
  await sleep(Math.max(0, end - performance.now()));

  let [reads, longestMs] = [0, 0];
  // A client for each member, so that no other member answers in its place.
  const readAt = async (url: string): Promise<void> => {
    await using reader = connect(url);
    let left = keys;
    const count = async (): Promise<void> => {
      while ((left = await keysAt(url)) > 0) await sleep(500);
    };
    const read = async (): Promise<void> => {
      for (; ; reads++) {
        const began = performance.now();
        ok(began < end + MAX_EXPIRY_MS, `${left} keys have not expired`);
        await reader.get('config');
        longestMs = Math.max(longestMs, performance.now() - began);
        if (left === 0) return;
        await sleep(10);
      }
    };
    await Promise.all([count(), read()]);
  };
  await Promise.all(urls.map(readAt));
  const lost = owned.filter(({ aborted }) => aborted).length;
  console.log(`${keys} keys were gone ${Math.round((performance.now() - end) / 1000)} s after the end of their TTL`);
  console.log(`longest of ${reads} reads: ${Math.round(longestMs)} ms; lost shards: ${lost}`);
  ok(lost === 0 && longestMs < MAX_READ_MS, 'the expiry has disturbed other calls');
}

async function keysAt(url: string): Promise<number> {
  const metrics = await (await fetch(`${url}/metrics`)).text();
  return Number(/^kvorum_kv_keys\S* (\d+)$/mu.exec(metrics)![1]);
}

async function counters(cluster: Cluster, client: Client): Promise<void> {
  const accepted = (): Promise<unknown> => client.counter('orders/0').add(1);
  const refused = (): Promise<unknown> => rejects(client.counter('new').add(1), { code: 'ERR_OVERLOADED' });
  await fill(cluster, MAX_COUNTERS, (filler, number) => filler.counter(`orders/${number}`).add(1));
  let [before, during] = [0, 0];
  // Rounds take turns, so that a change in the speed of the machine meets both kinds.
  for (let round = 0; round < ROUNDS; round++) {
    before += (await speedBeside(client, accepted)) / ROUNDS;
    during += (await speedBeside(client, refused)) / ROUNDS;
  }
  console.log(`calls a second: ${Math.round(before)} beside accepted adds, ${Math.round(during)} beside refused adds`);
  ok(during >= before * MIN_SPEED, 'refused counters slow other calls down');
}

/** Returns the calls a second of one caller who reads and writes in turns. */
async function speedBeside(client: Client, add: () => Promise<unknown>): Promise<number> {
  const end = performance.now() + ROUND_MS;
  let calls = 0;
  const work = async (): Promise<void> => {
    for (; performance.now() < end; calls++) await (calls % 2 === 0 ? client.put('config', 'x') : client.get('config'));
  };
  const count = async (): Promise<void> => {
    while (performance.now() < end) await Promise.all([add(), sleep(100)]);
  };
  await Promise.all([work(), count()]);
  return (calls * 1000) / ROUND_MS;
}

const entry = builtProgram();
for (const name of positionals.length > 0 ? positionals : PARTS.keys()) {
  const cluster = await Cluster.create({});
  try {
    for (const node of cluster.nodes) node.entry = entry;
    await cluster.startAll();
    await using client = connect(cluster.nodes.map(({ url }) => url));
    await PARTS.get(name)!(cluster, client);
  } finally {
    await cluster.destroy();
  }
}
