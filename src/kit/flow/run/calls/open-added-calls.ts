/**
 * OpenAddedCalls records what later replays must know about the open calls with `added`.
 *
 * Such a call may lie in front of finished steps, and a replay then needs its result early. It may
 * also have lost a race, and must then get no early result. Only a complete replay shows which is
 * true, and whether the code still has the call: see `waitsForReplay` and `isAwaited`.
 */
import type { Journal } from '../../stored/journal.ts';
import type { IdentifiedCall, Replay } from '../replay/replay.ts';

export class OpenAddedCalls {
  readonly #journal: Journal;
  readonly #replay: Replay;
  /** Calls whose entries have to be updated when the replay is complete. */
  readonly #pending: string[];

  constructor(journal: Journal, replay: Replay) {
    this.#journal = journal;
    this.#replay = replay;
    this.#pending = [...journal.awaited];
  }

  /** A call of the function has begun, and has its entry. */
  opened({ name, added }: IdentifiedCall): void {
    if (added === undefined) return;
    if (this.#replay.isComplete) this.#update(name, true);
    else this.#pending.push(name);
  }

  /** The replay is complete. `made`: the calls of the function. */
  replayed(made: ReadonlySet<string>): void {
    for (const name of this.#pending.splice(0)) this.#update(name, made.has(name));
  }

  /** Code that lacks the call may take the run past it, so a later replay may need its result. */
  #update(name: string, isMade: boolean): void {
    const entry = this.#journal.entries.get(name);
    if (entry === undefined || entry.order !== undefined || (isMade && entry.waitsForReplay === true)) return;
    const awaited = entry.isAwaited === true ? { ...entry, isAwaited: isMade } : entry;
    this.#journal.set(name, { ...awaited, waitsForReplay: isMade });
  }
}
