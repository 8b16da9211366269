/**
 * Sends and receives snapshots, in chunks on the transport's `snapshot` channel, so that no
 * heartbeat waits behind one.
 *
 * ```
 * sender                                       receiver
 *   begin {transfer, snapshot, source, …}  ──▶   opens a receiver beside the state in use
 *                                          ◀──   resume {transfer, after: its last key, room}
 *   chunk {transfer, seq, records, last}   ──▶   writes the chunk
 *                                          ◀──   ack {transfer, seq}: written up to `seq`
 *   …                                            after the last: steps InstallSnapshot
 * ```
 * Several chunks are in flight, up to the `room` of the receiver (chunk-window.ts).
 *
 * All frames of a transfer carry the sender's boot epoch and a number. So an answer to an earlier
 * process of the sender never counts for a transfer with the same number. A broken transfer begins
 * anew. While the sender still holds the same snapshot, the receiver continues where it was.
 *
 * The leader sends a snapshot to a follower that its log cannot reach. Any member donates one to a
 * member that asks for a repair. The sender verifies what it reads, and withholds the last chunk of
 * a damaged state.
 */
import { isCount } from '../../base/count.ts';
import { KvorumError } from '../../errors.ts';
import { pack } from '../../base/msgpack.ts';
import { GROUP, type NodeId, type SnapshotMeta } from '../../raft/types.ts';
import { isShortage } from '../../storage/shortage.ts';
import type { SnapshotReceiver, StateRecord, StateSnapshot, StateStore } from '../../storage/types.ts';
import { malformedFrame, unpackBody } from '../peers/frame-kinds.ts';
import { ChunkWindow } from './chunk-window.ts';
import { verified } from './repair/verified-snapshot.ts';

const FRAME = { begin: 1, resume: 2, chunk: 3, ack: 4 } as const;

/** Bytes of records in one chunk. */
const CHUNK_BYTES = 256 * 1024;
/** Most bytes of chunks in flight, as for Appends. Half the queue of a link. */
const ROOM_BYTES = 4 * 1024 * 1024;
/** A repair that is silent for this long is asked for again. Its donor then resumes it. */
const REPAIR_SILENT_MS = 2000;
/**
 * Transfers beside which a learner waits. A new leader begins every open transfer anew, so a few
 * that end are better than many that crawl. With two, one slow learner does not block the others.
 */
const MAX_TRANSFERS = 2;

export interface SnapshotHost {
  readonly self: NodeId;
  readonly bootEpoch: number;
  readonly state: StateStore;
  now(): number;
  /** Resolves when the event loop has time for one more step. Rejects if the node closes. */
  turn(): Promise<void>;
  send(to: NodeId, parts: readonly Uint8Array[]): boolean;
  /** Index, term and configuration of a flushed index, by the log. */
  describe(index: number): SnapshotMeta;
  /** Tells the core how the transfer ended. */
  sent(to: NodeId, index: number, ok: boolean): void;
  /**
   * The last received snapshot waits for the core's decision. Another transfer would replace it, so
   * none may begin.
   */
  undecided(): boolean;
  /** The state of this member is marked, so each snapshot that arrives is a repair. */
  needsRepair(): boolean;
  /** All chunks are received and written. */
  received(snapshot: ReceivedSnapshot): void;
  /** A snapshot of the own state could not be read, because it is damaged. */
  damaged(error: KvorumError): void;
  /** A repair could not be stored. The state in use and the log are not affected. */
  repairFailed(error: unknown): void;
  /** The disk failed. */
  failed(error: unknown): void;
}

export interface ReceivedSnapshot {
  readonly from: NodeId;
  /** Term of the sender. */
  readonly term: number;
  readonly meta: SnapshotMeta;
  readonly receiver: SnapshotReceiver;
  readonly isRepair: boolean;
}

