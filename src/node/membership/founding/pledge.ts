/**
 * Pledge binds a waiting instance to one run of `kvorum found`. Only that founder can give the
 * pledge back: a founder that has fallen silent may be founding its cluster behind a partition.
 *
 * The instance also runs a MarkGuard before the new cluster begins. The founder cannot do that: it
 * may have restored a copy of the file, or another backup.
 */
import { KvorumError, messageOf } from '../../../errors.ts';
import type { NodeId } from '../../../raft/types.ts';
import type { Peer } from '../../../transport/types.ts';
import { BackupGuard } from '../../backup/backup-guard.ts';
import { MarkGuard, placeOf } from '../../backup/mark-guard.ts';
import { openRepository } from '../../backup/repository/open-repository.ts';
import type { ResolvedOptions } from '../../options/options.ts';
import { fieldsOf } from '../../peers/hello-fields.ts';
import type { Platform } from '../../platform/platform.ts';
import { RESTORE_ERRORS, type PledgeAnswer, type PledgeRequest } from './founding-frames.ts';
import type { Resumer } from './resumer.ts';

/** Time without any member of a cluster after which the instance names the command. */
const ADVISE_AFTER_MS = 2000;
const ADVISE_EVERY_MS = 30_000;
/** Wait for the place of backups without `ephemeral`. An outage there must not block a rescue. */
const OPTIONAL_MARK_MS = 5000;

export class Pledge {
  /** Null for an instance that cannot resume. */
  readonly resumer: Resumer | null;
  readonly #options: ResolvedOptions;
  readonly #platform: Platform;
  #founder: NodeId | null = null;
  /** Founder → its newest round. */
  readonly #rounds = new Map<NodeId, number>();
  /** The instance looks for backups itself, so the operator cannot forget to name their place. */
  #guard: BackupGuard | null = null;
  /** Belongs to the current pledge. */
  #ending: { readonly guard: MarkGuard; readonly sinceMs: number } | null = null;
  #advisedMs = -Infinity;

  constructor(options: ResolvedOptions, platform: Platform, resumer: Resumer | null) {
    this.#options = options;
    this.#platform = platform;
    this.resumer = resumer;
  }

  /** The founder that this instance asks to add it. */
  get founder(): NodeId | null {
    return this.#founder;
  }

  /** `obstacle`: why this instance may belong to a cluster that exists. */
  answer({ id, hello }: Peer, request: PledgeRequest, obstacle: string | null): PledgeAnswer {
    const { round, isBinding, isFounding, resumption } = request;
    const [options, platform, { map }] = [this.#options, this.#platform, fieldsOf(hello)];
    const place = placeOf(options.backup);
    const guard = map?.lineage === undefined && resumption === undefined ? this.#startGuard() : null;
    const isRestoring = this.resumer?.isRestoring === true;
    const objection = obstacle ?? (isRestoring ? 'it resumes from the final backup' : (guard?.reason ?? null));
    if (round >= (this.#rounds.get(id) ?? 0)) {
      this.#rounds.set(id, round);
      if (isBinding && objection === null) this.#founder ??= id;
      else if (!isBinding && this.#founder === id) this.#release();
    }
    const backups = resumption === undefined ? (guard?.place ?? null) : place;
    const answer = { round, pledgedTo: this.#founder, objection, backups, isRestoring, ...describe(null) };
    if (request.isOrder === true) return { ...answer, ...describe(this.resumer?.order(id, round) ?? null) };
    if (!isFounding || this.#founder !== id || map?.lineage === undefined || place === null) return answer;
    const mark = { place, name: resumption?.backup ?? null };
    const ending = (this.#ending ??= {
      guard: new MarkGuard({ options, platform, cluster: map, mark, store: null }),
      sinceMs: platform.env.now(),
    });
    ending.guard.step();
    const { outcome, reason } = ending.guard;
    const isOptional = resumption === undefined && !options.ephemeral;
    if (outcome === 'ended' || (isOptional && platform.env.now() - ending.sinceMs >= OPTIONAL_MARK_MS)) return answer;
    return { ...answer, pledgedTo: null, delay: reason, refusal: outcome === 'open' ? null : outcome.message };
  }

  #release(): void {
    this.#ending?.guard.stop();
    [this.#founder, this.#ending] = [null, null];
  }

  /** Tells the operator what this instance waits for. `aloneMs`: time since it has met a member. */
  advise(aloneMs: number): void {
    const { join, logger, name } = this.#options;
    const [nowMs, { backup }] = [this.#platform.env.now(), this.#options];
    const resumes = backup !== null && backup !== false && backup.resume && this.resumer !== null;
    const obstacle = resumes ? this.resumer.obstacle : null;
    if (aloneMs < ADVISE_AFTER_MS || nowMs - this.#advisedMs < ADVISE_EVERY_MS || (resumes && obstacle === null))
      return;
    this.#advisedMs = nowMs;
    if (obstacle !== null) logger.warn({ node: name }, `cannot resume automatically: ${obstacle}`);
    const command = `kvorum found [BACKUP] --join ${join?.join()}`;
    logger.warn({ node: name }, `no cluster was found. If there is none yet, or it is lost, run \`${command}\` once`);
  }

  stop(): void {
    this.#guard?.stop();
    this.#ending?.guard.stop();
  }

  #startGuard(): BackupGuard | null {
    const { backup, logger, name } = this.#options;
    if (backup === null || backup === false) return null;
    return (this.#guard ??= new BackupGuard({
      env: this.#platform.env,
      open: (signal) => (this.#platform.openRepository ?? openRepository)(backup.to, signal),
      warn: (message) => logger.warn({ node: name }, message),
      changed: () => undefined,
      advice: foundFromBackup,
    }));
  }
}

/** Returns the fields of an answer for the error of a resumption, or for null. */
function describe(error: unknown): Pick<PledgeAnswer, 'delay' | 'refusal' | 'refusalCode'> {
  const code = RESTORE_ERRORS.find((one) => KvorumError.is(error, one));
  if (code !== undefined) return { delay: null, refusal: messageOf(error), refusalCode: code };
  return { delay: error === null ? null : messageOf(error), refusal: null, refusalCode: 'ERR_BOOTSTRAP_CONFLICT' };
}

export function foundFromBackup(place: string): string {
  return (
    `no empty cluster is founded, because ${place} has backups. If their cluster is lost, run ` +
    `\`kvorum found ${place}\`. To start over, give all instances another folder or prefix for their backups`
  );
}
