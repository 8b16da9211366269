/** Customers pay orders at any ready instance, and compare the books with their receipts. */
import assert from 'node:assert/strict';
import { setTimeout as sleep } from 'node:timers/promises';

import type { Deployment } from './deployment.ts';

const CUSTOMERS = 4;
/** Fewer accounts than customers, so that payments compete for the locks. */
const ACCOUNTS = 3;
/** An order fails if no instance has taken it for this long. */
const PATIENCE_MS = 30_000;

export class Customers {
  /** Why requests were repeated, as after the kill of their instance. */
  readonly repeats: string[] = [];
  paid = 0;
  readonly #deployment: Deployment;
  /** The expected value of each key. */
  readonly #books = new Map<string, number>();
  readonly #failed: number[] = [];
  #loops: Promise<void>[] = [];
  #isOpen = false;
  #nextId = 1;

  constructor(deployment: Deployment) {
    this.#deployment = deployment;
  }

  start(): void {
    this.#isOpen = true;
    this.#loops = Array.from({ length: CUSTOMERS }, async () => {
      while (this.#isOpen) {
        await this.#pay(this.#nextId++);
        await sleep(200);
      }
    });
  }

  async stop(): Promise<void> {
    this.#isOpen = false;
    await Promise.all(this.#loops);
  }

  /** Stops the customers. Rejects unless each order is paid, and charged exactly once. */
  async checkBooks(): Promise<void> {
    await this.stop();
    assert.deepEqual(this.#failed, [], `orders have failed: ${this.repeats.at(-1)}`);
    assert.ok(this.paid > 0, 'no order was paid');
    const stored = new Map<string, number>();
    for (const prefix of ['orders/', 'accounts/'])
      for await (const { key, value } of this.#deployment.client.entries({ prefix })) stored.set(key, Number(value));
    assert.deepEqual(stored, this.#books);
  }

  async #pay(id: number): Promise<void> {
    const [account, cents] = [id % ACCOUNTS, 100 + (id % 900)];
    const signal = AbortSignal.timeout(PATIENCE_MS);
    for (let attempt = 0; !signal.aborted; attempt++) {
      const { serving } = this.#deployment;
      const pod = serving[(id + attempt) % serving.length];
      if (pod === undefined) break;
      try {
        const url = `http://${pod.host}:${pod.ports[0]}/orders/${id}/pay/${account}/${cents}`;
        const response = await fetch(url, { method: 'POST', signal });
        const answer = await response.text();
        if (!response.ok) throw new Error(answer);
        this.#books.set(`orders/${id}`, cents);
        this.#books.set(`accounts/${account}`, (this.#books.get(`accounts/${account}`) ?? 0) + cents);
        this.paid++;
        return;
      } catch (error) {
        this.repeats.push(`order ${id} at ${pod.name}: ${String(error)}`);
        await sleep(200);
      }
    }
    this.#failed.push(id);
  }
}
