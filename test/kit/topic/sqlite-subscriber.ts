/** Subscribers with SQLite files on a simulated cluster, whose events all belong to one shard. */
import { mkdtempSync, rmSync } from 'node:fs';
import os from 'node:os';
import path from 'node:path';
import { DatabaseSync } from 'node:sqlite';
import * as z from 'zod';

import type { Database } from '../../../src/kit/database/types.ts';
import { sqlite, topic } from '../../../src/kit/index.ts';
import type { Service, Transaction } from '../../../src/kit/index.ts';
import { shardOf } from '../../../src/kit/keys.ts';
import type { SimCluster } from '../../../src/testing/index.ts';
import { SimProcess } from '../sim-process.ts';

export const orderEvents = topic('orders', { paid: z.object({ order: z.string() }) }, { key: 'order' });

/** Returns keys that belong to the same shard as the key `a`. */
export function keysOfOneShard(count: number, shard = shardOf('a')): string[] {
  const keys: string[] = [];
  for (let i = 0; keys.length < count; i++) if (shardOf(`k${i}`) === shard) keys.push(`k${i}`);
  return keys;
}

export interface Subscriber {
  readonly service: Service;
  readonly process: SimProcess;
  /** Ends the process, which rolls back its transaction. */
  kill(): Promise<never>;
}

interface SubscriberSettings {
  /** `id`: that of the event, which has the form of a number. */
  readonly handler: (key: string, tx: Transaction, subscriber: Subscriber, id: string) => unknown;
  /** Changes the database, for example to let it fail. */
  readonly wrap?: (database: Database) => Database;
}

export class SqliteSubscribers {
  readonly errors: string[] = [];
  readonly #directory = mkdtempSync(path.join(os.tmpdir(), 'kvorum-topic-'));
  readonly #connections: DatabaseSync[] = [];

  connect(): DatabaseSync {
    const connection = new DatabaseSync(path.join(this.#directory, 'billing.db'));
    this.#connections.push(connection);
    return connection;
  }

  /** Starts an instance of the service `billing` in its own process. */
  async start(cluster: SimCluster, { handler, wrap = (db) => db }: SubscriberSettings): Promise<Subscriber> {
    const process = new SimProcess(cluster);
    const connection = this.connect();
    let isAlive = true;
    const service = process.service('billing', {
      db: wrap(sqlite(connection, { environment: process.environment })),
      onError: (error) => isAlive && this.errors.push((error as Error).message),
    });
    const subscriber: Subscriber = {
      service,
      process,
      kill: () => {
        isAlive = false;
        connection.close();
        return process.kill();
      },
    };
    service.on(orderEvents.paid, ({ key, id }, tx) => handler(key, tx, subscriber, id));
    await cluster.run(service.start());
    return subscriber;
  }

  close(): void {
    for (const connection of this.#connections) if (connection.isOpen) connection.close();
    rmSync(this.#directory, { recursive: true });
  }
}
