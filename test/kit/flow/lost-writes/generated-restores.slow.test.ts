/**
 * Generated withdrawals under crashes, cancels and restores. Each run has a wallet of 100, debits
 * 30 in a transaction, and pays them out at a bank. A failed or cancelled run reverses both.
 */
import { expect, test } from 'vitest';

import { NonRetryableError } from '../../../../src/kit/index.ts';
import type { Flow, Run, RunDescription } from '../../../../src/kit/index.ts';
import { unsettledSteps } from '../../../../src/kit/flow/repair/repair-rules.ts';
import { Random } from '../../../../src/testing/random.ts';
import { IS_THOROUGH, TEST_SEED } from '../../../support/seed.ts';
import { add, WalletWorld, WITHDRAW } from './wallet-world.ts';
import type { Shop } from './wallet-world.ts';

const SEEDS = Array.from({ length: IS_THOROUGH ? 24 : 2 }, (_, i) => 100 * TEST_SEED + i);
const RUNS = 24;
const EVENTS = 40;
const PAYOUT: Flow<string, unknown> = { name: 'payout' };

interface Plan {
  /** `rounds`: the run continues as new after its debit. `child`: a child run pays. */
  readonly kind: 'plain' | 'declined' | 'rounds' | 'child' | 'debit last';
  /** Pauses before and after the debit, and duration of each step and undo. */
  readonly pausesMs: readonly [number, number, number];
}

class Shopping {
  readonly problems: string[] = [];
  readonly #seed: number;
  readonly #random: Random;
  readonly #plans = new Map<string, Plan>();
  /** Id of a run → keys of its payouts that the bank has not reversed. */
  readonly #payouts = new Map<string, Set<string>>();
  readonly #hasDatabase: boolean;
  #world!: WalletWorld;
  #isRestored = false;

