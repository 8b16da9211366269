/**
 * Watch streams, checked against the writes of the store. They must be ordered, unique, atomic by
 * revision, complete and resumable.
 *
 * `watch` is one connection of a watcher, from its call to its end. `return` is null if the
 * connection was not closed properly. The batches received until then count nevertheless, so the
 * output must be given. `key` is the watched prefix; "" matches all keys.
 * - input {watcher, from, key?}: `watcher` is the name of the watcher, the same for all its
 *   connections. `from` is the first revision wanted. With `key: true`, the record's `key` is a
 *   single key instead of a prefix.
 * - output {batches, upTo?}: `batches` are [{revision, events: [{type: "put" or "delete", key,
 *   value}], at?}] as they arrived, one for each revision. `upTo` is the revision up to which the
 *   stream claims to be complete; default that of the last batch, or none. `at` is the arrival time
 *   of the batch, on the clock of the record.
 *
 * Writes are `put`, `delete` and `casRevision` as in the model `revisions`, and `batch`: several
 * changes at one revision. Its input is [{op: "put" or "delete", key, value}], its output the
 * revision or {revision}. A batch contains each key once.
 *
 * No search is needed: each rule concerns one stream, or one stream and one write or other stream.
 */
import { canonicalText } from '../search/interner.ts';
import type { HistoryOperation } from '../history.ts';
import { bad, OK, type Finding, type Model } from '../model.ts';
import { operationText, valueText } from '../words.ts';
import { changesOf, isRevision, refuseRevisedWrite, revisedWrite, type Change } from '../written-revisions.ts';

export const watch: Model = { name: 'watch', byKey: false, refuse, check };

interface Batch {
  readonly revision: number;
  readonly events: readonly Change[];
  readonly at?: number;
}

interface Stream {
  readonly operation: HistoryOperation;
  readonly watcher: string;
  readonly from: number;
  readonly batches: readonly Batch[];
  /** Revision up to which the stream claims to be complete; below `from` if it claims nothing. */
  readonly upTo: number;
}

interface Known {
  readonly operation: HistoryOperation;
  readonly change: Change;
}

function refuse(operation: HistoryOperation): string | null {
  if (operation.op === 'get') return null;
  if (operation.op !== 'watch') return refuseRevisedWrite(operation);
  const { input, output, return: returned } = operation;
  if (
    typeof input !== 'object' ||
    input === null ||
    !('watcher' in input) ||
    !('from' in input) ||
    !isRevision(input.from)
  ) {
    return 'the input of watch is {watcher, from}';
  }
  if (returned === null && (output === null || output === undefined)) return null;
  if (typeof output !== 'object' || output === null || !('batches' in output) || !Array.isArray(output.batches)) {
    return 'the output of watch is {batches}';
  }
  if ('upTo' in output && !isRevision(output.upTo)) return 'upTo is a revision';
  return output.batches.every(isBatch) ? null : 'a batch is {revision, events: [{type, key, value}]}';
}

function isBatch(batch: unknown): boolean {
  if (typeof batch !== 'object' || batch === null || !('revision' in batch) || !('events' in batch)) return false;
  return isRevision(batch.revision) && Array.isArray(batch.events) && batch.events.every(isEvent);
}

function isEvent(event: unknown): boolean {
  if (typeof event !== 'object' || event === null || !('type' in event) || !('key' in event)) return false;
  return (event.type === 'put' || event.type === 'delete') && typeof event.key === 'string';
}

function streamOf(operation: HistoryOperation): Stream {
  const { watcher, from } = operation.input as { watcher: string | number; from: number };
  const output = (operation.output ?? { batches: [] }) as { batches: Batch[]; upTo?: number };
  const last = output.batches.reduce((revision, batch) => Math.max(revision, batch.revision), from - 1);
  return { operation, watcher: String(watcher), from, batches: output.batches, upTo: output.upTo ?? last };
}

