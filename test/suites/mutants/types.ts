/**
 * Types of seeded defects. A defect is one wrong change of the production source, applied to a copy
 * of the tree.
 */

/** Part of the source that a defect belongs to. It selects the tests to run. */
export type Area =
  | 'raft'
  | 'machine'
  | 'storage'
  | 'replica'
  | 'transport'
  | 'gossip'
  | 'members'
  | 'shards'
  | 'transactions'
  | 'kit'
  | 'flows';

export interface Edit {
  /** Path from the root of the repository. */
  readonly file: string;
  /** Occurs exactly once in the file. */
  readonly find: string;
  readonly replace: string;
}

export interface Defect extends Edit {
  readonly name: string;
  readonly area: Area;
  /** The rule that the defect breaks, and the source of the rule. */
  readonly about: string;
  /**
   * Edits that belong to the defect, for example an assertion that would notice it, or the other
   * end of a format.
   */
  readonly also?: readonly Edit[];
}

export type AreaDefect = Omit<Defect, 'area'>;

export function inArea(area: Area, defects: readonly AreaDefect[]): Defect[] {
  return defects.map((defect) => ({ ...defect, area }));
}

export function editsOf(defect: Defect): readonly Edit[] {
  const { file, find, replace } = defect;
  return [{ file, find, replace }, ...(defect.also ?? [])];
}
