/**
 * Members with different heaps fill their store, while they crash, change the leader and upgrade.
 */
import { expect, onTestFinished, test } from 'vitest';

import { hasFindings } from '../../src/api/findings.ts';
import { put } from '../../src/client/index.ts';
import { KvorumError } from '../../src/errors.ts';
import { newKeysBytesOf } from '../../src/kv/heap-room.ts';
import { HEAP_LIMIT_FEATURE_LEVEL } from '../../src/machine/feature-level.ts';
import { capacityOf, limitFor } from '../../src/node/replica/heap-plan.ts';
import type { Replica } from '../../src/node/replica/replica.ts';
import { SimCluster } from '../../src/testing/sim-cluster.ts';
import { IS_THOROUGH, TEST_SEED } from '../support/seed.ts';

const MIB = 2 ** 20;
/** The smallest of these has room for about 1,100 keys. */
const HEAPS = [34, 34.25, 34.5].map((mib) => mib * MIB);
const [KEYS_AT_ONCE, KEY_LENGTH] = [50, 900];
const BATCH_BYTES = KEYS_AT_ONCE * (136 + KEY_LENGTH);
const SEEDS = Array.from({ length: IS_THOROUGH ? 40 : 2 }, (_, at) => 100 * TEST_SEED + at);

async function start(seed: number, isOld = false, logKeepBytes = 64 * 1024) {
  const heaps = new Map(HEAPS.map((heap, at) => [`n${at + 1}`, heap]));
  const old = new Set(isOld ? heaps.keys() : []);
  const replicas = new Map<string, Replica>();
  const cluster = new SimCluster({
    seed,
    limits: { logKeepBytes },
    platform: ({ name }, platform) => ({
      ...platform,
      ...(old.has(name) ? { featureLevel: HEAP_LIMIT_FEATURE_LEVEL - 1 } : { heapBytes: heaps.get(name) }),
      joined: ({ replica }) => replicas.set(name, replica),
    }),
  });
  onTestFinished(() => cluster.close());
  await cluster.start();
  await cluster.advance('1s');
  const client = cluster.client({ timeout: '30s' });
  let batches = 0;
  /** Resolves with the refusal, or with null. */
  const write = (): Promise<KvorumError | null> => {
    const prefix = `${String(batches++).padStart(4, '0')}/`;
    const then = Array.from({ length: KEYS_AT_ONCE }, (_, at) => put(`${prefix}${at}-`.padEnd(KEY_LENGTH, 'k'), ''));
    const refusalOf = (error: unknown): KvorumError => {
      if (KvorumError.is(error, 'ERR_QUOTA')) return error;
      throw error;
    };
    return cluster.run(client.txn({ then }).then(() => null, refusalOf));
  };
  const fill = async (): Promise<KvorumError> => (await write()) ?? (await fill());
  const restart = async (name: string, heap: number): Promise<void> => {
    cluster.node(name).crash();
    heaps.set(name, heap);
    old.delete(name);
    await cluster.start();
  };
  const limit = (): number => replicas.get(cluster.leader!.name)!.machine.kv.heap.limitBytes;
  return { cluster, client, heaps, old, replicas, write, fill, restart, limit };
}

