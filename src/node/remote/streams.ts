/**
 * Streams at the node's end. An item is taken from the source only while there is credit, and room
 * to send it.
 */
import type { Watch, WatchBatch } from '../../api/coordination.ts';
import type { Budget } from '../../base/budget.ts';
import { KvorumError } from '../../errors.ts';
import { STEP_WEIGHT } from '../../base/outflow.ts';
import { isLong, pollLazily, WHOLE_BATCH_WEIGHT, type BatchPart, type LongBatch } from '../api/watch/long-batch.ts';
import { encodeAnnouncement, encodeBatch } from './entries.ts';
import { ANSWER, STREAM_BATCHES } from './protocol.ts';

/** Connection to which streams write. */
export interface Outlet {
  readonly budget: Budget;
  /** There is room for another item. */
  readonly room: boolean;
  /** Number of frames sent. */
  readonly flushes: number;
  /** Adds an item to the next frame. Returns its position. */
  push(answer: unknown[], bytes: number): number;
  later(task: () => void): void;
  streamFailed(id: number, error: unknown): void;
  streamEnded(id: number): void;
}

export interface ServedStream {
  grant(batches: number, bytes: number): void;
  /** Tells the reader the current revision if it has changed without an event. */
  beat(): void;
  close(): void;
}

/** Batches of one stream before another stream has its turn. */
const MAX_BATCHES_A_TURN = 64;
/** Upper limit of credit. */
const MAX_CREDIT = 2 ** 40;
const ITEM_BYTES = 16;
/** Weight above which a lazy reader gets an announcement, so that its queue stays small. */
const ANNOUNCED_WEIGHT = 64 * 1024;

/**
 * Last batch in the next frame, and its receivers. Another watcher of the same batch is added to
 * them.
 */
interface Shared {
  readonly flush: number;
  readonly place: number;
  readonly ids: number[];
}
const shared = new WeakMap<Outlet, Map<WatchBatch, Shared>>();

