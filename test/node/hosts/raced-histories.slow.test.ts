/** Second attempts, and several batches and reads in flight, keep histories linearizable. */
import { expect, test, vi } from 'vitest';

import { check, type Operation } from '../../../src/checker/index.ts';
import type { Client } from '../../../src/client/client.ts';
import { KvorumError } from '../../../src/errors.ts';
import { Pace } from '../../../src/base/race.ts';
import { Random } from '../../../src/testing/random.ts';
import { TEST_SEED } from '../../support/seed.ts';
import { SICKNESS_KINDS } from '../../sim/sick-hosts.ts';
import { clientAt, hostCluster } from './host-cluster.ts';

/** `KVORUM_HOST_SEEDS=300` searches for some minutes. */
const SEEDS = Number(process.env['KVORUM_HOST_SEEDS'] ?? 3);
const FAULTS = [...SICKNESS_KINDS, 'cut', 'vanish'] as const;
const PATIENT = { timeout: '60s' } as const;

test.each(Array.from({ length: SEEDS }, (_, run) => TEST_SEED * 1000 + run))(
  'each add counts once, and a lock has one holder: seed %i',
  async (seed) => {
    // With its budget, a client would race only few calls.
    vi.spyOn(Pace.prototype, 'earn').mockImplementation(function (this: Pace) {
      this.budget = 5;
    });
    const random = new Random(seed);
    const distanceMs = random.pick([1, 20]);
    const { cluster, infect } = await hostCluster({ seed, nodes: random.pick([3, 5]), delayMs: () => distanceMs });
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
        expect(++holders).toBe(1);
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

    expect(check(history, { model: 'counter' })).toMatchObject({ verdict: 'ok' });
    const adds = history.filter(({ op }) => op === 'add').length;
    expect(await cluster.run(clients[0]!.counter('c').get())).toBe(adds);
    expect(tokens.length).toBeGreaterThan(0);
    expect(tokens).toEqual([...new Set(tokens)].toSorted((a, b) => a - b));
    // No attempt that has lost holds the lock.
    await cluster.run(clients[0]!.lock('l', { wait: 0 }));
  },
);
