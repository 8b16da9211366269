/** Runs flows in two versions of a process, against a bank that books each idempotency key once. */
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';

import { exportRuns } from '../../../../../src/kit/flow/record/inspection.ts';
import { listRuns } from '../../../../../src/kit/flow/record/run-list.ts';
import type { RunInfo } from '../../../../../src/kit/flow/record/run-list.ts';
import { NonRetryableError, service } from '../../../../../src/kit/index.ts';
import type { Flow, Run, Service, ServiceOptions, StepChanges } from '../../../../../src/kit/index.ts';
import type { SimCluster } from '../../../../../src/testing/index.ts';

interface BookingOptions extends StepChanges {
  /** Name of the booking. Default: the name of the step. */
  readonly as?: string;
  /** Time until the bank answers. */
  readonly ms?: number;
  readonly undo?: true;
  /** `refused`: the step fails for good. `unanswered`: its attempts fail in the first version. */
  readonly failure?: 'refused' | 'unanswered';
}

export interface Tools {
  readonly run: Run;
  readonly input: unknown;
  readonly isFirstVersion: boolean;
  /** A step that makes one booking. */
  readonly step: (name: string, options?: BookingOptions) => Promise<unknown>;
  /** A promise of the function itself, of which the kit knows nothing. */
  readonly own: (ms: number) => Promise<void>;
}

export interface FlowCode {
  readonly work: (tools: Tools) => Promise<unknown>;
  readonly removed?: readonly string[] | undefined;
}

export interface OrdersApp {
  readonly orders: Service;
  readonly flows: Readonly<Record<string, Flow<unknown, unknown>>>;
}

export class Bank {
  /** Id of a run → idempotency key → name of the booking. */
  readonly #bookings = new Map<string, Map<string, string>>();

  constructor(cluster: SimCluster) {
    cluster.serve('bank.example', async (request) => {
      const { id, name, ms } = (await request.json()) as { id: string; name: string; ms: number };
      const bookings = this.#bookings.get(id) ?? new Map<string, string>();
      this.#bookings.set(id, bookings.set(request.headers.get('idempotency-key')!, name));
      await new Promise<void>((resolve) => void cluster.time.schedule(ms, resolve));
      return Response.json('booked');
    });
  }

  bookingsOf(id: string): string[] {
    return [...(this.#bookings.get(id)?.values() ?? [])];
  }
}

export async function startOrders(
  options: ServiceOptions,
  code: Readonly<Record<string, FlowCode>>,
  isFirstVersion = false,
): Promise<OrdersApp> {
  const orders = service('orders', options);
  const bank = orders.httpClient('bank', { url: 'https://bank.example', concurrency: 10_000 });
  const own = (ms: number): Promise<void> => new Promise((resolve) => void options.environment!.after(ms, resolve));
  const stepOf =
    (run: Run): Tools['step'] =>
    (name, { as = name, ms = 2, undo, failure, ...changes } = {}) => {
      const book = (booking: string): Promise<unknown> => bank.post('/bookings', { id: run.id, name: booking, ms });
      const work = async (): Promise<string> => {
        await book(as);
        if (failure === 'refused') throw new NonRetryableError(`${name} was refused`);
        if (failure === 'unanswered' && isFirstVersion) throw new Error('no answer');
        return as;
      };
      return run.step(name, work, { ...changes, attempts: 100, ...(undo && { undo: () => book(`undo ${as}`) }) });
    };
  const flows = Object.entries(code).map(([name, { work, removed }]) => {
    const flow = orders.flow(name, (run, input) => work({ run, input, isFirstVersion, own, step: stepOf(run) }), {
      removed,
    });
    return [name, flow] as const;
  });
  await orders.start();
  return { orders, flows: Object.fromEntries(flows) };
}

export async function openRuns(cluster: SimCluster): Promise<readonly RunInfo[]> {
  return (await cluster.run(listRuns(cluster.client(), 'orders', { limit: Infinity, now: Infinity }))).runs;
}

/** Does what `kvorum kit export` does, and returns the path of the file. */
export async function exportTo(cluster: SimCluster, directory: string): Promise<string> {
  const read = async (): Promise<string> => {
    let text = '';
    for await (const part of exportRuns(cluster.client(), 'orders')) text += part;
    return text;
  };
  const file = join(directory, 'runs.json');
  writeFileSync(file, await cluster.run(read()));
  return file;
}

/** Returns the faults in the bookings of a run. See `ReplayCase.books`. */
export function faultsOf(booked: readonly string[], books: readonly string[], hasEnded: boolean): string[] {
  const namesOf = (entry: string): string[] => entry.replace(/\?$/u, '').split('|');
  const unexpected = booked.filter((name) => !books.some((entry) => namesOf(entry).includes(name)));
  const counted = books.flatMap((entry) => {
    const count = booked.filter((name) => namesOf(entry).includes(name)).length;
    return count > 1 || (count === 0 && hasEnded && !entry.endsWith('?')) ? `${count} times ${entry}` : [];
  });
  return [...unexpected.map((name) => `unexpected ${name}`), ...counted];
}
