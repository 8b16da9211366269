/**
 * WatchClient keeps many watches on one gRPC stream. If the stream breaks, each watch continues at
 * another node, after the last revision that it has received or that a progress answer has named.
 *
 * The class uses the plain stream of `etcd3`. The watchers of that package continue after the
 * revision of the answer `created`, so they miss events if a stream breaks while they catch up.
 */
import type { Etcd3, IDuplexStream, IWatchRequest, IWatchResponse } from 'etcd3';

import type { Operation } from '../../../src/checker/index.ts';
import { connectOnce, endOf } from './connection.ts';
import type { Defect } from './defects.ts';

const RECONNECT_MS = 200;

export interface WatchedKeys {
  readonly key: string;
  readonly isPrefix: boolean;
}

interface Batch {
  readonly revision: number;
  readonly events: { type: 'put' | 'delete'; key: string; value: string | null }[];
  readonly at: number;
}

interface Watch extends WatchedKeys {
  /** Invariant: all events up to this revision have arrived. */
  completeRevision: number;
  /** Batches that no check has taken yet. */
  batches: Batch[];
}

export class WatchClient {
  /** Streams that broke after the server had created a watch on them. */
  brokenStreams = 0;
  readonly #name: string;
  readonly #client: Etcd3;
  readonly #watches: readonly Watch[];
  readonly #defect: Defect | null;
  /** Watches of the current stream by id. The server answers requests to create in their order. */
  readonly #created = new Map<string, Watch>();
  #stream: IDuplexStream<IWatchRequest, IWatchResponse> | null = null;
  #checkedRevision: number;
  #violation: string | null = null;
  #lastError = 'none';
  #isClosed = false;

  /** The watches begin after `revision`. */
  constructor(
    name: string,
    hosts: readonly string[],
    watched: readonly WatchedKeys[],
    { revision, defect }: { readonly revision: number; readonly defect: Defect | null },
  ) {
    this.#name = name;
    this.#client = connectOnce(hosts);
    this.#watches = watched.map((keys) => ({ ...keys, completeRevision: revision, batches: [] }));
    this.#checkedRevision = revision;
    this.#defect = defect;
    void this.#keepConnected();
  }

  /** First answer that the protocol does not allow; null if there was none. */
  get violation(): string | null {
    return this.#violation;
  }

  /** State of the stream, for a message. */
  get state(): string {
    const revision = this.#watches.reduce((least, watch) => Math.min(least, watch.completeRevision), Infinity);
    const created = `${this.#created.size} of ${this.#watches.length} watches created`;
    return `${this.#name}: ${created}, complete up to revision ${revision}, last error: ${this.#lastError}`;
  }

  /** Returns true if all watches have reached the revision. Otherwise requests their progress. */
  hasReached(revision: number): boolean {
    if (this.#created.size < this.#watches.length) return false;
    if (this.#watches.every((watch) => watch.completeRevision >= revision)) return true;
    this.#stream?.write({ progress_request: {} });
    return false;
  }

  /** Removes the batches up to a revision that all watches have reached, and returns them. */
  takeHistory(upTo: number, call: number): Operation[] {
    const from = this.#checkedRevision + 1;
    this.#checkedRevision = upTo;
    return this.#watches.map((watch, index) => {
      const watcher = `${this.#name}/${index}`;
      const batches = watch.batches.filter(({ revision }) => revision <= upTo);
      watch.batches = watch.batches.filter(({ revision }) => revision > upTo);
      const input = { watcher, from, key: !watch.isPrefix };
      const output = { batches, upTo };
      return { client: watcher, op: 'watch', key: watch.key, input, output, call, return: performance.now() };
    });
  }

  close(): void {
    this.#isClosed = true;
    this.#stream?.cancel();
    this.#client.close();
  }

  async #keepConnected(): Promise<void> {
    while (!this.#isClosed) {
      this.#lastError = await this.#watchUntilBroken().catch((error: Error) => error.message);
      if (this.#created.size > 0) this.brokenStreams++;
      this.#stream = null;
      this.#created.clear();
      await new Promise((resolve) => setTimeout(resolve, RECONNECT_MS));
    }
  }

  /** Resolves with the reason of the stream's end. */
  async #watchUntilBroken(): Promise<string> {
    const stream = await this.#client.watchClient.watch();
    this.#stream = stream;
    const { promise: ended, resolve } = Promise.withResolvers<string>();
    stream.on('error', (error) => resolve(error.message));
    stream.on('end', () => resolve('the server ended the stream'));
    stream.on('data', (response) => {
      if (this.#stream === stream) this.#receive(response);
    });
    for (const { key, isPrefix, completeRevision } of this.#watches) {
      const range = { key: Buffer.from(key), ...(isPrefix ? { range_end: endOf(key) } : {}) };
      stream.write({ create_request: { ...range, start_revision: completeRevision + 1 } });
    }
    const reason = await ended;
    stream.cancel();
    return reason;
  }

  #receive(response: IWatchResponse): void {
    const { watch_id: id, created, canceled, events } = response;
    const watch = created ? this.#watches[this.#created.size] : this.#created.get(id);
    if (canceled) {
      const reason = `reason "${response.cancel_reason}", compacted at ${response.compact_revision}`;
      this.#violation ??= `${this.#name}: the server canceled watch ${id}: ${reason}`;
    } else if (id === '-1') {
      const revision = Number(response.header.revision);
      for (const each of this.#created.values()) each.completeRevision = Math.max(each.completeRevision, revision);
    } else if (watch === undefined || (created && this.#created.has(id))) {
      this.#violation ??= `${this.#name}: unexpected answer for watch ${id}`;
    } else if (created) {
      this.#created.set(id, watch);
    } else {
      this.#record(watch, batchesOf(events));
    }
  }

  #record(watch: Watch, batches: readonly Batch[]): void {
    for (const batch of batches) {
      if (batch.revision <= watch.completeRevision) {
        const complete = `although it was complete up to ${watch.completeRevision}`;
        this.#violation ??= `${this.#name}: the watch of ${watch.key} got revision ${batch.revision}, ${complete}`;
      }
      watch.completeRevision = batch.revision;
      const defect = watch.batches.length === 1 ? this.#defect : null;
      if (defect !== 'missed-event') watch.batches.push(batch);
      if (defect === 'repeated-event') watch.batches.push(batch);
    }
  }
}

/** Groups the events of one answer by revision. */
function batchesOf(events: IWatchResponse['events']): Batch[] {
  const batches: Batch[] = [];
  for (const { type, kv } of events) {
    const revision = Number(kv.mod_revision);
    if (batches.at(-1)?.revision !== revision) batches.push({ revision, events: [], at: performance.now() });
    const key = kv.key.toString();
    const isPut = type.toLowerCase() === 'put';
    batches.at(-1)?.events.push({ type: isPut ? 'put' : 'delete', key, value: isPut ? kv.value.toString() : null });
  }
  return batches;
}
