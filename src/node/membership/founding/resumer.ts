/**
 * Resumer restores the final backup on an instance that finds no cluster, with `backup.resume` or
 * at the order of `kvorum found --if-needed`. The instance then starts over as the sole voter, and
 * the other instances join it.
 *
 * Any number of instances may do so at once, because only one can claim the backup (mark-guard.ts).
 * They take turns only to save work. The claim follows the restore, so an instance that is stopped
 * or killed during its restore leaves the backup final.
 */
import { KvorumError, messageOf } from '../../../errors.ts';
import { LONG_LIFE_FEATURE_LEVEL } from '../../../machine/feature-level.ts';
import type { NodeId } from '../../../raft/types.ts';
import { SnapshotReader } from '../../../storage/snapshot-file/snapshot-reader.ts';
import type { Store } from '../../../storage/types.ts';
import { originOfFile } from '../../backup/backup-check.ts';
import { otherSecretWarning } from '../../backup/backup-secret.ts';
import { findFinalBackup } from '../../backup/final-mark.ts';
import { saveOpenMark } from '../../backup/mark-guard.ts';
import { createClusterFrom } from '../../backup/new-cluster.ts';
import { withFile } from '../../backup/repository/catalog.ts';
import { openRepository } from '../../backup/repository/open-repository.ts';
import type { Repository } from '../../backup/repository/repository.ts';
import { optionsOf } from '../../backup/restore.ts';
import { formatPlace, type BackupPlan } from '../../options/backup-options.ts';
import type { PeerRuntime } from '../../peers/peer-runtime.ts';
import { copySettings, reopenAfter, StartOver } from './start-over.ts';

/** Head start of each instance over the next one. Most restores take less. */
const TURN_MS = 10_000;
/** Pause after the first look without a result. It doubles with each further one. */
const FIRST_PAUSE_MS = 250;
const MAX_PAUSE_MS = 8000;
/** Limit on the pause after a failed restore, which costs much more than a list. */
const MAX_RESTORE_PAUSE_MS = 300_000;
/** Time for which an order counts. The command repeats it several times a second. */
const ORDER_MS = 1000;
/** Time in which a claimant should appear. It covers a slow bucket, and a DNS cache of 30 s. */
const CLAIMANT_MS = 60_000;

/** The instance as it waits. */
export interface Waiting {
  /** True while it knows of no cluster, and has given no pledge. */
  readonly isFree: () => boolean;
  /** Returns the other instances that wait, and resume automatically. */
  readonly others: () => readonly NodeId[];
  /** Ends the wait. */
  readonly leave: (next: StartOver) => void;
}

export class Resumer {
  isRestoring = false;
  readonly #runtime: PeerRuntime;
  readonly #plan: BackupPlan;
  readonly #abort = new AbortController();
  /** Command → its newest round, and when that arrived. */
  readonly #orders = new Map<NodeId, { readonly round: number; readonly sinceMs: number }>();
  #orderedMs = -Infinity;
  #attempt: Promise<void> | null = null;
  /** Error of the last attempt, and when that began. */
  #failure: { readonly error: unknown; readonly atMs: number } | null = null;
  #failures = 0;
  #nextMs = -Infinity;
  /** The final backup for which this instance awaits its turn. */
  #found: { readonly name: string; readonly sinceMs: number } | null = null;
  /** The last step of a wake that this instance has seen: a final backup, or its claimant. */
  #progress: { readonly name: string; readonly sinceMs: number } | null = null;

  constructor(runtime: PeerRuntime, plan: BackupPlan) {
    this.#runtime = runtime;
    this.#plan = plan;
  }

