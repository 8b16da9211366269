/** CoreWait tells whether this thread often has to wait for a core. Only Linux reports that. */
import { readFileSync } from 'node:fs';

/** File of Linux whose second number is the wait of this thread in run queues, in nanoseconds. */
const SCHEDULER_FILE = '/proc/thread-self/schedstat';

/** Time over which the wait is averaged: many batches, so that one slow batch decides nothing. */
const WINDOW_MS = 250;
/** Minimum share of waiting time that counts as a CPU shortage. Full load gives 0.35 to 0.5. */
const SHORT_FROM = 0.3;

export class CoreWait {
  readonly #readWaitedMs: () => number | null;
  #sampledAtMs = -Infinity;
  #waitedMs: number | null = null;
  #isShort = false;

  /** `readWaitedMs` returns the whole wait since the start of the thread; null if it is unknown. */
  constructor(readWaitedMs = readSchedulerFile) {
    this.#readWaitedMs = readWaitedMs;
  }

  /** Returns the result of the last window. It reads the wait at most once a window. */
  isShortOfCpu(nowMs: number): boolean {
    const passedMs = nowMs - this.#sampledAtMs;
    if (passedMs < WINDOW_MS) return this.#isShort;
    const before = this.#waitedMs;
    const waitedMs = this.#readWaitedMs();
    this.#sampledAtMs = nowMs;
    this.#waitedMs = waitedMs;
    this.#isShort = waitedMs !== null && before !== null && waitedMs - before >= SHORT_FROM * passedMs;
    return this.#isShort;
  }
}

function readSchedulerFile(): number | null {
  let text: string;
  try {
    text = readFileSync(SCHEDULER_FILE, 'latin1');
  } catch {
    // Other systems lack the file, and a sandbox may forbid it. Then cores count as free.
    return null;
  }
  const waitedNs = Number(text.split(' ')[1]);
  return Number.isFinite(waitedNs) ? waitedNs / 1e6 : null;
}
