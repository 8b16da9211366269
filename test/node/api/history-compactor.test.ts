/** Limit on the number of old versions, which the leader enforces by compaction. */
import { afterEach, describe, expect, it } from 'vitest';
import { finish } from '../../../src/kv/slices.ts';
import { KvorumError } from '../../../src/errors.ts';
import type { KvorumNode } from '../../../src/index.ts';
import { KvStore } from '../../../src/kv/store.ts';
import type { Operation } from '../../../src/machine/types.ts';
import { HistoryCompactor } from '../../../src/node/api/history-compactor.ts';
import type { RequestHandler } from '../../../src/node/api/request-handler.ts';
import { simCluster, type SimCluster, type SimNode } from '../../../src/testing/index.ts';
import { Random } from '../../../src/testing/random.ts';
import { MemoryView } from '../../support/kv/memory-view.ts';

const CONTEXT = { leaseExists: () => true, lockToken: () => 0 };

/** A compactor with a store whose commands are applied `delayMs` after their proposal. */
class Leader {
  readonly kv = new KvStore(new MemoryView(), { keepRevisions: 1e9 });
  readonly failures: unknown[] = [];
  readonly delayMs: number;
  readonly compactor: HistoryCompactor;
  readonly budget = { isOutgrown: false };
  now = 0;
  compactions = 0;
  #applications: { at: number; apply: () => void }[] = [];

  constructor(keepVersions: number, delayMs: number) {
    this.delayMs = delayMs;
    const calls = {
      env: { now: () => this.now },
      machine: { kv: this.kv },
      budget: this.budget,
      propose: (operation: Operation) =>
        new Promise((resolve, reject) => {
          this.#applications.push({
            at: this.now + this.delayMs,
            apply: () => this.#apply(operation, resolve, reject),
          });
        }),
    } as unknown as RequestHandler;
    this.compactor = new HistoryCompactor(calls, keepVersions, (error) => this.failures.push(error));
  }

  #apply(operation: Operation, resolve: (result: unknown) => void, reject: (error: Error) => void): void {
    if (operation.type !== 'compact') throw new Error(`unexpected ${operation.type}`);
    this.compactions++;
    const result = this.kv.compact(operation.revision);
    if (result.ok) resolve(result);
    else reject(new KvorumError(result.code, result.message));
  }

  /** Puts new keys and deletes those of the batch before, at one revision. */
  batch(size: number): void {
    const { revision } = this.kv;
    const then = Array.from({ length: size }, (_, i) => {
      const key = `e/${revision}/${i}`;
      return { type: 'put', key, value: new Uint8Array(1), contentType: null, lease: null, prev: false } as const;
    });
    // oxlint-disable-next-line unicorn/no-thenable
    finish(this.kv.txn({ compare: [], then, otherwise: [] }, CONTEXT));
    finish(this.kv.deleteRange({ start: `e/${revision}/`, end: `e/${revision}0` }));
  }

  /** Advances time by one tick of the leader. */
  async tick(leaderTerm: number | null = 1): Promise<void> {
    this.now += 100;
    const due = this.#applications.filter(({ at }) => at <= this.now);
    this.#applications = this.#applications.filter(({ at }) => at > this.now);
    for (const { apply } of due) apply();
    // Lets the promises of the proposals settle.
    await new Promise((resolve) => setImmediate(resolve));
    this.compactor.tick(leaderTerm);
  }
}

