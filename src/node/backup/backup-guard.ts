/**
 * BackupGuard keeps members without data from forming a cluster while their repository has backups.
 * They have most likely lost their disks, and an empty cluster would let a paid order be created
 * again. The guard never restores: only an operator knows that the old cluster is gone. While the
 * backups cannot be listed, there may be some, so the members keep waiting.
 */
import { messageOf } from '../../errors.ts';
import type { Environment } from '../platform/env.ts';
import { listBackups } from './repository/catalog.ts';
import type { Repository } from './repository/repository.ts';

const LIST_EVERY_MS = 5000;

export interface BackupGuardOptions {
  readonly env: Pick<Environment, 'after'>;
  readonly open: (signal: AbortSignal) => Promise<Repository>;
  readonly warn: (message: string) => void;
  /** Called when `reason` may have changed. */
  readonly changed: () => void;
  /** Returns the reason for a place that has backups. Default: advice to restore a member. */
  readonly advice?: (place: string) => string;
}

export class BackupGuard {
  readonly #options: BackupGuardOptions;
  readonly #abort = new AbortController();
  #cancelList: (() => void) | null = null;
  #reason: string | null = 'waiting for the list of backups, to see that there is no cluster to restore';
  #place: string | null = null;

  constructor(options: BackupGuardOptions) {
    this.#options = options;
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
    this.#cancelList?.();
  }

  async #list(): Promise<void> {
    const { advice = waitForRestore, changed, env, open, warn } = this.#options;
    const { signal } = this.#abort;
    let reason: string | null;
    try {
      const repository = await open(signal);
      this.#place = (await listBackups(repository)).length === 0 ? null : repository.addressOf('');
      reason = this.#place === null ? null : advice(this.#place);
    } catch (error) {
      reason = this.#place === null ? cannotList(error) : this.#reason;
    }
    if (signal.aborted) return;
    if (reason !== null && reason !== this.#reason) warn(reason);
    this.#reason = reason;
    this.#cancelList = env.after(LIST_EVERY_MS, () => void this.#list());
    changed();
  }
}

function cannotList(error: unknown): string {
  return (
    `the backups cannot be listed, so no new cluster forms: ${messageOf(error)}. Fix the backup location or its ` +
    'credentials. If this cluster needs no backups, start with --backup-to off'
  );
}

function waitForRestore(place: string): string {
  return (
    `this node has no data, and forms no new cluster, because ${place} has backups. If their cluster is lost, stop ` +
    `one member, move its data aside, run \`kvorum snapshot restore ${place}\` for it, and start it again. To start ` +
    'over with an empty cluster, give all members another folder or prefix in --backup-to'
  );
}
