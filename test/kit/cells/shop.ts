/** Two services for the tests of cells: orders runs flows and publishes, billing subscribes. */
import type { DatabaseSync } from 'node:sqlite';
import { onTestFinished } from 'vitest';
import { z } from 'zod';

import type { Client } from '../../../src/client/index.ts';
import { cellOfKey } from '../../../src/kit/cells/cell-place.ts';
import { service, topic } from '../../../src/kit/index.ts';
import type { Cache, Flow, Service, ServiceOptions, Setting } from '../../../src/kit/index.ts';
import { simCluster } from '../../../src/testing/index.ts';
import type { SimCluster, SimProcess } from '../../../src/testing/index.ts';

export const orderEvents = topic('orders', { paid: z.object({ order: z.string(), n: z.number() }) }, { key: 'order' });

export interface Orders {
  readonly orders: Service;
  /** Waits for the message `go` if its input is true. Returns the setting. */
  readonly checkout: Flow<boolean, number>;
  readonly vat: Setting<number>;
  readonly prices: Cache<number>;
}

export interface Placement {
  /** Default: a database. */
  readonly db?: DatabaseSync | null;
  /** Changes the options that the process gives, which have all cells. */
  readonly options?: (given: ServiceOptions) => ServiceOptions;
}

/** Returns a key that belongs to a cell. */
export function keyIn(cell: number, prefix = 'k', count = 2): string {
  for (let n = 0; ; n++) if (cellOfKey(`${prefix}${n}`, count) === cell) return `${prefix}${n}`;
}

export function clientOf({ cluster }: ServiceOptions, cell: number): Client {
  return (cluster as { readonly all: readonly Client[] }).all[cell]!;
}

/** Uses one cell as the only cluster. */
export function alone(cell: number): Pick<Placement, 'options'> {
  return { options: (given) => ({ cluster: clientOf(given, cell) }) };
}

export class Shop {
  readonly cluster: SimCluster;
  readonly ordersDb: DatabaseSync;
  readonly billingDb: DatabaseSync;
  /** Ids of the runs whose step has run, in order. */
  readonly charged: string[] = [];
  /** Events that billing has handled, as ORDER:N. */
  readonly billed: string[] = [];
  /** Number of loads of the cache. */
  loads = 0;

  constructor(cluster: SimCluster) {
    this.cluster = cluster;
    this.ordersDb = cluster.database();
    this.billingDb = cluster.database();
    onTestFinished(() => cluster.close());
  }

  static async open(cells = 2): Promise<Shop> {
    return new Shop(await simCluster({ seed: 34, nodes: 1, cells }));
  }

  startOrders({ db = this.ordersDb, options }: Placement = {}): Promise<SimProcess<Orders>> {
    const main = async (given: ServiceOptions): Promise<Orders> => {
      const orders = service('orders', { ...given, publishes: [orderEvents], ...options?.(given) });
      const vat = orders.setting('vat', z.number(), 19);
      const prices = orders.cache(keyIn(1, 'prices'), () => ++this.loads);
      const checkout = orders.flow('checkout', async (run, waits: boolean) => {
        if (waits) await run.waitFor('go', { timeout: '1d' });
        return await run.step('charge', () => {
          this.charged.push(run.id);
          return vat.value;
        });
      });
      await orders.start({ address: '10.0.0.1:80' });
      return { orders, checkout, vat, prices };
    };
    return this.cluster.startProcess(main, { db: db ?? undefined });
  }

  startBilling({ db = this.billingDb, options }: Placement = {}): Promise<SimProcess<Service>> {
    const main = async (given: ServiceOptions): Promise<Service> => {
      const billing = service('billing', { ...given, ...options?.(given) });
      billing.on(orderEvents.paid, ({ data }) => void this.billed.push(`${data.order}:${data.n}`));
      await billing.start();
      return billing;
    };
    return this.cluster.startProcess(main, { db: db ?? undefined });
  }

  /** Publishes one event for each key, one after the other. */
  async publish(app: SimProcess<Orders>, keys: readonly string[], n: number): Promise<void> {
    for (const order of keys) await app.run(({ orders }) => orders.publish(orderEvents.paid, { order, n }));
  }

  async untilBilled(count: number): Promise<void> {
    await this.cluster.until(() => this.billed.length >= count, `${count} events are handled`);
  }

  /** Returns the keys of a cell with a prefix. */
  async keys(cell: number, prefix: string): Promise<string[]> {
    const { entries } = await this.cluster.run(this.cluster.cell(cell).client().keys({ prefix, limit: 1000 }));
    return entries.map(({ key }) => key);
  }
}
