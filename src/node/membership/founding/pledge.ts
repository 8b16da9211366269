/**
 * Pledge binds a waiting instance to one run of `kvorum found`. Only that founder can give the
 * pledge back: a founder that has fallen silent may be founding its cluster behind a partition.
 */
import type { NodeId } from '../../../raft/types.ts';
import type { Peer } from '../../../transport/types.ts';
import { BackupGuard } from '../../backup/backup-guard.ts';
import { openRepository } from '../../backup/repository/open-repository.ts';
import type { Environment } from '../../platform/env.ts';
import type { ResolvedOptions } from '../../options/options.ts';
import { mapOf } from '../peer-standing.ts';
import type { PledgeAnswer, PledgeRequest } from './founding-frames.ts';

/** Time without any member of a cluster after which the instance names the command. */
const ADVISE_AFTER_MS = 2000;
const ADVISE_EVERY_MS = 30_000;

export class Pledge {
  readonly #options: ResolvedOptions;
  readonly #env: Environment;
  #founder: NodeId | null = null;
  /** Founder → its newest round. */
  readonly #rounds = new Map<NodeId, number>();
  /** The instance looks for backups itself, so the operator cannot forget to name their place. */
  #guard: BackupGuard | null = null;
  #advisedMs = -Infinity;

  constructor(options: ResolvedOptions, env: Environment) {
    this.#options = options;
    this.#env = env;
  }

  /** The founder that this instance asks to add it. */
  get founder(): NodeId | null {
    return this.#founder;
  }

  /** `obstacle`: why this instance may belong to a cluster that exists. */
  answer({ id, hello }: Peer, { round, isBinding }: PledgeRequest, obstacle: string | null): PledgeAnswer {
    const guard = mapOf(hello)?.lineage === undefined ? this.#startGuard() : null;
    const objection = obstacle ?? guard?.reason ?? null;
    if (round >= (this.#rounds.get(id) ?? 0)) {
      this.#rounds.set(id, round);
      if (isBinding && objection === null) this.#founder ??= id;
      else if (!isBinding && this.#founder === id) this.#founder = null;
    }
    return { round, pledgedTo: this.#founder, objection, backups: guard?.place ?? null };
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
  }

  #startGuard(): BackupGuard | null {
    const { backup, logger, name } = this.#options;
    if (backup === null || backup === false) return null;
    return (this.#guard ??= new BackupGuard({
      env: this.#env,
      open: (signal) => openRepository(backup.to, signal),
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
