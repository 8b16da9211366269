/**
 * RevisionGaps knows the revisions without changes in a history that was imported from etcd. The
 * largest gap follows the import, because revisions then continue from the clock.
 */
import { bisect } from '../../base/bisect.ts';
import { RESERVED_START } from '../keys.ts';
import type { KeyVersion } from './key-version.ts';

/** Revisions from `start` up to `end`, without `end`. */
interface Gap {
  readonly start: number;
  readonly end: number;
}

export class RevisionGaps {
  /** In the order of their revisions. */
  readonly #gaps: Gap[] = [];
  /** Revision of the new cluster before its first write; 0 without an import. */
  readonly importedRevision: number;
  /** Last revision that the imported history is known to have. An empty etcd has revision 1. */
  readonly #lastKept: number = 1;

  /**
   * Finds the gaps above `compactedRevision`. `versions` are in the order of their revisions. Above
   * `importedRevision`, a revision without a version is damage, and no gap.
   */
  constructor(versions: readonly KeyVersion[] = [], compactedRevision = 0, importedRevision = 0) {
    this.importedRevision = importedRevision;
    let start = compactedRevision + 1;
    for (const { key, modRevision } of versions) {
      if (modRevision > importedRevision) break;
      // The import writes the access policy at a revision that the old cluster may have reached.
      if (!key.startsWith(RESERVED_START)) this.#lastKept = modRevision;
      if (modRevision > start) this.#gaps.push({ start, end: modRevision });
      start = Math.max(start, modRevision + 1);
    }
    if (start <= importedRevision) this.#gaps.push({ start, end: importedRevision + 1 });
  }

  /**
   * True if the old cluster may have reached this revision after its snapshot was saved. The
   * revision before `importedRevision` does not count, so that a watch can begin at the current
   * revision of the new cluster.
   */
  isLost(revision: number): boolean {
    return revision > this.#lastKept && revision < this.importedRevision - 1;
  }

  /** Returns the first revision from this one on that is in no gap. */
  skip(revision: number): number {
    if (revision > this.importedRevision) return revision;
    const next = bisect(0, this.#gaps.length, (at) => this.#gaps[at]!.start <= revision);
    return Math.max(revision, this.#gaps[next - 1]?.end ?? 0);
  }
}