test.for(SEEDS)('members never disagree about a write, and never refuse one that fits (seed %i)', async (seed) => {
  const { cluster, client, heaps, old, replicas, write, restart, limit } = await start(seed, seed % 2 === 0);
  const { random } = cluster;
  const roomOf = (heap: number): number => newKeysBytesOf(limitFor(heap));
  let [accepted, refusals] = [0, 0];
  for (let round = 0; round < 12; round++) {
    const { name } = random.chance(0.5) ? cluster.leader! : random.pick(cluster.nodes);
    const isAway = random.chance(0.5);
    if (isAway) cluster.node(name).crash();
    const room = roomOf(Math.min(...heaps.values()));
    const isLimited = replicas.get('n1')!.machine.featureLevel >= HEAP_LIMIT_FEATURE_LEVEL;
    for (let left = isLimited ? 10 : 1; left > 0; left--) {
      const refusal = await write();
      const bytes = (accepted + 1) * BATCH_BYTES;
      // The session of the client takes a little memory too.
      if (refusal === null) expect(bytes).toBeLessThanOrEqual(isLimited ? room : Infinity);
      else expect([isLimited, bytes > room - 4096]).toEqual([true, true]);
      if (refusal === null) accepted++;
      else refusals++;
    }
    if (random.chance(0.3)) {
      const { deleted } = await cluster.run(
        client.deleteRange({ start: '0', end: String(3 * round).padStart(4, '0') }),
      );
      accepted -= deleted / KEYS_AT_ONCE;
    }
    // Heaps only shrink as far as the state allows.
    const fitting = HEAPS.filter(
      (heap) => limitFor(heap) >= Math.max(...[...replicas.values()].map(({ machine }) => machine.heapBytes)),
    );
    const [next = name] = old;
    if (isAway && next !== name) await cluster.start();
    await restart(next, random.pick([...fitting, HEAPS.at(-1)!]));
    if (old.size === 0) await cluster.run(client.members.upgrade());
    await cluster.advance('2s');
    expect(limit()).toBe(old.size === 0 ? limitFor(Math.min(...heaps.values())) : 0);
    const machines = [...replicas.values()].map(({ machine }) => machine);
    await cluster.until(() => new Set(machines.map(({ appliedIndex }) => appliedIndex)).size === 1, 'all have applied');
    expect(new Set(machines.map((machine) => `${machine.digest()} ${machine.heapBytes}`)).size).toBe(1);
  }
  expect(refusals).toBeGreaterThan(0);
});

test('the limit does not rise while a member is away, also under a leader that has never met it', async () => {
  const { cluster, restart, limit, heaps } = await start(1);
  const small = cluster.node('n1');
  small.crash();
  for (const name of ['n2', 'n3']) {
    cluster.node(name).crash();
    heaps.set(name, 64 * MIB);
    void cluster.node(name).start();
  }
  await cluster.advance('10s');
  expect(limit()).toBe(limitFor(HEAPS[0]!));
  await restart('n1', 40 * MIB);
  await cluster.advance('1s');
  expect(limit()).toBe(limitFor(40 * MIB));
});

test('a node whose heap cannot hold the state says what it needs, and does not stop the others', async () => {
  const { cluster, fill, heaps, replicas, restart, limit } = await start(1);
  for (const name of heaps.keys()) await restart(name, 36 * MIB);
  await cluster.advance('1s');
  await fill();
  await cluster.advance('2s');
  const advice = { code: 'ERR_CONFIG', message: expect.stringMatching(/has 31 MiB.*--max-old-space-size=3[67]$/u) };
  heaps.set('n1', 31 * MIB).set('n4', 31 * MIB);
  await cluster.run(cluster.node('n1').close());
  for (const node of [cluster.node('n1'), cluster.add('n4')]) {
    replicas.delete(node.name);
    void node.start();
    await cluster.until(() => node.failure !== null, `${node.name} gives up`);
    expect([node.failure, replicas.has(node.name)]).toMatchObject([advice, false]);
  }
  await cluster.advance('5s');
  expect(limit()).toBe(limitFor(36 * MIB));
  expect(replicas.get(cluster.leader!.name)!.machine.members).toHaveLength(3);
});

test('a member that returns with a small heap stops before the log fills it', async () => {
  const { cluster, fill, heaps, restart } = await start(1, false, 64 * MIB);
  for (const name of heaps.keys()) await restart(name, 36 * MIB);
  await cluster.advance('1s');
  const node = cluster.node('n1');
  node.crash();
  await fill();
  heaps.set('n1', 31 * MIB);
  void node.start();
  await cluster.until(() => node.failure !== null, 'n1 gives up');
  expect(node.failure).toMatchObject({ code: 'ERR_CONFIG', details: { heapBytes: 31 * MIB } });
});

