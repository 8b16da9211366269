/**
 * Generated withdrawals under crashes, cancels and restores. Each run has a wallet of 100, debits
 * 30 in a transaction, and pays them out at a bank. A failed or cancelled run reverses both.
 * An operator does what the reasons of held runs say, and retries while a wallet is nearly empty.
 */
import { expect, test } from 'vitest';

import { NonRetryableError } from '../../../../../src/kit/index.ts';
import type { Flow, Run } from '../../../../../src/kit/index.ts';
import { unsettledSteps } from '../../../../../src/kit/flow/repair/repair-rules.ts';
import { Random } from '../../../../../src/testing/random.ts';
import { IS_THOROUGH, TEST_SEED } from '../../../../support/seed.ts';
import { add, WalletWorld, WITHDRAW } from './wallet-world.ts';
import type { Shop } from './wallet-world.ts';

const SEEDS = Array.from({ length: IS_THOROUGH ? 24 : 2 }, (_, i) => 100 * TEST_SEED + i);
const RUNS = 24;
const EVENTS = 40;
const PAYOUT: Flow<string, unknown> = { name: 'payout' };

/**
 * - `stays open`: the step fails after its transaction for a minute or two.
 * - `ignores refusal`, `throws at refusal`: the transaction returns a refusal, and so has a record.
 * - `two`, `two that throw`: the step debits 20 and 10 in transactions of their own.
 */
const DEBITS = [
  'balance',
  'stays open',
  'ignores refusal',
  'throws at refusal',
  'two',
  'two that throw',
  'no once',
] as const;

interface Plan {
  readonly debit: (typeof DEBITS)[number];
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
  /** Id of a run → time until which its debit fails after its transaction. */
  readonly #outages = new Map<string, number>();
  #snapshots: Buffer[] = [];
  /** Snapshots from after the snapshot of the last restore. */
  readonly #abandoned = new Set<Buffer>();
  /** Id of the run that the operator is retrying. */
  #retried: string | null = null;
  #isRestored = false;

