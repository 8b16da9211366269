/** A service whose flow `payroll` has children of the flow `payout`, and a bank. */
import type { DatabaseSync } from 'node:sqlite';
import { onTestFinished } from 'vitest';

import * as kit from '../../../../src/kit/index.ts';
import type { ChildUndoAttempt, Flow, Run, RunDescription, ServiceOptions } from '../../../../src/kit/index.ts';
import { simCluster } from '../../../../src/testing/index.ts';
import type { SimCluster, SimProcess } from '../../../../src/testing/index.ts';

/**
 * `waits`: for the message `go`, after the payment. `hangs`: the same, and its undo fails.
 * `refused`: the bank refuses the payment.
 */
export type Wage = 'waits' | 'sleeps' | 'hangs' | 'refused' | 'large' | 'continues' | null;

export const PAYROLL: Flow<null, unknown> = { name: 'payroll' };
export const PAYOUT: Flow<Wage, string> = { name: 'payout' };

export type PayrollCode = (run: Run<null>, world: PayrollWorld) => unknown;

export function wages(count: number, input: Wage = null): { id: string; input: Wage }[] {
  return Array.from({ length: count }, (_, i) => ({ id: `e${i}`, input }));
}

export class PayrollWorld {
  readonly cluster: SimCluster;
  /** The next call of the function has this code. */
  code: PayrollCode;
  options: Partial<ServiceOptions> = {};
  db: DatabaseSync | undefined;
  /** Option of the flow `payout`. */
  concurrency: number | undefined;
  /** Calls of the function of the parent, and requests to the bank. */
  readonly counts = { replays: 0, requests: 0 };
  app!: SimProcess<kit.Service>;
  /** Idempotency key → name of the booking. */
  readonly #bookings = new Map<string, string>();

  constructor(cluster: SimCluster, code: PayrollCode) {
    this.cluster = cluster;
    this.code = code;
  }

  /** The cluster ends with the test. */
  static async create(code: PayrollCode, cells = 1): Promise<PayrollWorld> {
    const cluster = await simCluster({ seed: 1, nodes: 1, cells });
    onTestFinished(() => cluster.close());
    return new PayrollWorld(cluster, code);
  }

  /** Creates a world whose run `june` has begun. */
  static async begin(code: PayrollCode): Promise<PayrollWorld> {
    const world = await PayrollWorld.create(code);
    await world.start();
    await world.startRun();
    return world;
  }

  get bookings(): string[] {
    return [...this.#bookings.values()];
  }

  book(key: string, name: string): string {
    this.counts.requests++;
    this.#bookings.set(key, name);
    return name;
  }

  /** Option `undo` of the parent. */
  readonly reclaim = ({ key, result }: ChildUndoAttempt<string>): string => this.book(key, `reclaim ${result}`);

  /** A step of the parent, with an undo. */
  step(run: Run<null>, name: string): Promise<string> {
    return run.step(name, ({ key }) => this.book(key, name), { undo: ({ key }) => this.book(key, `undo ${name}`) });
  }

  readonly main = async (options: ServiceOptions, { service } = kit): Promise<kit.Service> => {
    const hr = service('hr', { ...options, ...this.options });
    hr.flow('payroll', (run: Run<null>) => {
      this.counts.replays++;
      return this.code(run, this);
    });
    hr.flow(
      'payout',
      async (run: Run<Wage>, wage: Wage) => {
        if (wage === 'continues') run.continueAsNew(null);
        if (wage === 'refused') {
          await run.step('pay', () => {
            this.counts.requests++;
            throw new kit.NonRetryableError(`${run.id} has no account`);
          });
        }
        const undo = ({ key }: kit.UndoAttempt): unknown =>
          wage === 'hangs' ? Promise.reject(new Error('no answer')) : this.book(key, `undo pay ${run.id}`);
        const receipt = await run.step('pay', ({ key }) => this.book(key, `pay ${run.id}`), { undo });
        if (wage === 'waits' || wage === 'hangs') await run.waitFor('go');
        if (wage === 'sleeps') await run.sleep('20s');
        return wage === 'large' ? '-'.repeat(5000) : receipt;
      },
      this.concurrency === undefined ? {} : { concurrency: this.concurrency },
    );
    await hr.start();
    return hr;
  };

  async start(version = kit): Promise<void> {
    this.app = await this.cluster.startProcess((options) => this.main(options, version), { db: this.db });
  }

  /** Replaces the process, so that each run is replayed. */
  async deploy(code = this.code, version = kit): Promise<void> {
    await this.app.run((hr) => hr.close());
    this.app.crash();
    this.code = code;
    await this.start(version);
    await this.cluster.advance('4s');
  }

  async startRun(id = 'june'): Promise<void> {
    await this.app.run((hr) => hr.startRun(PAYROLL, id, null));
    await this.cluster.advance('4s');
  }

  /** Resolves with the result of the run `june`, or with its error. */
  outcome(): Promise<unknown> {
    const outcome = this.app.call((hr) => hr.execute(PAYROLL, 'june', null)).catch((error: unknown) => error);
    return this.cluster.run(outcome);
  }

  async go(...ids: readonly string[]): Promise<void> {
    await this.app.run((hr) => Promise.all(ids.map((id) => hr.send(PAYOUT, id, 'go'))));
    await this.cluster.advance('1s');
  }

  async cancel(): Promise<void> {
    await this.app.run((hr) => hr.cancel(PAYROLL, 'june'));
  }

  async parent(): Promise<RunDescription> {
    return (await this.app.run((hr) => hr.run(PAYROLL, 'june')))!;
  }

  child(id: string): Promise<RunDescription | null> {
    return this.app.run((hr) => hr.run(PAYOUT, id));
  }

  /** Number of keys of open runs. */
  openKeys(): Promise<number> {
    return this.cluster.run(this.cluster.client().count({ prefix: 'kit/s/hr/f/' }));
  }
}

export function statusesOf(outcomes: readonly PromiseSettledResult<unknown>[]): unknown[] {
  return outcomes.map((outcome) => (outcome.status === 'fulfilled' ? outcome.value : String(outcome.reason)));
}
