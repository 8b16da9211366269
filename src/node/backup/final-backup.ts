/**
 * FinalBackup saves the state of a cluster whose last voter closes, and takes its disk with it.
 *
 * The voter stops appending commands, stores a backup, reads it back, and marks it as final. A new
 * instance may be catching up meanwhile, and it is better if the cluster lives on there. So the
 * members can change during the upload, and the mark waits for a spare as long as time permits.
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
import { RepositoryAttempts, type AttemptOptions } from './repository-attempts.ts';
import { listBackups, nextBackup, type Backup } from './repository/catalog.ts';
import { reasonOf, type Repository } from './repository/repository.ts';
import { readBack, storeChecksum, write, type Progress } from './store-backup.ts';

/** Wait for a spare before writes stop. A spare that has the data takes over in this time. */
const HANDOVER_MS = 2000;
/** Time that is left for the mark. The wait for a spare ends then. */
const MARK_MS = 4000;
/** Limit on the deletion of older backups after the mark. The next cluster continues it. */
const CLEAN_UP_MS = 2000;
/** A scheduled backup in progress has taken the next number, and must not count as the newer. */
const NUMBER_STEP = 2;

export interface FinalBackupOptions extends Omit<AttemptOptions, 'open'> {
  readonly replica: Replica;
  readonly clusterId: string;
  /** Null without the option `backup`. */
  readonly open: ((signal: AbortSignal, timeLeftMs: () => number) => Promise<Repository>) | null;
  /** Resolves when the next start on this disk is certain to end the mark of this backup. */
  readonly remember: (name: string) => Promise<void>;
  /** Deletes older backups, if a short wake must do that. Its scheduled backup may never end. */
  readonly cleanUp: ((repository: Repository, latest: Backup, progress: Progress) => Promise<void>) | null;
  /** True if a member that stays may still take the vote. */
  readonly hasSpare: () => boolean;
  readonly snapshot: () => Promise<Snapshot>;
  readonly log: (fields: object, message: string) => void;
}

/** The end of the log at which this leader has stopped the writes. */
interface WriteStop {
  readonly term: number;
  readonly index: number;
  backup: StoredBackup | null;
}

interface StoredBackup extends Backup {
  readonly revision: number;
  readonly bytes: number;
  readonly sha256: string;
  isReadBack: boolean;
}

export class FinalBackup implements MemberPart {
  readonly #options: FinalBackupOptions;
  readonly #attempts: RepositoryAttempts | null;
  /** Time from which the node need not wait. Infinity until the cluster has ended. */
  #overMs = Infinity;
  #closing: { readonly startMs: number; readonly endMs: number } | null = null;
  #writeStop: WriteStop | null = null;