export class WatchStream implements ServedStream {
  readonly #id: number;
  readonly #watch: Watch;
  readonly #outlet: Outlet;
  #batches = 0;
  #bytes = 0;
  /** Batches that a lazy reader may still ask for, by revision; null for another reader. */
  readonly #announced: Map<number, LongBatch> | null;
  #isSendingLong = false;
  /** Ends the waits for the budget. It is created on first use. */
  #abort: AbortController | null = null;
  /** Last revision that the reader knows. */
  #sentRevision: number;
  /** The stream waits for its turn, or for the watch. */
  #waiting = false;
  #closed = false;
  /** Frame and position of the last item, so that no later item is placed before it. */
  #flush: number;
  #place: number;
  readonly #pump = (): void => {
    this.#waiting = false;
    this.#send();
  };
  readonly #changed = (): void => this.#outlet.later(this.#pump);

  constructor(id: number, watch: Watch, outlet: Outlet, isLazy: boolean) {
    this.#id = id;
    this.#watch = watch;
    this.#announced = isLazy ? new Map() : null;
    this.#outlet = outlet;
    this.#place = outlet.push([id, ANSWER.opened, watch.position], ITEM_BYTES);
    this.#flush = outlet.flushes;
    this.#sentRevision = watch.position - 1;
  }

  grant(batches: number, bytes: number): void {
    this.#batches = Math.min(MAX_CREDIT, this.#batches + batches);
    this.#bytes = Math.min(MAX_CREDIT, this.#bytes + bytes);
    if (!this.#waiting) this.#send();
  }

  beat(): void {
    const revision = this.#watch.position - 1;
    if (revision > this.#sentRevision && this.#batches > 0 && !this.#isSendingLong)
      this.#sendBatch({ revision, events: [] });
  }

  close(): void {
    this.#closed = true;
    this.#abort?.abort(partGone());
    this.#watch.close();
  }

  /** Returns the answer to `watchPart`: the bytes of the part, and the position of the next. */
  async readPart(revision: number, position: number): Promise<[Uint8Array, number | null]> {
    const long = this.#announced?.get(revision);
    if (long === undefined) throw partGone();
    await this.#outlet.budget.room(STEP_WEIGHT, { signal: (this.#abort ??= new AbortController()).signal });
    const part = await long.read(position);
    return [encodeBatch(part, part.next !== null), part.next];
  }

  #send(): void {
    if (this.#closed) return;
    try {
      for (let sent = 0; this.#batches > 0 && this.#bytes > 0; sent++) {
        if (sent === MAX_BATCHES_A_TURN || !this.#outlet.room) return this.#again();
        const batch = pollLazily(this.#watch, this.#announced === null ? WHOLE_BATCH_WEIGHT : ANNOUNCED_WEIGHT);
        if (batch === null) {
          this.#waiting = true;
          this.#watch.changed(this.#changed);
          return;
        }
        if (isLong(batch)) {
          if (this.#announced === null) return void this.#sendLong(batch);
          this.#announce(batch, this.#announced);
          continue;
        }
        this.#sendBatch(batch);
        // A batch without events is a long scan of the history.
        if (batch.events.length === 0) return this.#again();
      }
    } catch (error) {
      this.#fail(error);
    }
  }

  /** A reader takes no further batch while it reads one, so its credit bounds the open ones. */
  #announce(long: LongBatch, announced: Map<number, LongBatch>): void {
    announced.set(long.revision, long);
    const [oldest] = announced.keys();
    if (announced.size > STREAM_BATCHES + 1) announced.delete(oldest!);
    const bytes = encodeAnnouncement(long.revision);
    this.#sentRevision = long.revision;
    this.#batches--;
    this.#bytes -= bytes.length;
    this.#push([this.#id], bytes);
  }

  /** The client needs all parts before it grants more, so they take room and no credit. */
  async #sendLong(long: LongBatch): Promise<void> {
    const outlet = this.#outlet;
    const { signal } = (this.#abort ??= new AbortController());
    this.#isSendingLong = true;
    this.#waiting = true;
    this.#batches--;
    try {
      for (let position: number | null = 0; position !== null;) {
        await outlet.budget.room(STEP_WEIGHT, { signal });
        if (!outlet.room) {
          await new Promise<void>((resolve) => this.#whenRoom(resolve));
          continue;
        }
        const part: BatchPart = await long.read(position);
        signal.throwIfAborted();
        const bytes = encodeBatch(part, part.next !== null);
        this.#bytes -= bytes.length;
        this.#push([this.#id], bytes);
        position = part.next;
      }
      this.#sentRevision = long.revision;
      this.#isSendingLong = false;
      this.#again();
    } catch (error) {
      this.#fail(error);
    }
  }

  #whenRoom(task: () => void): void {
    if (this.#closed || this.#outlet.room) task();
    else this.#outlet.later(() => this.#whenRoom(task));
  }

  #fail(error: unknown): void {
    if (this.#closed) return;
    this.close();
    this.#outlet.streamFailed(this.#id, error);
  }

  #again(): void {
    this.#waiting = true;
    this.#outlet.later(this.#pump);
  }

  #sendBatch(batch: WatchBatch): void {
    this.#sentRevision = batch.revision;
    this.#batches--;
    const bytes = encodeBatch(batch, false);
    this.#bytes -= bytes.length;
    if (this.#join(batch)) return;
    const ids = [this.#id];
    this.#push(ids, bytes);
    sharedOf(this.#outlet).set(batch, { flush: this.#flush, place: this.#place, ids });
  }

  #push(ids: readonly number[], part: Uint8Array): void {
    this.#place = this.#outlet.push([ids, ANSWER.item, part], part.length + ITEM_BYTES);
    this.#flush = this.#outlet.flushes;
  }

  /** Returns true if the batch is in the next frame already, after the last item of this stream. */
  #join(batch: WatchBatch): boolean {
    const { flushes } = this.#outlet;
    const known = sharedOf(this.#outlet).get(batch);
    if (known === undefined || known.flush !== flushes) return false;
    if (this.#flush === flushes && this.#place > known.place) return false;
    known.ids.push(this.#id);
    this.#flush = flushes;
    this.#place = known.place;
    return true;
  }
}

export function partGone(): KvorumError {
  return new KvorumError('ERR_CLOSED', 'the watch has ended, or has not announced this revision');
}

/** Batches in the next frame. */
function sharedOf(outlet: Outlet): Map<WatchBatch, Shared> {
  const batches = shared.getOrInsertComputed(outlet, () => new Map());
  if (batches.size > 0) {
    const [first] = batches.values();
    if (first!.flush !== outlet.flushes) batches.clear();
  }
  return batches;
}

type Observation<T> = AsyncIterator<T> & { close?(): void };

export class ObservationStream<T> implements ServedStream {
  readonly #id: number;
  readonly #source: Observation<T>;
  readonly #outlet: Outlet;
  readonly #encode: ((value: T) => Uint8Array) | undefined;
  #batches = 0;
  #asked = false;
  #closed = false;

  /** `encode`: encodes large values. Default: values are sent as they are. */
  constructor(id: number, source: Observation<T>, outlet: Outlet, encode?: (value: T) => Uint8Array) {
    this.#id = id;
    this.#source = source;
    this.#outlet = outlet;
    this.#encode = encode;
  }

  grant(batches: number): void {
    this.#batches = Math.min(MAX_CREDIT, this.#batches + batches);
    this.#ask();
  }

  beat(): void {}

  close(): void {
    this.#closed = true;
    if (this.#source.close !== undefined) this.#source.close();
    else void this.#source.return?.();
  }

  #ask(): void {
    if (this.#asked || this.#closed || this.#batches <= 0) return;
    this.#asked = true;
    this.#askWithRoom();
  }

  /** While the reader lags, the source merges its items. */
  #askWithRoom(): void {
    if (this.#closed) return;
    if (!this.#outlet.room) return this.#outlet.later(() => this.#askWithRoom());
    this.#source.next().then(
      ({ done, value }) => {
        this.#asked = false;
        if (this.#closed) return;
        if (done === true) {
          this.#outlet.streamEnded(this.#id);
          return;
        }
        this.#batches--;
        const item = this.#encode?.(value);
        const bytes = item?.length ?? JSON.stringify(value).length;
        this.#outlet.push([this.#id, ANSWER.item, item ?? value], bytes + ITEM_BYTES);
        this.#ask();
      },
      (error: unknown) => {
        this.#closed = true;
        this.#outlet.streamFailed(this.#id, error);
      },
    );
  }
}
