/** Context of a service without a cluster, on virtual time. */
import { DatabaseSync } from 'node:sqlite';
import { onTestFinished } from 'vitest';

import type { Client } from '../../../src/client/index.ts';
import { KitMetrics } from '../../../src/kit/health/metrics.ts';
import { sqlite } from '../../../src/kit/index.ts';
import type { Database, KitEnvironment } from '../../../src/kit/index.ts';
import { ServiceKeys } from '../../../src/kit/keys.ts';
import type { KitContext } from '../../../src/kit/types.ts';
import type { VirtualTime } from '../../../src/testing/virtual-time.ts';

export const START_MS = Date.UTC(2026, 0, 1);

/** `entries`: what `client.get` returns. */
export async function contextWithDatabase(
  time: VirtualTime,
  entries: Readonly<Record<string, string>> = {},
): Promise<KitContext & { readonly database: Database }> {
  const environment: KitEnvironment = {
    now: () => time.now,
    wallNow: () => START_MS + time.now,
    random: () => 0.5,
    after: (delayMs, task) => time.schedule(delayMs, task),
  };
  const connection = new DatabaseSync(':memory:');
  onTestFinished(() => connection.close());
  const database = sqlite(connection, { environment });
  await time.settle(database.createTables());
  const client: Client = {
    with: () => client,
    get: (key: string) => Promise.resolve(key in entries ? { value: entries[key] } : null),
  } as unknown as Client;
  return {
    service: 'orders',
    environment,
    database,
    keys: new ServiceKeys('orders'),
    client,
    instance: null,
    metrics: new KitMetrics(),
    report: (error) => {
      throw error;
    },
  };
}
