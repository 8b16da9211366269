/**
 * AdaptivePolicy is the drain policy of an instance without `waitForStreams`. It keeps the history
 * from which the drains guess whether a stream will end, and whether a request will end in time.
 */
import type { ClientEnvironment } from '../../../../base/environment.ts';
import type { DrainedShard, DrainPolicy, DrainRules } from '../drain-policy.ts';
import { AdaptiveDrain, type DrainHistory } from './adaptive-drain.ts';
import type { DrainingOwners } from './draining-owners.ts';
import { RecentDurations } from './recent-durations.ts';
import { maxStreamAgeMs, StreamKinds } from './stream-kinds.ts';

export class AdaptivePolicy implements DrainPolicy, DrainHistory {
  readonly environment: ClientEnvironment;
  readonly timeoutMs: number;
  readonly owners: DrainingOwners;
  readonly streamKinds = new StreamKinds();
  readonly requestDurations: RecentDurations;
  readonly callDurations: RecentDurations;
  isWatched = false;

  constructor(environment: ClientEnvironment, timeoutMs: number, owners: DrainingOwners) {
    this.environment = environment;
    this.timeoutMs = timeoutMs;
    this.owners = owners;
    this.requestDurations = new RecentDurations(environment);
    this.callDurations = new RecentDurations(environment);
  }

  rulesFor(shard: DrainedShard): DrainRules {
    return new AdaptiveDrain(this, shard);
  }

  onWatched(): void {
    this.isWatched = true;
  }

  /**
   * A young stream may be an answer, and gets about as long as in a drain. A supervisor may kill
   * the process when the whole drain timeout has passed.
   */
  passedStreamMs(method: string, ageMs: number, drainTimeoutMs: number): number {
    if (!this.streamKinds.mayBeAnswer(method)) return 0;
    return Math.min(maxStreamAgeMs(method, drainTimeoutMs) - ageMs, drainTimeoutMs * (method === 'GET' ? 0.5 : 0.9));
  }
}
