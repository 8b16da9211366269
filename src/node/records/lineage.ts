/**
 * Lineage of a cluster that was restored or recovered: the clusters that had its state before. Each
 * member has it in its cluster map, and each snapshot file in its header.
 *
 * A service that scales to zero each night soon has more ancestors than a list can hold. So
 * clusters that resume each other's final backups form a *line*, which has a constant id. A line
 * cannot fork, because only one cluster can claim a final backup (final-mark.ts). Therefore the
 * number of resumptions orders its clusters. Any other restore begins a new line.
 */
import type { Lineage, LinePosition } from '../../storage/snapshot-file/snapshot-format.ts';
import type { Store } from '../../storage/types.ts';
import { UNFORMED_CLUSTER_ID } from '../../transport/handshake/access-token.ts';

/** Limit on each list. The lineage travels in every Hello, and a header has at most 4 KiB. */
const MAX_CLUSTERS = 32;
const MAX_LINES = 16;
const FIRST_START = 'cluster/firstStart';

/** A cluster, as its map or the header of its backup describes it. */
export interface Descent {
  readonly clusterId: string;
  readonly lineage?: Lineage | undefined;
}

export function lineOf({ clusterId, lineage }: Descent): LinePosition {
  const before = lineage?.isResumed === true ? lineage.lines?.at(-1) : undefined;
  return before === undefined ? { id: clusterId, resumptions: 0 } : { ...before, resumptions: before.resumptions + 1 };
}

/** True if `later` has its state from `earlier`, by any number of restores and resumptions. */
export function descendsFrom({ lineage }: Descent, earlier: Descent): boolean {
  const { id, resumptions } = lineOf(earlier);
  const { ancestors = [], lines = [] } = lineage ?? {};
  return ancestors.includes(earlier.clusterId) || lines.some((one) => one.id === id && one.resumptions >= resumptions);
}

/** True if only resumptions lie between the two, so `later` has all writes of `earlier`. */
export function hasResumed(later: Descent, earlier: Descent): boolean {
  return lineOf(later).id === lineOf(earlier).id && descendsFrom(later, earlier);
}

/** Returns the ids, besides its own, that a cluster accepts in access tokens. */
export function tokenIssuersOf(lineage: Lineage | undefined): readonly string[] {
  return lineage?.tokenIssuers ?? [UNFORMED_CLUSTER_ID];
}

/** Returns the lineage of a cluster that continues the state of `former`. */
export function lineageAfter(former: Descent, keepsTokens: boolean, isResumed = false): Lineage {
  const { clusterId, lineage } = former;
  const line = lineOf(former);
  // Tokens name the id of a line, so its later clusters must not push an issuer out of the list.
  const issuers = [...tokenIssuersOf(lineage), clusterId];
  const later = issuers.splice(issuers.indexOf(line.id) + 1);
  const kept = [...issuers.slice(-MAX_CLUSTERS), ...later.slice(isResumed ? -MAX_CLUSTERS : -1)];
  return {
    ancestors: [...(lineage?.ancestors ?? []), clusterId].slice(-MAX_CLUSTERS),
    tokenIssuers: keepsTokens ? kept : [],
    lines: [...(lineage?.lines ?? []).filter(({ id }) => id !== line.id), line].slice(-MAX_LINES),
    ...(isResumed && { isResumed }),
  };
}

/**
 * The command that has made a data directory, as long as its member has never served. `refused`:
 * the member has met another cluster since.
 */
export type FirstStart = 'restore' | 'recover' | 'refused';

export function loadFirstStart(store: Store): FirstStart | null {
  return (store.node.get(FIRST_START) as FirstStart | undefined) ?? null;
}

export function stageFirstStart(store: Store, after: FirstStart | null): void {
  store.node.set(FIRST_START, after ?? undefined);
}
