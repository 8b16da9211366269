/**
 * Rules by which a member of a formed cluster admits a peer that has proved the cluster secret.
 * Pure.
 */
import type { MemberRecord, RemovedMember } from '../../machine/types.ts';
import { GROUP } from '../../raft/types.ts';
import type { Hello, AdmissionResult } from '../../transport/types.ts';
import { fieldsOf, isAgent } from '../peers/hello-fields.ts';
import { replaced } from './bootstrap-decision.ts';
import { wasRemoved } from './change-plan.ts';
import type { PeerRecord } from '../peers/peer-history.ts';
import { startAt, startsOf } from '../identity/starts.ts';
import { VERSION, versionsOf } from '../types/versions.ts';

export interface AdmissionContext {
  readonly clusterId: string;
  /** Members as this node knows them: from the first map, or from the state machine. */
  readonly members: readonly MemberRecord[];
  /** The members that have formed the cluster. Their options form another after a lost disk. */
  readonly firstMembers?: readonly MemberRecord[];
  /** This node is that of `kvorum found`. */
  readonly isFounder?: boolean | undefined;
  readonly removed: readonly RemovedMember[];
  /** Members whose removal is not complete: their votes still count. */
  readonly leaving: readonly RemovedMember[];
  /** Feature level of the cluster. */
  readonly featureLevel: number;
  /** Returns what this node remembers of the peer, if anything. */
  remembered(id: string): PeerRecord | undefined;
}

/**
 * Refuses a member, or a node that wants to become a member, whose software does not support the
 * feature level of the cluster: it would stop at the first command that it does not know.
 */
export function checkFeatureLevel(hello: Hello, featureLevel: number): AdmissionResult | null {
  const supported = versionsOf(hello).featureLevel;
  if (supported >= featureLevel || isAgent(hello)) return null;
  return refusal(
    'ERR_WRONG_PROTOCOL',
    `the cluster has finished its upgrade to feature level ${featureLevel}, and ${hello.name} supports levels up to ` +
      `${supported}: start ${hello.name} with Kvorum ${VERSION}, as this node runs, or a newer version`,
  );
}

/** Checks the hello of a client, which only makes calls. Null: the secret is enough to admit it. */
export function checkClient(
  { clusterId, members }: Pick<AdmissionContext, 'members'> & { readonly clusterId: string | null },
  hello: Hello,
): AdmissionResult | null {
  if (hello.clusterId !== null && hello.clusterId !== clusterId) {
    return refusal('ERR_WRONG_CLUSTER', `${hello.name} wants to call cluster ${hello.clusterId}, this is another one`);
  }
  const member = members.find(({ name, peerId }) => name === hello.name || peerId === hello.peerId);
  if (member === undefined) return null;
  return refusal('ERR_FORBIDDEN', `${member.name} is a member: a client has a name and a key of its own`);
}

export function checkHello(context: AdmissionContext, hello: Hello): AdmissionResult {
  const result = checkIdentity(context, hello);
  return result.ok ? (checkFeatureLevel(hello, context.featureLevel) ?? result) : result;
}

function checkIdentity(context: AdmissionContext, hello: Hello): AdmissionResult {
  const { clusterId, members } = context;
  // Check the cluster first: n1 of another cluster is not a wiped n1 of this one.
  if (hello.clusterId !== null && hello.clusterId !== clusterId) return otherCluster(context, hello);
  const gone = context.removed.find(({ id }) => id === hello.id);
  if (gone !== undefined) {
    const { code, message } = wasRemoved(gone);
    return refusal(code, message);
  }
  if (context.leaving.some(({ id }) => id === hello.id)) return checkAge(context.remembered(hello.id), hello);
  const member = members.find((one) => one.peerId === hello.peerId);
  if (member !== undefined) {
    if (member.name === hello.name) return checkAge(context.remembered(hello.id), hello);
    return refusal(
      'ERR_MEMBER_REPLACED',
      `this peer id belongs to the member ${member.name}, but the node calls itself ${hello.name}: start it under its own name`,
    );
  }
  // The peer belongs to this cluster, but this node does not know it: it was added, and this node
  // has not received the entry yet. Raft decides by term, not by its own configuration, which may
  // be stale (Raft §6).
  if (hello.clusterId !== null) return checkAge(context.remembered(hello.id), hello);
  // The leader decides whether the node becomes a member, when the node sends its join request.
  if (fieldsOf(hello).join !== null) return { ok: true };
  const named = members.find((one) => one.name === hello.name);
  if (named !== undefined) {
    const { code, message } = replaced(hello.name, named.peerId, hello.peerId);
    return refusal(code, message);
  }
  const names = members.map(({ name }) => name).join(', ');
  return refusal(
    'ERR_BOOTSTRAP_CONFLICT',
    `cluster ${clusterId} is formed already, of ${names}; ${hello.name} is not among them: give it the initial cluster of its own ` +
      'cluster, or start it with --join to have it added to this one',
  );
}

