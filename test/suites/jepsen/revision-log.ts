/**
 * Records the revisions in all answers, and compares each answer with the earlier ones. A revision
 * belongs to one write for ever: the same key and value on every node at any time. Only a
 * transaction may have several keys. In the end every acknowledged write must still be there.
 */
import { Violation } from '../../../src/lab/types.ts';

/** A node gave an answer that the contract does not allow. The run has failed. */
export class ContractError extends Violation {
  override readonly name = 'ContractError';
}

interface Fact {
  readonly key: string;
  /** null: deleted. */
  readonly value: string | null;
}

export interface StoredEntry {
  readonly value: string;
  readonly revision: number;
}

const MAX_SHOWN = 60;
/** Keys that transactions write, several at one revision. */
const TOGETHER = ['txn/', 'watch/', 'transact/', 'once/'];

export class RevisionLog {
  /** Writes by revision; if several keys share one, by revision and key. */
  readonly #facts = new Map<number | string, Fact>();
  /** Highest acknowledged revision of every key. */
  readonly #acknowledged = new Map<string, number>();
  #acknowledgedCount = 0;

  /** Number of writes that were acknowledged with a revision. */
  get acknowledgedCount(): number {
    return this.#acknowledgedCount;
  }

  /** Records an acknowledged write. Throws ContractError. */
  addWrite(key: string, revision: number, value: string | null): void {
    this.addRead(key, revision, value);
    this.#acknowledgedCount++;
    if (revision > (this.#acknowledged.get(key) ?? 0)) this.#acknowledged.set(key, revision);
  }

  /** Records a read, which shows the write of `revision`. Throws ContractError. */
  addRead(key: string, revision: number, value: string | null): void {
    if (!Number.isSafeInteger(revision) || revision < 1) throw new ContractError(`${revision} is no revision (${key})`);
    const place = placeOf(key, revision);
    const known = this.#facts.get(place);
    if (known === undefined) {
      this.#facts.set(place, { key, value });
      return;
    }
    if (known.key === key && known.value === value) return;
    throw new ContractError(`revision ${revision} was ${show(known)} and now is ${show({ key, value })}`);
  }

  /**
   * Returns the acknowledged writes that are missing in a node's store. `mayBeDeleted`: whether
   * clients delete the key.
   */
  missing(stored: ReadonlyMap<string, StoredEntry>, mayBeDeleted: (key: string) => boolean): string[] {
    const problems: string[] = [];
    for (const [key, revision] of this.#acknowledged) {
      const fact = this.#facts.get(placeOf(key, revision));
      const entry = stored.get(key);
      if (entry === undefined) {
        if (fact?.value !== null && !mayBeDeleted(key)) problems.push(`${key} of revision ${revision} is gone`);
      } else if (entry.revision < revision) {
        problems.push(`${key} is of revision ${entry.revision}, though ${revision} was acknowledged`);
      }
    }
    for (const [key, { value, revision }] of stored) {
      const fact = this.#facts.get(placeOf(key, revision));
      if (fact !== undefined && (fact.key !== key || fact.value !== value)) {
        problems.push(`revision ${revision} was ${show(fact)} and is stored as ${show({ key, value })}`);
      }
    }
    return problems;
  }
}

function placeOf(key: string, revision: number): number | string {
  return TOGETHER.some((prefix) => key.startsWith(prefix)) ? `${revision} ${key}` : revision;
}

function show({ key, value }: Fact): string {
  if (value === null) return `delete ${key}`;
  return `${key} = ${value.length > MAX_SHOWN ? `${value.slice(0, MAX_SHOWN)}… (${value.length} characters)` : value}`;
}
