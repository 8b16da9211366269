/**
 * Pledge binds a waiting instance to one run of `kvorum found`. Only that founder can give the
 * pledge back: a founder that has fallen silent may be founding its cluster behind a partition.
 *
 * The instance also ends the mark of a final backup before the new cluster begins. The founder
 * cannot do that: it may have restored a copy of the file, or another backup.
 */
import { KvorumError, messageOf } from '../../../errors.ts';
import type { NodeId } from '../../../raft/types.ts';
import type { Peer } from '../../../transport/types.ts';
import { BackupGuard } from '../../backup/backup-guard.ts';
import { claimMark, endMark, findFinalBackup } from '../../backup/final-mark.ts';
import { RepositoryAttempts } from '../../backup/repository-attempts.ts';
import { openRepository } from '../../backup/repository/open-repository.ts';
import type { Environment } from '../../platform/env.ts';
import type { ResolvedOptions } from '../../options/options.ts';
import { formatPlace, type BackupPlan } from '../../options/backup-options.ts';
import type { OpenRepository } from '../../types/backup-place.ts';
import { fieldsOf } from '../../peers/hello-fields.ts';
import type { PledgeAnswer, PledgeRequest } from './founding-frames.ts';

/** Time without any member of a cluster after which the instance names the command. */
const ADVISE_AFTER_MS = 2000;
const ADVISE_EVERY_MS = 30_000;
/** Wait for the place of backups without `ephemeral`. An outage there must not block a rescue. */
const OPTIONAL_MARK_MS = 5000;

interface MarkEnding {
  readonly attempts: RepositoryAttempts;
  readonly sinceMs: number;
  isDone: boolean;
}

export class Pledge {
  readonly #options: ResolvedOptions;
  readonly #env: Environment;
  readonly #open: OpenRepository;
  #founder: NodeId | null = null;
  /** Founder → its newest round. */
  readonly #rounds = new Map<NodeId, number>();
  /** The instance looks for backups itself, so the operator cannot forget to name their place. */
  #guard: BackupGuard | null = null;
  /** Belongs to the current pledge. */
  #ending: MarkEnding | null = null;
  #advisedMs = -Infinity;

  constructor(options: ResolvedOptions, env: Environment, open: OpenRepository = openRepository) {
    this.#open = open;
    this.#options = options;
    this.#env = env;
  }

  /** The founder that this instance asks to add it. */
  get founder(): NodeId | null {
    return this.#founder;
  }

  /** `obstacle`: why this instance may belong to a cluster that exists. */
  answer({ id, hello }: Peer, request: PledgeRequest, obstacle: string | null): PledgeAnswer {
    const { round, isBinding, isFounding, resumption } = request;
    const plan = this.#options.backup || null;
    const isEmpty = fieldsOf(hello).map?.lineage === undefined;
    const guard = isEmpty && resumption === undefined ? this.#startGuard() : null;
    const objection = obstacle ?? guard?.reason ?? null;
    if (round >= (this.#rounds.get(id) ?? 0)) {
      this.#rounds.set(id, round);
      if (isBinding && objection === null) this.#founder ??= id;
      else if (!isBinding && this.#founder === id) this.#release();
    }
    const backups = resumption === undefined ? (guard?.place ?? null) : plan && formatPlace(plan.to);
    const answer = { round, pledgedTo: this.#founder, objection, backups, delay: null, refusal: null };
    if (!isFounding || this.#founder !== id || isEmpty || plan === null) return answer;
    const { attempts, isDone, sinceMs } = this.#endMark(plan, hello.clusterId!, resumption?.backup ?? null);
    const isOptional = resumption === undefined && !this.#options.ephemeral;
    if (isDone || (isOptional && this.#env.now() - sinceMs >= OPTIONAL_MARK_MS)) return answer;
    const { error } = attempts;
    const refusal = KvorumError.is(error, 'ERR_BOOTSTRAP_CONFLICT') ? error.message : null;
    const delay = `cannot note the new cluster in ${formatPlace(plan.to)}: ${messageOf(error ?? 'no answer yet')}`;
    return { ...answer, pledgedTo: null, delay, refusal };
  }

  #release(): void {
    this.#ending?.attempts.stop();
    [this.#founder, this.#ending] = [null, null];
  }

  /** `backup`: it must still be the newest, and final. Null if a person has chosen the data. */
  #endMark({ to }: BackupPlan, clusterId: string, backup: string | null): MarkEnding {
    const { logger, name: node } = this.#options;
    const ending = (this.#ending ??= {
      attempts: new RepositoryAttempts({
        env: this.#env,
        open: (signal) => this.#open(to, signal),
        warn: (message) => logger.warn({ node }, message),
      }),
      sinceMs: this.#env.now(),
      isDone: false,
    });
    if (ending.isDone) return ending;
    ending.attempts.start(async (repository, progress) => {
      if (backup === null) await endMark(repository, clusterId, progress, this.#options.ephemeral);
      else if (backup === (await findFinalBackup(repository, clusterId)))
        await claimMark(repository, backup, clusterId, progress);
      else throw new KvorumError('ERR_BOOTSTRAP_CONFLICT', `${backup} is not the newest backup in ${formatPlace(to)}`);
      ending.isDone = true;
    });
    return ending;
  }

  /** Tells the operator what this instance waits for. `aloneMs`: time since it has met a member. */
  advise(aloneMs: number): void {
    const { join, logger, name } = this.#options;
    if (aloneMs < ADVISE_AFTER_MS || this.#env.now() - this.#advisedMs < ADVISE_EVERY_MS) return;
    this.#advisedMs = this.#env.now();
    const command = `kvorum found [BACKUP] --join ${join?.join()}`;
    logger.warn({ node: name }, `no cluster was found. If there is none yet, or it is lost, run \`${command}\` once`);
  }

  stop(): void {
    this.#guard?.stop();
    this.#ending?.attempts.stop();
  }

  #startGuard(): BackupGuard | null {
    const { backup, logger, name } = this.#options;
    if (backup === null || backup === false) return null;
    return (this.#guard ??= new BackupGuard({
      env: this.#env,
      open: (signal) => this.#open(backup.to, signal),
      warn: (message) => logger.warn({ node: name }, message),
      changed: () => undefined,
      advice: foundFromBackup,
      // An operator is at hand, and sees the reason.
      needsList: true,
    }));
  }
}

export function foundFromBackup(place: string): string {
  return (
    `no empty cluster is founded, because ${place} has backups. If their cluster is lost, run ` +
    `\`kvorum found ${place}\`. To start over, give all instances another folder or prefix for their backups`
  );
}
