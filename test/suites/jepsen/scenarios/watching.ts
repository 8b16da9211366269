/**
 * Sequence of writes and its watchers, for scenarios: records the revision of each write, and the
 * events of each watcher.
 */
import { check, type Operation } from '../../../../src/checker/index.ts';
import type { Client } from '../../../../src/client/index.ts';
import { ALWAYS } from '../kv-client.ts';
import type { LabNode } from '../../../../src/lab/types.ts';
import type { Stage } from './stage.ts';

export interface Told {
  readonly revision: number;
  readonly events: readonly { readonly type: 'put' | 'delete'; readonly key: string; readonly value: string | null }[];
}

export class WatchRecord {
  readonly prefix: string;
  /** Highest acknowledged revision. */
  lastRevision = 0;
  writes = 0;
  readonly #stage: Stage;
  readonly #operations: Operation[] = [];
  #clients = 0;

  constructor(stage: Stage, prefix: string) {
    this.#stage = stage;
    this.prefix = prefix;
  }

  nowUs(): number {
    return Math.floor(performance.now() * 1000);
  }

  /** Sends one write. Returns the revision if it was acknowledged. Keys repeat, values do not. */
  async write(target: LabNode, keys: number): Promise<number | null> {
    const number = ++this.writes;
    const [key, value] = [`${this.prefix}${number % keys}`, `v${number}`];
    const call = this.nowUs();
    const result = await this.#stage.client.put(target, key, value, ALWAYS, this.#stage.lab.signal);
    if (result.type === 'refused') throw new Error('unreachable: there was no condition');
    const revision = result.type === 'written' ? result.revision : null;
    this.#operations.push({
      client: `writer ${++this.#clients}`,
      op: 'put',
      key,
      input: value,
      output: revision,
      call,
      return: revision === null ? null : this.nowUs(),
      ...(result.type === 'fail' ? { fail: true } : {}),
    });
    if (revision !== null) this.lastRevision = Math.max(this.lastRevision, revision);
    return revision;
  }

  /**
   * Records one watch, from its first requested revision to the revision up to which it claims to
   * be complete.
   */
  watched(watcher: string, from: number, batches: readonly Told[], upTo: number, callUs: number): void {
    this.#operations.push({
      client: `watch ${++this.#clients}`,
      op: 'watch',
      key: this.prefix,
      input: { watcher, from },
      output: { batches, ...(upTo >= from ? { upTo } : {}) },
      call: callUs,
      return: this.nowUs(),
    });
  }

  /**
   * Reason why a watcher did not get every revision exactly once, complete and in order; null if
   * all did.
   */
  check(): string | null {
    const { verdict, reason } = check(this.#operations, { model: 'watch' });
    return verdict === 'ok' ? null : (reason ?? verdict);
  }
}

/** Watcher with the client library. It runs until `enough` returns true, or the watch throws. */
export class Follower {
  readonly batches: Told[] = [];
  /** All events up to this revision have arrived. */
  upTo: number;
  readonly from: number;
  readonly #callUs: number;
  readonly #record: WatchRecord;
  readonly #name: string;

  constructor(record: WatchRecord, name: string, from: number) {
    this.#record = record;
    this.#name = name;
    this.from = from;
    this.upTo = from - 1;
    this.#callUs = record.nowUs();
  }

  /**
   * Resolves when all events up to `untilRevision` have arrived, which may be set later. Rejects if
   * the watch does.
   */
  async follow(client: Client, enough: () => boolean, signal: AbortSignal): Promise<void> {
    const stream = client.watch({ prefix: this.#record.prefix, from: this.from, progress: true, signal });
    try {
      for await (const batch of stream) {
        if (batch.resync) throw new Error('unreachable: no list was asked for');
        this.upTo = batch.revision;
        if (batch.events.length > 0) {
          const events = batch.events.map((event) => ({
            type: event.type,
            key: event.key,
            value: event.type === 'put' ? event.value : null,
          }));
          this.batches.push({ revision: batch.revision, events });
        }
        if (enough()) return;
      }
    } finally {
      this.#record.watched(this.#name, this.from, this.batches, this.upTo, this.#callUs);
    }
  }
}
