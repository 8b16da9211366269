/** Parts that the web process and the worker share: tables, the contract of the flow, clients. */
import { drizzle } from 'drizzle-orm/node-postgres';
import { integer, pgTable, serial, text } from 'drizzle-orm/pg-core';
import { postgres, service, sharedPool } from 'kvorum/kit';
import type { Flow, ServiceOptions } from 'kvorum/kit';
import pg from 'pg';
import { Stripe } from 'stripe';
import { z } from 'zod';

export const orders = pgTable('orders', {
  id: text().primaryKey(),
  /** In cents. */
  total: integer().notNull(),
  state: text({ enum: ['open', 'paying', 'paid', 'shipped', 'cancelled'] }).notNull(),
  payment: text(),
});

/** A charge is positive, a refund negative. */
export const ledger = pgTable('ledger', {
  id: serial().primaryKey(),
  order: text().notNull(),
  amount: integer().notNull(),
});

export const Order = z.object({
  id: z.string().min(1).max(64),
  total: z.int32().positive(),
  paymentMethod: z.string(),
});
export type Order = z.infer<typeof Order>;

export const checkout: Flow<Order, void> = { name: 'checkout' };

/** Everything that differs between production and a simulation. */
export interface Config {
  readonly kit: ServiceOptions;
  readonly database: pg.PoolConfig;
  readonly stripe: { readonly url: string; readonly key: string; readonly webhookSecret: string };
  readonly fetch: typeof fetch;
}

export function configFromEnvironment(): Config {
  return {
    kit: { cluster: variable('KVORUM_ENDPOINTS').split(',') },
    database: { connectionString: variable('DATABASE_URL'), query_timeout: 30_000 },
    stripe: {
      url: variable('STRIPE_URL'),
      key: variable('STRIPE_KEY'),
      webhookSecret: variable('STRIPE_WEBHOOK_SECRET'),
    },
    fetch,
  };
}

export function variable(name: string): string {
  const value = process.env[name];
  if (value === undefined) throw new Error(`set the environment variable ${name}`);
  return value;
}

export function openShop(config: Config) {
  const pool = sharedPool(new pg.Pool(config.database));
  const orm = drizzle(pool, { schema: { orders, ledger } });
  const shop = service('shop', { ...config.kit, db: postgres(pool, { orm }) });
  const { hostname, port, protocol } = new URL(config.stripe.url);
  const stripe = new Stripe(config.stripe.key, {
    host: hostname,
    port: port || (protocol === 'http:' ? 80 : 443),
    protocol: protocol === 'http:' ? 'http' : 'https',
    httpClient: Stripe.createFetchHttpClient(config.fetch),
    // The kit repeats a step, also after a crash.
    maxNetworkRetries: 0,
    timeout: 8000,
    telemetry: false,
  });
  return { pool, orm, shop, stripe };
}