  constructor(seed: number, hasDatabase: boolean) {
    const random = (this.#random = new Random(seed));
    this.#seed = seed;
    this.#hasDatabase = hasDatabase;
    for (let i = 0; i < RUNS; i++) {
      const pause = (): number => random.pick([1, 300, 3000, 20_000]);
      const kind = random.pick(['plain', 'plain', 'declined', 'rounds', 'child', 'debit last'] as const);
      this.#plans.set(`w${i}`, { kind, pausesMs: [pause(), pause(), random.pick([0, 50, 1500])] });
      this.#payouts.set(`w${i}`, new Set());
    }
  }

  async play(mayRestore: boolean): Promise<void> {
    const random = this.#random;
    const options = { seed: this.#seed, hasDatabase: this.#hasDatabase, keepRevisions: 50 };
    const world = (this.#world = await WalletWorld.create((shop) => this.#declare(shop), options));
    const ids = [...this.#plans.keys()];
    try {
      await world.call((shop) => Promise.all(ids.map((id) => add(shop, 100, undefined, id))));
      const snapshots = [await world.snapshot()];
      const unstarted = [...ids];
      for (let i = 0; i < EVENTS; i++) {
        const starts = unstarted.splice(0, random.pick([0, 1, 1]));
        for (const id of starts) await world.call((shop) => shop.startRun(WITHDRAW, id, 0));
        await world.cluster.advance(random.pick([2, 20, 200, 1500]) * random.float());
        const dice = random.float();
        if (dice < 0.35) snapshots.push(await world.snapshot());
        else if (dice < 0.5) await this.#cancel(random.pick(ids.slice(0, RUNS - unstarted.length + 1).slice(-5)));
        else if (dice < 0.55) {
          world.crash();
          await world.start(random.pick([100, 15_000]));
        } else if (dice < 0.65 && mayRestore) {
          this.#isRestored = true;
          await world.restore(random.pick(snapshots.slice(-6)), random.pick([10, 300, 5000]));
        } else if (dice < 0.75) await this.#repair();
      }
      for (let i = 0; i < 4; i++) {
        await world.cluster.advance('70s');
        await this.#check(i === 3);
        await this.#repair();
      }
    } finally {
      world.cluster.close();
    }
  }

  #declare(shop: Shop): void {
    const pay = (run: Run, id: string): Promise<void> => {
      const { kind, pausesMs } = this.#plans.get(id)!;
      const payouts = this.#payouts.get(id)!;
      const work = async ({ key }: { readonly key: string }): Promise<void> => {
        if (kind === 'declined') throw new NonRetryableError('declined');
        payouts.add(key);
        await this.#world.delay(pausesMs[2]);
      };
      return run.step('pay', work, { undo: () => payouts.clear() });
    };
    shop.flow(PAYOUT, pay);
    shop.flow(WITHDRAW, async (run, round) => {
      const { id } = run;
      const { kind, pausesMs } = this.#plans.get(id)!;
      const change = async (amount: number, key: string): Promise<void> => {
        await add(shop, amount, key, id);
        await this.#world.delay(pausesMs[2]);
      };
      if (round === 0) {
        await run.sleep(pausesMs[0], { name: 'approval' });
        if (kind === 'debit last') await pay(run, id);
        await run.step('debit', ({ key }) => change(-30, key), { undo: ({ key }) => change(30, key) });
        if (kind === 'debit last') return;
        if (kind === 'rounds') return run.continueAsNew(1);
      }
      await run.sleep(pausesMs[1], { name: 'payday' });
      if (kind !== 'child') await pay(run, id);
      else await run.child(PAYOUT, id, id, { undo: () => this.#payouts.get(id)!.clear() });
    });
  }

  /** An undo does not reach into an earlier round, so such a run is not cancelled. */
  async #cancel(id: string): Promise<void> {
    if (this.#plans.get(id)!.kind !== 'rounds')
      await this.#world.call((shop) => shop.cancel(WITHDRAW, id).catch(refused));
  }

  #paid(id: string): number {
    return 30 * this.#payouts.get(id)!.size;
  }

  async #check(isRepaired: boolean): Promise<void> {
    for (const id of this.#plans.keys()) {
      const [run, wallet, paid] = [await this.#world.run(id), await this.#world.read(id), this.#paid(id)];
      const hasEnded = run === null || run.endedAt !== null;
      const facts = `${id} (${this.#plans.get(id)!.kind}) has ${wallet}, paid ${paid}, is ${run?.state}: ${run?.reason}`;
      if (wallet !== 70 && wallet !== 100) this.problems.push(`a transaction has taken effect twice: ${facts}`);
      if (!hasEnded && isRepaired) this.problems.push(`the repairs have not ended the run: ${facts}`);
      // Without a database, a restore loses the knowledge of payouts.
      const mayBeWrong = !hasEnded || (this.#isRestored && !this.#hasDatabase);
      if (wallet + paid !== 100 && !mayBeWrong) this.problems.push(`the books are wrong: ${facts}`);
    }
  }

  /** Does what the manual tells an operator to do. */
  async #repair(): Promise<void> {
    for (const id of this.#plans.keys()) {
      const run = await this.#world.run(id);
      if (run?.state !== 'held') continue;
      if (!this.#isRestored || !this.#hasDatabase) this.problems.push(`${id} is held: ${run.reason}`);
      await this.#world.call((shop) => this.#repairRun(shop, run).catch(refused));
    }
  }

  async #repairRun(shop: Shop, run: RunDescription): Promise<void> {
    const { id, reason } = run;
    if (reason!.includes('kvorum kit retry')) return void (await shop.retry(WITHDRAW, id));
    const right = reason!.includes('has ended') ? 100 - this.#paid(id) : 70;
    await shop.transact((tx) => tx.put(id, right));
    for (const step of unsettledSteps(run)) await shop.settle(WITHDRAW, id, { step, note: 'corrected' });
  }
}

function refused(error: Error & { readonly code?: string }): void {
  if (!['ERR_CAS_FAILED', 'ERR_NOT_FOUND', 'ERR_RUN_FINISHED'].includes(error.code ?? '')) throw error;
}

test.for(SEEDS)('only held runs have wrong books, and their repairs correct them: seed %i', async (seed) => {
  const shopping = new Shopping(seed, true);
  await shopping.play(true);
  expect(shopping.problems).toEqual([]);
});

test.for(SEEDS.filter((_, i) => i % 4 === 0))('without a database, no step debits twice: seed %i', async (seed) => {
  const shopping = new Shopping(seed, false);
  await shopping.play(true);
  expect(shopping.problems).toEqual([]);
});

test.for(SEEDS.filter((_, i) => i % 4 === 0))('without a restore, no run is held: seed %i', async (seed) => {
  const shopping = new Shopping(seed, true);
  await shopping.play(false);
  expect(shopping.problems).toEqual([]);
});
