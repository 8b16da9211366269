/**
 * LoopDelay measures the delay of the event loop by the delay of a timer. Each sample wakes the
 * process, which costs more than a small request. So samples are frequent only while the requests
 * are so many that a late loop would make some of them wait.
 */
import { performance } from 'node:perf_hooks';
import { clearTimeout, setTimeout } from 'node:timers';

const SAMPLE_MS = 50;
/** Interval of the samples while few requests arrive. */
const IDLE_SAMPLE_MS = 2000;
/** Number of samples after the last burst of requests until the long interval begins. */
const SAMPLES_UNTIL_IDLE = 10;

export class LoopDelay {
  readonly #limitMs: number;
  readonly #burst: number;
  readonly #sampled: () => void;
  #timer: NodeJS.Timeout | undefined;
  #isStopped = false;
  #due = 0;
  #samplesUntilIdle = 0;
  /** Requests since the last burst, or since the last sample with the long interval. */
  #requests = 0;
  ms = 0;
  late = false;

  /** `burst`: number of requests that make the samples frequent. */
  constructor(limitMs: number, burst: number, sampled: () => void) {
    this.#limitMs = limitMs;
    this.#burst = burst;
    this.#sampled = sampled;
    this.#schedule();
  }

  /** Called when a request arrives. */
  keepSampling(): void {
    if (++this.#requests < this.#burst) return;
    this.#requests = 0;
    const wasIdle = this.#samplesUntilIdle === 0;
    this.#samplesUntilIdle = SAMPLES_UNTIL_IDLE;
    if (wasIdle) this.#schedule();
  }

  stop(): void {
    this.#isStopped = true;
    clearTimeout(this.#timer);
  }

  #schedule(): void {
    if (this.#isStopped) return;
    clearTimeout(this.#timer);
    const intervalMs = this.#samplesUntilIdle === 0 ? IDLE_SAMPLE_MS : SAMPLE_MS;
    this.#due = performance.now() + intervalMs;
    this.#timer = setTimeout(() => this.#sample(), intervalMs).unref();
  }

  #sample(): void {
    if (this.#samplesUntilIdle === 0) this.#requests = 0;
    this.ms = Math.max(0, performance.now() - this.#due);
    // Resets only below half of the limit, to avoid flapping.
    this.late = this.ms > (this.late ? this.#limitMs / 2 : this.#limitMs);
    this.#samplesUntilIdle = this.late ? SAMPLES_UNTIL_IDLE : Math.max(0, this.#samplesUntilIdle - 1);
    this.#schedule();
    this.#sampled();
  }
}
