/**
 * The load of load.ts at a small scale, on simulated members. The simulator has no sockets,
 * so the steps call the nodes, and a reader holds its answer as the HTTP server would.
 */
import { expect, test } from 'vitest';

import type { NestedStep, RangeCompare } from '../../../src/api/etcd-calls.ts';
import type { KvorumError } from '../../../src/errors.ts';
import { STEP_WORK } from '../../../src/kv/slices.ts';
import type { KeyRange } from '../../../src/kv/types.ts';
import { DEFAULT_LIMITS } from '../../../src/node/options/options.ts';
import type { SimNode } from '../../../src/testing/sim-node.ts';
import { only, put, range, txn } from '../../support/kv/steps.ts';
import { callsOf, watchedCluster, type WatchedCluster } from '../../node/watched-cluster.ts';
import { TEST_SEED } from '../../support/seed.ts';
import { generateLoad } from './generator.ts';
import { ALL_KINDS, batchesOf, bytesOf, keyAt, namesOf, STOPPED_MEMBER } from './steps.ts';
import type { Action, Keys, Kind, Operation, Step } from './steps.ts';

const MIB = 2 ** 20;
const SCALE = 0.02;
const stepWork = Math.round(STEP_WORK * SCALE);
const maxOverlayBytes = Math.round(DEFAULT_LIMITS.maxOverlayBytes * SCALE);
/**
 * Room for answers. The rest of the capacity is held, since no budget is as small as the scale. The
 * room must exceed the cache of the watches, which keeps up to 4 MiB: an eighth of the capacity.
 */
const ROOM_BYTES = 5 * MIB;
const LONG = { timeoutMs: 60_000 };

function rangeOf(keys: Keys): KeyRange {
  return { start: keyAt(keys, 0), end: keyAt(keys, keys.count) };
}

function stepsOf(operation: Operation): NestedStep[] {
  const { type, keys } = operation;
  if (type === 'compare') return [];
  if (type === 'range') {
    const order = operation.sort === undefined ? {} : { sortTarget: operation.sort, sortOrder: 'descend' as const };
    return [range(rangeOf(keys), { limit: operation.limit, ...order })];
  }
  if (type === 'get') return namesOf(keys).map((key) => range(only(key)));
  return namesOf(keys).map((key) =>
    put(key, type === 'put' ? 'x'.repeat(keys.valueBytes) : '', { keepValue: type === 'keep' }),
  );
}

class SimulatedDriver {
  readonly #world: WatchedCluster;

  constructor(world: WatchedCluster) {
    this.#world = world;
  }

