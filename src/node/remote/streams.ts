/**
 * Streams at the node's end. An item is taken from the source only while there is credit, and room
 * to send it.
 */
import type { Watch, WatchBatch } from '../../api/coordination.ts';
import { encodeBatch } from './entries.ts';
import { ANSWER } from './protocol.ts';

/** Connection to which streams write. */
export interface Outlet {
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
  /**
   * Remaining parts of a batch that exceeds a frame. The client needs all of them, so they take
   * room and no credit.
   */
  #parts: readonly Uint8Array[] = [];
  /** Last revision that the reader knows. */
  #told: number;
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

  constructor(id: number, watch: Watch, outlet: Outlet) {
    this.#id = id;
    this.#watch = watch;
    this.#outlet = outlet;
    this.#place = outlet.push([id, ANSWER.opened, watch.position], ITEM_BYTES);
    this.#flush = outlet.flushes;
    this.#told = watch.position - 1;
  }

  grant(batches: number, bytes: number): void {
    this.#batches = Math.min(MAX_CREDIT, this.#batches + batches);
    this.#bytes = Math.min(MAX_CREDIT, this.#bytes + bytes);
    if (!this.#waiting) this.#send();
  }

  beat(): void {
    const revision = this.#watch.position - 1;
    if (revision > this.#told && this.#batches > 0 && this.#parts.length === 0) this.#tell({ revision, events: [] });
  }

  close(): void {
    this.#closed = true;
    this.#watch.close();
  }

  #send(): void {
    if (this.#closed) return;
    try {
      for (let sent = 0; this.#parts.length > 0 || (this.#batches > 0 && this.#bytes > 0); sent++) {
        if (sent === MAX_BATCHES_A_TURN || !this.#outlet.room) return this.#again();
        const [part, ...rest] = this.#parts;
        if (part !== undefined) {
          this.#parts = rest;
          this.#push([this.#id], part);
          continue;
        }
        const batch = this.#watch.poll();
        if (batch === null) {
          this.#waiting = true;
          this.#watch.changed(this.#changed);
          return;
        }
        this.#tell(batch);
      }
    } catch (error) {
      this.#closed = true;
      this.#watch.close();
      this.#outlet.streamFailed(this.#id, error);
    }
  }

  #again(): void {
    this.#waiting = true;
    this.#outlet.later(this.#pump);
  }

  #tell(batch: WatchBatch): void {
    this.#told = batch.revision;
    this.#batches--;
    const parts = encodeBatch(batch);
    for (const { length } of parts) this.#bytes -= length;
    const [part, ...rest] = parts;
    if (rest.length === 0 && this.#join(batch)) return;
    const ids = [this.#id];
    this.#push(ids, part!);
    this.#parts = rest;
    if (rest.length === 0) sharedOf(this.#outlet).set(batch, { flush: this.#flush, place: this.#place, ids });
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

/** Batches in the next frame. */
function sharedOf(outlet: Outlet): Map<WatchBatch, Shared> {
  let batches = shared.get(outlet);
  if (batches === undefined) shared.set(outlet, (batches = new Map()));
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
