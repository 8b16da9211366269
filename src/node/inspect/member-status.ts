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
  /** Absent from a member of an earlier release. */
  readonly requests?: readonly RequestRate[];
}

export interface StatusReporterOptions {
  readonly env: Pick<Environment, 'now'>;
  readonly replica: Replica;
  readonly store: Pick<Store, 'diskSpace'>;
  readonly unhealthy: () => UnhealthyMembers;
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
    const { replica, unhealthy, requests } = this.#options;
    return {
      leader: replica.softState.leader,
      term: replica.term,
      disk: this.#disk,
      queues: {
        writes: replica.pendingProposals,
        reads: replica.pendingReads,
        entries: Math.max(0, replica.core.status().commit - replica.machine.appliedIndex),
      },
      unhealthy: unhealthy(),
      requests: requests(),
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
