/**
 * Describes the members for /v1/cluster. Voters and learners come from the state machine, with what
 * the links, the Raft core and gossip know of them. Agents come from gossip.
 */
import type { Member, MemberState } from '../gossip/index.ts';
import type { MemberRecord } from '../machine/types.ts';
import { httpsOf } from '../transport/handshake/hello.ts';
import type { Transport } from '../transport/types.ts';
import { decodeMetadata } from './options/metadata.ts';
import type { UnhealthyMembers } from './inspect/member-status.ts';
import type { Inspector } from './inspect/inspector.ts';
import type { PeerDiscovery } from './dht/peer-discovery.ts';
import type { HostMonitor } from './replica/hosts/host-monitor.ts';
import type { Replica } from './replica/replica.ts';
import type { ClusterInfo, Limits, MemberInfo } from '../api/kvorum-node.ts';
import type { ReplicaStatus } from '../api/replica-status.ts';
import { ownVersions, versionsOf, type NodeVersions } from './types/versions.ts';

export interface MemberSources {
  readonly id: string;
  readonly name: string;
  readonly clusterId: string;
  readonly line: { readonly id: string; readonly resumptions: number };
  readonly isRestored: boolean;
  readonly pid: number;
  /** Highest feature level that this node supports. */
  readonly supportedLevel: number;
  readonly http: string | null;
  /** '' for none. */
  readonly https: string;
  readonly address: string;
  /** Now, by the environment's clock. */
  readonly nowMs: number;
  readonly replica: Replica;
  readonly transport: Transport;
  readonly discovery: PeerDiscovery;
  readonly lastSeen: LastSeen;
  readonly inspector: Inspector;
  readonly hosts: Pick<HostMonitor, 'sicknessOf'>;
}

/** Last Hello of each peer. */
export type LastSeen = ReadonlyMap<
  string,
  {
    readonly address: string;
    readonly http: string;
    readonly https: string;
    readonly pid: number;
    readonly versions: NodeVersions;
  }
>;

/** Versions of a member that has not been linked yet. */
const UNKNOWN = { version: null, featureLevel: null, protocols: null } as const;

/** `agents`: ids of the only agents to list. */
export function describeCluster(sources: MemberSources, agents?: readonly string[]): ClusterInfo {
  const { clusterId, line, isRestored, name, replica } = sources;
  const { wantedVoters } = replica.machine.memberMap;
  return {
    clusterId,
    ...(line.resumptions > 0 && { lineId: line.id }),
    isRestored,
    name,
    leader: replica.machine.members.find(({ id }) => id === replica.softState.leader)?.name ?? null,
    term: replica.term,
    revision: replica.machine.revision,
    members: describeMembers(sources, agents),
    featureLevel: replica.machine.featureLevel,
    leaderSinceMs: sources.inspector.inspect.leaderSinceMs,
    ...(wantedVoters !== undefined && { wantedVoters }),
  };
}

export function describeReplica(replica: Replica, { maxValueBytes }: Limits): ReplicaStatus {
  const { kv, appliedIndex } = replica.machine;
  const { quotaBytes } = kv.settings;
  return {
    leaderId: replica.softState.leader,
    hasHadLeader: replica.hasHadLeader,
    commitIndex: replica.core.status().commit,
    appliedIndex,
    bytes: kv.bytes,
    quotaBytes,
    deletedAt: (revision) => kv.deletedAt(revision),
    isFull: kv.heap.isFull || (quotaBytes > 0 && quotaBytes - kv.liveBytes < Math.min(maxValueBytes, quotaBytes / 20)),
  };
}

function describeMembers(sources: MemberSources, agents?: readonly string[]): MemberInfo[] {
  const { gossip } = sources.discovery;
  const { members: records } = sources.replica.machine;
  const members = records.map((record): MemberInfo => {
    const gossiped = gossip.member(record.id);
    const member = record.id === sources.id ? own(sources, gossiped) : peer(sources, record, gossiped);
    if (member.role === 'voter' || sources.replica.machine.memberMap.wantedVoters === undefined) return member;
    if (record.removeAtMs !== undefined) return { ...member, isGone: true };
    return record.wants === 'voter' ? { ...member, isSpare: true } : member;
  });
  for (const member of agents?.flatMap((id) => gossip.member(id) ?? []) ?? gossip.activeMembers()) {
    if (isShown(member, sources) && !records.some(({ id }) => id === member.id)) members.push(agent(member, sources));
  }
  return members;
}

/** Health of the other voters and learners that this node does not see alive. */
export function unhealthyMembers({
  id: ownId,
  replica,
  transport,
  discovery,
}: Pick<MemberSources, 'id' | 'replica' | 'transport' | 'discovery'>): UnhealthyMembers {
  const unhealthy = new Map<string, 'suspect' | 'unreachable'>();
  for (const { id } of replica.machine.members) {
    const health =
      id === ownId ? 'alive' : healthOf(discovery.gossip.member(id)?.state, transport.peer(id) !== undefined);
    if (health !== 'alive') unhealthy.set(id, health);
  }
  return unhealthy;
}

