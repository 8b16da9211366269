/**
 * BackupGuard keeps members without data from forming a cluster while their repository has backups.
 * They have most likely lost their disks, and an empty cluster would let a paid order be created
 * again. The guard never restores: only an operator knows that the old cluster is gone.
 */
import { messageOf } from '../../errors.ts';
import type { Environment } from '../platform/env.ts';
import { listBackups } from './repository/catalog.ts';
import type { Repository } from './repository/repository.ts';

/** Time after which a repository without an answer no longer delays a new cluster. */
const ANSWER_MS = 30_000;
const LIST_EVERY_MS = 5000;

export interface BackupGuardOptions {
  readonly env: Pick<Environment, 'after'>;
  readonly open: (signal: AbortSignal) => Promise<Repository>;
  readonly warn: (message: string) => void;
  /** Called when `reason` may have changed. */
  readonly changed: () => void;
  /** Returns the reason for a place that has backups. Default: advice to restore a member. */
  readonly advice?: (place: string) => string;
  /** True: a repository without an answer forbids a new cluster too. Default false. */
  readonly needsList?: boolean;
}

export class BackupGuard {
  readonly #options: BackupGuardOptions;
  readonly #abort = new AbortController();
  readonly #cancelTimeout: () => void;
  #cancelList: (() => void) | null = null;
  #reason: string | null = 'waiting for the list of backups, to see that there is no cluster to restore';
  #place: string | null = null;
  #failure = 'no answer';

  constructor(options: BackupGuardOptions) {
    this.#options = options;
    this.#cancelTimeout = options.env.after(ANSWER_MS, () => {
      if (options.needsList === true) return;
      options.warn(`the backups cannot be listed, so a new cluster may form although there are some: ${this.#failure}`);
      this.#reason = null;
      options.changed();
    });
    void this.#list();
  }

  /** Why no cluster may form now, or null. Backups that were listed count through an outage. */
  get reason(): string | null {
    return this.#reason;
  }

  /** Address of the repository, if it has backups. */
  get place(): string | null {
    return this.#place;
  }

  stop(): void {
    this.#abort.abort();
    this.#cancelTimeout();
    this.#cancelList?.();
  }

  async #list(): Promise<void> {
    const { advice = waitForRestore, changed, env, open, warn } = this.#options;
    const { signal } = this.#abort;
    try {
      const repository = await open(signal);
      this.#place = (await listBackups(repository)).length === 0 ? null : repository.addressOf('');
      const reason = this.#place === null ? null : advice(this.#place);
      this.#cancelTimeout();
      if (reason !== null && reason !== this.#reason && !signal.aborted) warn(reason);
      this.#reason = reason;
    } catch (error) {
      this.#failure = messageOf(error);
      if (this.#options.needsList === true) this.#reason = `the backups cannot be listed: ${this.#failure}`;
    }
    if (signal.aborted) return;
    this.#cancelList = env.after(LIST_EVERY_MS, () => void this.#list());
    changed();
  }
}

function waitForRestore(place: string): string {
  return (
    `this node has no data, and forms no new cluster, because ${place} has backups. If their cluster is lost, stop ` +
    `one member, move its data aside, run \`kvorum snapshot restore ${place}\` for it, and start it again. To start ` +
    'over with an empty cluster, give all members another folder or prefix in --backup-to'
  );
}
