/**
 * ChunkWindow decides how many chunks of a snapshot are in flight: enough to fill the link, and so
 * few that they hardly queue. Heartbeats share the connection, and wait in the same queue.
 *
 * A chunk that took `tookMs` as the last of `n` in flight shows a rate of n / tookMs. The window is
 * what this rate delivers in the time of an unhindered chunk plus QUEUE_MS. So it grows while
 * nothing queues, and settles at the rate of the link or of the receiver's disk (ADR 0051).
 */

/** Time that a chunk should wait behind others: a quarter of the usual heartbeat interval. */
const QUEUE_MS = 25;

interface SentChunk {
  readonly seq: number;
  readonly bytes: number;
  readonly sentAt: number;
  /** Chunks in flight when this one left, including itself. */
  readonly inFlight: number;
  /** It left right behind another chunk, so its time does not show a queue of the link. */
  readonly isInBurst: boolean;
}

export class ChunkWindow {
  readonly #maxBytes: number;
  /** Chunks that are not acknowledged, oldest first. */
  readonly #sent: SentChunk[] = [];
  #bytes = 0;
  #maxChunks = 1;
  #unhinderedMs = Infinity;
  #nextSeq = 0;
  #hasSentSinceAck = false;

  /** `maxBytes`: bytes that the receiver holds. A chunk that travels alone may be larger. */
  constructor(maxBytes: number) {
    this.#maxBytes = maxBytes;
  }

  get isEmpty(): boolean {
    return this.#sent.length === 0;
  }

  /** Number of the next chunk. */
  get nextSeq(): number {
    return this.#nextSeq;
  }

  fits(bytes: number): boolean {
    return this.isEmpty || (this.#sent.length < this.#maxChunks && this.#bytes + bytes <= this.#maxBytes);
  }

  sent(bytes: number, now: number): void {
    const inFlight = this.#sent.length + 1;
    this.#sent.push({ seq: this.#nextSeq++, bytes, sentAt: now, inFlight, isInBurst: this.#hasSentSinceAck });
    this.#hasSentSinceAck = true;
    this.#bytes += bytes;
  }

  /** Frees the chunks up to `seq`. Returns false if that chunk is not in flight. */
  acknowledged(seq: number, now: number): boolean {
    const at = this.#sent.findIndex((chunk) => chunk.seq === seq);
    if (at < 0) return false;
    const { sentAt, inFlight, isInBurst } = this.#sent[at]!;
    for (const { bytes } of this.#sent.splice(0, at + 1)) this.#bytes -= bytes;
    this.#hasSentSinceAck = false;
    if (isInBurst) return true;
    const tookMs = Math.max(1, now - sentAt);
    this.#unhinderedMs = inFlight === 1 ? tookMs : Math.min(this.#unhinderedMs, tookMs);
    const chunks = (inFlight * (this.#unhinderedMs + QUEUE_MS)) / tookMs;
    // A longer distance looks like a queue, and shrinks the window until a chunk travels alone.
    this.#maxChunks = chunks > inFlight ? Math.ceil(chunks) : Math.floor(chunks);
    return true;
  }
}
