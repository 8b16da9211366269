/**
 * A drain policy decides how the drains of an instance treat streams and new requests.
 *
 * With the option `waitForStreams`, an instance has the plain policy of this file. Otherwise it has
 * the policy in `adaptive/`, which guesses from earlier requests.
 */
import { leaseNow, type ClientEnvironment } from '../../../base/environment.ts';
import type { AdmittedRequest, WaitRule } from './admissions.ts';

/** The facts about an ownership that its drain depends on. */
export interface DrainedShard {
  readonly token: number;
  readonly number: number;
  readonly drainTimeoutMs: number;
  /** Whether a handler or a stream may be using the shard. */
  hasRequests(): boolean;
  /** Whether `onAcquire` has returned a function, which runs at the end of the drain. */
  hasUsersEnd(): boolean;
  /** Whether the owner cannot go on, for example after `shard.release()`. */
  isGivingUp(): boolean;
  /** Keeps the cluster from starting its drain timer, until the returned function is called. */
  postponeTimer(): () => void;
}

/** The decisions for the drain of one ownership. Deadlines are times of `leaseNow`. */
export interface DrainRules extends WaitRule {
  /** Whether the drain may admit a further request. */
  readonly isAdmitting: boolean;
  /** Whether a handler runs that was admitted during the drain. */
  readonly hasLate: boolean;
  /** Called when the drain begins, with the deadline of the work that runs then. */
  begin(deadline: number): void;
  /** Whether the drain admits a request with this method, or with every method. */
  admits(method?: string): boolean;
  /** Called when a request or a call (null) begins. Returns the function that ends it. */
  track(request: AdmittedRequest | null): () => void;
  /** Called when the deadline has passed. Returns the deadline of work that has begun later. */
  overtime(): number;
}

export interface DrainPolicy {
  rulesFor(shard: DrainedShard): DrainRules;
  /** Called when the user's code reads the signal `draining` of a shard. */
  onWatched(): void;
  /**
   * Returns for how long, from the start of `close`, the instance keeps a stream open that it
   * passes on to another owner. `ageMs`: the age of the stream at that start.
   */
  passedStreamMs(method: string, ageMs: number, drainTimeoutMs: number): number;
}

/** Returns the time that streams leave to the last calls, so that a drain ends in good order. */
export function lastCallsMs(drainTimeoutMs: number): number {
  return Math.min(250, drainTimeoutMs / 20);
}

const nothing = (): void => undefined;

/** A plain drain admits nothing, has one deadline, and waits for streams for at most `waitMs`. */
export function plainDrains(environment: ClientEnvironment, waitMs: number): DrainPolicy {
  return {
    rulesFor(shard) {
      let streamsEndAt = -Infinity;
      return {
        isAdmitting: false,
        hasLate: false,
        begin(deadline) {
          streamsEndAt = Math.min(leaseNow(environment) + waitMs, deadline - lastCallsMs(shard.drainTimeoutMs));
        },
        awaits: (_, isStreaming) => !isStreaming || (!shard.isGivingUp() && leaseNow(environment) < streamsEndAt),
        admits: () => false,
        track: () => nothing,
        overtime: () => -Infinity,
      };
    },
    onWatched: nothing,
    passedStreamMs: (_method, _ageMs, drainMs) => Math.min(waitMs, drainMs - lastCallsMs(drainMs)),
  };
}
