/**
 * BacklogNotes keeps the cluster informed of runs that have gone on without their copies. If the
 * database is away for a minute and an instance ends meanwhile, its list of these runs is gone. The
 * database has lost nothing, so no comparison would follow, and a run may wait for weeks.
 *
 * So an instance with such a backlog renews a key, and deletes the key when it has caught up. A key
 * that is no longer renewed calls for a comparison of all runs with their copies.
 */
import { pause } from '../../../base/environment.ts';
import { randomId } from '../../../base/random-id.ts';
import { del, modRevision, type Entry } from '../../../client/index.ts';
import type { KitContext } from '../../types.ts';

export interface NoteOptions {
  readonly stop: AbortSignal;
  readonly hasBacklog: () => boolean;
  readonly onError: (error: unknown) => void;
}

const RENEW_MS = 5000;
/** Time without a renewal after which a note is abandoned. A mistake costs only a comparison. */
const ABANDONED_MS = 3 * RENEW_MS;

export class BacklogNotes {
  readonly #context: KitContext;
  readonly #options: NoteOptions;
  #ownKey: string | null = null;
  #isRenewing = false;
  /** Key of a note → its revision, and the time at which this instance first read that revision. */
  #notes = new Map<string, { readonly revision: number; readonly since: number }>();

  constructor(context: KitContext, options: NoteOptions) {
    this.#context = context;
    this.#options = options;
  }

  /** The last call of `abandonedAmong` had the note of another instance. */
  get hasOthers(): boolean {
    return [...this.#notes.keys()].some((key) => key !== this.#ownKey);
  }

  /** This instance may have a backlog now. */
  update(): void {
    if (!this.#isRenewing && !this.#options.stop.aborted && this.#options.hasBacklog()) void this.#renewUntilDone();
  }

  /** `notes`: all that the cluster has. Other notes are forgotten. */
  abandonedAmong(notes: readonly Entry[]): readonly Entry[] {
    const now = this.#context.environment.now();
    const before = this.#notes;
    this.#notes = new Map();
    for (const { key, modRevision: revision } of notes) {
      const known = before.get(key);
      this.#notes.set(key, known?.revision === revision ? known : { revision, since: now });
    }
    return notes.filter(({ key }) => now - this.#notes.get(key)!.since >= ABANDONED_MS);
  }

  /** Keeps a note that was renewed meanwhile. */
  async delete({ key, modRevision: revision }: Entry, signal: AbortSignal): Promise<void> {
    await this.#context.client.txn({ if: [modRevision(key).is(revision)], then: [del(key)] }, { signal });
  }

  async #renewUntilDone(): Promise<void> {
    const { client, environment, keys } = this.#context;
    const { hasBacklog, onError, stop: signal } = this.#options;
    // Not the name of the instance: its successor may have the same name.
    const key = (this.#ownKey ??= keys.backlogs + randomId(environment));
    this.#isRenewing = true;
    while (hasBacklog() && !signal.aborted) {
      await client.put(key, '', { signal }).catch(onError);
      await pause(environment, RENEW_MS, signal);
    }
    if (!signal.aborted) await client.delete(key, { signal }).catch(onError);
    this.#isRenewing = false;
    this.update();
  }
}
