/** Reads from a Hello how the peer stands to this node's cluster, and how its own cluster does. */
import type { Hello, PeerCredential } from '../../transport/types.ts';
import { isAgent, isClient } from '../peers/peer-kinds.ts';
import { parseClusterMap, type ClusterMap } from '../records/cluster-map.ts';
import { MAX_TOLERATED } from '../records/stop-mark.ts';

/**
 * A successor was restored or recovered from the state of its predecessor. Siblings have a common
 * predecessor, as after two restores of one backup.
 */
export const RELATIONS = ['successor', 'predecessor', 'sibling', 'unrelated'] as const;

export type Relation = (typeof RELATIONS)[number];

/** True for a member of any cluster. Only a holder of the secret may keep a node from serving. */
export function isProvenMember(hello: Hello, credential: PeerCredential): boolean {
  return credential.type === 'secret' && hello.clusterId !== null && !isAgent(hello) && !isClient(hello);
}

/** Returns the map of the peer's cluster. Only members send it. */
export function mapOf({ clusterId, extra }: Hello): ClusterMap | undefined {
  const map = parseClusterMap((extra['bootstrap'] as { readonly map?: unknown } | null | undefined)?.map);
  return map?.clusterId === clusterId ? map : undefined;
}

/** Returns what the cluster of the peer is to the cluster `own`. */
export function relationOf(hello: Hello, own: ClusterMap): Relation {
  const [theirs, ours] = [mapOf(hello)?.lineage?.ancestors ?? [], own.lineage?.ancestors ?? []];
  if (theirs.includes(own.clusterId)) return 'successor';
  if (ours.includes(hello.clusterId ?? '')) return 'predecessor';
  return ours.some((id) => theirs.includes(id)) ? 'sibling' : 'unrelated';
}

/** False for a restored member that still waits in its first start, and may never serve. */
export function hasServed({ extra }: Hello): boolean {
  return extra['firstStart'] !== true;
}

/** True if the peer knew a leader at its handshake, or is of a release that does not tell. */
export function mayHaveLeader({ extra }: Hello): boolean {
  return extra['hasLeader'] !== false;
}

/** Returns the ids of the clusters for which the peer does not stop. */
export function toleratedBy({ extra: { tolerates } }: Hello): readonly string[] {
  return Array.isArray(tolerates) ? tolerates.slice(-MAX_TOLERATED).filter((id) => typeof id === 'string') : [];
}

/** Returns the last index in the peer's log of a group, or 0. */
export function lastIndexOf({ extra }: Hello, group: number): number {
  const index = (extra['lastIndex'] as Readonly<Record<number, unknown>> | null | undefined)?.[group];
  return typeof index === 'number' ? index : 0;
}
