/** Customers pay orders at any ready instance, and compare the books with their receipts. */
import assert from 'node:assert/strict';
import { setTimeout as sleep } from 'node:timers/promises';

import type { Deployment } from './deployment.ts';

const CUSTOMERS = 4;
/** An order fails if no instance has taken it for this long. */
const PATIENCE_MS = 30_000;

export class Customers {
  /** Why requests were repeated, as after the kill of their instance. */
  readonly repeats: string[] = [];
  paid = 0;
  readonly #deployment: Deployment;
  /** The expected value of each key. */
  readonly #books = new Map<string, unknown>();
  readonly #failed: number[] = [];
  #loops: Promise<void>[] = [];
  #isOpen = false;
  #nextId = 1;
  #requests = 0;

  constructor(deployment: Deployment) {
    this.#deployment = deployment;
  }

  start(): void {
    this.#isOpen = true;
    this.#loops = Array.from({ length: CUSTOMERS }, async () => {
      while (this.#isOpen) {
        await this.#buy(this.#nextId++);
        await sleep(200);
      }
    });
  }

  async stop(): Promise<void> {
    this.#isOpen = false;
    await Promise.all(this.#loops);
  }

  /** Stops the customers. Rejects unless each order has its items, and is paid in full. */
  async checkBooks(): Promise<void> {
    await this.stop();
    assert.deepEqual(this.#failed, [], `orders have failed: ${this.repeats.at(-1)}`);
    assert.ok(this.paid > 0, 'no order was paid');
    const stored = new Map<string, unknown>();
    for await (const { key, value } of this.#deployment.client.entries({ prefix: 'orders/' }))
      stored.set(key, JSON.parse(value));
    assert.deepEqual(stored, this.#books);
  }

  /** Adds two items at once through different instances, and pays. */
  async #buy(id: number): Promise<void> {
    const [cup, plate] = [100 + (id % 900), 250];
    const added = await Promise.all([this.#post(`${id}/items`, { cup }), this.#post(`${id}/items`, { plate })]);
    if (added.includes(false) || !(await this.#post(`${id}/pay`, {}))) return void this.#failed.push(id);
    this.#books.set(`orders/${id}`, { items: { cup, plate }, paid: cup + plate });
    this.paid++;
  }

  /** Resolves with false if no instance has taken the request. */
  async #post(path: string, body: object): Promise<boolean> {
    const signal = AbortSignal.timeout(PATIENCE_MS);
    const request = {
      method: 'POST',
      headers: { 'content-type': 'application/json' },
      body: JSON.stringify(body),
      signal,
    };
    while (!signal.aborted) {
      const { serving } = this.#deployment;
      const pod = serving[this.#requests++ % serving.length];
      if (pod === undefined) break;
      try {
        const response = await fetch(`http://${pod.host}:${pod.ports[0]}/orders/${path}`, request);
        const answer = await response.text();
        if (response.ok) return true;
        throw new Error(answer);
      } catch (error) {
        this.repeats.push(`order ${path} at ${pod.name}: ${String(error)}`);
        await sleep(200);
      }
    }
    return false;
  }
}
