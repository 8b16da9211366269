/** TrialShards hands a few shards to each peer that is on trial. */
import { TRIAL_VERSION } from '../../api/shard-failures.ts';
import type { ClientEnvironment } from '../../base/environment.ts';
import type { ShardInstanceInfo, ShardMap } from './messages.ts';

/** Shards of a trial: enough for a majority beside a shard that fails everywhere. */
const TRIAL_SHARDS = 3;
/** Added to the stabilization time, before which the cluster grants the peer no shard. */
const MARGIN_MS = 250;

export function isOnTrial({ appVersion }: ShardInstanceInfo): boolean {
  return appVersion === TRIAL_VERSION;
}

export interface TrialDonor {
  map(): ShardMap | null;
  /** Releases the shard, if this instance has it and the trial is not its own. */
  release(shard: number, trialLease: string): void;
}

export class TrialShards {
  readonly #environment: ClientEnvironment;
  readonly #donor: TrialDonor;
  /** By the lease of each trial: cancels the handoff. */
  readonly #trials = new Map<string, () => void>();
  #instances: readonly ShardInstanceInfo[] = [];

  constructor(environment: ClientEnvironment, donor: TrialDonor) {
    this.#environment = environment;
    this.#donor = donor;
  }

  /** Looks for trials that have begun or ended. */
  follow(): void {
    const map = this.#donor.map();
    if (map === null || map.instances === this.#instances) return;
    this.#instances = map.instances;
    const leases = new Set(map.instances.filter((each) => isOnTrial(each) && !each.leaving).map(({ lease }) => lease));
    this.#keepOnly(leases);
    for (const lease of leases) {
      if (this.#trials.has(lease)) continue;
      const handOver = (): void => this.#handOver(lease);
      this.#trials.set(lease, this.#environment.after(map.stabilizationMs + MARGIN_MS, handOver, true));
    }
  }

  stop(): void {
    this.#keepOnly(new Set());
  }

  #keepOnly(leases: ReadonlySet<string>): void {
    for (const [lease, cancel] of this.#trials) {
      if (leases.has(lease)) continue;
      cancel();
      this.#trials.delete(lease);
    }
  }

  /** All peers choose the same shards by the lease, and other shards for the next trial. */
  #handOver(lease: string): void {
    const map = this.#donor.map();
    if (map === null || map.paused) return;
    const movable = map.owners.filter(({ pinned }) => !pinned);
    const first = Number(lease.slice(-9)) * TRIAL_SHARDS;
    for (let at = 0; at < Math.min(TRIAL_SHARDS, movable.length); at++) {
      this.#donor.release(movable[(first + at) % movable.length]!.shard, lease);
    }
  }
}