  constructor(options: FinalBackupOptions) {
    const { env, open } = (this.#options = options);
    const timeLeftMs = (): number => (this.#closing?.endMs ?? 0) - env.now();
    this.#attempts = open && new RepositoryAttempts({ ...options, open: (signal) => open(signal, timeLeftMs) });
  }

  /** The cluster has ended with this node, which has nothing left to wait for. */
  get isOver(): boolean {
    return this.#options.env.now() >= this.#overMs;
  }

  /** Called when an ephemeral node says goodbye. It may become the last voter in this time. */
  begin(timeoutMs: number): void {
    const startMs = this.#options.env.now();
    this.#closing = { startMs, endMs: startMs + timeoutMs };
  }

  /** Describes what is lost if the cluster ends now; null if nothing is. */
  get loss(): string | null {
    const [attempts, { replica }] = [this.#attempts, this.#options];
    const { revision } = replica.machine;
    if (attempts === null)
      return `all data up to revision ${revision} ends with the disks, because the option backup is not set`;
    if (this.#overMs < Infinity) return null;
    const late = isSoleVoter(replica) ? 'the time of close() is over' : 'the votes could not be moved to one node';
    const cause = attempts.error === null ? late : messageOf(attempts.error);
    const backup = this.#writeStop?.term === replica.term ? this.#writeStop.backup : null;
    if (backup?.isReadBack === false) {
      return `the backup ${backup.name} was uploaded with all writes, but is not marked as final, because it was not read back: ${cause}`;
    }
    if (backup !== null) return `the backup ${backup.name} has all writes, but may not be marked as final: ${cause}`;
    return `the writes since the last backup, up to revision ${revision}, end with the disks. No final backup was stored: ${cause}`;
  }

  fastTick(): void {
    const [attempts, { env, hasSpare, replica }] = [this.#attempts, this.#options];
    const [closing, term] = [this.#closing, replica.leaderTerm];
    if (closing === null || this.#overMs < Infinity || term === null || !isSoleVoter(replica)) return;
    const awaitsSpare = replica.holdsBack !== 'all' && !this.#isLate() && hasSpare();
    if (awaitsSpare && (attempts === null || env.now() < closing.startMs + HANDOVER_MS)) return;
    // Another leader may have taken writes between two terms of this node.
    if (this.#writeStop?.term !== term)
      this.#writeStop = { term, index: replica.core.status().lastIndex, backup: null };
    if (replica.holdsBack === 'nothing') replica.holdsBack = 'commands';
    const stop = this.#writeStop;
    if (attempts !== null && stop.backup === null) {
      if (replica.machine.appliedIndex >= stop.index) attempts.start((...to) => this.#store(stop, ...to));
    } else if (stop.backup?.isReadBack === false) {
      attempts?.start((...to) => this.#verify(stop, ...to));
    } else if (!awaitsSpare) {
      replica.holdsBack = 'all';
      if (attempts === null) this.#overMs = env.now();
      else attempts.start((...to) => this.#mark(stop, ...to));
    }
  }

  stop(): void {
    this.#closing = null;
    this.#attempts?.stop();
  }

  readonly #isLate = (): boolean => this.#closing === null || this.#options.env.now() >= this.#closing.endMs - MARK_MS;

  async #store(stop: WriteStop, repository: Repository, progress: Progress): Promise<void> {
    const { clusterId, replica, snapshot } = this.#options;
    const backups = await listBackups(repository);
    const backup = nextBackup(backups, { clusterId, timeMs: replica.clock.wallTime(), isManual: false }, NUMBER_STEP);
    const taken = await snapshot();
    const { sha256, size } = await write(repository, backup.name, taken.file, progress, true).finally(() =>
      taken.close(),
    );
    stop.backup = { ...backup, revision: taken.revision, bytes: size, sha256, isReadBack: false };
  }

  /** A damaged file is replaced. Any other file stays, because it may be the only complete copy. */
  async #verify(stop: WriteStop, repository: Repository, progress: Progress): Promise<void> {
    const backup = stop.backup!;
    await readBack(repository, backup.name, backup.sha256, progress).catch(async (error: unknown) => {
      if (reasonOf(error) === 'damaged') {
        stop.backup = null;
        await repository.delete(backup.name).catch(progress.warn);
      }
      throw error;
    });
    await storeChecksum(repository, backup.name, backup.sha256, progress);
    backup.isReadBack = true;
  }

  async #mark({ backup, index }: WriteStop, repository: Repository, progress: Progress): Promise<void> {
    const { cleanUp, env, log, remember, warn } = this.#options;
    const { bytes, name, revision } = backup!;
    progress.step();
    const { endMs, startMs } = this.#closing!;
    await remember(name);
    await storeMark(repository, name, index, progress);
    const durationMs = Math.round(env.now() - startMs);
    log({ file: repository.addressOf(name), revision, bytes, durationMs }, 'final backup stored');
    this.#overMs = Math.min(endMs, env.now() + CLEAN_UP_MS);
    await cleanUp?.(repository, backup!, progress).catch((error: unknown) =>
      warn(`older backups not deleted: ${messageOf(error)}`),
    );
    this.#overMs = env.now();
  }
}

/** True if no other member has a vote, or can get one without this node. */
export function isSoleVoter({ core }: Replica): boolean {
  const { id, configuration, configurationCommitted } = core.status();
  return configurationCommitted && !isJoint(configuration) && configuration.voters.join() === id;
}
