/** A simulated node with two clients, for each test of a file. */
import { beforeEach } from 'vitest';

import { json, type Client, type KeyTransaction, type KvorumError } from '../../../src/client/index.ts';
import { simCluster, type SimCluster, type SimClusterOptions } from '../../../src/testing/index.ts';
import { linkedClient, type LinkedClient } from '../generated/lock-link.ts';

export const times = <T>(length: number, make: (at: number) => T): T[] => Array.from({ length }, (_, at) => make(at));

export class SimShop {
  cluster!: SimCluster;
  client!: Client;
  link!: LinkedClient['link'];
  /** Another process, with JSON values. */
  other!: Client<unknown>;

  constructor(options: SimClusterOptions = {}) {
    beforeEach(async () => {
      this.cluster = await simCluster({ seed: 1, nodes: 1, ...options });
      ({ client: this.client, link: this.link } = linkedClient(this.cluster));
      this.other = this.cluster.client().with(json());
      return () => this.cluster.close();
    });
  }

  /** Resolves with the value or the error code of each call. */
  readonly all = (...calls: Promise<unknown>[]): Promise<unknown[]> =>
    this.cluster.run(Promise.all(calls.map((call) => call.catch((error: KvorumError) => error.code ?? error.message))));

  readonly stored = async (key: string): Promise<unknown> =>
    (await this.cluster.run(this.other.get(key)))?.value ?? null;

  readonly sleep = (ms: number): Promise<void> =>
    new Promise((resolve) => void this.cluster.time.schedule(ms, resolve));

  /**
   * Makes `write` happen in another process, between the first attempt and its commit. Resolves
   * with the result of each attempt.
   */
  readonly interrupted = async <T>(
    work: (tx: KeyTransaction) => Promise<T>,
    write: () => Promise<unknown>,
  ): Promise<T[]> => {
    const reached = Promise.withResolvers<void>();
    const written = reached.promise.then(write);
    const results: T[] = [];
    await this.cluster.run(
      this.client.transact(async (tx) => {
        results.push(await work(tx));
        reached.resolve();
        await written;
        tx.put('done', true);
      }),
    );
    return results;
  };
}
