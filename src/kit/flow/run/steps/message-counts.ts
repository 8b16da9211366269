/**
 * MessageCounts decides how many messages of a run are part of the idempotency key of a step.
 *
 * The key of a step depends on the ids of the messages that the run had taken when the step began
 * (step-key.ts). A repetition must have the same key. But suppose that `charge` begins after one
 * message, a parallel branch takes a second, and the process dies. The replay may give both
 * messages before it asks for `charge`, and would count two. So an open step gets an entry with its
 * number before the journal gets a further message.
 *
 * Invariant: a step without an entry has begun after all messages that this version has taken. It
 * holds across owners because the journal names each step before its first attempt.
 */
import type { JournalEntry, StepEntry } from '../../stored/journal-entry.ts';
import type { Journal } from '../../stored/journal.ts';
import type { Positions } from '../replay/positions.ts';

export class MessageCounts {
  readonly #journal: Journal;
  readonly #removed: ReadonlySet<string>;
  /** Number of messages that the function has got. */
  #received: number;
  /** Number of messages for which the invariant holds. */
  #floor: number;

  constructor(journal: Journal, { removedMessages }: Pick<Positions, 'removedMessages'>) {
    this.#journal = journal;
    this.#removed = removedMessages;
    this.#received = removedMessages.size;
    const taken = [...journal.entries.values()].filter(({ message }) => message !== undefined);
    this.#floor = taken.toSorted((a, b) => a.order! - b.order!).findLastIndex(isOfThisVersion) + 1;
  }

  /** Returns the number for a step without a result. */
  of(stored: JournalEntry | undefined): number {
    if (stored === undefined) return Math.max(this.#received, this.#floor);
    return isOfThisVersion(stored) ? (stored.messages ?? 0) : this.#received;
  }

  /** The function has got the stored message of this wait. */
  replayed(wait: string): void {
    if (!this.#removed.has(wait)) this.#received++;
  }

  /** Called before the journal gets a message, so that no commit has it without these entries. */
  beforeMessage(openSteps: ReadonlyMap<string, StepEntry>): void {
    this.#floor = this.#journal.messageIds.length + 1;
    this.#received = this.#floor;
    for (const [name, fields] of openSteps) this.keep(name, fields);
  }

  /** Stores the number of a step that begins, if a replay would find a higher number. */
  keep(name: string, fields: StepEntry): void {
    if ((fields.messages ?? 0) < this.#floor && !this.#journal.entries.has(name)) this.#journal.set(name, fields);
  }
}

function isOfThisVersion({ isOptional }: JournalEntry): boolean {
  return isOptional !== undefined;
}
