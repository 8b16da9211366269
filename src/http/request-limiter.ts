/**
 * Limits the load by HTTP requests. HTTP and Raft share the event loop. If HTTP fills it,
 * heartbeats are late and the cluster loses its leader. So the number of requests and the size of
 * their bodies are limited. If the event loop is late all the same, requests get 503 with
 * Retry-After, before it affects Raft.
 */
import { performance } from 'node:perf_hooks';

import type { ShedReason } from './metrics.ts';

export interface RequestLimits {
  readonly maxInflightRequests: number;
  readonly maxInflightBodyBytes: number;
  readonly maxEventLoopDelayMs: number;
}

/** Limit the number of requests that wait for a late event loop, and their time. */
const MAX_DEFERRED = 1000;
const MAX_DEFERRED_MS = 2000;

export class RequestLimiter {
  readonly limits: RequestLimits;
  readonly #delay: LoopDelay;
  inflightRequests = 0;
  inflightBodyBytes = 0;
  closing = false;
  #idle: (() => void)[] = [];
  readonly #deferred: { readonly start: () => void; readonly until: number }[] = [];

  constructor(limits: RequestLimits) {
    this.limits = limits;
    this.#delay = new LoopDelay(limits.maxEventLoopDelayMs, () => this.#startDeferred());
  }

  get eventLoopDelayMs(): number {
    return this.#delay.ms;
  }

  /** Returns why the next request is refused, null if it is not. */
  refusal(): Exclude<ShedReason, 'connections' | 'body_bytes' | 'streams'> | null {
    if (this.closing) return 'closing';
    this.#delay.keepSampling();
    if (this.inflightRequests >= this.limits.maxInflightRequests) return 'requests';
    return this.#delay.late ? 'event_loop' : null;
  }

  /**
   * Lets a request wait until the event loop has caught up. Clients of etcd never repeat a refused
   * call, so a single pause of the process must not fail their calls.
   */
  deferWhileLate(start: () => void): boolean {
    if (!this.#delay.late || this.closing || this.#deferred.length >= MAX_DEFERRED) return false;
    this.#deferred.push({ start, until: performance.now() + MAX_DEFERRED_MS });
    return true;
  }

  #startDeferred(): void {
    const deferred = this.#deferred;
    while (deferred.length > 0 && (!this.#delay.late || deferred[0]!.until <= performance.now())) {
      deferred.shift()!.start();
    }
  }

  enter(): void {
    this.inflightRequests++;
  }

  leave(bodyBytes: number): void {
    this.inflightRequests--;
    this.inflightBodyBytes -= bodyBytes;
    if (this.inflightRequests === 0 && this.#idle.length > 0) {
      for (const wake of this.#idle.splice(0)) wake();
    }
  }

  /** Reserves memory for received bytes. Returns false above the limit. `leave` releases it. */
  reserve(bytes: number): boolean {
    if (this.inflightBodyBytes + bytes > this.limits.maxInflightBodyBytes) return false;
    this.inflightBodyBytes += bytes;
    return true;
  }

  /** Resolves when no request is in progress, or after `timeoutMs`. */
  drained(timeoutMs: number): Promise<void> {
    if (this.inflightRequests === 0) return Promise.resolve();
    return new Promise((resolve) => {
      const timer = setTimeout(resolve, timeoutMs);
      this.#idle.push(() => {
        clearTimeout(timer);
        resolve();
      });
    });
  }

  stop(): void {
    this.#delay.stop();
  }
}

const SAMPLE_MS = 50;
/** Interval of the samples while no requests arrive: each sample wakes the process. */
const IDLE_SAMPLE_MS = 2000;
/** Number of samples after the last request until the long interval begins. */
const SAMPLES_UNTIL_IDLE = 10;

/** Measures the delay of the event loop by the delay of a timer. */
class LoopDelay {
  readonly #limitMs: number;
  readonly #sampled: () => void;
  #timer: NodeJS.Timeout | undefined;
  #isStopped = false;
  #due = 0;
  #samplesUntilIdle = 0;
  ms = 0;
  late = false;

  constructor(limitMs: number, sampled: () => void) {
    this.#limitMs = limitMs;
    this.#sampled = sampled;
    this.#schedule();
  }

  /** Called when a request arrives. */
  keepSampling(): void {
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
    this.ms = Math.max(0, performance.now() - this.#due);
    // Resets only below half of the limit, to avoid flapping.
    this.late = this.ms > (this.late ? this.#limitMs / 2 : this.#limitMs);
    this.#samplesUntilIdle = this.late ? SAMPLES_UNTIL_IDLE : Math.max(0, this.#samplesUntilIdle - 1);
    this.#schedule();
    this.#sampled();
  }
}
