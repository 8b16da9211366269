/** Tells HTTP/2 from HTTP/1.1 by the first bytes of a connection. */
import { Buffer } from 'node:buffer';
import type { Socket } from 'node:net';
import { clearTimeout, setTimeout } from 'node:timers';

/** Start of the preface of HTTP/2. Three bytes are needed: `PUT` and `PROPFIND` begin alike. */
const PREFACE = Buffer.from('PRI');

export interface SplitTargets {
  /** Gets the socket and the bytes that were read from it. */
  http1(socket: Socket, first: Buffer): void;
  /** Gets a paused socket that still has all its bytes. */
  http2(socket: Socket): void;
  /** Gets a socket whose first bytes have not arrived in time. */
  timedOut(socket: Socket): void;
}

export class Splitter {
  readonly #targets: SplitTargets;
  readonly #timeoutMs: number;
  readonly #undecided = new Set<Socket>();

  constructor(targets: SplitTargets, timeoutMs: number) {
    this.#targets = targets;
    this.#timeoutMs = timeoutMs;
  }

  split(socket: Socket): void {
    let first: Buffer | null = null;
    const stop = (): void => {
      clearTimeout(timer);
      this.#undecided.delete(socket);
      socket.off('data', read).off('end', drop).off('close', drop);
    };
    const drop = (): void => {
      stop();
      socket.destroy();
    };
    const read = (chunk: Buffer): void => {
      first = first === null ? chunk : Buffer.concat([first, chunk]);
      const isPreface = first.subarray(0, PREFACE.length).every((byte, index) => byte === PREFACE[index]);
      if (isPreface && first.length < PREFACE.length) return;
      stop();
      if (isPreface) {
        socket.pause().unshift(first);
        this.#targets.http2(socket);
      } else {
        this.#targets.http1(socket, first);
      }
    };
    const timer = setTimeout(() => {
      stop();
      this.#targets.timedOut(socket);
    }, this.#timeoutMs);
    this.#undecided.add(socket);
    socket.on('data', read).on('end', drop).on('close', drop).on('error', ignore);
  }

  /** Closes the connections whose protocol is not known yet. */
  close(): void {
    for (const socket of this.#undecided) socket.destroy();
  }
}

/** A socket closes after an error, and its owner of that moment handles the close. */
function ignore(): void {}
