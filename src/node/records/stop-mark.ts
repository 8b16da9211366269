/**
 * Stop mark of a member that has stopped because another cluster serves in place of its own. The
 * mark is on disk, or a service manager would restart the member until the other cluster is silent
 * for a moment. `kvorum recover --resume` removes it.
 */
import type { Store } from '../../storage/types.ts';

const MARK = 'cluster/stopMark';
const TOLERATED = 'cluster/tolerated';

/** Limit on the tolerated clusters, whose ids travel in every Hello. */
export const MAX_TOLERATED = 16;

export interface StopMark {
  /** Id of the other cluster. */
  readonly clusterId: string;
  /** Peer address of a member of the other cluster. */
  readonly address: string;
  readonly reason: string;
}

export function loadStopMark(store: Store): StopMark | null {
  return (store.node.get(MARK) as StopMark | undefined) ?? null;
}

export function stageStopMark(store: Store, mark: StopMark | undefined): void {
  store.node.set(MARK, mark);
}

/** Loads the ids of the clusters for which this member does not stop. */
export function loadTolerated(store: Store): readonly string[] {
  return (store.node.get(TOLERATED) as string[] | undefined) ?? [];
}

export function stageTolerated(store: Store, clusterId: string): void {
  store.node.set(TOLERATED, [...new Set([...loadTolerated(store), clusterId])].slice(-MAX_TOLERATED));
}

/** Removes the mark, and tolerates its cluster from now on. Returns null if there was no mark. */
export function stageResumption(store: Store): StopMark | null {
  const mark = loadStopMark(store);
  if (mark === null) return null;
  store.node.set(MARK, undefined);
  stageTolerated(store, mark.clusterId);
  return mark;
}
