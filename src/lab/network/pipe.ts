/**
 * One direction of one connection through the proxy. It affects bytes as a bad link affects a TCP
 * stream: they arrive late or not for a while, but always complete and in order, because TCP
 * retransmits lost packets.
 */
import net, { type Socket } from 'node:net';

import type { Chance, LinkShape } from '../types.ts';

/** Further bytes wait in the sender's socket. */
const MAX_QUEUED_BYTES = 1024 * 1024;
/** Minimum retransmission time-out of Linux. */
const RETRANSMIT_MS = 200;
const PACKET_BYTES = 1448;
/** Maximum number of losses of the same packet. */
const MAX_LOSSES = 8;

type Item =
  | { readonly type: 'data'; readonly bytes: Buffer; readonly dueAt: number }
  | { readonly type: 'end' | 'reset'; readonly dueAt: number };

/**
 * Connects an accepted, paused socket to a port of loopback. `joined` must call `set` of both
 * pipes, there and back, and returns a function for the end of the connection. Returns the onward
 * socket.
 */
export function relay(
  socket: Socket,
  port: number,
  chance: Pick<Chance, 'float' | 'chance'>,
  joined: (pipes: readonly [Pipe, Pipe]) => () => void,
  host = '127.0.0.1',
): Socket {
  const onward = net.connect({ host, port, allowHalfOpen: true, noDelay: true });
  onward.pause();
  onward.on('error', () => undefined);
  const refused = (): void => void socket.resetAndDestroy();
  onward.once('close', refused);
  onward.once('connect', () => {
    onward.off('close', refused);
    if (socket.destroyed) {
      onward.resetAndDestroy();
      return;
    }
    const ended = joined([new Pipe(socket, onward, chance), new Pipe(onward, socket, chance)]);
    let open = 2;
    const closed = (): void => {
      if (--open === 0) ended();
    };
    socket.once('close', closed);
    onward.once('close', closed);
  });
  return onward;
}

export class Pipe {
  readonly #source: Socket;
  readonly #target: Socket;
  readonly #chance: Pick<Chance, 'float' | 'chance'>;
  #blocked = false;
  #shape: LinkShape | null = null;
  #queue: Item[] = [];
  #queuedBytes = 0;
  /** Time at which the link has sent all bytes so far. */
  #busyUntil = 0;
  #timer: NodeJS.Timeout | null = null;
  #over = false;

  constructor(source: Socket, target: Socket, chance: Pick<Chance, 'float' | 'chance'>) {
    this.#source = source;
    this.#target = target;
    this.#chance = chance;
    source.on('data', (bytes: Buffer) => this.#take({ type: 'data', bytes, dueAt: this.#arrival(bytes.length) }));
    source.on('end', () => this.#take({ type: 'end', dueAt: this.#arrival(0) }));
    source.on('close', (hadError: boolean) => {
      if (hadError || !source.readableEnded) this.#take({ type: 'reset', dueAt: this.#arrival(0) });
    });
    target.on('drain', () => this.#flow());
    target.on('close', () => {
      this.#over = true;
      this.#queue = [];
      if (this.#timer !== null) clearTimeout(this.#timer);
    });
  }

  set(blocked: boolean, shape: LinkShape | null): void {
    this.#blocked = blocked;
    this.#shape = shape;
    this.#deliver();
  }

  #arrival(bytes: number): number {
    const now = performance.now();
    const shape = this.#shape;
    if (shape === null) return now;
    let sentAt = Math.max(now, this.#busyUntil);
    if (shape.bytesPerSecond !== undefined) sentAt += (bytes / shape.bytesPerSecond) * 1000;
    this.#busyUntil = sentAt;
    let dueAt = sentAt + (shape.delayMs ?? 0) + (shape.jitterMs ?? 0) * (2 * this.#chance.float() - 1);
    const packets = Math.max(1, Math.ceil(bytes / PACKET_BYTES));
    const lost = 1 - (1 - (shape.loss ?? 0)) ** packets;
    for (let losses = 0; losses < MAX_LOSSES && this.#chance.chance(lost); losses++) {
      dueAt += RETRANSMIT_MS * 2 ** losses;
    }
    return dueAt;
  }

  #take(item: Item): void {
    if (this.#over) return;
    this.#queue.push(item);
    if (item.type === 'data') this.#queuedBytes += item.bytes.length;
    this.#deliver();
  }

  #deliver(): void {
    if (this.#timer !== null) clearTimeout(this.#timer);
    this.#timer = null;
    while (!this.#blocked && !this.#over) {
      const [head] = this.#queue;
      if (head === undefined) break;
      const waitMs = head.dueAt - performance.now();
      if (waitMs > 0.5) {
        this.#timer = setTimeout(() => this.#deliver(), waitMs);
        break;
      }
      this.#queue.shift();
      if (head.type === 'data') {
        this.#queuedBytes -= head.bytes.length;
        if (this.#target.writable) this.#target.write(head.bytes);
      } else if (head.type === 'end') this.#target.end();
      // Node cannot reset a socket that is shutting down: it stays open, and the exit hangs.
      else if (this.#target.writableEnded) this.#target.destroy();
      else this.#target.resetAndDestroy();
    }
    this.#flow();
  }

  /**
   * Continues to read, or leaves the rest in the sender's socket. The end of a stream is not seen
   * either while it is not read.
   */
  #flow(): void {
    const stop = this.#blocked || this.#over || this.#queuedBytes >= MAX_QUEUED_BYTES || this.#target.writableNeedDrain;
    if (stop) this.#source.pause();
    else this.#source.resume();
  }
}