test('before the upgrade is finished, members only warn', async () => {
  const { cluster, write, restart, limit } = await start(1, true);
  const warnings: unknown[] = [];
  const logger = { debug() {}, info() {}, error() {}, warn: (_: unknown, text: unknown) => warnings.push(text) };
  for (const node of cluster.nodes) {
    node.options = { ...node.options, logger };
    await restart(node.name, HEAPS[0]!);
  }
  for (let bytes = 0; bytes < limitFor(HEAPS[0]!); bytes += BATCH_BYTES) expect(await write()).toBeNull();
  await cluster.advance('2s');
  const advice = expect.stringContaining('kvorum upgrade --finish');
  expect([limit(), warnings.filter((text) => String(text).includes('heap'))]).toEqual([0, [advice, advice, advice]]);
});

test('a member that has held more than its capacity starts again, before and after the upgrade', async () => {
  const { cluster, write, restart, limit } = await start(1, true);
  for (let bytes = 0; bytes < capacityOf(HEAPS[0]!); bytes += BATCH_BYTES) expect(await write()).toBeNull();
  const warnings: unknown[] = [];
  const logger = { debug() {}, info() {}, error() {}, warn: (_: unknown, text: unknown) => warnings.push(text) };
  const small = cluster.node('n1');
  await cluster.run(small.close());
  small.options = { ...small.options, logger };
  for (const name of ['n1', 'n2', 'n3']) await restart(name, name === 'n1' ? HEAPS[0]! : 64 * MIB);
  expect(warnings).toContainEqual(expect.stringMatching(/may exhaust the memory.*--max-old-space-size=\d+$/u));
  await cluster.advance('2s');
  await cluster.run(cluster.leader!.call(({ members }) => members.upgrade()));
  await cluster.advance('2s');
  await cluster.run(small.close());
  await restart('n1', HEAPS[0]!);
  await cluster.advance('2s');
  expect([limit(), small.failure, (await write())?.code]).toEqual([limitFor(HEAPS[0]!), null, 'ERR_QUOTA']);
});

test('the refusal and the findings name a small learner that is gone, also after all others have restarted', async () => {
  const { cluster, heaps, fill, write, restart } = await start(1);
  const voters = [...heaps.keys()];
  for (const name of voters) await restart(name, 36 * MIB);
  heaps.set('small', HEAPS[0]!);
  const small = cluster.add('small', { role: 'learner' });
  await cluster.run(small.start());
  await cluster.advance('2s');
  small.crash();
  await cluster.advance('60s');
  const expectAdvice = async (remedies: string): Promise<void> => {
    expect((await fill()).message.replace(/^The store is full: [^.]*\. /u, '')).toBe(`Delete keys, or ${remedies}`);
    for (const name of voters) {
      const findings = await cluster.run(
        cluster.node(name).call(async (node) => (hasFindings(node) ? await node.findings() : [])),
      );
      expect(findings.find(({ check }) => check === 'quota')?.help).toBe(`delete keys, or ${remedies}`);
    }
  };
  const adviceFor = (cause: string): string =>
    `start small with more memory. ${cause}. If small is no longer needed, run \`kvorum member remove small\``;
  await expectAdvice(adviceFor('The limit follows the heap of small, which has 34 MiB'));

  for (const name of voters) cluster.node(name).crash();
  await cluster.run(Promise.all(voters.map((name) => cluster.node(name).start())));
  await cluster.advance('5s');
  await expectAdvice(adviceFor('The limit cannot rise while small is not connected'));

  await cluster.run(cluster.leader!.call(({ members }) => members.remove('small')));
  await cluster.advance('2s');
  expect(await write()).toBeNull();
  await expectAdvice('give each member more memory');
});