describe('the compactor', () => {
  it('keeps at most keepVersions versions besides those of the last seconds, under any load', async () => {
    for (let seed = 1; seed <= 10; seed++) {
      const random = new Random(seed);
      const keepVersions = random.chance(0.25) ? random.between(0, 10) : random.between(0, 1000);
      const leader = new Leader(keepVersions, random.between(0, 300));
      /** Revision, and number of old versions written, after each tick. */
      const past: { revision: number; written: number }[] = [];
      let written = 0;
      for (let step = 0; step < 150; step++) {
        for (let batches = random.between(0, 4); batches > 0; batches--) {
          const size = random.between(1, 25);
          leader.batch(size);
          written += size;
        }
        past.push({ revision: leader.kv.revision, written });
        await leader.tick();
        const { kv } = leader;
        // A revision is compacted at the age of 1 to 2 s, and a proposal takes up to 0.3 s.
        expect(kv.compactedRevision).toBeLessThanOrEqual(past[step - 9]?.revision ?? 0);
        const recent = written - (past[step - 25]?.written ?? 0);
        expect(kv.supersededVersions).toBeLessThanOrEqual(keepVersions + recent);
      }
      for (let i = 0; i < 30; i++) await leader.tick();
      expect(leader.kv.supersededVersions).toBeLessThanOrEqual(keepVersions);
      expect(leader.failures).toEqual([]);
    }
  });

  it('keeps a large revision longer, so that watches can read it', async () => {
    const leader = new Leader(10, 0);
    const put = { value: new Uint8Array(0), contentType: null, lease: null, prev: false, condition: null };
    for (let i = 0; i < 70_000; i++) leader.kv.put({ ...put, key: `k${i}` });
    finish(leader.kv.deleteRange({ start: 'k', end: 'l' }));
    const { revision } = leader.kv;
    leader.batch(11);
    for (let i = 0; i < 30; i++) await leader.tick();
    expect(leader.kv.compactedRevision).toBeLessThan(revision);
    for (let i = 0; i < 12; i++) await leader.tick();
    expect(leader.kv.compactedRevision).toBe(revision);
  });

  it.each<[string, (leader: Leader) => void]>([
    ['an hour has passed', (leader) => void (leader.now += 60_000)],
    ['later versions exceed the limit by themselves', (leader) => leader.batch(1)],
    ['the index outgrows the memory budget', (leader) => void (leader.budget.isOutgrown = true)],
  ])('keeps a deletion that exceeds the limit for an undo, until %s', async (_, end) => {
    const leader = new Leader(100, 0);
    leader.batch(300);
    leader.batch(5000);
    const { revision } = leader.kv;
    leader.batch(100);
    for (let i = 0; i < 30; i++) await leader.tick();
    leader.now += 59 * 60_000;
    for (let i = 0; i < 30; i++) await leader.tick();
    expect(leader.kv.compactedRevision).toBeLessThan(revision);
    expect(leader.kv.supersededVersions).toBe(5100);
    end(leader);
    for (let i = 0; i < 30; i++) await leader.tick();
    expect(leader.kv.supersededVersions).toBeLessThanOrEqual(100);
  });

  it.each([false, true])('brings a store that gets no writes back to its quota (level 10: %s)', async (hasShares) => {
    const leader = new Leader(1e6, 0);
    const { kv } = leader;
    kv.heap.hasShares = () => hasShares;
    kv.configure({ quotaBytes: 1_000_000 });
    const put = { value: new Uint8Array(0), contentType: null, lease: null, prev: false, condition: null };
    for (let i = 0; i < 600; i++) kv.put({ ...put, key: 'older history' });
    for (let i = 0; i < 11_800; i++) kv.put({ ...put, key: `${i % 2}/${i}` });
    finish(kv.deleteRange({ start: '0/', end: '00' }));
    const { revision } = kv;
    for (let i = 0; i < 9; i++) await leader.tick();
    expect([kv.compactedRevision < revision, kv.bytes > 1_200_000]).toEqual([true, true]);
    for (let i = 0; i < 30; i++) await leader.tick();
    // From level 10 on, puts make their own room, so the deletion can stay for an undo.
    expect(kv.exceedsQuota).toBe(hasShares);
    leader.now += 3_600_000;
    for (let i = 0; i < 30; i++) await leader.tick();
    expect(kv.bytes).toBeLessThanOrEqual(1_000_000);
    const { compactions } = leader;
    for (let i = 0; i < 30; i++) await leader.tick();
    expect([leader.compactions, leader.failures]).toEqual([compactions, []]);
  });

  it('drops little more than it must, and needs one command for many writes', async () => {
    const leader = new Leader(2560, 0);
    for (let i = 0; i < 400; i++) {
      leader.batch(10);
      await leader.tick();
      if (i > 300) expect(leader.kv.supersededVersions).toBeGreaterThan(2560 - 10 - 10);
    }
    expect(leader.compactions).toBeLessThan(150);
    const { compactions } = leader;
    for (let i = 0; i < 200; i++) {
      leader.batch(1);
      await leader.tick();
    }
    expect(leader.compactions - compactions).toBeLessThan(20);
  });

  it('drops the versions of one large deletion in steps', async () => {
    const leader = new Leader(100, 0);
    for (let i = 0; i < 120; i++) {
      const then = Array.from({ length: 100 }, (_, j) => {
        const key = `k/${i}/${j}`;
        return { type: 'put', key, value: new Uint8Array(1), contentType: null, lease: null, prev: false } as const;
      });
      // oxlint-disable-next-line unicorn/no-thenable
      finish(leader.kv.txn({ compare: [], then, otherwise: [] }, CONTEXT));
    }
    finish(leader.kv.deleteRange({ start: '', end: null }));
    expect(leader.kv.supersededVersions).toBe(12_000);
    const { revision } = leader.kv;
    leader.budget.isOutgrown = true;
    for (let i = 0; i < 30; i++) await leader.tick();
    expect(leader.kv.supersededVersions).toBe(0);
    expect(leader.kv.compactedRevision).toBe(revision);
    expect(leader.compactions).toBe(2);
  });

  it('proposes nothing without leadership, and accepts that another limit was faster', async () => {
    const leader = new Leader(0, 250);
    leader.batch(5);
    for (let i = 0; i < 30; i++) await leader.tick(null);
    expect(leader.kv.supersededVersions).toBe(5);
    await leader.tick();
    leader.batch(1);
    leader.kv.compact(leader.kv.revision);
    for (let i = 0; i < 5; i++) await leader.tick();
    expect(leader.compactions).toBe(1);
    expect(leader.failures).toEqual([]);
  });
});

describe('store.keepVersions', () => {
  let cluster: SimCluster;

  afterEach(() => cluster.close());

  function on<T>(node: SimNode, action: (node: KvorumNode) => Promise<T>): Promise<T> {
    return cluster.run(node.call(action));
  }

  it('limits history on every member, while watches get every change', async () => {
    cluster = await simCluster({ seed: 11, store: { keepVersions: 20 } });
    const follower = cluster.nodes.find((node) => node !== cluster.leader)!;
    const watch = await on(follower, (node) => node.watch());
    const seen: number[] = [];
    let open = true;
    const read = (): void => {
      if (!open) return;
      for (let batch = watch.poll(); batch !== null; batch = watch.poll()) seen.push(batch.revision);
      watch.changed(read);
    };
    read();
    for (let i = 1; i <= 60; i++) {
      await on(follower, (node) => node.put('k', String(i)));
      await cluster.advance(50);
    }
    await cluster.advance(3000);
    expect(seen).toEqual(Array.from({ length: 60 }, (_, i) => i + 2));
    for (const member of cluster.nodes) {
      const early = member.call((node) => node.get('k', { revision: 40 }));
      await expect(cluster.run(early)).rejects.toMatchObject({
        code: 'ERR_COMPACTED',
        details: { compactRevision: 41 },
      });
      expect(await on(member, (node) => node.get('k', { revision: 41 }))).toMatchObject({ entry: { modRevision: 41 } });
    }
    open = false;
    watch.close();
  });
});
