/**
 * StartWaits tells why a start waits. A program without a logger would hang without a word, perhaps
 * until a person acts, so it gets one process warning.
 */
import type { ResolvedOptions } from '../options/options.ts';
import type { Platform } from '../platform/platform.ts';

const LOG_EVERY_MS = 5000;
/** Longer than a sole first member listens for its cluster. */
const WARN_AFTER_MS = 8000;

/** Logs why a start waits. `advice`: what a person can do, unless the reason says that. */
export type ReportWait = (reason: string, advice?: string, level?: 'info' | 'warn') => void;

export class StartWaits {
  /** The reason with its advice, or null while the start needs nobody. */
  current: string | null = null;
  readonly #options: ResolvedOptions;
  readonly #platform: Platform;
  #logged = { reason: '', atMs: 0 };

  constructor(options: ResolvedOptions, platform: Platform) {
    this.#options = options;
    this.#platform = platform;
  }

  readonly report: ReportWait = (reason, advice, level = 'info') => {
    const atMs = this.#platform.env.now();
    this.current = advice === undefined ? reason : `${reason}. ${advice}`;
    if (reason === this.#logged.reason && atMs - this.#logged.atMs < LOG_EVERY_MS) return;
    this.#logged = { reason, atMs };
    this.#options.logger[level]({ node: this.#options.name }, reason);
  };

  /** Settles as `start`. `otherReason` is asked while no wait is reported. */
  watch(start: Promise<void>, otherReason?: () => string | null): Promise<void> {
    const { env, warn } = this.#platform;
    if (warn === undefined) return start;
    const stop = env.every(WARN_AFTER_MS, () => {
      const reason = this.current ?? otherReason?.() ?? null;
      if (reason === null) return;
      stop();
      warn(`node ${this.#options.name} has not started yet: ${reason}`);
    });
    return start.finally(stop);
  }
}
