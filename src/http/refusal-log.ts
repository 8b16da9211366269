/**
 * Logs refused callers, by default those without the right token.
 * Each address gets at most one line per minute.
 */
import { performance } from 'node:perf_hooks';

import type { Logger } from '../api/kvorum-node.ts';

const INTERVAL_MS = 60_000;

/**
 * Limits the memory that clients with many addresses can take. Further addresses share one entry.
 */
const MAX_ADDRESSES = 1000;
const OTHERS = 'others';

interface Entry {
  readonly loggedAt: number;
  /** Refusals since that line. */
  unlogged: number;
}

export class RefusalLog {
  readonly #write: (fields: object) => void;
  readonly #now: () => number;
  /** In the order of `loggedAt`. */
  readonly #entries = new Map<string, Entry>();

  constructor(
    logger: Logger,
    now: () => number = () => performance.now(),
    [level, message]: readonly ['info' | 'warn', string] = [
      'warn',
      'HTTP requests refused: bearer token missing or wrong',
    ],
  ) {
    this.#write = (fields) => logger[level](fields, message);
    this.#now = now;
  }

  /** `address`: undefined if the client is gone already. `details` is only called for a line. */
  record(address = 'unknown', details: () => object = () => ({})): void {
    const now = this.#now();
    const key = this.#entries.has(address) || this.#makeRoom(now) ? address : OTHERS;
    const entry = this.#entries.get(key);
    if (entry !== undefined && now - entry.loggedAt < INTERVAL_MS) {
      entry.unlogged++;
      return;
    }
    this.#entries.delete(key);
    this.#entries.set(key, { loggedAt: now, unlogged: 0 });
    const requests = 1 + (entry?.unlogged ?? 0);
    this.#write({ address: key, requests, ...details() });
  }

  /** Forgets addresses whose minute is over, if there is no room for another one. */
  #makeRoom(now: number): boolean {
    if (this.#entries.size < MAX_ADDRESSES) return true;
    for (const [address, { loggedAt }] of this.#entries) {
      if (now - loggedAt < INTERVAL_MS) break;
      this.#entries.delete(address);
    }
    return this.#entries.size < MAX_ADDRESSES;
  }
}
