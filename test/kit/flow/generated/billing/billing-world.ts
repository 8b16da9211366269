/**
 * A generated world of payouts with all options of a billing service, under crashes, deploys and
 * outages. The bank and the pager record what they see, and billing-judge.ts checks the records.
 */
import * as z from 'zod';

import { NonRetryableError, service } from '../../../../../src/kit/index.ts';
import type { Flow, Run, RunProblem, Service } from '../../../../../src/kit/index.ts';
import { simCluster } from '../../../../../src/testing/index.ts';
import type { SimCluster, SimProcess } from '../../../../../src/testing/index.ts';
import { Random } from '../../../../../src/testing/random.ts';

const V1 = z.object({
  seller: z.string(),
  fate: z.enum(['paid', 'flaky', 'declined', 'bug', 'rounds']),
  isUrgent: z.boolean().default(false),
});
const V2 = V1.extend({ currency: z.literal('EUR') });
type Payout = z.output<typeof V1> & { readonly currency?: string };
/** The producer stays with version 1. */
const OLD_PAYOUT: Flow<z.input<typeof V1>, unknown> = { name: 'payout', version: 1, input: V1 };
const FAULTS = ['crash', 'deploy', 'pause', 'cut', 'leader', 'outage'] as const;

export interface BillingPlan {
  readonly seed: number;
  readonly cells: number;
  readonly hasDatabase: boolean;
  readonly total: number;
  /** Permits of the bank in each second. */
  readonly rate: number;
  readonly faults: readonly (typeof FAULTS)[number][];
}

export interface Transfer {
  readonly id: string;
  readonly key: string;
  readonly process: string;
  readonly version: number;
  readonly currency: string | undefined;
  readonly at: number;
  /** Time of the response, or at which the process stopped or lost the shard. */
  endedAt: number;
}

export interface Accepted extends Payout {
  readonly id: string;
  readonly at: number;
}

export interface BillingRecords {
  readonly plan: BillingPlan;
  readonly accepted: Accepted[];
  readonly transfers: Transfer[];
  readonly alerts: RunProblem[];
  /** Periods from a fault until its effects are over. */
  readonly troubles: (readonly [from: number, to: number])[];
  /** Results of `runs()` at the end, by seller and for the problem states. */
  readonly lists: Map<string, readonly { id: string; state: string; progress?: unknown }[]>;
  readonly keys: string[];
}

export const SELLERS = ['ann', 'bob', 'eve & co/='];

/** Four seeds in a row have all kinds of worlds. */
export function planBilling(seed: number, faultCount = 4): BillingPlan {
  const random = new Random(seed);
  return {
    seed,
    cells: 1 + (seed % 2),
    hasDatabase: seed % 4 >= 2,
    total: [1, 2, 5, 8][random.between(0, 3)]!,
    rate: [4, 10, 100][random.between(0, 2)]!,
    faults: Array.from({ length: faultCount }, () => FAULTS[random.between(0, FAULTS.length - 1)]!),
  };
}

export async function playBilling(plan: BillingPlan): Promise<BillingRecords> {
  const cluster = await simCluster({ seed: plan.seed, cells: plan.cells });
  try {
    return await new BillingWorld(cluster, plan).play();
  } finally {
    cluster.close();
  }
}

class BillingWorld {
  readonly #cluster: SimCluster;
  readonly #random: Random;
  readonly #records: BillingRecords;
  readonly #db;
  #workers: SimProcess<Service>[] = [];
  #count = 0;

  constructor(cluster: SimCluster, plan: BillingPlan) {
    this.#cluster = cluster;
    this.#random = new Random(plan.seed + 1);
    this.#db = plan.hasDatabase ? cluster.database() : undefined;
    this.#records = { plan, accepted: [], transfers: [], alerts: [], troubles: [], lists: new Map(), keys: [] };
  }

