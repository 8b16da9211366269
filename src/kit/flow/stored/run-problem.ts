/** Argument of the handler of `service.onProblem`. It is stored as the input of a run. */
import type { RunStop } from '../stop/run-stop.ts';
import type { RunError, RunTags } from './run-description.ts';

/** A run that has failed, is held or is stuck. By the time of the call, it may have continued. */
export interface RunProblem {
  readonly flow: string;
  readonly id: string;
  readonly state: 'failed' | 'held' | 'stuck';
  /** One or more sentences for people. */
  readonly reason: string;
  /** Error with which the run has failed. Null for a held or stuck run that has not failed. */
  readonly error: RunError | null;
  /** Present if the run is held or stuck. See `RunDescription`. */
  readonly stop?: RunStop;
  readonly tags: RunTags;
  /** Idempotency key, a UUID. It is the same in each call for this problem. */
  readonly key: string;
}