function check(operations: readonly HistoryOperation[]): Finding {
  const streams = operations.filter(({ op }) => op === 'watch').map(streamOf);
  for (const stream of streams) {
    const wrong = wrongOrder(stream) ?? wrongScope(stream);
    if (wrong !== null) return wrong;
  }
  return wrongConnection(streams) ?? new WrittenEvents(operations).check(streams);
}

/** Checks that revisions are ordered and unique, and that none is split. */
function wrongOrder({ operation, from, batches, upTo }: Stream): Finding | null {
  let last = -1;
  for (const { revision, events } of batches) {
    const wrong = (words: string) => bad(`${streamText(operation)} ${words}`, [operation]);
    if (revision === last)
      return wrong(`got revision ${revision} in two pieces or twice: a revision arrives as a whole, once`);
    if (revision < last) return wrong(`got revision ${revision} after ${last}: out of order`);
    if (revision < from) return wrong(`got revision ${revision}, but was asked for ${from} and later ones`);
    if (revision > upTo) return wrong(`claims to be complete up to ${upTo}, but got revision ${revision}`);
    if (events.length === 0) return wrong(`got revision ${revision} without an event`);
    if (new Set(events.map(({ key }) => key)).size < events.length)
      return wrong(`got a key twice at revision ${revision}`);
    last = revision;
  }
  return null;
}

function wrongScope({ operation, batches }: Stream): Finding | null {
  for (const { revision, events } of batches) {
    const foreign = events.find(({ key }) => !isWatched(operation, key));
    if (foreign === undefined) continue;
    const reason = `${streamText(operation)} got ${valueText(foreign.key)} at revision ${revision}, which it does not watch`;
    return bad(reason, [operation]);
  }
  return null;
}

function isWatched({ key: prefix, input }: HistoryOperation, key: string): boolean {
  const isSingle = (input as { key?: unknown }).key === true;
  return isSingle ? key === prefix : key.startsWith(prefix);
}

/**
 * Checks that a stream resumes without gaps or repetitions. Each connection must begin right after
 * the last revision that the previous one received or was complete to.
 */
function wrongConnection(streams: readonly Stream[]): Finding | null {
  const lastOf = new Map<string, Stream>();
  for (const stream of streams.toSorted((a, b) => a.operation.call - b.operation.call)) {
    const name = `${stream.watcher} ${stream.operation.key}`;
    const before = lastOf.get(name);
    lastOf.set(name, stream);
    if (before === undefined) continue;
    const got = Math.max(before.from - 1, before.batches.at(-1)?.revision ?? -1);
    const wrong = (words: string) =>
      bad(`${streamText(stream.operation)} ${words}`, [before.operation, stream.operation]);
    if (stream.from > Math.max(got, before.upTo) + 1) {
      return wrong(`resumed at ${stream.from}, but had nothing after ${Math.max(got, before.upTo)}: a gap`);
    }
    if (stream.from <= got) return wrong(`resumed at ${stream.from}, but had revision ${got} already`);
  }
  return null;
}

class WrittenEvents {
  /** Changes by revision and key. */
  readonly #known = new Map<number, Map<string, Known>>();
  readonly #unanswered: HistoryOperation[] = [];
  /** Unanswered write → revision at which a stream received it. */
  readonly #revisionOf = new Map<HistoryOperation, number>();

