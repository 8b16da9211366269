/**
 * BackupSchedule lets one member back up the cluster at the interval of the option `backup`.
 *
 * The leader alone is not enough: it may lack the option or a route to the bucket. All members at
 * once would multiply the load on a store that is slow already. So they take turns. When a backup
 * is due, the leader looks at once, and each other member a little later than the one before. A
 * member does nothing if another one is at work, or if the repository has a recent backup.
 *
 * Two members that cannot reach each other may both store a backup, which is harmless. Waits are by
 * the monotonic clock, so a wall clock that jumps ahead begins no backup.
 */
import type { Registry } from 'prom-client';
import type { Logger } from '../../api/kvorum-node.ts';
import type { Snapshot } from '../../api/snapshot.ts';
import { LiveMetrics } from '../../base/live-metrics.ts';
import { messageOf } from '../../errors.ts';
import type { Lineage } from '../../storage/snapshot-file/snapshot-format.ts';
import type { BackupPlan } from '../options/backup-options.ts';
import type { Environment } from '../platform/env.ts';
import type { MemberPart } from '../types/member-part.ts';
import { listBackups, nextBackup, type Backup } from './repository/catalog.ts';
import { failure, reasonOf, type BackupFailure, type Repository } from './repository/repository.ts';
import { dropOlder, storeBackup, type Progress } from './store-backup.ts';

/** Time between the turns of two members, unless the interval is short. */
const TURN_MS = 20_000;
/** Pause after the first failure. It doubles with each further one, up to the interval. */
const FIRST_RETRY_MS = 60_000;
/** Time without progress after which others take over. It outlasts the retries of a request. */
const STALLED_MS = 300_000;
/** Error of the times of backups, which are whole seconds by the clocks of several machines. */
const SLACK_MS = 5000;

export interface BackupScheduleOptions {
  readonly plan: BackupPlan;
  readonly name: string;
  readonly logger: Logger;
  readonly env: Pick<Environment, 'now'>;
  /** Clock of the cluster. */
  readonly wallTime: () => number;
  readonly clusterId: string;
  readonly lineage?: Lineage | undefined;
  /** Returns 0 on the leader, and a place from 1 on other members. Null: this one is unhealthy. */
  readonly turn: () => number | null;
  /** True if the cluster has neither keys nor counters. */
  readonly isEmpty: () => boolean;
  readonly isAnotherAtWork: () => Promise<boolean>;
  readonly confirm: () => Promise<void>;
  readonly snapshot: () => Promise<Snapshot>;
  readonly open: (signal: AbortSignal) => Promise<Repository>;
}

export class BackupSchedule implements MemberPart {
  readonly #options: BackupScheduleOptions;
  /** Monotonic time of the leader's turn. */
  #dueMs: number;
  /** Time in the name of the last backup that this member has seen. */
  #lastTimeMs = 0;
  /** The attempt in progress. A hung attempt stays here, so it blocks only one thread. */
  #attempt: { readonly abort: AbortController; steppedMs: number } | null = null;
  #failure: BackupFailure | null = null;
  #failures = 0;
  /** The attempt in progress has stored its backup, so only its clean-up can still fail. */
  #isCleaningUp = false;
  #isOnDataDisk = false;
  #isStopped = false;

  constructor(options: BackupScheduleOptions) {
    this.#options = options;
    this.#dueMs = options.env.now();
  }