  async run({ member, actions }: Step): Promise<void> {
    const watches: (() => Promise<void>)[] = [];
    const at = this.#world.members[member];
    for (const action of actions) {
      if (action.type !== 'watches') await this.#act(action, at);
      else for (let i = 0; i < action.calls; i++) watches.push(await this.#watch(at, action.prefix));
    }
    await Promise.all(watches.map((read) => read()));
  }

  async fill(member: SimNode, keys: Keys, lease?: string): Promise<void> {
    const value = 'x'.repeat(keys.valueBytes);
    for (const batch of batchesOf(keys)) {
      await member.node.txn({ then: namesOf(batch).map((key) => ({ put: { key, value, lease } })) }, LONG);
    }
  }

  async #act(action: Exclude<Action, { type: 'watches' }>, member: SimNode): Promise<unknown> {
    const calls = callsOf(member);
    const times = (count: number, call: () => Promise<unknown>) => Promise.all(Array.from({ length: count }, call));
    switch (action.type) {
      case 'fill':
        return await this.fill(member, action.keys);
      case 'transactions': {
        const compare = action.operations
          .filter(({ type }) => type === 'compare')
          .map(({ keys }): RangeCompare => ({ ...rangeOf(keys), target: 'lease', operator: '!=', value: '1' }));
        const request = txn(action.operations.flatMap(stepsOf), [], compare);
        return await times(action.calls, () => calls.nestedTxn(request, LONG).then(() => undefined));
      }
      case 'puts': {
        const value = 'x'.repeat(action.keys.valueBytes);
        return await Promise.all(namesOf(action.keys).map((key) => calls.put(key, value, LONG)));
      }
      case 'ranges':
        return await times(action.calls, () => this.#read(member, action.keys, action.delay?.forMs ?? 1));
      case 'idle':
        return await times(action.calls, () => this.#read(member, action.keys, action.forMs));
      case 'delete':
        return await calls.deleteRange({ prefix: action.prefix }, LONG);
      case 'lease': {
        const { id } = await calls.leases.grant({ ttlMs: action.ttlMs });
        await this.fill(member, action.keys, id);
        if (action.end === 'revoke') await calls.leases.revoke(id, LONG);
        while ((await calls.get(keyAt(action.keys, 0), LONG)).entry !== null) await this.#sleep(500);
        return null;
      }
      case 'compact':
        return await calls.compact((await calls.get('any', LONG)).revision, LONG);
      case 'stop':
        return this.#world.members[STOPPED_MEMBER].crash();
      case 'restart':
        await this.#world.members[STOPPED_MEMBER].start();
        return await this.#world.members[STOPPED_MEMBER].node.get('any', LONG);
    }
  }

  async #read(member: SimNode, keys: Keys, unreadMs: number): Promise<void> {
    const { count } = await member.node.list({
      start: keyAt(keys, 0),
      end: keyAt(keys, keys.count),
      limit: 1000,
      timeoutMs: 60_000,
    });
    const hold = this.#world.budgetOf(member).hold(bytesOf(keys));
    if (count !== keys.count) throw new Error(`a range has ${count} of ${keys.count} keys`);
    // The waits of all readers together stay below the longest time-out.
    await this.#sleep(unreadMs / 10);
    hold.release();
  }

  /** Opens a watch. The returned function reads it up to the last write of the step. */
  async #watch(member: SimNode, prefix: string): Promise<() => Promise<void>> {
    const watch = await member.node.watch({ prefix, prev: true, ...LONG });
    return async () => {
      const { revision } = await member.node.put(`${prefix}end`, '', LONG);
      for await (const batch of watch) if (batch.revision >= revision) break;
    };
  }

  #sleep(ms: number): Promise<void> {
    return new Promise((resolve) => this.#world.cluster.time.schedule(ms, resolve));
  }
}

test(`heavy load costs neither the leader nor a lock, and each turn is short, seed ${TEST_SEED}`, async () => {
  const limits = {
    maxOverlayBytes,
    logKeepBytes: Math.round(DEFAULT_LIMITS.logKeepBytes * SCALE),
    memoryBudgetBytes: 256 * MIB,
  };
  const world = await watchedCluster({ stepWork, sliceMs: 1 }, { seed: TEST_SEED, limits });
  const { cluster, members, most } = world;
  const [leader, follower] = members;
  const { capacity } = world.budgetOf(leader);
  for (const member of [leader, follower]) world.budgetOf(member).hold(capacity - ROOM_BYTES);
  const { term } = leader.node.head();
  const driver = new SimulatedDriver(world);
  const { stored, rounds } = generateLoad({ seed: TEST_SEED, scale: SCALE });
  for (const keys of stored) await cluster.run(driver.fill(leader, keys));

  const lock = await cluster.run(follower.node.locks.acquire('held', { ttlMs: 2000 }));
  const failures: unknown[] = [];
  const renew = (): void => {
    follower.node.leases.renew(lock.lease, { timeoutMs: 1000 }).catch((error: KvorumError) => failures.push(error));
    cluster.time.schedule(500, renew);
  };
  renew();
  for (const waiting = new Set<Kind>(ALL_KINDS); waiting.size > 0;) {
    const round = rounds.next().value;
    await cluster.run(Promise.all(round.map((step) => driver.run(step))), 600_000);
    for (const { kind } of round) waiting.delete(kind);
  }

  expect(failures).toEqual([]);
  expect(await cluster.run(leader.node.locks.get('held'))).toMatchObject({ holders: [{ token: lock.token }] });
  expect([cluster.leader, leader.node.head().term]).toEqual([leader, term]);
  expect(members.map(({ failure }) => failure)).toEqual([null, null, null]);
  // A turn has a slice of entries, a slice of reads, and one run of a sort beyond each.
  expect(most.turnWork).toBeLessThan(2 * 16 * stepWork + 2 * STEP_WORK);
  // Beyond the room: one answer, the queued writes, and the overlay.
  expect(most.usedBytes).toBeGreaterThan(capacity);
  expect(most.usedBytes).toBeLessThan(capacity + 2 * MIB + 2 * MIB + 3 * maxOverlayBytes);
  cluster.close();
});
