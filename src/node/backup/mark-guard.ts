/**
 * MarkGuard ends the mark of a final backup before a cluster goes on. No other code does that.
 *
 * If a cluster took a write while a backup was still marked as final, and was then killed, a
 * resumption would drop that write without a word. So a disk notes an open mark, and its node runs
 * no replica until the mark has ended. The last voter notes the mark before it stores it, because
 * its container may restart. A resumption notes the mark together with the restored data.
 *
 * Until its replica runs, a node can still withdraw its claim, which leaves the backup final. It
 * does so if it closes, or if another claimant has come at the same time.
 *
 * Invariant: a claimant notes on its disk that it withdraws before it says so in the place of
 * backups, and never goes on under that id.
 */
import { GOODBYE_MS } from '../../api/limits.ts';
import { KvorumError, messageOf } from '../../errors.ts';
import type { Store } from '../../storage/types.ts';
import { commit } from '../identity/identity.ts';
import { formatPlace, parsePlace, type BackupPlan } from '../options/backup-options.ts';
import type { ResolvedOptions } from '../options/options.ts';
import type { Platform } from '../platform/platform.ts';
import type { Descent } from '../records/lineage.ts';
import { endMark, listClaims, storeClaim, storeWithdrawal } from './final-mark.ts';
import type { NewCluster } from './new-cluster.ts';
import { RepositoryAttempts } from './repository-attempts.ts';
import { openRepository } from './repository/open-repository.ts';
import { failure, type Repository } from './repository/repository.ts';
import type { Progress } from './store-backup.ts';

/** Has an `OpenMark`, or false after its end. */
const RECORD = 'backup/final';
/** Wait for a place that is no longer in the options. It may be gone for good. */
const FORMER_PLACE_MS = 10_000;
/** Limit on the back-off after a collision. */
const MAX_BACK_OFF_MS = 60_000;
const LOOK_MS = 10;

/** Result of a resumption. `file`: path or URL of the final backup. */
export type Resumed = NewCluster & { readonly file: string };

export interface OpenMark {
  readonly place: string;
  /** Name of the backup to claim. Null: a person has decided, so the newest mark just ends. */
  readonly name: string | null;
  /** Set if the disk has nothing but the restored backup. */
  readonly resumed?: Resumed;
  /** Id in the claim. Default: that of the cluster. It changes after each withdrawal. */
  readonly claimant?: string;
  /** `stored`: this disk may have stored the claim, and no other has. */
  readonly claim?: 'stored' | 'withdrawing' | undefined;
}

export interface MarkGuardOptions {
  readonly options: Pick<ResolvedOptions, 'backup' | 'dataDir' | 'ephemeral' | 'logger' | 'name'>;
  readonly platform: Pick<Platform, 'env' | 'openRepository'>;
  readonly cluster: Descent;
  readonly mark: OpenMark;
  /** Null for the cluster of `kvorum found`. Its instances share a claim, so none withdraws. */
  readonly store: Store | null;
}

/** Returns false if the last mark of this disk has ended, and undefined if it has never had one. */
export function loadOpenMark(store: Store): OpenMark | false | undefined {
  return store.node.get(RECORD) as OpenMark | false | undefined;
}

/** Resolves when the next start on this disk is certain to end this mark; false: to end none. */
export function saveOpenMark(store: Store, mark: OpenMark | false): Promise<void> {
  store.node.set(RECORD, mark);
  return commit(store);
}

export function placeOf(backup: BackupPlan | false | null): string | null {
  return backup === null || backup === false ? null : formatPlace(backup.to);
}

export class MarkGuard {
  /** `ended`: this cluster may go on. An error: another cluster has gone on instead. */
  outcome: 'open' | 'ended' | KvorumError = 'open';
  readonly #options: MarkGuardOptions;
  #attempts: RepositoryAttempts;
  #mark: OpenMark;
  #state: 'working' | 'stopped' | 'sealed' = 'working';
  #collisions = 0;
  #nextMs = -Infinity;

  constructor(options: MarkGuardOptions) {
    this.#options = options;
    this.#mark = options.mark;
    this.#attempts = this.#newAttempts(() => GOODBYE_MS);
  }

  get mark(): OpenMark {
    return this.#mark;
  }

  /** True once the node has decided to go on. */
  get isSealed(): boolean {
    return this.#state === 'sealed';
  }

  get reason(): string {
    const { error } = this.#attempts;
    return `cannot note the cluster in ${this.#mark.place}: ${messageOf(error ?? 'no answer yet')}`;
  }

