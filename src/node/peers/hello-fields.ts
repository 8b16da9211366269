/** The fields of `Hello.extra` by which a peer says what it is, and how its cluster does. */
import { isCount } from '../../base/count.ts';
import { GROUP } from '../../raft/types.ts';
import { isU64 } from '../../transport/handshake/hello.ts';
import type { Hello, JoinRole, PeerCredential } from '../../transport/types.ts';
import { parseClusterMap, type ClusterMap } from '../records/cluster-map.ts';
import { MAX_TOLERATED } from '../records/stop-mark.ts';

/** The fields as they are sent. Undefined: the peer is no member. */
export interface HelloFields {
  /** Role that a node without a cluster asks for. */
  readonly join: JoinRole | null;
  readonly process: string | undefined;
  /** The member was restored, still waits in its first start, and may never serve. */
  readonly firstStart: boolean;
  readonly hasLeader: boolean | undefined;
  /** The member is ready, and its cluster is not about to end. */
  readonly isServing: boolean;
  /** The node has `backup.resume`. */
  readonly resumes: boolean;
  /** Ids of the clusters beside which the cluster of the member has worked. */
  readonly tolerates: readonly string[];
  /** Last index in the log. It is sent as `{ [GROUP]: index }`. */
  readonly lastIndex: number | undefined;
}

type ParsedFields = HelloFields & { readonly map: ClusterMap | undefined };

const parsed = new WeakMap<Hello, ParsedFields>();

/** Parses a Hello once. A malformed field counts as absent. */
export function fieldsOf(hello: Hello): ParsedFields {
  return parsed.getOrInsertComputed(hello, parse);
}

function parse({ clusterId, extra }: Hello): ParsedFields {
  const { bootstrap, firstStart, hasLeader, isServing, join, lastIndex, process, resumes, role, tolerates } = extra;
  const map = parseClusterMap((bootstrap as { readonly map?: unknown } | null | undefined)?.map);
  const index: unknown = (lastIndex as Readonly<Record<number, unknown>> | null | undefined)?.[GROUP];
  return {
    // Join tokens are checked against `role`, so a Hello with two different roles requests nothing.
    join: isJoinRole(join) && join === role ? join : null,
    process: typeof process === 'string' ? process : undefined,
    firstStart: firstStart === true,
    hasLeader: typeof hasLeader === 'boolean' ? hasLeader : undefined,
    isServing: isServing === true,
    resumes: resumes === true,
    tolerates: Array.isArray(tolerates) ? tolerates.slice(-MAX_TOLERATED).filter(isU64) : [],
    lastIndex: typeof index === 'number' ? index : undefined,
    map: map?.clusterId === clusterId ? map : undefined,
  };
}

/** Returns the size of the peer's heap; Infinity if it has no limit, or does not tell. */
export function heapBytesOf({ extra: { heapBytes } }: Hello): number {
  return isCount(heapBytes) ? heapBytes : Infinity;
}

export function isJoinRole(value: unknown): value is JoinRole {
  return value === 'voter' || value === 'learner' || value === 'agent';
}

/** Agents have no replica: they gossip and call. */
export function isAgent(hello: Hello): boolean {
  return hello.extra['role'] === 'agent';
}

/** Clients only call. */
export function isClient(hello: Hello): boolean {
  return hello.extra['client'] === true;
}

/** True for a member of any cluster. Only a holder of the secret may keep a node from serving. */
export function isProvenMember(hello: Hello, credential: PeerCredential): boolean {
  return credential.type === 'secret' && hello.clusterId !== null && !isAgent(hello) && !isClient(hello);
}

/** False if the peer is a member that knew no leader at its handshake. */
export function mayHaveLeader(hello: Hello): boolean {
  return fieldsOf(hello).hasLeader !== false;
}

/** Returns the last index in the peer's log, or 0. */
export function lastIndexOf(hello: Hello): number {
  return fieldsOf(hello).lastIndex ?? 0;
}
