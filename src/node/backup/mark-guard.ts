/**
 * MarkGuard keeps a sole voter from writing while a final backup claims to have all its writes.
 *
 * A container may restart on the disk that has stored a final backup. If the node took a write and
 * was then killed, `kvorum found --if-needed` would drop that write without a word. So the node
 * notes a mark on its disk before it stores the mark, and ends the mark at its next start. It
 * changes no members meanwhile, because another leader would know nothing of the mark.
 */
import { KvorumError, messageOf } from '../../errors.ts';
import type { Store } from '../../storage/types.ts';
import { commit } from '../identity/identity.ts';
import type { Replica } from '../replica/replica.ts';
import type { MemberPart } from '../types/member-part.ts';
import { claimMark, endMark } from './final-mark.ts';
import { RepositoryAttempts, type AttemptOptions } from './repository-attempts.ts';
import type { Repository } from './repository/repository.ts';

/** Has an `OpenMark`, or false after its end. */
const RECORD = 'backup/final';
/** Wait for a place that is no longer in the options. It may be gone for good. */
const FORMER_PLACE_MS = 10_000;

interface OpenMark {
  readonly place: string;
  /** Name of the backup. Null: the newest, if it has a mark. */
  readonly name: string | null;
}

export interface MarkGuardOptions extends Omit<AttemptOptions, 'open'> {
  readonly replica: Replica;
  readonly store: Store;
  readonly clusterId: string;
  /** Place of the option `backup`. */
  readonly place: string | null;
  /** The node is ephemeral, and the sole voter of the cluster that a restore has made for it. */
  readonly isRestored: boolean;
  readonly open: (place: string, signal: AbortSignal) => Promise<Repository>;
  readonly fail: (error: Error) => void;
}

export class MarkGuard implements MemberPart {
  readonly #options: MarkGuardOptions;
  readonly #attempts: RepositoryAttempts;
  #sinceMs: number | null = null;
  #mark: OpenMark | null;
  #isReleasing = false;

  constructor(options: MarkGuardOptions) {
    const { isRestored, open, place, replica, store } = (this.#options = options);
    const stored = store.node.get(RECORD) as OpenMark | false | undefined;
    this.#mark = stored === undefined && isRestored && place !== null ? { place, name: null } : stored || null;
    if (this.#mark !== null) replica.holdsBack = 'all';
    this.#attempts = new RepositoryAttempts({ ...options, open: (signal) => open(this.#mark!.place, signal) });
  }

  /** Why this node takes no write yet, or null. */
  get reason(): string | null {
    if (this.#mark === null) return null;
    const { error } = this.#attempts;
    const task = `this node must note in ${this.#mark.place} that it goes on after a final backup`;
    return error === null
      ? task
      : `${task}: ${messageOf(error)}. If that is for good, and no other cluster has gone on, change the option backup`;
  }

  /** Resolves when the next start on this disk is certain to end the mark of this backup. */
  async remember(name: string): Promise<void> {
    const { place, store } = this.#options;
    store.node.set(RECORD, { place, name });
    await commit(store);
  }

  tick(nowMs: number): void {
    const { clusterId, fail, place, warn } = this.#options;
    const [mark, { error }] = [this.#mark, this.#attempts];
    if (mark === null || this.#isReleasing) return;
    if (KvorumError.is(error, 'ERR_BOOTSTRAP_CONFLICT')) {
      const advice = 'That backup has all data of this node: start it with an empty data directory';
      return fail(new KvorumError(error.code, `${error.message}. ${advice}`));
    }
    if (mark.place !== place && nowMs - (this.#sinceMs ??= nowMs) >= FORMER_PLACE_MS) {
      warn(`the mark of the final backup in ${mark.place} was not ended: never found a cluster from that place`);
      return this.#release();
    }
    this.#attempts.start(async (repository, progress) => {
      if (mark.name === null) await endMark(repository, clusterId, progress);
      else await claimMark(repository, mark.name, clusterId, progress);
      progress.step();
      this.#release();
    });
  }

  stop(): void {
    this.#attempts.stop();
  }

  #release(): void {
    const { fail, replica, store } = this.#options;
    this.#isReleasing = true;
    this.#attempts.stop();
    store.node.set(RECORD, false);
    store.commit(true, (error) => {
      if (error !== null) return fail(error);
      this.#mark = null;
      replica.holdsBack = 'nothing';
    });
  }
}
