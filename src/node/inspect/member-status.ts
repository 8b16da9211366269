/** State that a member reports of itself, and what it knows of the health of the others. */
import type { RequestRate } from '../../api/request-rates.ts';
import type { NodeId } from '../../raft/types.ts';
import type { DiskSpace, Store } from '../../storage/types.ts';
import type { Environment } from '../platform/env.ts';
import type { Replica } from '../replica/replica.ts';

/** Health of the members that are not alive, by id. */
export type UnhealthyMembers = ReadonlyMap<NodeId, 'suspect' | 'unreachable'>;

export interface ReportedStatus {
  readonly leader: NodeId | null;
  readonly term: number;
  /** Null without files, and until the space was read. */
  readonly disk: DiskSpace | null;
  /** Writes and reads that wait for an answer, and committed entries that are not applied yet. */
  readonly queues: { readonly writes: number; readonly reads: number; readonly entries: number };
  readonly unhealthy: UnhealthyMembers;
  readonly requests: readonly RequestRate[];
  /** Unhealthy members to which this one has a link. */
  readonly stillLinked: readonly NodeId[];
}

/**
 * Returns whether the reporting member can reach `id`. A suspicion alone does not rule that out,
 * because gossip also spreads the suspicions of a node that lacks its own link to `id`.
 */
export function isReachable({ unhealthy, stillLinked }: ReportedStatus, id: NodeId): boolean {
  return !unhealthy.has(id) || (unhealthy.get(id) === 'suspect' && stillLinked.includes(id));
}

export interface StatusReporterOptions {
  readonly env: Pick<Environment, 'now'>;
  readonly replica: Replica;
  readonly store: Pick<Store, 'diskSpace'>;
  readonly unhealthy: () => UnhealthyMembers;
  readonly isLinked: (id: NodeId) => boolean;
  readonly requests: () => readonly RequestRate[];
}

/** Interval at which the free space is read, while somebody asks. */
const DISK_EVERY_MS = 5000;

export class StatusReporter {
  readonly #options: StatusReporterOptions;
  #disk: DiskSpace | null = null;
  #diskReadAt = Number.NEGATIVE_INFINITY;
  #isReadingDisk = false;

  constructor(options: StatusReporterOptions) {
    this.#options = options;
    this.#readDisk();
  }

  status(): ReportedStatus {
    this.#readDisk();
    const { replica, isLinked, requests } = this.#options;
    const unhealthy = this.#options.unhealthy();
    return {
      leader: replica.softState.leader,
      term: replica.term,
      disk: this.#disk,
      queues: {
        writes: replica.pendingProposals,
        reads: replica.pendingReads,
        entries: Math.max(0, replica.core.status().commit - replica.machine.appliedIndex),
      },
      unhealthy,
      requests: requests(),
      stillLinked: [...unhealthy.keys()].filter(isLinked),
    };
  }

  /**
   * Reads the space in the background: the disk may not answer. Each pending read occupies a thread
   * of the process, so there is at most one.
   */
  #readDisk(): void {
    const { env, store } = this.#options;
    if (store.diskSpace === undefined || this.#isReadingDisk || env.now() - this.#diskReadAt < DISK_EVERY_MS) return;
    this.#diskReadAt = env.now();
    this.#isReadingDisk = true;
    const take = (disk: DiskSpace | null): void => {
      this.#disk = disk;
      this.#isReadingDisk = false;
    };
    // Without the directory, the log of the node says what happened.
    store.diskSpace().then(take, () => take(null));
  }
}
