/**
 * CheckedLoad fills a cluster, and then works on it with Kvorum's client, over HTTP and over the
 * peer ports. Each key has one value, which follows from its name, so each answer can be checked.
 */
import { createHash } from 'node:crypto';
import { setTimeout as delay } from 'node:timers/promises';

import { connect, put, token, type Client, type Lock } from '../../../src/client/index.ts';
import { messageOf } from '../../../src/errors.ts';
import { until } from '../../../src/lab/until.ts';
import type { Site } from './site.ts';

/** Each of so many keys has a value that is large enough for a value file. */
const LARGE_EVERY = 50;
const LARGE_BYTES = 6000;
const SMALL_BYTES = 100;
const KEYS_PER_TXN = 100;
const FILLERS = 4;
const PAGE_KEYS = 1000;
const LISTED_KEYS = 20;
/** Pause of each of the two clients after a round of four calls. */
const PAUSE_MS = 20;

function keyOf(prefix: string, number: number): string {
  return prefix + String(number).padStart(8, '0');
}

/** The text is hardly compressible, so the tables are as large as the data. */
function valueOf(key: string): string {
  const bytes = Number(key.slice(-8)) % LARGE_EVERY === 0 ? LARGE_BYTES : SMALL_BYTES;
  return createHash('shake256', { outputLength: (3 * bytes) / 4 })
    .update(key)
    .digest('base64');
}

function checkEntry(key: string, entry: { readonly key: string; readonly value: string } | null | undefined): void {
  if (entry?.key !== key) throw new Error(`${key} is missing`);
  if (entry.value !== valueOf(key)) throw new Error(`${key} has a wrong value`);
}

export class CheckedLoad {
  readonly #keys: number;
  readonly #clients: Readonly<Record<string, Client>>;
  /** Number of acknowledged keys below each prefix. */
  readonly #acknowledged = new Map<string, number>();
  /** Number of keys that the watch of each prefix has delivered. */
  readonly #watched = new Map<string, number>();
  readonly #stopping = new AbortController();
  readonly #tasks: Promise<void>[] = [];
  #figures = { calls: 0, slowestMs: 0, problems: [] as string[] };

  constructor({ machines, secret, token: httpToken }: Site, keys: number) {
    this.#keys = keys;
    const [urls, peers] = [machines.map(({ http }) => http), machines.map(({ peer }) => `kvorum://${peer}`)];
    this.#clients = { http: connect(urls, { token: httpToken }), peer: connect(peers, { secret }) };
  }

  async fill(): Promise<void> {
    let next = 0;
    const filler = async (): Promise<void> => {
      while (next < this.#keys) {
        const length = Math.min(KEYS_PER_TXN, this.#keys - next);
        const keys = Array.from({ length }, () => keyOf('data/', next++));
        await this.#clients['http']!.txn({ then: keys.map((key) => put(key, valueOf(key))) }, { timeout: '60s' });
      }
    };
    await Promise.all(Array.from({ length: FILLERS }, filler));
    this.#acknowledged.set('data/', this.#keys);
  }

  async start(): Promise<void> {
    const { signal } = this.#stopping;
    for (const [name, client] of Object.entries(this.#clients)) {
      const prefix = `${name}/`;
      const lock = await client.lock(name);
      const watch = client.watch({ prefix, signal });
      await watch.ready();
      this.#acknowledged.set(prefix, 0);
      this.#watched.set(prefix, 0);
      const follow = async (): Promise<void> => {
        for await (const { events } of watch) {
          for (const event of events) {
            const count = this.#watched.get(prefix)!;
            checkEntry(keyOf(prefix, count), event.type === 'put' ? event : null);
            this.#watched.set(prefix, count + 1);
          }
        }
      };
      const ended = (error: unknown): void => {
        if (!signal.aborted) this.#figures.problems.push(`the watch of ${prefix} ended: ${messageOf(error)}`);
      };
      this.#tasks.push(follow().catch(ended), this.#work(client, prefix, lock));
    }
  }

  async #work(client: Client, prefix: string, lock: Lock): Promise<void> {
    const write = async (action: (key: string) => Promise<unknown>): Promise<void> => {
      const count = this.#acknowledged.get(prefix)!;
      await action(keyOf(prefix, count));
      this.#acknowledged.set(prefix, count + 1);
    };
    // The step is a prime, so the reads visit all keys.
    for (let at = 0; !this.#stopping.signal.aborted; at = (at + 7919) % this.#keys) {
      const start = keyOf('data/', at);
      await this.#call(`put of ${prefix}`, async () => await write(async (key) => await client.put(key, valueOf(key))));
      await this.#call(`get of ${start}`, async () => checkEntry(start, await client.get(start)));
      await this.#call(`list from ${start}`, async () => {
        const { entries } = await client.list({ start, end: 'data0', limit: LISTED_KEYS });
        for (let n = at; n < Math.min(at + LISTED_KEYS, this.#keys); n++)
          checkEntry(keyOf('data/', n), entries[n - at]);
      });
      await this.#call(`transaction of ${prefix}`, async () => {
        await write(async (key) => {
          const guarded = { if: [token(lock.name).is(lock.token)], then: [put(key, valueOf(key))] };
          if (!(await client.txn(guarded)).succeeded || lock.signal.aborted) throw new Error('the lock was lost');
        });
      });
      await delay(PAUSE_MS);
    }
  }

  async #call(what: string, action: () => Promise<void>): Promise<void> {
    const startMs = performance.now();
    try {
      await action();
    } catch (error) {
      this.#figures.problems.push(`${what} failed: ${messageOf(error)}`);
    }
    this.#figures.calls++;
    this.#figures.slowestMs = Math.max(this.#figures.slowestMs, performance.now() - startMs);
  }

  /** Rejects unless this client reads all acknowledged writes, and the watches get them. */
  async verify(client: Client): Promise<void> {
    for (const [prefix, count] of new Map(this.#acknowledged)) {
      for (let at = 0; at < count;) {
        const range = { start: keyOf(prefix, at), end: keyOf(prefix, count), limit: PAGE_KEYS };
        const { entries } = await client.list(range);
        checkEntry(range.start, entries[0]);
        for (const entry of entries) checkEntry(keyOf(prefix, at++), entry);
      }
      await until(() => (this.#watched.get(prefix) ?? count) >= count, { what: `the watch of ${prefix} is complete` });
    }
  }

  /** Returns the figures since the last call. */
  take(): { readonly calls: number; readonly slowestMs: number; readonly problems: readonly string[] } {
    const figures = this.#figures;
    this.#figures = { calls: 0, slowestMs: 0, problems: [] };
    return figures;
  }

  async stop(): Promise<void> {
    this.#stopping.abort();
    await Promise.all(this.#tasks);
    await Promise.all(Object.values(this.#clients).map(async (client) => await client.close()));
  }
}