  register(registry: Registry): void {
    const metrics = new LiveMetrics(registry);
    metrics.gauge('kvorum_backup_running', '1 while this member works on a scheduled backup.', () =>
      Number(this.#attempt?.abort.signal.aborted === false),
    );
    metrics.gauge('kvorum_backup_on_data_disk', '1 if the folder for backups is on the file system of the data.', () =>
      Number(this.#isOnDataDisk),
    );
    const help =
      '1 if the last scheduled backup of this member has failed, by reason: credentials, refused, full, ' +
      'unreachable, damaged, snapshot, cleanup (older files were not deleted), empty (the cluster has no keys, ' +
      'and the destination has backups of another cluster).';
    metrics.gauges('kvorum_backup_failed', help, ['reason'], (report) => {
      if (this.#failure !== null) report({ reason: this.#failure }, 1);
    });
  }

  /** Called several times a second. */
  tick(): void {
    const { env, turn, wallTime } = this.#options;
    const nowMs = env.now();
    if (this.#isStopped) return;
    if (this.#attempt !== null) {
      const { abort, steppedMs } = this.#attempt;
      if (abort.signal.aborted || nowMs - steppedMs < STALLED_MS) return;
      const error = failure('unreachable', `the backup has made no progress for ${STALLED_MS / 60_000} minutes`);
      abort.abort(error);
      return this.#failed(error);
    }
    // The last backup was made while the clock was ahead. A restore would refuse it.
    if (this.#lastTimeMs > wallTime() + SLACK_MS) [this.#lastTimeMs, this.#dueMs] = [0, nowMs];
    const place = nowMs < this.#dueMs ? null : turn();
    if (place !== null && nowMs >= this.#dueMs + place * this.#turnMs) void this.#run();
  }

  stop(): void {
    this.#isStopped = true;
    this.#attempt?.abort.abort();
  }

  get #turnMs(): number {
    return Math.min(TURN_MS, this.#options.plan.everyMs / 2);
  }

  async #run(): Promise<void> {
    const { env, logger, name: node } = this.#options;
    const attempt = { abort: new AbortController(), steppedMs: env.now() };
    const { signal } = attempt.abort;
    this.#attempt = attempt;
    const step = (): void => {
      signal.throwIfAborted();
      attempt.steppedMs = env.now();
    };
    const warn = (error: unknown): void => logger.warn({ node }, `a failed backup left a file: ${messageOf(error)}`);
    try {
      if (await this.#options.isAnotherAtWork()) this.#dueMs = env.now() + this.#turnMs / 2;
      else await this.#backUp(await this.#options.open(signal), { step, warn });
    } catch (error) {
      if (!signal.aborted) this.#failed(error);
    } finally {
      this.#attempt = null;
      this.#isCleaningUp = false;
    }
  }

  async #backUp(repository: Repository, progress: Progress): Promise<void> {
    const { clusterId, confirm, env, lineage, logger, name: node, plan, snapshot, wallTime } = this.#options;
    const backups = await listBackups(repository);
    this.#isOnDataDisk = (await repository.isOnDataDisk?.()) ?? false;
    const last = backups.findLast((backup) => backup.clusterId === clusterId && backup.isVerified);
    if (last !== undefined && this.#isRecent(last)) {
      return this.#succeeded(last, env.now() - Math.max(0, wallTime() - last.timeMs));
    }
    if (this.#options.turn() === null) return;
    if (last === undefined) this.#refuseEmpty(repository, backups);
    const startMs = env.now();
    const backup = nextBackup(backups, { clusterId, timeMs: wallTime(), isManual: false });
    const taken = await snapshot();
    const bytes = await storeBackup(repository, backup.name, taken.file, progress).finally(() => taken.close());
    await confirm();
    logger.info({ node, file: repository.addressOf(backup.name), revision: taken.revision, bytes }, 'backup stored');
    this.#succeeded(backup, startMs);
    this.#isCleaningUp = true;
    await dropOlder(repository, backup, backups, plan.keep, progress, plan.resume ? { clusterId, lineage } : null);
  }

  #isRecent({ timeMs }: Backup): boolean {
    const ageMs = this.#options.wallTime() - timeMs;
    return ageMs >= -SLACK_MS && ageMs < this.#options.plan.everyMs;
  }

  /** Machines that have lost their disks form an empty cluster. Its operator wants a restore. */
  #refuseEmpty(repository: Repository, backups: readonly Backup[]): void {
    const { clusterId, isEmpty, lineage } = this.#options;
    const { ancestors = [] } = lineage ?? {};
    const newest = backups.at(-1);
    if (newest === undefined || [clusterId, ...ancestors].includes(newest.clusterId) || !isEmpty()) return;
    const advice = 'If this cluster has lost its data, restore that one. Otherwise give it a place of its own';
    throw failure('empty', `this cluster is empty, and ${repository.addressOf(newest.name)} is of another. ${advice}`);
  }

  #succeeded({ timeMs }: Backup, startMs: number): void {
    const { env, plan } = this.#options;
    this.#lastTimeMs = timeMs;
    // After a backup that took longer than the interval, the other members must see it first.
    this.#dueMs = Math.max(startMs + plan.everyMs, env.now() + this.#turnMs / 2);
    this.#failures = 0;
    this.#failure = null;
  }

  #failed(error: unknown): void {
    const { env, logger, name: node, plan } = this.#options;
    if (this.#isCleaningUp) {
      this.#failure = 'cleanup';
      return logger.warn({ node, reason: 'cleanup' }, `older backups not deleted: ${messageOf(error)}`);
    }
    const reason = reasonOf(error) ?? 'snapshot';
    this.#failure = reason;
    logger.error({ node, reason }, `backup failed: ${messageOf(error)}`);
    this.#dueMs = env.now() + Math.min(plan.everyMs, FIRST_RETRY_MS * 2 ** this.#failures++);
  }
}
