/** RepositoryAttempts runs one task at a time on a repository, and pauses after a failure. */
import { messageOf } from '../../errors.ts';
import type { Environment } from '../platform/env.ts';
import type { Repository } from './repository/repository.ts';
import type { Progress } from './store-backup.ts';

/** Longest pause after a failure. A closing node has only seconds. */
const RETRY_MS = 1000;

export interface AttemptOptions {
  readonly env: Pick<Environment, 'now' | 'random'>;
  readonly open: (signal: AbortSignal) => Promise<Repository>;
  readonly warn: (message: string) => void;
}

export class RepositoryAttempts {
  /** Error of the last attempt; null if it has succeeded, or none has ended. */
  error: unknown = null;
  readonly #options: AttemptOptions;
  readonly #abort = new AbortController();
  #nextMs = -Infinity;

  constructor(options: AttemptOptions) {
    this.#options = options;
  }

  /** Does nothing during an attempt, during a pause, or after `stop`. */
  start(task: (repository: Repository, progress: Progress) => Promise<void>): void {
    const { env, open, warn } = this.#options;
    const { signal } = this.#abort;
    if (signal.aborted || env.now() < this.#nextMs) return;
    this.#nextMs = Infinity;
    const progress: Progress = {
      step: () => signal.throwIfAborted(),
      warn: (error) => warn(`a failed upload left a file: ${messageOf(error)}`),
    };
    open(signal)
      .then((repository) => task(repository, progress))
      .then(
        () => ([this.error, this.#nextMs] = [null, -Infinity]),
        (error: unknown) => ([this.error, this.#nextMs] = [error, env.now() + (RETRY_MS * (1 + env.random())) / 2]),
      );
  }

  stop(): void {
    this.#abort.abort();
  }
}