  /**
   * Why this instance does not resume automatically, or null. While another instance resumes, the
   * backups look as after a crash, and an operator must not be told to accept a loss.
   */
  get obstacle(): string | null {
    if (this.#failure === null) return null;
    const { error } = this.#failure;
    const isWaking = this.#progress !== null && this.#runtime.env.now() - this.#progress.sinceMs < CLAIMANT_MS;
    return isWaking && KvorumError.is(error, 'ERR_BOOTSTRAP_CONFLICT') ? null : messageOf(error);
  }

  /** Takes the order of a command. Returns the error of an attempt since then, or null. */
  order(from: NodeId, round: number): unknown {
    const nowMs = (this.#orderedMs = this.#runtime.env.now());
    if (this.#orders.get(from)?.round !== round) {
      this.#orders.set(from, { round, sinceMs: nowMs });
      this.#nextMs = nowMs;
    }
    return this.#failure !== null && this.#failure.atMs >= this.#orders.get(from)!.sinceMs ? this.#failure.error : null;
  }

  /** Called several times a second while the instance waits. */
  tick(waiting: Waiting): void {
    const atMs = this.#runtime.env.now();
    if (this.#attempt !== null || this.#abort.signal.aborted) return;
    // The end of that cluster may bring a final backup at any moment.
    if (!waiting.isFree()) return void ([this.#failure, this.#failures, this.#nextMs] = [null, 0, -Infinity]);
    const isOrdered = atMs - this.#orderedMs < ORDER_MS;
    if (atMs < this.#nextMs || !(isOrdered || this.#plan.resume)) return;
    this.#attempt = this.#resume(waiting, isOrdered)
      .catch((error: unknown) => this.#failed(error, atMs))
      .finally(() => ([this.#attempt, this.isRestoring] = [null, false]));
  }

  /** Resolves when no restore writes into the data directory any more. Never rejects. */
  async stop(): Promise<void> {
    this.#abort.abort();
    if (this.isRestoring) await this.#attempt;
  }

  async #resume(waiting: Waiting, isOrdered: boolean): Promise<void> {
    const { env, identity, options, platform, store } = this.#runtime;
    const { signal } = this.#abort;
    const repository = await (platform.openRepository ?? openRepository)(this.#plan.to, signal);
    const name = await findFinalBackup(repository);
    this.#progress = { name, sinceMs: env.now() };
    if (this.#found?.name !== name) this.#found = { name, sinceMs: env.now() };
    [this.#failure, this.#nextMs] = [null, env.now() + TURN_MS / 10];
    const rank = waiting.others().filter((id) => id < identity.id).length;
    if (!isOrdered && env.now() < this.#found.sinceMs + rank * TURN_MS) return;
    const check = (): void => {
      signal.throwIfAborted();
      if (!waiting.isFree()) throw new KvorumError('ERR_UNAVAILABLE', 'a cluster has appeared');
    };
    check();
    this.isRestoring = true;
    options.logger.info({ node: options.name, file: repository.addressOf(name) }, 'restoring the final backup');
    // The peer port stays open during the restore, so that the other instances go on waiting.
    const replacing = platform.replaceStore!(store, options.dataDir, async (next) => {
      await this.#restore(next, repository, name, check);
      check();
      await new Promise<void>((resolve, reject) => {
        signal.addEventListener('abort', () => reject(signal.reason as Error), { once: true });
        const reopen = reopenAfter(() => (resolve(), replacing));
        waiting.leave(new StartOver('the final backup is restored', reopen));
      });
    });
    await replacing;
  }

  async #restore(store: Store, repository: Repository, name: string, check: () => void): Promise<void> {
    const { addresses, credentials, options, platform, store: former, supportedLevel } = this.#runtime;
    async function* checked(): AsyncGenerator<Uint8Array, void, undefined> {
      for await (const bytes of repository.read(name)) {
        check();
        yield bytes;
      }
    }
    const member = { name: options.name, address: addresses.advertised, above: null, madeBy: 'resumption' } as const;
    const cluster = await withFile(checked(), async (file) => {
      const reader = await SnapshotReader.open(file);
      // A higher level would finish an upgrade, and lock out the instances of the former release.
      const featureLevel = Math.min(supportedLevel, reader.header.clusterLevel ?? LONG_LIFE_FEATURE_LEVEL);
      return await createClusterFrom(store, originOfFile(reader), { ...optionsOf(platform), ...member, featureLevel });
    });
    const warning = otherSecretWarning(cluster, credentials.secrets);
    if (warning !== null) options.logger.warn({ node: options.name }, warning);
    copySettings(former, store);
    const resumed = { ...cluster, file: repository.addressOf(name) };
    await saveOpenMark(store, { place: formatPlace(this.#plan.to), name, resumed });
  }

  #failed(error: unknown, atMs: number): void {
    const { env } = this.#runtime;
    const pauseMs = Math.min(
      this.isRestoring ? MAX_RESTORE_PAUSE_MS : MAX_PAUSE_MS,
      FIRST_PAUSE_MS * 2 ** this.#failures++,
    );
    this.#failure = { error, atMs };
    const name = KvorumError.is(error) ? error.details['claimedBy'] : undefined;
    if (typeof name === 'string' && name !== this.#progress?.name) this.#progress = { name, sinceMs: env.now() };
    // An order that has come meanwhile needs an attempt of its own.
    const isAwaited = [...this.#orders.values()].some(({ sinceMs }) => sinceMs > atMs);
    this.#nextMs = env.now() + (isAwaited ? 0 : (pauseMs * (1 + env.random())) / 2);
  }
}