  constructor(operations: readonly HistoryOperation[]) {
    for (const operation of operations) {
      if (operation.op === 'watch' || operation.op === 'get') continue;
      const write = revisedWrite(operation);
      if (write === null) {
        if (operation.return === null) this.#unanswered.push(operation);
        continue;
      }
      for (const change of write.changes) at(this.#known, write.revision).set(change.key, { operation, change });
    }
  }

  check(streams: readonly Stream[]): Finding {
    for (const stream of streams) {
      for (const batch of stream.batches) {
        const wrong = this.#wrongBatch(stream, batch);
        if (wrong !== null) return wrong;
      }
    }
    for (const stream of streams) {
      const missing = this.#missing(stream);
      if (missing !== null) return missing;
    }
    return OK;
  }

  /**
   * Checks that every event belongs to a write that was called before the event arrived, and has
   * its content.
   */
  #wrongBatch({ operation: stream }: Stream, batch: Batch): Finding | null {
    const { revision, events } = batch;
    for (const event of events) {
      const text = eventText(event, revision);
      const known = this.#known.get(revision)?.get(event.key);
      if (known !== undefined && !isSame(known.change, event)) {
        const reason = `${streamText(stream)} got ${text}, but that revision is of ${operationText(known.operation)}`;
        return bad(reason, [stream, known.operation]);
      }
      const writer = known?.operation ?? this.#unansweredWriter(stream, batch, event);
      if (writer === undefined) return bad(`${streamText(stream)} got ${text}, which was never written`, [stream]);
      if (writer.call > (batch.at ?? stream.return ?? Infinity)) {
        return bad(`${streamText(stream)} got ${text} before it was written: ${operationText(writer)}`, [
          stream,
          writer,
        ]);
      }
    }
    return null;
  }

  /**
   * Returns the unanswered write of this event and stores its revision. Prefers a write whose
   * changes are all in the batch.
   */
  #unansweredWriter(stream: HistoryOperation, batch: Batch, event: Change): HistoryOperation | undefined {
    const candidates = this.#unanswered.filter((write) => {
      const revision = this.#revisionOf.get(write);
      if (revision !== undefined && revision !== batch.revision) return false;
      return changesOf(write).some((change) => change.key === event.key && isSame(change, event));
    });
    const isWhole = (write: HistoryOperation) =>
      changesOf(write).every(
        (change) =>
          !isWatched(stream, change.key) || batch.events.some((got) => got.key === change.key && isSame(got, change)),
      );
    const writer = candidates.find(isWhole) ?? candidates[0];
    if (writer === undefined) return undefined;
    this.#revisionOf.set(writer, batch.revision);
    for (const change of changesOf(writer))
      at(this.#known, batch.revision).set(change.key, { operation: writer, change });
    return writer;
  }

  /**
   * Checks that a stream is complete: it has every revision between `from` and `upTo` that was
   * written or received by another stream, with all its changes.
   */
  #missing(stream: Stream): Finding | null {
    const got = new Map(stream.batches.map((batch) => [batch.revision, new Set(batch.events.map(({ key }) => key))]));
    for (const [revision, changes] of this.#known) {
      if (revision < stream.from || revision > stream.upTo) continue;
      for (const { operation, change } of changes.values()) {
        if (!isWatched(stream.operation, change.key) || got.get(revision)?.has(change.key) === true) continue;
        const part = got.has(revision) ? 'only a part of that revision' : 'nothing of that revision';
        const reason = `${streamText(stream.operation)} misses ${eventText(change, revision)} and got ${part}: ${operationText(operation)}`;
        return bad(reason, [stream.operation, operation]);
      }
    }
    return null;
  }
}

function at<V>(map: Map<number, Map<string, V>>, revision: number): Map<string, V> {
  return map.getOrInsertComputed(revision, () => new Map());
}

function isSame(a: Change, b: Change): boolean {
  return a.type === b.type && (a.type === 'delete' || canonicalText(a.value) === canonicalText(b.value));
}

function eventText({ type, key, value }: Change, revision: number): string {
  return `${type} ${valueText(key)}${type === 'put' ? ` = ${valueText(value)}` : ''} at revision ${revision}`;
}

function streamText({ client, key, input, call }: HistoryOperation): string {
  const { watcher, from } = input as { watcher: string | number; from: number };
  return `watcher ${watcher} (client ${client}, on ${valueText(key)} from revision ${from}, opened at ${call})`;
}
