/** A service with one order, a bank that can be told to misbehave, and an operator. */
import { onTestFinished } from 'vitest';

import type { Client } from '../../../../src/client/index.ts';
import { readRun } from '../../../../src/kit/flow/record/read-run.ts';
import { repairRun } from '../../../../src/kit/flow/repair/repair-calls.ts';
import type { Repair } from '../../../../src/kit/flow/stored/repair-request.ts';
import type { RepairResult, Run, RunDescription, StepChanges } from '../../../../src/kit/index.ts';
import { simCluster } from '../../../../src/testing/index.ts';
import type { SimCluster, SimProcessOptions } from '../../../../src/testing/index.ts';
import { kitEnvironment } from '../../sim.ts';
import { startFlow } from '../flow-app.ts';
import type { FlowApp, FlowTools } from '../flow-app.ts';

export const ORDER = { service: 'orders', flow: 'checkout', id: '1' };

/** `lost`: the bank books, and answers with an error. `down` and `refused`: it does not book. */
type Answer = 'lost' | 'down' | 'refused' | { readonly afterMs: number };

export interface OrderTools extends FlowTools {
  readonly run: Run;
  readonly input: unknown;
  /** A step that books `name`, with an undo that books `undo NAME`. */
  readonly book: (name: string, options?: StepChanges & { readonly as?: string }) => Promise<unknown>;
}

export type OrderCode = (tools: OrderTools) => unknown;

export class RepairWorld {
  readonly cluster: SimCluster;
  readonly operator: Client;
  /** Name of a booking → how the bank treats it. Default: it books and answers at once. */
  readonly answers = new Map<string, Answer>();
  /** Names of the bookings that were requested, with repetitions. */
  readonly requests: string[] = [];
  /** The next process that starts has this code. */
  code: OrderCode;
  /** Idempotency key → name of the booking. */
  readonly #bookings = new Map<string, string>();

  constructor(cluster: SimCluster, code: OrderCode) {
    this.cluster = cluster;
    this.code = code;
    this.operator = cluster.client();
    cluster.serve('bank.example', async (request) => {
      const name = (await request.json()) as string;
      const answer = this.answers.get(name) ?? { afterMs: 2 };
      this.requests.push(name);
      if (answer === 'down' || answer === 'refused')
        return new Response(answer, { status: answer === 'down' ? 500 : 422 });
      this.#bookings.set(request.headers.get('idempotency-key')!, name);
      if (answer === 'lost') return new Response(answer, { status: 500 });
      await new Promise<void>((resolve) => void cluster.time.schedule(answer.afterMs, resolve));
      return Response.json(`${name} is booked`);
    });
  }

  /** The cluster ends with the test. */
  static async create(code: OrderCode): Promise<RepairWorld> {
    const cluster = await simCluster({ seed: 1, nodes: 1 });
    onTestFinished(() => cluster.close());
    return new RepairWorld(cluster, code);
  }

  get bookings(): string[] {
    return [...this.#bookings.values()];
  }

  /** Resolves when the process has its shards. */
  async startProcess(options: SimProcessOptions = {}): Promise<FlowApp> {
    const work = (run: Run, input: unknown, tools: FlowTools): unknown => {
      const post = async (name: string): Promise<unknown> => (await tools.bank.post('/bookings', name)).body;
      const book: OrderTools['book'] = (name, { as = name, ...changes } = {}) =>
        run.step(name, () => post(as), { ...changes, attempts: 100, undo: () => post(`undo ${as}`) });
      return this.code({ ...tools, run, input, book });
    };
    const app = await startFlow(this.cluster, work, options);
    await this.cluster.advance(5000);
    return app;
  }

  /** Starts a process and the order, and lets a second pass. */
  async startOrder(input?: unknown, options: SimProcessOptions = {}): Promise<FlowApp> {
    const app = await this.startProcess(options);
    await app.run(({ orders, flow }) => orders.startRun(flow, ORDER.id, input));
    await this.cluster.advance(1000);
    return app;
  }

  /** Requests a repair, as the command line does. */
  request(repair: Repair, waitMs?: number): Promise<RepairResult> {
    const environment = kitEnvironment(this.cluster);
    return repairRun(this.operator, ORDER, repair, { author: 'ada', environment, waitMs });
  }

  repair(repair: Repair, waitMs?: number): Promise<RepairResult> {
    return this.cluster.run(this.request(repair, waitMs));
  }

  async order(): Promise<RunDescription> {
    return (await this.cluster.run(readRun(this.operator, ORDER)))!;
  }

  /** Resolves with the order as soon as it has one of the states. */
  async reaches(...states: readonly RunDescription['state'][]): Promise<RunDescription> {
    for (let pauseMs = 20; ; pauseMs *= 1.5) {
      const order = await this.order();
      if (states.includes(order.state)) return order;
      if (pauseMs > 600_000) throw new Error(`the order is ${order.state} (${order.reason}), not ${states.join()}`);
      await this.cluster.advance(Math.round(pauseMs));
    }
  }
}

export async function checkout({ run, book }: OrderTools): Promise<unknown> {
  await book('reserve');
  const receipt = await book('charge');
  await run.waitFor('packed');
  return [receipt, await book('ship')];
}

/** Messages of the errors that a process has reported, without failed attempts. */
export function reportsOf(app: FlowApp, pattern: RegExp): string[] {
  return app.errors.map(String).filter((message) => pattern.test(message));
}