/**
 * Refuses a node of another cluster. If that cluster began empty with this node alone, under the
 * name and at the address of a member, the node is a wiped member: see startup.ts.
 */
function otherCluster(
  { clusterId, members, firstMembers = [], isFounder }: AdmissionContext,
  hello: Hello,
): AdmissionResult {
  // With --if-needed, this happens in each deploy.
  if (isFounder === true || hello.extra['isFounder'] === true)
    return refusal('ERR_WRONG_CLUSTER', '`kvorum found` has met a cluster, and leaves it as it is');
  const map = fieldsOf(hello).map;
  const hasFormedAlone = map?.lineage === undefined && map?.members.every(({ id }) => id === hello.id) === true;
  const isNamesake = ({ name, address }: MemberRecord): boolean => name === hello.name && address === hello.address;
  return refusal(
    hasFormedAlone && [...members, ...firstMembers].some(isNamesake) ? 'ERR_MEMBER_REPLACED' : 'ERR_WRONG_CLUSTER',
    `${hello.name} belongs to cluster ${hello.clusterId}, this is cluster ${clusterId}: check the addresses of peers, and give each cluster ` +
      'its own secret. To keep only one of the two, stop the members of the other, move their data aside, and let them join',
  );
}

/**
 * Refuses a data directory that is an old copy of the member's, or a second copy. It lacks votes
 * and acknowledgements of the member, so it must not count as that member.
 */
function checkAge(remembered: PeerRecord | undefined, hello: Hello): AdmissionResult {
  if (remembered === undefined) return { ok: true };
  if (hello.bootEpoch < remembered.bootEpoch) {
    return oldCopy(hello.name, `boot ${hello.bootEpoch}`, `boot ${remembered.bootEpoch}`);
  }
  if (isOtherCopy(remembered, hello)) return otherCopy(hello.name);
  const missing = missingEntry(remembered, hello);
  if (missing === null) return { ok: true };
  const { last, index } = missing;
  return oldCopy(hello.name, `entry ${last}`, `entry ${index}, which it had acknowledged`);
}

/** Without a last index in the Hello, only the boot epoch shows the age of a data directory. */
function missingEntry({ indexes }: PeerRecord, hello: Hello): { last: number; index: number } | null {
  const { lastIndex: last } = fieldsOf(hello);
  const index = indexes[GROUP] ?? 0;
  return last !== undefined && last < index ? { last, index } : null;
}

/**
 * True for a later start whose log lacks entries that the member has acknowledged: it runs on a
 * copy. An earlier boot epoch proves nothing, because a Hello can be read late.
 */
export function isStartOfCopy(remembered: PeerRecord | undefined, hello: Hello): boolean {
  if (remembered === undefined || hello.bootEpoch <= remembered.bootEpoch) return false;
  return missingEntry(remembered, hello) !== null;
}

/**
 * True if the member has had another start at the boot epoch of the last start that this node
 * admitted, or if a member has refused this copy.
 */
function isOtherCopy({ start, copies = [] }: PeerRecord, hello: Hello): boolean {
  const starts = startsOf(hello);
  if (starts.some(([, id]) => copies.includes(id))) return true;
  if (start === undefined) return false;
  const [bootEpoch, id] = start;
  const same = startAt(starts, bootEpoch);
  return same !== undefined && same[1] !== id;
}

export function otherCopy(name: string): AdmissionResult {
  return refusal(
    'ERR_MEMBER_REPLACED',
    `the data directory of ${name} exists twice, and ${name} was here with the other copy: both together could lose writes. Start ${name} with the ` +
      'other copy only. For a further member, start a node with an empty data directory, a name of its own and --join',
  );
}

function oldCopy(name: string, found: string, expected: string): AdmissionResult {
  return refusal(
    'ERR_MEMBER_REPLACED',
    `the data directory of ${name} is an old copy: it ends with ${found}, and was here before with ${expected}. It may have forgotten votes ` +
      `and acknowledged entries. If the newer data directory still exists, start ${name} with it; otherwise move it aside, and start ${name} with --join and ` +
      `--replace ${name}, to take its own place as a new member`,
  );
}

export function refusal(code: string, message: string): AdmissionResult {
  return { ok: false, code, message };
}
