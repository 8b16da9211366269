/**
 * FinalBackup saves the state of a cluster whose last voter closes, and takes its disk with it.
 *
 * The voter stops appending commands, stores a backup, and marks it as final. A new instance may
 * be catching up meanwhile, and it is better if the cluster lives on there. So the members can
 * change during the upload, and the mark waits for a spare as long as time permits.
 *
 * Invariant: a mark is stored only by a sole voter that has led since its snapshot, has appended
 * no command since, and appends neither commands nor configurations until the mark has ended.
 */
import type { Snapshot } from '../../api/snapshot.ts';
import { messageOf } from '../../errors.ts';
import { isJoint } from '../../raft/change.ts';
import type { Replica } from '../replica/replica.ts';
import type { MemberPart } from '../types/member-part.ts';
import { storeMark } from './final-mark.ts';
import type { MarkGuard } from './mark-guard.ts';
import type { RepositoryAttempts } from './repository-attempts.ts';
import { listBackups, nextBackup } from './repository/catalog.ts';
import type { Repository } from './repository/repository.ts';
import { storeBackup, type Progress } from './store-backup.ts';

/** Wait for a spare before writes stop. A spare that has the data takes over in this time. */
const HANDOVER_MS = 2000;
/** Time that is left for the mark. The wait for a spare ends then, and so does the verification. */
const MARK_MS = 4000;
/** A scheduled backup in progress has taken the next number, and must not count as the newer. */
const NUMBER_STEP = 2;

export interface FinalBackupOptions {
  readonly replica: Replica;
  readonly clusterId: string;
  readonly now: () => number;
  /** Null without the option `backup`. */
  readonly attempts: RepositoryAttempts | null;
  readonly guard: MarkGuard;
  /** True if a member that stays may still take the vote. */
  readonly hasSpare: () => boolean;
  readonly snapshot: () => Promise<Snapshot>;
  readonly log: (fields: object, message: string) => void;
}

/** The end of the log at which this leader has stopped the writes. */
interface WriteStop {
  readonly term: number;
  readonly index: number;
  backup: { readonly name: string; readonly revision: number; readonly bytes: number } | null;
}

export class FinalBackup implements MemberPart {
  /** The cluster has ended with this node, which has nothing left to wait for. */
  isOver = false;
  readonly #options: FinalBackupOptions;
  #closing: { readonly startMs: number; readonly endMs: number } | null = null;
  #writeStop: WriteStop | null = null;

  constructor(options: FinalBackupOptions) {
    this.#options = options;
  }

  /** Called when an ephemeral node says goodbye. It may become the last voter in this time. */
  begin(timeoutMs: number): void {
    const startMs = this.#options.now();
    this.#closing = { startMs, endMs: startMs + timeoutMs };
  }

  /** Describes what is lost if the cluster ends now; null if nothing is. */
  get loss(): string | null {
    const { attempts, guard, replica } = this.#options;
    const { revision } = replica.machine;
    if (attempts === null)
      return `all data up to revision ${revision} ends with the disks, because the option backup is not set`;
    if (this.isOver) return null;
    const late = isSoleVoter(replica) ? 'the time of close() is over' : 'the votes could not be moved to one node';
    const cause = guard.reason ?? (attempts.error === null ? late : messageOf(attempts.error));
    const backup = this.#writeStop?.term === replica.term ? this.#writeStop.backup : null;
    if (backup !== null) return `the backup ${backup.name} has all writes, but may not be marked as final: ${cause}`;
    return `the writes since the last backup, up to revision ${revision}, end with the disks. No final backup was stored: ${cause}`;
  }

  fastTick(): void {
    const { attempts, guard, hasSpare, now, replica } = this.#options;
    const [closing, term] = [this.#closing, replica.leaderTerm];
    if (closing === null || this.isOver || term === null || guard.reason !== null || !isSoleVoter(replica)) return;
    const awaitsSpare = replica.holdsBack !== 'all' && !this.#isLate() && hasSpare();
    if (awaitsSpare && (attempts === null || now() < closing.startMs + HANDOVER_MS)) return;
    // Another leader may have taken writes between two terms of this node.
    if (this.#writeStop?.term !== term)
      this.#writeStop = { term, index: replica.core.status().lastIndex, backup: null };
    if (replica.holdsBack === 'nothing') replica.holdsBack = 'commands';
    const stop = this.#writeStop;
    if (attempts !== null && stop.backup === null) {
      if (replica.machine.appliedIndex >= stop.index) attempts.start((...to) => this.#store(stop, ...to));
    } else if (!awaitsSpare) {
      replica.holdsBack = 'all';
      if (attempts === null) this.isOver = true;
      else attempts.start((...to) => this.#mark(stop, ...to));
    }
  }

  stop(): void {
    this.#closing = null;
    this.#options.attempts?.stop();
  }

  readonly #isLate = (): boolean => this.#closing === null || this.#options.now() >= this.#closing.endMs - MARK_MS;

  async #store(stop: WriteStop, repository: Repository, progress: Progress): Promise<void> {
    const { clusterId, replica, snapshot } = this.#options;
    const backups = await listBackups(repository);
    const { name } = nextBackup(backups, { clusterId, timeMs: replica.clock.wallTime(), isManual: false }, NUMBER_STEP);
    const taken = await snapshot();
    const bytes = await storeBackup(repository, name, taken.file, progress, this.#isLate).finally(() => taken.close());
    stop.backup = { name, revision: taken.revision, bytes };
  }

  async #mark({ backup, index }: WriteStop, repository: Repository, progress: Progress): Promise<void> {
    const { guard, log, now } = this.#options;
    const { name, ...size } = backup!;
    progress.step();
    const { startMs } = this.#closing!;
    await guard.remember(name);
    await storeMark(repository, name, index, progress);
    log({ file: repository.addressOf(name), ...size, durationMs: Math.round(now() - startMs) }, 'final backup stored');
    this.isOver = true;
  }
}

/** True if no other member has a vote, or can get one without this node. */
export function isSoleVoter({ core }: Replica): boolean {
  const { id, configuration, configurationCommitted } = core.status();
  return configurationCommitted && !isJoint(configuration) && configuration.voters.join() === id;
}