  async play(): Promise<BillingRecords> {
    const cluster = this.#cluster;
    const records = this.#records;
    for (let i = 0; i < 3; i++) this.#workers.push(await this.#startWorker(1));
    const producer = await cluster.startProcess(
      async (options) => {
        const shop = service('shop', options);
        await shop.start({ producer: true });
        return shop;
      },
      { db: this.#db },
    );
    await cluster.advance('10s');
    for (const fault of records.plan.faults) {
      await this.#accept(producer, 20, false);
      for (let i = 0; i < 2; i++) {
        await cluster.advance(this.#random.between(300, 900));
        await this.#accept(producer, 1, true);
      }
      await cluster.advance(this.#random.between(1, 1500));
      const from = cluster.now;
      await this.#suffer(fault);
      await cluster.advance('12s');
      records.troubles.push([from, cluster.now]);
    }
    const ending = records.accepted.filter(({ fate }) => fate !== 'bug');
    const ends = producer.call((shop) =>
      Promise.allSettled(ending.map(({ id }) => shop.execute({ name: 'payout' }, id))),
    );
    await cluster.run(ends, 600_000);
    await cluster.advance('1m');
    const filters = [
      ...SELLERS.map((seller) => ({ tags: { seller } })),
      { state: 'held' },
      { state: 'failed' },
    ] as const;
    for (const filter of filters) {
      const { runs } = await producer.run((shop) => shop.runs({ ...filter, limit: 1000 }));
      records.lists.set('tags' in filter ? filter.tags.seller : filter.state, runs);
    }
    for (const cell of cluster.cells) {
      const { entries } = await cluster.run(cell.client().keys({ prefix: 'kit/s/shop/x/', limit: 1000 }));
      records.keys.push(...entries.map(({ key }) => key));
    }
    return records;
  }

  async #accept(producer: SimProcess<Service>, count: number, isUrgent: boolean): Promise<void> {
    const { accepted } = this.#records;
    const fates = ['paid', 'paid', 'paid', 'flaky', 'declined', 'bug', 'rounds'] as const;
    const payouts = Array.from({ length: count }, (_, i) => ({
      id: `p${accepted.length + i}`,
      seller: SELLERS[this.#random.between(0, SELLERS.length - 1)]!,
      fate: isUrgent ? 'paid' : fates[this.#random.between(0, fates.length - 1)]!,
      isUrgent,
    }));
    await producer.run((shop) => Promise.all(payouts.map(({ id, ...input }) => shop.startRun(OLD_PAYOUT, id, input))));
    accepted.push(...payouts.map((payout) => ({ ...payout, at: this.#cluster.now })));
  }

  async #suffer(fault: BillingPlan['faults'][number]): Promise<void> {
    const cluster = this.#cluster;
    const worker = this.#workers[this.#random.between(0, this.#workers.length - 1)]!;
    const cell = cluster.cell(this.#random.between(0, cluster.cells.length - 1));
    const lasting = () => cluster.advance(this.#random.between(500, 9000));
    if (fault === 'deploy') {
      for (const old of this.#workers) {
        this.#workers = [...this.#workers.filter((each) => each !== old), await this.#startWorker(2)];
        await old.run((shop) => shop.close());
      }
    } else if (fault === 'leader' || fault === 'outage') {
      (fault === 'leader' ? cell.leader! : cell).crash();
      await lasting();
      await cell.start();
    } else if (fault === 'cut') {
      worker.disconnect();
      await lasting();
      worker.reconnect();
    } else {
      // A process that stands still executes nothing, and cannot notice that it has lost its
      // shards.
      for (const transfer of this.#records.transfers) if (transfer.process === worker.name) this.#end(transfer);
      worker[fault]();
      await lasting();
      if (fault === 'pause') worker.resume();
      else await cluster.run(worker.start());
    }
  }

  #end(transfer: Transfer): void {
    transfer.endedAt = Math.min(transfer.endedAt, this.#cluster.now);
  }

  #startWorker(version: 1 | 2): Promise<SimProcess<Service>> {
    const name = `worker-${this.#count++}`;
    const { plan, transfers, alerts } = this.#records;
    return this.#cluster.startProcess(
      async (options) => {
        const shop = service('shop', options);
        const rateLimit = shop.rateLimit('bank', { limit: plan.rate, interval: '1s' });
        const pay = (ofVersion: number) => async (run: Run, input: Payout) => {
          const { fate, currency } = input;
          if (fate === 'bug') throw new TypeError('a bug');
          await run.report('paying');
          const work = async ({ key, signal }: { key: string; signal: AbortSignal }) => {
            const at = this.#cluster.now;
            const transfer = { id: run.id, key, process: name, version: ofVersion, currency, at, endedAt: Infinity };
            if (!signal.aborted) transfers.push(transfer);
            const end = () => this.#end(transfer);
            signal.addEventListener('abort', end);
            await new Promise<void>(
              (resolve) => void options.environment!.after(this.#random.between(100, 500), resolve),
            );
            signal.removeEventListener('abort', end);
            end();
            if (fate === 'declined') throw new NonRetryableError('declined');
            if (fate === 'flaky' && this.#random.chance(0.6)) throw new Error('reset');
          };
          await run.step('transfer', work, { irreversible: true, rateLimit });
          await run.report('paid');
          if (fate !== 'rounds') return;
          await run.sleep('15s');
          run.continueAsNew({ ...input, fate: 'paid' });
        };
        const common = {
          concurrency: { total: plan.total },
          tags: ({ seller }: Payout) => ({ seller }),
          priority: ({ isUrgent }: Payout) => Number(isUrgent),
        };
        const migrate = { 1: (old: Payout) => ({ ...old, currency: 'EUR' as const }) };
        const earlier = { 1: { work: pay(1), input: V1 } };
        if (version === 1) shop.flow('payout', pay(1), { ...common, input: V1 });
        else shop.flow('payout', pay(2), { ...common, input: V2, version, earlier, migrate });
        shop.onProblem((problem) => {
          if (this.#random.chance(0.3)) throw new Error('the pager is down');
          alerts.push(problem);
        });
        await shop.start();
        return shop;
      },
      { name, db: this.#db, clockOffsetMs: this.#random.between(-2, 2) * 86_400_000 },
    );
  }
}