interface Outgoing {
  readonly transfer: number;
  readonly to: NodeId;
  readonly term: number;
  readonly snapshot: StateSnapshot;
  readonly meta: SnapshotMeta;
  readonly source: string;
  /** Null until the receiver has said where to begin. */
  window: ChunkWindow | null;
  /** Last key that was read. */
  after: Uint8Array | null;
  /** Frame of the chunk that was read and waits for room in the window. */
  next: readonly Uint8Array[] | null;
  /** The last chunk was read. */
  last: boolean;
  reading: boolean;
  heardAt: number;
}

/** A snapshot that stays open for a while after a broken transfer, so that it can be resumed. */
interface Kept {
  readonly snapshot: StateSnapshot;
  readonly meta: SnapshotMeta;
  readonly source: string;
  readonly until: number;
}

/** A follower that has received a snapshot and now catches up by the log. */
interface Delivered {
  /** Last index that the follower has for certain. */
  index: number;
  readonly until: number;
}

interface Chunk {
  readonly seq: number;
  readonly records: readonly StateRecord[];
  readonly last: boolean;
  /** Length of its frame. */
  readonly bytes: number;
}

interface Incoming {
  readonly from: NodeId;
  /** Boot epoch of the sender. */
  readonly bootEpoch: number;
  readonly transfer: number;
  readonly term: number;
  readonly meta: SnapshotMeta;
  readonly isRepair: boolean;
  receiver: SnapshotReceiver | null;
  /** Number of the next chunk to arrive. */
  seq: number;
  /** Chunks that have arrived and are not written, in order. */
  readonly chunks: Chunk[];
  /** Bytes of `chunks`. */
  bytes: number;
  busy: boolean;
  heardAt: number;
}

export interface SnapshotTimes {
  /** A transfer without an answer for this long has failed. */
  readonly stalledAfterMs: number;
  /**
   * A snapshot of a broken transfer stays open for this long. The log after a delivered snapshot is
   * kept for this long at most.
   */
  readonly keepMs: number;
}

export class Snapshots {
  readonly #host: SnapshotHost;
  readonly #times: SnapshotTimes;
  readonly #outgoing = new Map<NodeId, Outgoing>();
  readonly #kept = new Map<NodeId, Kept>();
  readonly #delivered = new Map<NodeId, Delivered>();
  /** Learners that wait for a transfer, in order, with the time of their last request. */
  readonly #waiting = new Map<NodeId, number>();
  #incoming: Incoming | null = null;
  #nextTransfer = 1;
  #closed = false;

  constructor(host: SnapshotHost, times: SnapshotTimes) {
    this.#host = host;
    this.#times = times;
  }

