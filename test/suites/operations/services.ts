/**
 * Services that use the cluster, each with a client that has all nodes as endpoints. A deployment
 * replaces the client of a service while its calls go on.
 */
import type { Client } from '../../../src/client/index.ts';

interface Running {
  readonly client: Client;
  readonly calls: Set<Promise<unknown>>;
}

export class Service {
  readonly name: string;
  #running: Running | null = null;

  constructor(name: string) {
    this.name = name;
  }

  /**
   * New calls use this client, once it has read something. The former one is closed after its calls
   * have ended.
   */
  async deploy(client: Client): Promise<void> {
    await client.get('keys/1');
    const before = this.#running;
    this.#running = { client, calls: new Set() };
    if (before === null) return;
    await Promise.allSettled(before.calls);
    await before.client.close();
  }

  async call<T>(work: (client: Client) => Promise<T>): Promise<T> {
    if (this.#running === null) throw new Error(`${this.name} is not deployed`);
    const { client, calls } = this.#running;
    const call = work(client);
    calls.add(call);
    try {
      return await call;
    } finally {
      calls.delete(call);
    }
  }

  async close(): Promise<void> {
    await this.#running?.client.close();
    this.#running = null;
  }
}