function own(sources: MemberSources, gossiped: Member | undefined): MemberInfo {
  const { id, name, replica, address, http, pid } = sources;
  const status = replica.core.status();
  const peerId = replica.machine.members.find((record) => record.id === id)?.peerId ?? '';
  return {
    id,
    name,
    peerId,
    role: roleOf(replica, id),
    addresses: [address],
    http,
    pid,
    health: 'alive',
    ...httpsField(sources.https),
    ...gossipFieldsOf(gossiped),
    matchIndex: status.persistedIndex,
    appliedIndex: replica.machine.appliedIndex,
    ...ownVersions(sources.supportedLevel),
    startedMs: sources.inspector.exchange.startedMs,
    roundTripMs: sources.inspector.exchange.roundTripMs,
    ...sicknessField(sources, id),
  };
}

function peer(
  sources: MemberSources,
  { id, name, peerId, address }: MemberRecord,
  gossiped: Member | undefined,
): MemberInfo {
  const { inspector, replica, transport, lastSeen } = sources;
  const linked = transport.peer(id);
  const seen = lastSeen.get(id);
  const { progress } = replica.core.status();
  const reported = inspector.exchange.of(id);
  return {
    id,
    name,
    peerId,
    role: roleOf(replica, id),
    addresses: [linked?.address ?? gossiped?.addresses[0] ?? seen?.address ?? address],
    http: (linked?.hello.http ?? gossiped?.http ?? seen?.http ?? '') || null,
    ...httpsField(linked === undefined ? (seen?.https ?? '') : httpsOf(linked.hello)),
    pid: linked?.hello.pid ?? seen?.pid ?? null,
    health: healthOf(gossiped?.state, linked !== undefined),
    ...gossipFieldsOf(gossiped),
    matchIndex: progress.find((follower) => follower.id === id)?.match ?? null,
    appliedIndex: reported?.isFresh === true ? reported.appliedIndex : null,
    ...(linked === undefined ? (seen?.versions ?? UNKNOWN) : versionsOf(linked.hello)),
    startedMs: reported?.startedMs ?? null,
    roundTripMs: reported?.isFresh === true ? reported.roundTripMs : null,
    ...sicknessField(sources, id),
  };
}

function agent(member: Member, { transport }: MemberSources): MemberInfo {
  const { id, name, peerId, addresses, http, state } = member;
  const linked = transport.peer(id);
  return {
    id,
    name,
    peerId,
    role: 'agent',
    addresses,
    http: http || null,
    pid: linked?.hello.pid ?? null,
    // An agent's links are opened on demand, so a missing link says nothing about its health.
    health: healthOf(state, true),
    ...gossipFieldsOf(member),
    matchIndex: null,
    appliedIndex: null,
    ...(linked === undefined ? UNKNOWN : versionsOf(linked.hello)),
  };
}

/**
 * Raft decides who is a voter, not gossip. An agent that has left is gone; a dead one is shown for
 * a while.
 */
function isShown({ id, role, state, sinceMs }: Member, { id: ownId, nowMs, discovery }: MemberSources): boolean {
  if (role !== 'agent' || id === ownId || state === 'left') return false;
  return state !== 'dead' || sinceMs === null || nowMs - sinceMs <= discovery.shownDeadMs;
}

/**
 * For a member with a kept link, a missing link is the first sign of trouble, before gossip knows
 * the cause.
 */
function healthOf(state: MemberState | undefined, linked: boolean): MemberInfo['health'] {
  switch (state) {
    case undefined:
      return linked ? 'alive' : 'unreachable';
    case 'alive':
      return linked ? 'alive' : 'suspect';
    case 'suspect':
      return 'suspect';
    default:
      return 'unreachable';
  }
}

function roleOf(replica: Replica, id: string): 'voter' | 'learner' {
  return replica.core.status().configuration.learners.includes(id) ? 'learner' : 'voter';
}

function httpsField(https: string): Pick<MemberInfo, 'https'> {
  return https === '' ? {} : { https };
}

function sicknessField({ hosts }: MemberSources, id: string): Pick<MemberInfo, 'sickness'> {
  const sickness = hosts.sicknessOf(id);
  return sickness === null ? {} : { sickness };
}

function gossipFieldsOf(member: Member | undefined): Pick<MemberInfo, 'metadata' | 'incarnation'> {
  if (member === undefined) return { metadata: null, incarnation: null };
  return { metadata: decodeMetadata(member.metadata), incarnation: member.incarnation };
}
