/**
 * PoolCheck notices that work of the application keeps the thread pool of libuv busy, for example
 * `scrypt`. Writes of the log would wait for that work.
 */
import { fstat } from 'node:fs';
import { performance } from 'node:perf_hooks';
import { clearTimeout, setImmediate, setTimeout } from 'node:timers';

/** Duration of a write after which the pool is checked. Most disks need less. */
const SLOW_WRITE_MS = 20;
/**
 * The same duration while no recent write was slow. The timer wakes the process even after its
 * write has ended, so a short one would add a wake-up to each write of a lightly loaded node.
 */
const FIRST_SLOW_WRITE_MS = 500;
/** Time for which a slow write is recent. Work may fill the pool in bursts, with pauses between. */
const RECENT_MS = 60_000;
/** Time in which a free thread of the pool reads the status of a file many times. */
const STATUS_MS = 10;
/** If a timer is later than this, the processor is busy, which says nothing about the pool. */
const MAX_DELAY_MS = 10;
/**
 * Unanswered checks that prove a busy pool, unless a write without one comes between them. On busy
 * cores a free thread misses a single check, and the node would keep a needless thread for good.
 */
const MAX_MISSES = 4;

export class PoolCheck {
  readonly #onBusy: () => void;
  #timer: NodeJS.Timeout;
  #beganMs = 0;
  #lastSlowMs = -Infinity;
  #wasSlow = false;
  /** File of the write in progress; null between writes. */
  #descriptor: number | null = null;
  #misses = 0;
  #missesBeforeWrite = 0;
  #isStopped = false;

  constructor(onBusy: () => void) {
    this.#onBusy = onBusy;
    this.#timer = this.#newTimer();
  }

  /** Call before a write. */
  begin(descriptor: number): void {
    if (this.#isStopped) return;
    this.#descriptor = descriptor;
    this.#missesBeforeWrite = this.#misses;
    this.#beganMs = performance.now();
    this.#timer.refresh();
  }

  /** Call after the write. */
  end(): void {
    if (this.#descriptor === null) return;
    this.#descriptor = null;
    if (this.#misses === this.#missesBeforeWrite) this.#misses = 0;
    const now = performance.now();
    if (now - this.#beganMs >= SLOW_WRITE_MS) this.#lastSlowMs = now;
    const wasSlow = now - this.#lastSlowMs < RECENT_MS;
    if (wasSlow === this.#wasSlow) return;
    this.#wasSlow = wasSlow;
    clearTimeout(this.#timer);
    this.#timer = this.#newTimer();
  }

  stop(): void {
    this.#isStopped = true;
    this.#descriptor = null;
    clearTimeout(this.#timer);
  }

  #newTimer(): NodeJS.Timeout {
    return setTimeout(() => this.#check(), this.#wasSlow ? SLOW_WRITE_MS : FIRST_SLOW_WRITE_MS).unref();
  }

  /** A slow disk delays the write only, a busy pool also delays the status. */
  #check(): void {
    const descriptor = this.#descriptor;
    if (descriptor === null) return;
    let isAnswered = false;
    fstat(descriptor, () => {
      isAnswered = true;
    });
    const start = performance.now();
    setTimeout(() => {
      const isLate = performance.now() - start > STATUS_MS + MAX_DELAY_MS;
      // One more turn of the event loop, in which an answer arrives that is there already.
      setImmediate(() => {
        if (isAnswered || this.#descriptor === null) return;
        if (isLate || ++this.#misses < MAX_MISSES) this.#check();
        else this.#onBusy();
      });
    }, STATUS_MS).unref();
  }
}
