/** Generated troubles of hosts. Each function plays one seed, and throws if a rule is broken. */
import assert from 'node:assert/strict';

import { Hedging } from '../../../src/base/race.ts';
import { check, type Operation } from '../../../src/checker/index.ts';
import type { Client } from '../../../src/client/client.ts';
import { KvorumError } from '../../../src/errors.ts';
import { Random } from '../../../src/testing/random.ts';
import { SICKNESS_KINDS } from '../../sim/sick-hosts.ts';
import { clientAt, hostCluster } from './host-cluster.ts';

/** Gets a function to call after the seed. */
type OnEnd = (end: () => void) => void;

const KINDS = [...SICKNESS_KINDS, 'pauses'] as const;
const FAULTS = [...SICKNESS_KINDS, 'cut', 'vanish'] as const;
const PATIENT = { timeout: '60s' } as const;

/** Trouble that hits all members alike must make no leader hand over. */
export async function playCommonTrouble(seed: number, onEnd: OnEnd): Promise<void> {
  const random = new Random(seed);
  const { cluster, infect, warnings, write } = await hostCluster({ seed, nodes: random.pick([3, 3, 5]) }, onEnd);
  const [kind, scale] = [KINDS[seed % KINDS.length]!, random.pick([0.1, 0.3, 0.5, 0.8, 1, 1.5, 2.5])];
  const at = random.pick(cluster.nodes);
  const writeFor = (forMs: number): Promise<unknown> => write(() => at, forMs, 250);
  await writeFor(2000);
  if (kind === 'pauses') {
    for (let left = random.between(1, 8); left > 0; left--) {
      for (const node of cluster.nodes) node.pause();
      await cluster.advance(1000 * scale);
      for (const node of cluster.nodes) node.resume();
      await write(() => at, 50, random.pick([50, 50, 2000]));
    }
  } else {
    // The hosts fall sick one after the other, within less than a pause of a starved process.
    const apartMs = random.pick([0, 0, 20, 60]) * scale;
    const cures = [];
    for (const node of cluster.nodes) {
      cures.push(infect(node, kind, scale));
      await cluster.advance(apartMs);
    }
    await writeFor(random.pick([3000, 10_000, 30_000]));
    for (const cure of cures) cure();
  }
  await writeFor(15_000);
  assert.deepEqual(
    warnings.filter((line) => line.startsWith('handing')),
    [],
    `handovers under ${kind} of scale ${scale}`,
  );
}

/** Hedged requests, and several batches and reads in flight, must keep histories linearizable. */
export async function playHedgedCalls(seed: number, onEnd: OnEnd): Promise<void> {
  // With its budget, a client would hedge only few calls.
  const original = Object.getOwnPropertyDescriptor(Hedging.prototype, 'earn')!;
  onEnd(() => void Object.defineProperty(Hedging.prototype, 'earn', original));
  Hedging.prototype.earn = function (this: Hedging) {
    this.budget = 5;
  };
  const random = new Random(seed);
  const distanceMs = random.pick([1, 20]);
  const { cluster, infect } = await hostCluster({ seed, nodes: random.pick([3, 5]), delayMs: () => distanceMs }, onEnd);
  const members = [...cluster.nodes];
  const agent = cluster.add('a1', { role: 'agent' });
  await cluster.start();
  const clients = [...members.map((_, first) => clientAt(cluster, members, first)), clientAt(cluster, [agent])];

  const history: Operation[] = [];
  const tokens: number[] = [];
  let holders = 0;
  let isOver = false;
  const count = async (client: Client, id: number): Promise<void> => {
    const [counter, call] = [client.counter('c'), cluster.now];
    const op = random.pick(['add', 'read']);
    const output = await (op === 'add' ? counter.add(1, PATIENT) : counter.get(PATIENT));
    history.push({ client: id, op, key: 'c', input: null, output, call, return: cluster.now });
  };
  const hold = async (client: Client): Promise<void> => {
    try {
      const lock = await client.lock('l', { ...PATIENT, wait: 0, ttl: '60s' });
      assert.equal(++holders, 1, 'holders of the lock');
      tokens.push(lock.token);
      await count(client, -lock.token);
      holders--;
      await lock.release();
    } catch (error) {
      if (!KvorumError.is(error, 'ERR_LOCK_HELD')) throw error;
    }
  };
  const pause = () => new Promise<void>((resolve) => void cluster.time.schedule(random.between(1, 150), resolve));
  const callers = [...clients, ...clients].map(async (client, id) => {
    // oxlint-disable-next-line no-unmodified-loop-condition -- The faults below end the loop.
    for (; !isOver; await pause()) await (id < clients.length ? count(client, id) : hold(client));
  });
  const ended = Promise.all(callers);
  ended.catch(() => (isOver = true));

  for (let round = 0; round < 4; round++) {
    const node = random.chance(0.5) ? (cluster.leader ?? members[0]!) : random.pick(members);
    const fault = random.pick(FAULTS);
    const others = cluster.nodes.filter((other) => other !== node).map(({ name }) => name);
    let cure = (): void => cluster.heal();
    if (fault === 'cut' || fault === 'vanish') cluster.partition([node.name], others);
    else cure = infect(node, fault, random.pick([1, 1.5]));
    if (fault === 'vanish') node.clientDelayMs = () => 2500;
    await cluster.advance(random.between(500, 3000));
    cure();
    node.clientDelayMs = () => 0;
    await cluster.advance(500);
  }
  isOver = true;
  await cluster.run(ended);
  await cluster.advance('4s');

  assert.equal(check(history, { model: 'counter' }).verdict, 'ok');
  const adds = history.filter(({ op }) => op === 'add').length;
  assert.equal(await cluster.run(clients[0]!.counter('c').get()), adds);
  assert.ok(tokens.length > 0, 'no caller has got the lock');
  assert.deepEqual(
    tokens,
    [...new Set(tokens)].toSorted((a, b) => a - b),
  );
  // No attempt that has lost holds the lock.
  await cluster.run(clients[0]!.lock('l', { wait: 0 }));
}