  constructor(seed: number, hasDatabase: boolean) {
    const random = (this.#random = new Random(seed));
    this.#seed = seed;
    this.#hasDatabase = hasDatabase;
    for (let i = 0; i < RUNS; i++) {
      const pause = (): number => random.pick([1, 300, 3000, 20_000]);
      const kind = random.pick(['plain', 'plain', 'declined', 'rounds', 'child', 'debit last'] as const);
      const debit = random.pick(DEBITS);
      // A late payday keeps the run open at the last restore, so that it can be retried.
      const paydayMs = debit !== 'stays open' && random.chance(0.7) ? 150_000 : pause();
      this.#plans.set(`w${i}`, { kind, debit, pausesMs: [pause(), paydayMs, random.pick([0, 50, 1500])] });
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
      this.#snapshots.push(await world.snapshot());
      const unstarted = [...ids];
      for (let i = 0; i < EVENTS; i++) {
        const starts = unstarted.splice(0, random.pick([0, 1, 1]));
        for (const id of starts) await world.call((shop) => shop.startRun(WITHDRAW, id, 0));
        await world.cluster.advance(random.pick([2, 20, 200, 1500]) * random.float());
        const dice = random.float();
        if (dice < 0.35) this.#snapshots.push(await world.snapshot());
        else if (dice < 0.5) await this.#cancel(random.pick(ids.slice(0, RUNS - unstarted.length + 1).slice(-5)));
        else if (dice < 0.55) {
          world.crash();
          await world.start(random.pick([100, 15_000]));
        } else if (dice < 0.65 && mayRestore) await this.#restore();
        else if (dice < 0.75) await this.#repair();
      }
      // By now, the journals have the steps that stay open.
      await world.cluster.advance('40s');
      if (mayRestore) await this.#restore(random.pick([6, Infinity]));
      for (let i = 0; i < 4; i++) {
        await world.cluster.advance('70s');
        await this.#check(i === 3);
        await this.#repair();
      }
    } finally {
      world.cluster.close();
    }
  }

  /** Restores one of the `newest` snapshots. */
  async #restore(newest = 6): Promise<void> {
    const snapshot = this.#random.pick(this.#snapshots.slice(-newest));
    for (const later of this.#snapshots.slice(this.#snapshots.indexOf(snapshot) + 1)) this.#abandoned.add(later);
    this.#isRestored = true;
    await this.#world.restore(snapshot, this.#random.pick([10, 300, 5000]));
  }

  async #debit(shop: Shop, id: string, key: string): Promise<number | undefined> {
    const { debit } = this.#plans.get(id)!;
    const { now } = this.#world.cluster;
    const take = (amount: number, once: string): Promise<boolean> =>
      shop.transact(
        async (tx) => {
          const isTaken = await tx.add(id, -amount, { min: 0 });
          if (!isTaken && debit === 'two that throw') throw new NonRetryableError('no funds');
          return isTaken;
        },
        { once },
      );
    if (debit === 'balance') return await add(shop, -30, key, id);
    if (debit === 'no once') {
      // The mark only keeps crashes from debiting twice, against which such a step has no defence.
      return await shop.transact(async (tx) => {
        if (this.#retried === id || (await tx.get(`mark/${id}`)) === null) await tx.add(id, -30);
        tx.put(`mark/${id}`, true);
        return (await tx.get<number>(id))!;
      });
    }
    if (debit.startsWith('two')) return void [await take(20, `${key}/1`), await take(10, `${key}/2`)];
    if (!(await take(30, key)) && debit !== 'ignores refusal') throw new NonRetryableError('no funds');
    if (debit !== 'stays open') return undefined;
    if (!this.#outages.has(id)) this.#outages.set(id, now + this.#random.pick([60_000, 120_000]));
    if (now < this.#outages.get(id)!) throw new Error('the mail server is down');
    return undefined;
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
      const slowly = async <T>(change: Promise<T>): Promise<T> => {
        const result = await change;
        await this.#world.delay(pausesMs[2]);
        return result;
      };
      if (round === 0) {
        await run.sleep(pausesMs[0], { name: 'approval' });
        if (kind === 'debit last') await pay(run, id);
        await run.step('debit', ({ key }) => slowly(this.#debit(shop, id, key)), {
          attempts: Infinity,
          undo: ({ key }) => slowly(add(shop, 30, key, id)),
        });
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
      const { kind, debit } = this.#plans.get(id)!;
      const facts = `${id} (${kind}, ${debit}) has ${wallet}, paid ${paid}, is ${run?.state}: ${run?.reason}`;
      const isBetween = debit.startsWith('two') && !hasEnded && wallet === 80;
      if (wallet !== 70 && wallet !== 100 && !isBetween)
        this.problems.push(`a transaction has taken effect twice: ${facts}`);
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
      await this.#repairRun(id).catch(refused);
    }
  }

  async #repairRun(id: string): Promise<void> {
    const world = this.#world;
    for (let retries = this.#random.pick([0, 3, 3, 3]); ; retries--) {
      const run = await world.run(id);
      if (run?.state !== 'held') return;
      const reason = run.reason!;
      if (retries > 0 && reason.includes('kvorum kit retry')) {
        await this.#retry(id, retries === 3 ? this.#random.pick([0, 1, 80, 85, 100]) : 0);
        continue;
      }
      const isUndone = reason.includes('must be as after');
      const right = reason.includes('has ended') ? 100 - this.#paid(id) : isUndone ? 100 : 70;
      // The manual forbids the restore of a newer snapshot after such a settle.
      if (isUndone) this.#snapshots = this.#snapshots.filter((each) => !this.#abandoned.has(each));
      return await world.call(async (shop) => {
        if (/correct the keys/i.test(reason)) await shop.transact((tx) => tx.put(id, right));
        for (const step of unsettledSteps(run)) await shop.settle(WITHDRAW, id, { step, note: 'corrected' });
      });
    }
  }

  /** Retries a run, while its customer has spent an amount that then comes back. */
  async #retry(id: string, spent: number): Promise<void> {
    const world = this.#world;
    await world.call((shop) => add(shop, -spent, undefined, id));
    this.#retried = id;
    await world.act((shop) => shop.retry(WITHDRAW, id).catch(refused));
    this.#retried = null;
    await world.call((shop) => add(shop, spent, undefined, id));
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
