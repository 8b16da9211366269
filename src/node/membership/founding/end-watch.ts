/**
 * EndWatch lets a member with `backup.resume` start over when its cluster has ended.
 *
 * An instance may join just before the last voter stops, too late to take the vote. It would wait
 * for a leader forever, and the other instances would wait for its cluster. Silence proves nothing,
 * so the member asks the place of backups: a final backup has all data that this member has.
 */
import { messageOf } from '../../../errors.ts';
import { hasEnded } from '../../backup/final-mark.ts';
import { RepositoryAttempts } from '../../backup/repository-attempts.ts';
import { openRepository } from '../../backup/repository/open-repository.ts';
import type { BackupPlan } from '../../options/backup-options.ts';
import type { PeerRuntime } from '../../peers/peer-runtime.ts';
import type { Descent } from '../../records/lineage.ts';
import type { MemberPart } from '../../types/member-part.ts';

/** Time without a leader before the first look. Most elections end sooner. */
const FIRST_LOOK_MS = 1000;
/** Limit on the pause between two looks, which grows with the outage. */
const MAX_PAUSE_MS = 30_000;

export interface EndWatchOptions {
  readonly runtime: PeerRuntime;
  readonly plan: BackupPlan;
  readonly cluster: Descent;
  readonly hasLeader: () => boolean;
  readonly ended: () => void;
}

export class EndWatch implements MemberPart {
  readonly #options: EndWatchOptions;
  readonly #attempts: RepositoryAttempts;
  /** The current time without a leader. */
  #outage: { readonly sinceMs: number; nextMs: number } | null = null;

  constructor(options: EndWatchOptions) {
    const { plan, runtime } = (this.#options = options);
    const open = (signal: AbortSignal) => (runtime.platform.openRepository ?? openRepository)(plan.to, signal);
    this.#attempts = new RepositoryAttempts({ env: runtime.env, open, warn: (message) => this.#warn(message) });
  }

  tick(nowMs: number): void {
    const { cluster, ended, hasLeader } = this.#options;
    if (hasLeader()) return void (this.#outage = null);
    const outage = (this.#outage ??= { sinceMs: nowMs, nextMs: nowMs + FIRST_LOOK_MS });
    if (nowMs < outage.nextMs) return;
    outage.nextMs = nowMs + Math.min(MAX_PAUSE_MS, (nowMs - outage.sinceMs) / 2);
    const { error } = this.#attempts;
    if (error !== null) this.#warn(`cannot tell whether the cluster has ended: ${messageOf(error)}`);
    this.#attempts.start(async (repository, progress) => {
      const isOver = await hasEnded(repository, cluster);
      progress.step();
      // The last disk may have returned since the list.
      if (isOver && this.#outage === outage && !hasLeader()) ended();
    });
  }

  stop(): void {
    this.#attempts.stop();
  }

  #warn(message: string): void {
    const { logger, name: node } = this.#options.runtime.options;
    logger.warn({ node }, message);
  }
}
