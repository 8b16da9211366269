/** A service whose steps change wallets, on a simulated node with real snapshots and restores. */
import type { DatabaseSync } from 'node:sqlite';
import { Readable } from 'node:stream';

import { takesSnapshots } from '../../../../../src/api/snapshot.ts';
import { json } from '../../../../../src/client/index.ts';
import type { Duration } from '../../../../../src/client/index.ts';
import { service } from '../../../../../src/kit/index.ts';
import type { Flow, RunDescription, Service, ServiceOptions } from '../../../../../src/kit/index.ts';
import { originOfFile } from '../../../../../src/node/backup/backup-check.ts';
import { createClusterFrom } from '../../../../../src/node/backup/new-cluster.ts';
import type { NewClusterOptions } from '../../../../../src/node/backup/new-cluster.ts';
import { MemoryDisk, openMemoryStore } from '../../../../../src/storage/memory/memory-store.ts';
import { SnapshotReader } from '../../../../../src/storage/snapshot-file/snapshot-reader.ts';
import { simCluster } from '../../../../../src/testing/index.ts';
import type { SimCluster, SimProcess } from '../../../../../src/testing/index.ts';
import { seededKey } from '../../../../../src/testing/seeded-key.ts';
import { kitEnvironment } from '../../../sim.ts';

export const WITHDRAW: Flow<number, unknown> = { name: 'withdraw' };

export interface WorldOptions extends Pick<ServiceOptions, 'keepRuns'> {
  readonly seed?: number;
  readonly hasDatabase?: boolean;
  readonly keepRevisions?: number;
}

export class WalletWorld {
  readonly cluster: SimCluster;
  readonly db: DatabaseSync | undefined;
  /** Messages of `onError`. */
  readonly reports: string[] = [];
  #app!: SimProcess<Shop>;
  #restores = 0;

  private constructor(cluster: SimCluster, hasDatabase: boolean) {
    this.cluster = cluster;
    this.db = hasDatabase ? cluster.database() : undefined;
  }

  /** `declare` declares the flow `WITHDRAW`. */
  static async create(declare: (shop: Shop) => unknown, options: WorldOptions = {}): Promise<WalletWorld> {
    const { seed = 1, hasDatabase = true, keepRevisions, ...others } = options;
    const world = new WalletWorld(await simCluster({ seed, nodes: 1, store: { keepRevisions } }), hasDatabase);
    world.#app = await world.cluster.startProcess(
      async (given) => {
        const onError = (error: unknown): void => void world.reports.push(String(error));
        const environment = { ...given.environment!, onDoubt: () => undefined };
        const shop = service('shop', { ...given, ...others, environment, onError });
        declare(shop);
        await shop.start();
        return shop;
      },
      { db: world.db },
    );
    await world.cluster.advance('3s');
    return world;
  }

  call<T>(work: (shop: Shop) => Promise<T>): Promise<T> {
    return this.#app.run(work);
  }

  /** Makes a call, and lets the run react. */
  async act(work: (shop: Shop) => Promise<unknown>): Promise<void> {
    await this.call(work);
    await this.cluster.advance('2s');
  }

  run(id = 'w1'): Promise<RunDescription | null> {
    return this.call((shop) => shop.run(WITHDRAW, id));
  }

  /** Reads a number. A missing key is 0. */
  async read(key = 'wallet'): Promise<number> {
    const client = this.cluster.client();
    const entry = await this.cluster.run(client.with(json<number>()).get(key));
    await this.cluster.run(client.close());
    return entry?.value ?? 0;
  }

  delay(ms: number): Promise<void> {
    return new Promise((resolve) => void this.cluster.time.schedule(ms, resolve));
  }

  async pause(duration: Duration): Promise<void> {
    this.#app.pause();
    await this.cluster.advance(duration);
    this.#app.resume();
  }

  disconnect(): void {
    this.#app.disconnect();
  }

  crash(): void {
    this.#app.crash();
  }

  /** Starts the service after a crash, and waits until it has its shards. */
  async start(waitMs = 20_000): Promise<void> {
    await this.cluster.run(this.#app.start());
    await this.cluster.advance(waitMs);
  }

  snapshot(): Promise<Buffer> {
    const { node } = this.cluster.node('n1');
    if (!takesSnapshots(node)) throw new Error('the node has no data');
    const save = async (): Promise<Buffer> => {
      const snapshot = await node.snapshot();
      const parts: Buffer[] = [];
      for await (const part of snapshot.file) parts.push(Buffer.from(part));
      snapshot.close();
      return Buffer.concat(parts);
    };
    return this.cluster.run(save());
  }

  /** Kills the service and the node, and starts both again on a snapshot. */
  async restore(file: Buffer, waitMs = 5000, madeBy: NewClusterOptions['madeBy'] = 'restore'): Promise<void> {
    const { cluster } = this;
    const node = cluster.node('n1');
    const write = async (disk: MemoryDisk): Promise<void> => {
      const store = await openMemoryStore({ disk });
      await createClusterFrom(store, originOfFile(await SnapshotReader.open(Readable.from([file]))), {
        madeBy,
        name: node.name,
        address: node.address,
        // Revisions follow the clock only from 2026 on, and the simulated clock is earlier.
        above: ++this.#restores * 1e9,
        wallTime: () => kitEnvironment(cluster).wallNow(),
        startId: `restore ${this.#restores}`,
        createKey: () => Promise.resolve(seededKey(cluster.random.bytes(32))),
      });
      await store.close();
    };
    await this.#replaceDisk(write, waitMs);
  }

  /** Kills the service and the node, and starts both again with an empty cluster. */
  reset(): Promise<void> {
    return this.#replaceDisk(() => Promise.resolve(), 20_000);
  }

  async #replaceDisk(write: (disk: MemoryDisk) => Promise<void>, waitMs: number): Promise<void> {
    const { cluster } = this;
    const node = cluster.node('n1');
    this.crash();
    node.crash();
    const disk = new MemoryDisk({ schedule: (task) => void cluster.time.schedule(0, task), now: () => cluster.now });
    await cluster.run(write(disk));
    node.copyFrom({ disk });
    await cluster.start();
    await this.start(waitMs);
  }
}

export type Shop = Service;

/** Adds to a number in one transaction, and returns the sum. */
export function add(shop: Shop, amount: number, once?: string, key = 'wallet'): Promise<number> {
  return shop.transact(
    async (tx) => {
      const sum = ((await tx.get<number>(key)) ?? 0) + amount;
      tx.put(key, sum);
      return sum;
    },
    { once },
  );
}
