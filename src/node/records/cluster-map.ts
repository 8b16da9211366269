/**
 * Map of a cluster's first members, on which all of them agree before any of them votes
 * (docs/adr/README.md#d13). Its hash is the cluster id. It is log entry 1.
 */
import { KvorumError } from '../../errors.ts';
import { FIRST_FEATURE_LEVEL, parseFeatureLevel } from '../../machine/feature-level.ts';
import type { MemberRecord } from '../../machine/types.ts';
import { lineageIn, type Lineage } from '../../storage/snapshot-file/snapshot-format.ts';
import type { Store } from '../../storage/types.ts';
import { isU64 } from '../../transport/handshake/hello.ts';
import { firstU64 } from '../../transport/libp2p/peer-id.ts';

export interface ClusterMap {
  /** First 8 bytes of the SHA-256 of the members, as a decimal number. */
  readonly clusterId: string;
  /** Sorted by name, by code units. */
  readonly members: readonly MemberRecord[];
  /**
   * Feature level that the first members put into the log when they formed the cluster (see
   * first-entry.ts). Absent: `FIRST_FEATURE_LEVEL`. The hash leaves it out, so that versions
   * without feature levels see the same cluster.
   */
  readonly featureLevel?: number;
  /** Absent for a cluster that began empty. The hash leaves it out, too. */
  readonly lineage?: Lineage;
}

/** Makes the map. The order of `members` does not matter. */
export function makeClusterMap(members: readonly MemberRecord[]): ClusterMap {
  const sorted = members
    .map(({ id, name, peerId, address }): MemberRecord => ({ id, name, peerId, address }))
    .sort((a, b) => (a.name < b.name ? -1 : a.name > b.name ? 1 : 0));
  const rows = sorted.map(({ name, id, peerId, address }) => [name, id, peerId, address]);
  // JSON of nested arrays of strings is canonical: equal lists have equal texts.
  const text = `kvorum/cluster-map/1\n${JSON.stringify(rows)}`;
  return { clusterId: firstU64(new TextEncoder().encode(text)), members: sorted };
}

/**
 * Parses a map from the wire or the disk. Returns undefined if it is malformed, or if its hash
 * differs.
 */
export function parseClusterMap(value: unknown): ClusterMap | undefined {
  if (typeof value !== 'object' || value === null || !('clusterId' in value) || !('members' in value)) return undefined;
  const { clusterId, members, featureLevel }: { clusterId: unknown; members: unknown; featureLevel?: unknown } = value;
  if (!Array.isArray(members) || members.length === 0 || members.length > MAX_MEMBERS) return undefined;
  const records: MemberRecord[] = [];
  for (const member of members as unknown[]) {
    const record = parseMember(member);
    if (record === undefined) return undefined;
    records.push(record);
  }
  if (new Set(records.map((record) => record.name)).size !== records.length) return undefined;
  const map = makeClusterMap(records);
  if (map.clusterId !== clusterId) return undefined;
  return {
    ...withFeatureLevel(map, parseFeatureLevel(featureLevel)),
    ...('lineage' in value && lineageIn(value.lineage)),
  };
}

/** Returns the map with the feature level that its members agreed on. */
export function withFeatureLevel({ clusterId, members }: ClusterMap, featureLevel: number): ClusterMap {
  return featureLevel > FIRST_FEATURE_LEVEL ? { clusterId, members, featureLevel } : { clusterId, members };
}

function parseMember(value: unknown): MemberRecord | undefined {
  if (typeof value !== 'object' || value === null) return undefined;
  const { id, name, peerId, address }: { id?: unknown; name?: unknown; peerId?: unknown; address?: unknown } = value;
  if (!isU64(id) || !isText(name) || !isText(peerId) || !isText(address)) return undefined;
  return { id, name, peerId, address };
}

function isText(value: unknown): value is string {
  return typeof value === 'string' && value.length > 0 && value.length <= 300;
}

/** Limits the cost of a stranger's map. A Raft group has few voters. */
export const MAX_MEMBERS = 100;

export function describeMembers(map: ClusterMap): string {
  return map.members.map(({ name, address }) => `${name}=${address}`).join(',');
}

const MAP = 'cluster/map';
const PROPOSAL = 'cluster/proposal';

/**
 * Loads the cluster map that belongs to this node's data; null before bootstrap. Throws
 * ERR_CORRUPT.
 */
export function loadClusterMap(store: Store): ClusterMap | null {
  return load(store, MAP);
}

function load(store: Store, record: string): ClusterMap | null {
  const stored = store.node.get(record);
  if (stored === undefined) return null;
  const map = parseClusterMap(stored);
  // Treated as missing, a damaged record would make a member look like a new node.
  if (map === undefined) throw new KvorumError('ERR_CORRUPT', `the record ${record} in the data directory is damaged`);
  return map;
}

export function stageClusterMap(store: Store, map: ClusterMap): void {
  store.node.set(MAP, map);
}

/** Loads the map that this node has bound itself to; null if there is none. */
export function loadProposal(store: Store): ClusterMap | null {
  return load(store, PROPOSAL);
}

/** Null deletes the proposal. */
export function stageProposal(store: Store, map: ClusterMap | null): void {
  store.node.set(PROPOSAL, map ?? undefined);
}
