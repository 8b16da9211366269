/**
 * Lineage of a cluster that was restored or recovered: the clusters that had its state before. Each
 * member has it in its cluster map, and each snapshot file in its header.
 */
import type { Lineage } from '../../storage/snapshot-file/snapshot-format.ts';
import type { Store } from '../../storage/types.ts';
import { UNFORMED_CLUSTER_ID } from '../../transport/handshake/access-token.ts';

/** Limit on each list. The lineage travels in every Hello, and a header has at most 4 KiB. */
const MAX_CLUSTERS = 32;
const FIRST_START = 'cluster/firstStart';

/** Returns the ids, besides its own, that a cluster accepts in access tokens. */
export function tokenIssuersOf(lineage: Lineage | undefined): readonly string[] {
  return lineage?.tokenIssuers ?? [UNFORMED_CLUSTER_ID];
}

/** Returns the lineage of a cluster that continues the state of `former`. */
export function lineageAfter(
  { clusterId, lineage }: { readonly clusterId: string; readonly lineage?: Lineage | undefined },
  keepsTokens: boolean,
): Lineage {
  const extended = (ids: readonly string[] = []): string[] => [...ids, clusterId].slice(-MAX_CLUSTERS);
  return {
    ancestors: extended(lineage?.ancestors),
    tokenIssuers: keepsTokens ? extended(tokenIssuersOf(lineage)) : [],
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