  /**
   * Oldest index from which a receiver continues by the log; Infinity for none. Truncating the log
   * beyond it would make another snapshot necessary.
   */
  get oldestIndex(): number {
    let oldest = Infinity;
    for (const { meta } of this.#outgoing.values()) oldest = Math.min(oldest, meta.index);
    for (const { meta } of this.#kept.values()) oldest = Math.min(oldest, meta.index);
    for (const { index } of this.#delivered.values()) oldest = Math.min(oldest, index);
    return oldest;
  }

  /** A follower is between its snapshot and the end of the log. */
  get delivered(): boolean {
    return this.#delivered.size > 0;
  }

  /**
   * Forgets followers that have passed `cut`, up to which the log will be truncated. `matchOf`:
   * last matching index that the leader knows of a follower.
   */
  caughtUp(cut: number, matchOf: (id: NodeId) => number | undefined): void {
    for (const [id, delivered] of this.#delivered) {
      const match = matchOf(id);
      if (match === undefined || match >= cut) this.#delivered.delete(id);
      else delivered.index = Math.max(delivered.index, match);
    }
  }

  get active(): number {
    return this.#outgoing.size + (this.#incoming === null ? 0 : 1);
  }

  /** Bytes of received chunks that wait for the disk. */
  get heldBytes(): number {
    return this.#incoming?.bytes ?? 0;
  }

  /** Index of the snapshot that is being received, or kept to be resumed; 0 for none. */
  get incomingIndex(): number {
    return this.#incoming?.meta.index ?? 0;
  }

  /** A snapshot that repairs this member is arriving, and makes progress. */
  get isReceivingRepair(): boolean {
    const incoming = this.#incoming;
    if (incoming === null || !incoming.isRepair) return false;
    return incoming.busy || this.#host.now() - incoming.heardAt < REPAIR_SILENT_MS;
  }

  /** The sender of a repair that is silent, but has not failed yet; otherwise null. */
  get stalledDonor(): NodeId | null {
    const incoming = this.#incoming;
    if (incoming === null || !incoming.isRepair || this.isReceivingRepair) return null;
    return this.#host.now() - incoming.heardAt <= this.#times.stalledAfterMs ? incoming.from : null;
  }

  /** A member asks for a repair by a state that has reached `index`. It repeats the request. */
  donate(to: NodeId, term: number, index: number, firstIndex: number): void {
    const outgoing = this.#outgoing.get(to);
    const isSilent = outgoing?.reading === false && this.#host.now() - outgoing.heardAt >= REPAIR_SILENT_MS;
    if (isSilent) this.#fail(outgoing);
    if (this.#host.state.flushed.index >= index) this.start(to, term, Math.max(firstIndex, index + 1), true);
  }

  /** Returns whether the transfer to a learner may start. If not, the core asks again soon. */
  admits(learner: NodeId): boolean {
    if (this.#outgoing.has(learner)) return true;
    const now = this.#host.now();
    this.#waiting.set(learner, now);
    for (const [id, askedAt] of this.#waiting) if (now - askedAt > this.#times.stalledAfterMs) this.#waiting.delete(id);
    if (this.#outgoing.size + [...this.#waiting.keys()].indexOf(learner) >= MAX_TRANSFERS) return false;
    this.#waiting.delete(learner);
    return true;
  }

  /** The core asks for a snapshot for `to` that reaches at least `firstIndex` - 1. */
  start(to: NodeId, term: number, firstIndex: number, isDonation = false): void {
    if (this.#closed || this.#outgoing.has(to)) return;
    this.#delivered.delete(to);
    const kept = this.#kept.get(to);
    this.#kept.delete(to);
    let snapshot: StateSnapshot;
    let meta: SnapshotMeta;
    let source: string;
    if (kept !== undefined && kept.meta.index >= firstIndex - 1) {
      ({ snapshot, meta, source } = kept);
    } else {
      kept?.snapshot.close();
      snapshot = verified(this.#host.state.openSnapshot());
      meta = this.#host.describe(snapshot.position.index);
      source = `${this.#host.self}:${this.#host.bootEpoch}:${this.#nextTransfer}`;
    }
    const transfer = this.#nextTransfer++;
    const heardAt = this.#host.now();
    const outgoing: Outgoing = {
      transfer,
      to,
      term,
      snapshot,
      meta,
      source,
      window: null,
      after: null,
      next: null,
      last: false,
      reading: false,
      heardAt,
    };
    this.#outgoing.set(to, outgoing);
    const { bootEpoch } = this.#host;
    const configuration = JSON.stringify(meta.configuration);
    const fields = [transfer, term, source, meta.index, meta.term, configuration, snapshot.position.sum ?? null];
    this.#send(to, FRAME.begin, bootEpoch, [...fields, isDonation]);
  }

  /** `bootEpoch`: that of the sender of the transfer. */
  #send(to: NodeId, kind: number, bootEpoch: number, body: readonly unknown[]): boolean {
    return this.#host.send(to, this.#encode(kind, bootEpoch, body));
  }

  #encode(kind: number, bootEpoch: number, body: readonly unknown[]): readonly Uint8Array[] {
    return [Uint8Array.of(kind), pack([GROUP, bootEpoch, ...body])];
  }

  /** Takes a frame. Throws ERR_INVALID_ARGUMENT if it is malformed. */
  frame(from: NodeId, bytes: Uint8Array): void {
    if (this.#closed) return;
    const [, bootEpoch, transfer, ...fields] = unpackBody(bytes, 'snapshot');
    if (!isCount(bootEpoch) || !isCount(transfer)) throw malformedFrame('snapshot');
    switch (bytes[0]) {
      case FRAME.begin:
        return this.#begin(from, bootEpoch, transfer, fields);
      case FRAME.resume:
        if (bootEpoch === this.#host.bootEpoch) this.#resume(from, transfer, fields);
        return;
      case FRAME.chunk:
        return this.#chunk(from, bootEpoch, transfer, fields, bytes.length);
      case FRAME.ack:
        if (bootEpoch === this.#host.bootEpoch) this.#ack(from, transfer, fields);
        return;
      default:
        throw malformedFrame('snapshot');
    }
  }

  // Sender.

  #resume(from: NodeId, transfer: number, [after, room]: unknown[]): void {
    const outgoing = this.#outgoing.get(from);
    if (outgoing === undefined || outgoing.transfer !== transfer || outgoing.window !== null) return;
    if ((after !== null && !(after instanceof Uint8Array)) || !isCount(room)) throw malformedFrame('snapshot');
    outgoing.after = after;
    outgoing.window = new ChunkWindow(Math.min(room, ROOM_BYTES));
    outgoing.heardAt = this.#host.now();
    this.#read(outgoing, outgoing.window);
  }

  /** Sends the chunk that was read if the window has room, and then reads the next one. */
  #sendNext(outgoing: Outgoing, window: ChunkWindow): void {
    const { next } = outgoing;
    if (next === null) return;
    const bytes = next.reduce((sum, part) => sum + part.length, 0);
    // If the link refuses the frame, the next acknowledgement tries again. Without one, `tick`
    // notices that the transfer stalls, and begins a new one.
    if (!window.fits(bytes) || !this.#host.send(outgoing.to, next)) return;
    window.sent(bytes, this.#host.now());
    outgoing.next = null;
    if (!outgoing.last) this.#read(outgoing, window);
  }

  #read(outgoing: Outgoing, window: ChunkWindow): void {
    outgoing.reading = true;
    const read = () => outgoing.snapshot.read(outgoing.after, CHUNK_BYTES);
    // Several transfers share the time of a turn, so that they do not delay the heartbeats.
    (this.#outgoing.size > 1 ? this.#host.turn().then(read, read) : read())
      .then(({ records, done }) => {
        outgoing.reading = false;
        if (this.#outgoing.get(outgoing.to) !== outgoing) return this.#keep(outgoing);
        outgoing.last = done;
        const tail = records.at(-1);
        if (tail !== undefined) outgoing.after = tail.key;
        const flat: Uint8Array[] = [];
        for (const { key, value } of records) flat.push(key, value);
        const body = [outgoing.transfer, window.nextSeq, done, flat];
        outgoing.next = this.#encode(FRAME.chunk, this.#host.bootEpoch, body);
        this.#sendNext(outgoing, window);
      })
      .catch((error: unknown) => {
        outgoing.reading = false;
        // The chunks so far may have gaps, so the next transfer must not resume this one.
        outgoing.snapshot.close();
        if (this.#outgoing.get(outgoing.to) !== outgoing) return;
        this.#outgoing.delete(outgoing.to);
        this.#host.sent(outgoing.to, outgoing.meta.index, false);
        if (KvorumError.is(error, 'ERR_CORRUPT')) this.#host.damaged(error);
        else if (!isShortage(error)) this.#host.failed(error);
      });
  }

  #ack(from: NodeId, transfer: number, [seq]: unknown[]): void {
    const outgoing = this.#outgoing.get(from);
    if (outgoing === undefined || outgoing.transfer !== transfer || !isCount(seq)) return;
    const { window } = outgoing;
    if (window === null || !window.acknowledged(seq, this.#host.now())) return;
    outgoing.heardAt = this.#host.now();
    if (!outgoing.last || outgoing.next !== null || !window.isEmpty) return this.#sendNext(outgoing, window);
    this.#outgoing.delete(from);
    outgoing.snapshot.close();
    // Truncating the log to its usual length now would remove the entries written during a long
    // transfer. The follower would need another snapshot, again and again.
    this.#delivered.set(from, { index: outgoing.meta.index, until: this.#host.now() + this.#times.keepMs });
    this.#host.sent(from, outgoing.meta.index, true);
  }

  #fail(outgoing: Outgoing): void {
    this.#outgoing.delete(outgoing.to);
    if (!outgoing.reading) this.#keep(outgoing);
    this.#host.sent(outgoing.to, outgoing.meta.index, false);
  }

  #keep(outgoing: Outgoing): void {
    if (this.#closed || this.#host.needsRepair() || this.#kept.has(outgoing.to) || this.#outgoing.has(outgoing.to)) {
      outgoing.snapshot.close();
      return;
    }
    const { snapshot, meta, source } = outgoing;
    this.#kept.set(outgoing.to, { snapshot, meta, source, until: this.#host.now() + this.#times.keepMs });
  }

  // Receiver.

  #begin(from: NodeId, bootEpoch: number, transfer: number, fields: unknown[]): void {
    const [term, source, index, indexTerm, configuration, sum = null, isDonation] = fields;
    if (!isCount(term) || typeof source !== 'string' || !isCount(index) || !isCount(indexTerm)) {
      throw malformedFrame('snapshot');
    }
    if (typeof configuration !== 'string' || (sum !== null && !isCount(sum))) throw malformedFrame('snapshot');
    let meta: SnapshotMeta;
    try {
      meta = { index, term: indexTerm, configuration: JSON.parse(configuration) as SnapshotMeta['configuration'] };
    } catch (cause) {
      throw new KvorumError('ERR_INVALID_ARGUMENT', 'malformed snapshot frame', { cause });
    }
    // A write of the previous transfer may still be in flight. Its receiver is not used again, and
    // the sender repeats the request.
    if (this.#incoming?.busy === true || this.#host.undecided()) return;
    const isRepair = this.#host.needsRepair();
    // A donor need not be the leader, so the core must not take its snapshot for a message.
    if (isDonation === true && !isRepair) return;
    const incoming: Incoming = {
      from,
      bootEpoch,
      transfer,
      term,
      meta,
      isRepair,
      receiver: null,
      seq: 0,
      chunks: [],
      bytes: 0,
      busy: true,
      heardAt: this.#host.now(),
    };
    this.#incoming = incoming;
    const { state } = this.#host;
    const id = { source, index, term: indexTerm, sum: sum ?? undefined };
    const receive = state.isApart && state.flushed.index === 0 ? 'receiveFirst' : 'receiveSnapshot';
    (isRepair ? state.receiveRepair(id) : state[receive](id)).then(
      (receiver) => {
        incoming.receiver = receiver;
        if (this.#continues(incoming))
          this.#send(from, FRAME.resume, bootEpoch, [transfer, receiver.after, ROOM_BYTES]);
      },
      (error: unknown) => this.#receiveFailed(incoming, error),
    );
  }

  /** Ends a write of a transfer. Returns false if the transfer was given up meanwhile. */
  #continues(incoming: Incoming): boolean {
    incoming.busy = false;
    incoming.heardAt = this.#host.now();
    if (this.#closed || this.#incoming !== incoming) return false;
    if (incoming.isRepair === this.#host.needsRepair()) return true;
    this.#dropIncoming();
    return false;
  }

  /** The sender repeats its request, unless this node stops. */
  #receiveFailed(incoming: Incoming, error: unknown): void {
    incoming.busy = false;
    if (this.#closed || this.#incoming !== incoming) return;
    this.#dropIncoming();
    const isPassing = isShortage(error) || KvorumError.is(error, 'ERR_OVERLOADED');
    if (incoming.isRepair) this.#host.repairFailed(error);
    else if (KvorumError.is(error, 'ERR_CORRUPT')) this.#host.damaged(error);
    else if (!isPassing && this.#host.state.failure === null) this.#host.failed(error);
  }

  #dropIncoming(): void {
    this.#incoming?.receiver?.discard();
    this.#incoming = null;
  }

  #chunk(from: NodeId, bootEpoch: number, transfer: number, [seq, last, flat]: unknown[], bytes: number): void {
    const incoming = this.#incoming;
    if (incoming === null || incoming.from !== from) return;
    if (incoming.bootEpoch !== bootEpoch || incoming.transfer !== transfer) return;
    const { receiver } = incoming;
    if (receiver === null || incoming.seq !== seq || incoming.bytes > ROOM_BYTES) return;
    if (!Array.isArray(flat) || flat.length % 2 !== 0 || typeof last !== 'boolean') throw malformedFrame('snapshot');
    const records: StateRecord[] = [];
    for (let i = 0; i < flat.length; i += 2) {
      const key = flat[i] as unknown;
      const value = flat[i + 1] as unknown;
      if (!(key instanceof Uint8Array) || !(value instanceof Uint8Array)) throw malformedFrame('snapshot');
      records.push({ key, value });
    }
    incoming.chunks.push({ seq: incoming.seq++, records, last, bytes });
    incoming.bytes += bytes;
    incoming.heardAt = this.#host.now();
    if (!incoming.busy) this.#writeNext(incoming, receiver);
  }

  #writeNext(incoming: Incoming, receiver: SnapshotReceiver): void {
    const [chunk] = incoming.chunks;
    if (chunk === undefined) return;
    const { from, bootEpoch, transfer } = incoming;
    incoming.busy = true;
    const written = receiver.write(chunk.records);
    (chunk.last ? written.then(() => receiver.finish()) : written).then(
      () => {
        if (!this.#continues(incoming)) return;
        incoming.chunks.shift();
        incoming.bytes -= chunk.bytes;
        if (chunk.last) {
          this.#incoming = null;
          this.#host.received({
            from,
            term: incoming.term,
            meta: incoming.meta,
            receiver,
            isRepair: incoming.isRepair,
          });
        }
        this.#send(from, FRAME.ack, bootEpoch, [transfer, chunk.seq]);
        if (!chunk.last) this.#writeNext(incoming, receiver);
      },
      (error: unknown) => this.#receiveFailed(incoming, error),
    );
  }

  // Both.

  /** Called now and then. */
  tick(): void {
    const now = this.#host.now();
    for (const outgoing of Array.from(this.#outgoing.values())) {
      if (!outgoing.reading && now - outgoing.heardAt > this.#times.stalledAfterMs) this.#fail(outgoing);
    }
    for (const [to, kept] of this.#kept) {
      if (kept.until > now) continue;
      this.#kept.delete(to);
      kept.snapshot.close();
    }
    for (const [to, { until }] of this.#delivered) if (until <= now) this.#delivered.delete(to);
    const incoming = this.#incoming;
    if (incoming === null || incoming.busy || now - incoming.heardAt <= this.#times.keepMs) return;
    // The sender has given the transfer up too. This node has caught up by the log, or will get
    // another snapshot.
    this.#dropIncoming();
  }

  /** The link to `peer` closed. */
  peerGone(peer: NodeId): void {
    const outgoing = this.#outgoing.get(peer);
    if (outgoing !== undefined) this.#fail(outgoing);
  }

  /** This node no longer leads, or its state was marked. Only the former may resume a transfer. */
  stopSending(): void {
    this.#delivered.clear();
    for (const outgoing of Array.from(this.#outgoing.values())) this.#fail(outgoing);
    if (!this.#host.needsRepair()) return;
    for (const kept of this.#kept.values()) kept.snapshot.close();
    this.#kept.clear();
  }

  close(): void {
    this.#closed = true;
    for (const outgoing of this.#outgoing.values()) if (!outgoing.reading) outgoing.snapshot.close();
    for (const kept of this.#kept.values()) kept.snapshot.close();
    this.#outgoing.clear();
    this.#kept.clear();
    this.#incoming = null;
  }
}
