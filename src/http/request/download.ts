/** Sends a long answer in parts, each when the client has taken the previous ones. */
import { Buffer } from 'node:buffer';
import type { ServerResponse } from 'node:http';
import { performance } from 'node:perf_hooks';
import { Readable } from 'node:stream';
import { pipeline } from 'node:stream/promises';
import { clearTimeout, setTimeout } from 'node:timers';

import type { Budget } from '../../base/budget.ts';
import { KvorumError } from '../../errors.ts';
import { holdUntilSent, Outflow, STEP_WEIGHT, timeToRead } from '../../base/outflow.ts';

export interface Download {
  readonly revision: number;
  readonly file: AsyncIterable<Buffer>;
  /** Called at the end, whether or not the file was read. */
  close(): void;
}

/**
 * Resolves when the answer is sent, or the client is gone. After an error in `parts`, the answer
 * ends without its last chunk, so the client notices that it is incomplete; the error rejects.
 * `stallMs`: time after which a client that does not read is disconnected.
 * `check`: called before each part, and throws to end the answer.
 */
export async function sendParts(
  response: ServerResponse,
  parts: AsyncIterable<Buffer>,
  stallMs: number,
  check: () => void,
): Promise<void> {
  let failure: { readonly thrown: unknown } | null = null;
  async function* watched(): AsyncGenerator<Buffer, void, undefined> {
    try {
      for await (const part of parts) {
        check();
        yield part;
      }
    } catch (thrown) {
      failure = { thrown };
      throw thrown;
    }
  }
  response.setTimeout(stallMs, () => response.destroy());
  try {
    // One part is read ahead.
    await pipeline(Readable.from(watched(), { objectMode: true, highWaterMark: 1 }), response);
  } catch {
    // Any other error comes from a client that has disconnected.
    if (failure !== null) throw (failure as { readonly thrown: unknown }).thrown;
  }
}

/**
 * Sends a text that is made piece by piece from `weight` bytes in memory, and ends the response.
 * These bytes count meanwhile, so `timeToRead` limits a slow client.
 * The socket must be open. Rejects for a fault of the node.
 */
export async function sendPieces(
  response: ServerResponse,
  pieces: Iterable<string>,
  weight: number,
  { budget, stallMs }: { readonly budget: Budget; readonly stallMs: number },
): Promise<void> {
  const { socket } = response.req;
  const hold = budget.hold(weight);
  let wake: (() => void) | undefined;
  const onDrainOrGone = (): void => wake?.();
  const outflow = new Outflow(budget, response, onDrainOrGone);
  socket.setMaxListeners(0).on('close', onDrainOrGone);
  let laggedMs = 0;
  try {
    let text = '';
    for (const piece of pieces) {
      if ((text += piece).length < STEP_WEIGHT) continue;
      if (!outflow.write(Buffer.from(text))) {
        const since = performance.now();
        const timer = setTimeout(() => socket.destroy(), Math.max(0, timeToRead(budget, stallMs, laggedMs))).unref();
        await new Promise<void>((resolve) => (wake = resolve));
        clearTimeout(timer);
        laggedMs += performance.now() - since;
      }
      text = '';
      await budget.turn(STEP_WEIGHT);
      if (socket.destroyed) return;
    }
    response.end(Buffer.from(text));
    holdUntilSent(budget, response, stallMs);
  } catch (error) {
    socket.destroy();
    if (!KvorumError.is(error, 'ERR_CLOSED')) throw error;
  } finally {
    socket.off('close', onDrainOrGone);
    outflow.close();
    hold.release();
  }
}