  /** Begins the next attempt, if one is due. Call it until `outcome` changes. */
  step(): void {
    const { cluster, options, platform } = this.#options;
    if (this.outcome !== 'open' || platform.env.now() < this.#nextMs) return;
    this.#attempts.start(async (repository, progress) => {
      const { name } = this.#mark;
      if (name !== null) return await this.#claim(repository, name, progress);
      await endMark(repository, cluster.clusterId, progress, options.ephemeral);
      this.outcome = 'ended';
    });
  }

  /** Ends the mark. Rejects with ERR_BOOTSTRAP_CONFLICT, ERR_CLOSED, or the signal's reason. */
  async run(report: (reason: string) => void, signal: AbortSignal | undefined): Promise<void> {
    const { options, platform } = this.#options;
    const { place } = this.#mark;
    const endMs = place === placeOf(options.backup) ? Infinity : platform.env.now() + FORMER_PLACE_MS;
    const advice = 'If that is for good, and no other cluster has gone on, change the option backup';
    for (; this.outcome !== 'ended'; await this.#pause()) {
      signal?.throwIfAborted();
      if (this.#state === 'stopped') throw closed();
      if (this.outcome !== 'open') throw this.outcome;
      if (this.#attempts.error !== null) report(`waiting to go on after a final backup: ${this.reason}. ${advice}`);
      this.step();
      if (platform.env.now() < endMs) continue;
      this.#attempts.stop();
      return this.#warn(
        `the mark of the final backup in ${place} was not ended: never found a cluster from that place`,
      );
    }
  }

  /** Gives up the right to withdraw, so that the replica may run. Rejects after `stop`. */
  async seal(): Promise<void> {
    if (this.#state === 'stopped') throw closed();
    this.#state = 'sealed';
    await saveOpenMark(this.#options.store!, false);
  }

  stop(): void {
    if (this.#state === 'working') this.#state = 'stopped';
    this.#attempts.stop();
  }

  /** Leaves the backup final, unless the node has gone on. Never rejects. */
  async withdraw(): Promise<void> {
    const { options, platform } = this.#options;
    const { claim, name, place } = this.#mark;
    this.stop();
    if (this.isSealed || claim === undefined) return;
    const endMs = platform.env.now() + GOODBYE_MS;
    const attempts = (this.#attempts = this.#newAttempts(() => endMs - platform.env.now()));
    for (; this.#mark.claim !== undefined && platform.env.now() < endMs; await this.#pause())
      attempts.start((repository, progress) => this.#withdraw(repository, name!, progress));
    attempts.stop();
    if (this.#mark.claim === undefined) return;
    options.logger.error(
      { node: options.name },
      `the claim of the final backup ${name} was not withdrawn: ${this.reason}. No write is lost. Unless this ` +
        `disk returns, run \`kvorum found ${place}\``,
    );
  }

  /** Stores a claim between two lists. Of several claimants, at most one finds no other. */
  async #claim(repository: Repository, name: string, progress: Progress): Promise<void> {
    const { cluster, platform, store } = this.#options;
    if (this.#mark.claim === 'withdrawing') await this.#withdraw(repository, name, progress);
    const [startMs, { claimant = cluster.clusterId }] = [platform.env.now(), this.#mark];
    let claims = await listClaims(repository, name, cluster, claimant);
    if (claims.conflict === null && claims.own !== 'withdrawn') {
      // If the claim exists already, a copy of this disk may have gone on under it.
      if (claims.own === 'absent') await this.#save({ claim: 'stored' }, progress);
      if (claims.own !== 'obsolete') await storeClaim(repository, name, claimant, progress);
      claims = await listClaims(repository, name, cluster, claimant);
    }
    progress.step();
    const { own, conflict } = claims;
    if (conflict === null && own === 'absent')
      throw failure('unreachable', `${repository.addressOf('')} does not list a stored file yet`);
    if (conflict === null && own !== 'withdrawn') this.outcome = 'ended';
    else if (store === null || (this.#mark.claim === undefined && own !== 'withdrawn'))
      this.outcome = new KvorumError('ERR_BOOTSTRAP_CONFLICT', conflict ?? `the claim of ${name} was withdrawn`);
    else {
      // The other cluster may withdraw too. On slow storage, a short back-off would collide again.
      const roundMs = platform.env.now() - startMs;
      await this.#withdraw(repository, name, progress);
      const limitMs = Math.min(MAX_BACK_OFF_MS, roundMs * 2 ** ++this.#collisions);
      this.#nextMs = platform.env.now() + limitMs * platform.env.random();
    }
  }

  async #withdraw(repository: Repository, name: string, progress: Progress): Promise<void> {
    const { cluster, platform } = this.#options;
    await this.#save({ claim: 'withdrawing' }, progress);
    await storeWithdrawal(repository, name, this.#mark.claimant ?? cluster.clusterId, progress);
    const claimant = [0, 1].map(() => Math.floor(platform.env.random() * 1e9)).join('');
    await this.#save({ claimant, claim: undefined }, progress);
  }

  async #save(change: Partial<OpenMark>, progress: Progress): Promise<void> {
    const { store } = this.#options;
    progress.step();
    if (store === null) return;
    const { claim, ...mark } = (this.#mark = { ...this.#mark, ...change });
    await saveOpenMark(store, { ...mark, ...(claim !== undefined && { claim }) });
    progress.step();
  }

  #newAttempts(timeLeftMs: () => number): RepositoryAttempts {
    const { options, platform } = this.#options;
    const open = platform.openRepository ?? openRepository;
    return new RepositoryAttempts({
      env: platform.env,
      open: (signal) => open(parsePlace(this.#mark.place), signal, options.dataDir, timeLeftMs),
      warn: (message) => this.#warn(message),
    });
  }

  #pause(): Promise<void> {
    return new Promise((resolve) => this.#options.platform.env.after(LOOK_MS, resolve));
  }

  #warn(message: string): void {
    this.#options.options.logger.warn({ node: this.#options.options.name }, message);
  }
}

function closed(): KvorumError {
  return new KvorumError('ERR_CLOSED', 'the node was closed before it went on after a final backup');
}
