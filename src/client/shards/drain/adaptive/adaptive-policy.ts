/**
 * The drain policy of an instance without `waitForStreams`. It keeps the history from which the
 * drains guess whether a stream will end, and whether a request will end in time.
 */
import type { ClientEnvironment } from '../../../../base/environment.ts';
import type { DrainPolicy } from '../drain-policy.ts';
import { AdaptiveDrain } from './adaptive-drain.ts';
import type { DrainingOwners } from './draining-owners.ts';
import { RecentDurations } from './recent-durations.ts';
import { maxStreamAgeMs, StreamKinds } from './stream-kinds.ts';

/** `timeoutMs`: the timeout of the client. */
export function adaptiveDrains(environment: ClientEnvironment, timeoutMs: number, owners: DrainingOwners): DrainPolicy {
  const streamKinds = new StreamKinds();
  const history = {
    environment,
    timeoutMs,
    owners,
    streamKinds,
    requestDurations: new RecentDurations(environment),
    callDurations: new RecentDurations(environment),
    isWatched: false,
  };
  return {
    rulesFor: (shard) => new AdaptiveDrain(history, shard),
    onWatched: () => void (history.isWatched = true),
    // A young stream may be an answer, and gets about as long as in a drain. A supervisor may kill
    // the process when the whole drain timeout has passed.
    passedStreamMs: (method, ageMs, drainMs) =>
      streamKinds.mayBeAnswer(method)
        ? Math.min(maxStreamAgeMs(method, drainMs) - ageMs, drainMs * (method === 'GET' ? 0.5 : 0.9))
        : 0,
  };
}
