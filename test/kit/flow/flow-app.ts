/** A process of the service `orders` with one flow, on a simulated cluster. */
import { service } from '../../../src/kit/index.ts';
import type { Flow, HttpClient, KitEnvironment, Run, Service } from '../../../src/kit/index.ts';
import type { SimCluster, SimProcess, SimProcessOptions } from '../../../src/testing/index.ts';

export interface FlowTools {
  /** Client for the host `bank.example`. */
  readonly bank: HttpClient;
  readonly environment: KitEnvironment;
  /** Resolves after a time of the process. */
  readonly delay: (ms: number) => Promise<void>;
}

export type FlowApp = SimProcess<{ readonly orders: Service; readonly flow: Flow<unknown, unknown> }>;

/** Starts a process whose flow has the name `checkout`. */
export function startFlow<Input>(
  cluster: SimCluster,
  work: (run: Run<Input>, input: Input, tools: FlowTools) => unknown,
  processOptions: SimProcessOptions = {},
): Promise<FlowApp> {
  return cluster.startProcess(async (options) => {
    const orders = service('orders', options);
    const environment = options.environment!;
    const tools: FlowTools = {
      environment,
      bank: orders.httpClient('bank', { url: 'https://bank.example' }),
      delay: (ms) => new Promise((resolve) => void environment.after(ms, resolve)),
    };
    const flow = orders.flow('checkout', (run: Run, input: unknown) => work(run, input as Input, tools));
    await orders.start();
    return { orders, flow };
  }, processOptions);
}

/** Resolves with the result of a run, or with its error. Pass the promise to `cluster.run`. */
export function outcomeOf(app: FlowApp, id: string, input?: unknown): Promise<unknown> {
  return app.call(({ orders, flow }) => orders.execute(flow, id, input)).catch((error: unknown) => error);
}

export async function restart(cluster: SimCluster, app: FlowApp): Promise<void> {
  app.crash();
  await cluster.run(app.start());
}

/** Returns the keys of the service with this prefix, without `kit/s/orders/`. */
export async function keysOf(cluster: SimCluster, prefix: string): Promise<string[]> {
  const { entries } = await cluster.run(cluster.client().keys({ prefix: `kit/s/orders/${prefix}` }));
  return entries.map(({ key }) => key.slice('kit/s/orders/'.length));
}
