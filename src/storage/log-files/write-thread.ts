/** A thread that writes log files, for a process that keeps the thread pool of libuv busy. */
import { Worker } from 'node:worker_threads';

/** The real function, even while a test fakes the global one. */
const { queueMicrotask } = globalThis;

interface WriteRequest {
  readonly descriptor: number;
  readonly position: number;
  readonly bytes: Uint8Array;
  /** The file is not open with O_DSYNC. */
  readonly sync: boolean;
}

/** Fields of a system error. An `Error` loses its code on the way between threads. */
interface WriteFailure {
  readonly message: string;
  readonly code: string | undefined;
}

type WriteCallback = (error: Error | null) => void;

/** Source of the thread. It is text, so a bundle of the application contains it. */
const SOURCE = `
const { fdatasyncSync, writeSync } = require('node:fs');
const { parentPort } = require('node:worker_threads');
parentPort.on('message', ({ descriptor, position, bytes, sync }) => {
  let failure = null;
  try {
    for (let done = 0; done < bytes.length;) {
      const count = writeSync(descriptor, bytes, done, bytes.length - done, position + done);
      if (count === 0) throw new Error('the disk has written nothing');
      done += count;
    }
    if (sync) fdatasyncSync(descriptor);
  } catch (error) {
    failure = { message: error.message, code: error.code };
  }
  // Detaching the buffer frees it at once. V8 would collect it only when 64 MiB have piled up.
  bytes.buffer.transfer(0);
  parentPort.postMessage(failure);
});`;

export class WriteThread {
  readonly #worker: Worker;
  /** Set while a write is in progress. */
  #callback: WriteCallback | null = null;
  #hasEnded = false;

  /** Throws if the process may not start threads. */
  constructor() {
    // Without the options and the environment of the process, which may load other modules.
    this.#worker = new Worker(SOURCE, { eval: true, name: 'kvorum log', execArgv: [], env: {} });
    this.#worker.on('message', (failure: WriteFailure | null) => {
      this.#end(failure === null ? null : Object.assign(new Error(failure.message), { code: failure.code }));
    });
    // `exit` follows, when the thread writes no more.
    this.#worker.on('error', () => undefined);
    this.#worker.on('exit', () => {
      this.#hasEnded = true;
      this.#end(ended());
    });
    this.#worker.unref();
  }

  /** Every further write fails, and nothing is written any more. */
  get hasEnded(): boolean {
    return this.#hasEnded;
  }

  /** Writes the parts and syncs them. The caller waits for the callback before the next write. */
  write(
    file: Pick<WriteRequest, 'descriptor' | 'position' | 'sync'>,
    parts: readonly Uint8Array[],
    callback: WriteCallback,
  ): void {
    if (this.#hasEnded) {
      queueMicrotask(() => callback(ended()));
      return;
    }
    this.#callback = callback;
    // A copy: only a whole buffer can be handed over to a thread.
    const bytes = new Uint8Array(parts.reduce((length, part) => length + part.length, 0));
    let at = 0;
    for (const part of parts) {
      bytes.set(part, at);
      at += part.length;
    }
    this.#worker.ref();
    this.#worker.postMessage({ ...file, bytes } satisfies WriteRequest, [bytes.buffer]);
  }

  async close(): Promise<void> {
    await this.#worker.terminate();
  }

  #end(error: Error | null): void {
    const callback = this.#callback;
    this.#callback = null;
    this.#worker.unref();
    callback?.(error);
  }
}

function ended(): Error {
  return new Error('the thread that writes the log has ended');
}
