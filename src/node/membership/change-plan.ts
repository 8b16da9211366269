/**
 * Plans a requested membership change against the configuration in force: already done, refused, or
 * a change to propose. Pure; runs on the leader only.
 *
 * Every request can be repeated, so "already done" is a result and not an error.
 */
import { KvorumError } from '../../errors.ts';
import type { MemberMap } from '../../machine/members.ts';
import type { MemberRecord, RemovedMember } from '../../machine/types.ts';
import type { Configuration, ConfigurationChange, MemberChange, NodeId } from '../../raft/types.ts';
import { MAX_MEMBERS } from '../records/cluster-map.ts';
import { isAddress } from '../options/options.ts';

/** Configuration in force, and the member map in its context. */
export interface MembershipState {
  readonly configuration: Configuration;
  readonly map: MemberMap;
}

export type Plan =
  | { readonly type: 'done'; readonly member: MemberRecord | null }
  /** `member`: the member that the answer is about. */
  | { readonly type: 'change'; readonly change: ConfigurationChange; readonly member: MemberRecord | null }
  /** The member has not caught up: plan again later. */
  | { readonly type: 'wait'; readonly member: MemberRecord };

/** Node that is to become a member. Its id is derived from its peer id. */
export interface Newcomer {
  readonly id: NodeId;
  readonly name: string;
  readonly peerId: string;
  readonly address: string;
  readonly role: 'voter' | 'learner';
  /** Id or name. */
  readonly replaces: string | null;
}

/**
 * Limit on remembered removals; the oldest are dropped. By then their disks are unlikely to exist,
 * and an identity that returns is a stranger without a log.
 */
const MAX_REMOVED = 256;

export function findMember({ map }: Pick<MembershipState, 'map'>, member: string): MemberRecord | undefined {
  return map.members.find(({ id }) => id === member) ?? map.members.find(({ name }) => name === member);
}

/** Role of a member; during a joint configuration, its role afterwards. */
export function roleOf({ voters }: Configuration, id: NodeId): 'voter' | 'learner' {
  return voters.includes(id) ? 'voter' : 'learner';
}

export function planAdd(membership: MembershipState, newcomer: Newcomer): Plan {
  const { map, configuration } = membership;
  const { id, name, peerId, address, role } = newcomer;
  // All members dial the address in the configuration.
  if (!isAddress(address, false)) {
    throw new KvorumError('ERR_INVALID_ARGUMENT', `${JSON.stringify(address)} is no address that others can dial`);
  }
  const removed = map.removed.find((one) => one.id === id);
  if (removed !== undefined) throw wasRemoved(removed);
  const same = map.members.find((member) => member.id === id);
  if (same !== undefined) return planAgain(membership, same, newcomer);
  const named = map.members.find((member) => member.name === name);
  const replaced = newcomer.replaces === null ? undefined : findMember(membership, newcomer.replaces);
  if (newcomer.replaces !== null && replaced === undefined) {
    throw new KvorumError(
      'ERR_NOT_FOUND',
      `there is no member ${JSON.stringify(newcomer.replaces)} to replace: correct or remove the option replace`,
    );
  }
  if (named !== undefined && named !== replaced) {
    throw new KvorumError(
      'ERR_MEMBER_EXISTS',
      `${name} is a member already, with the peer id ${named.peerId}: choose another name, or let the new node replace ${name}`,
      { details: { id: named.id, peerId: named.peerId } },
    );
  }
  // Two members never share a name, so the old member is removed now.
  const goes = named === undefined ? [] : [named];
  if (map.members.length - goes.length >= MAX_MEMBERS) {
    throw new KvorumError('ERR_INVALID_ARGUMENT', `a cluster has at most ${MAX_MEMBERS} members`);
  }
  const record: MemberRecord = {
    id,
    name,
    peerId,
    address,
    ...(role === 'voter' ? { wants: 'voter' as const } : {}),
    ...(replaced !== undefined && named === undefined ? { replaces: replaced.id } : {}),
  };
  assertVotersLeft(configuration, goes);
  if (role === 'learner' && named !== undefined && roleOf(configuration, named.id) === 'voter') {
    throw new KvorumError(
      'ERR_INVALID_ARGUMENT',
      `a learner cannot replace the voter ${name}, because the cluster would lose a vote: join as a voter, or demote ${name} first`,
    );
  }
  return {
    type: 'change',
    member: record,
    change: {
      changes: [...goes.map((one): MemberChange => ({ id: one.id, to: 'removed' })), { id, to: 'learner' }],
      context: contextOf(map, [...map.members.filter((one) => !goes.includes(one)), record], goes, id),
    },
  };
}

/**
 * Plans the request of a node that is already a member: it may have another address, or ask for
 * another role.
 */
function planAgain(membership: MembershipState, same: MemberRecord, newcomer: Newcomer): Plan {
  const { map, configuration } = membership;
  const { name, address, role } = newcomer;
  if (same.name !== name) {
    throw new KvorumError('ERR_MEMBER_EXISTS', `this peer id belongs to the member ${same.name}`, {
      details: { id: same.id, name: same.name },
    });
  }
  const wants = role === 'voter' && roleOf(configuration, same.id) === 'learner' && same.wants === undefined;
  // If the member to replace is gone by now, its place is already taken.
  const replaced = newcomer.replaces === null ? undefined : findMember(membership, newcomer.replaces);
  const succeeds = replaced !== undefined && replaced !== same && same.replaces !== replaced.id;
  if (same.address === address && !wants && !succeeds) return { type: 'done', member: same };
  const next: MemberRecord = {
    ...same,
    address,
    ...(wants ? { wants: 'voter' as const } : {}),
    ...(succeeds ? { replaces: replaced.id } : {}),
  };
  return { type: 'change', member: next, change: { changes: [], context: exchanged(map, same, next) } };
}

export function planAddress({ map }: MembershipState, id: NodeId, address: string): Plan {
  const member = map.members.find((one) => one.id === id);
  if (member === undefined || member.address === address || !isAddress(address, false))
    return { type: 'done', member: member ?? null };
  const next = { ...member, address };
  return { type: 'change', member: next, change: { changes: [], context: exchanged(map, member, next) } };
}

/** `caughtUp`: whether a learner has nearly all entries of the leader. */
export function planPromote(membership: MembershipState, member: string, caughtUp: (id: NodeId) => boolean): Plan {
  const record = findMember(membership, member);
  if (record === undefined) throw unknownMember(member);
  if (roleOf(membership.configuration, record.id) === 'voter') return { type: 'done', member: record };
  if (!caughtUp(record.id)) return { type: 'wait', member: record };
  const replaced = membership.map.members.find(({ id }) => id === record.replaces) ?? null;
  return promotion(membership, record, replaced);
}

export function planDemote({ map, configuration }: MembershipState, member: string): Plan {
  const record = findMember({ map }, member);
  if (record === undefined) throw unknownMember(member);
  // Also cancels a planned promotion or replacement.
  const { wants: _, replaces: __, ...next } = record;
  if (roleOf(configuration, record.id) === 'learner') {
    if (record.wants === undefined && record.replaces === undefined) return { type: 'done', member: record };
    return { type: 'change', member: next, change: { changes: [], context: exchanged(map, record, next) } };
  }
  assertVotersLeft(configuration, [record]);
  return {
    type: 'change',
    member: next,
    change: { changes: [{ id: record.id, to: 'learner' }], context: exchanged(map, record, next) },
  };
}

export function planRemove({ map, configuration }: MembershipState, member: string): Plan {
  const record = findMember({ map }, member);
  if (record === undefined) return { type: 'done', member: null };
  return removal({ map, configuration }, record, null);
}

function removal({ map, configuration }: MembershipState, record: MemberRecord, successor: MemberRecord | null): Plan {
  assertVotersLeft(configuration, [record]);
  const left = map.members.filter((one) => one !== record);
  return {
    type: 'change',
    member: successor ?? record,
    change: {
      changes: [{ id: record.id, to: 'removed' }],
      context: contextOf(map, left, [record], successor?.id ?? null),
    },
  };
}

export function planReplace(
  membership: MembershipState,
  member: string,
  by: string,
  caughtUp: (id: NodeId) => boolean,
): Plan {
  const successor = findMember(membership, by);
  if (successor === undefined) throw unknownMember(by);
  const record = findMember(membership, member);
  if (record === undefined) {
    // The old member is gone already. If the successor votes, it has most likely taken that place.
    if (roleOf(membership.configuration, successor.id) === 'voter') return { type: 'done', member: successor };
    // A learner that replaced a learner stays a learner.
    const isIts = ({ id, name, by: took }: RemovedMember): boolean =>
      (id === member || name === member) && took === successor.id;
    if (membership.map.removed.some(isIts)) return { type: 'done', member: successor };
    throw unknownMember(member);
  }
  if (record === successor) {
    throw new KvorumError('ERR_INVALID_ARGUMENT', `${record.name} cannot replace itself`);
  }
  if (roleOf(membership.configuration, record.id) === 'learner') {
    return removal(membership, record, successor);
  }
  if (roleOf(membership.configuration, successor.id) === 'learner' && !caughtUp(successor.id)) {
    return { type: 'wait', member: successor };
  }
  return promotion(membership, successor, record);
}

/**
 * Next change that the leader makes by itself: a learner that has caught up gets its requested
 * role. Null: nothing to do. A change that `keepsMajority` denies does not block the others.
 */
export function planKept(
  membership: MembershipState,
  caughtUp: (id: NodeId) => boolean,
  keepsMajority: (change: ConfigurationChange) => boolean,
): ConfigurationChange | null {
  const { map, configuration } = membership;
  for (const record of map.members) {
    if (record.wants === undefined && record.replaces === undefined) continue;
    if (roleOf(configuration, record.id) === 'learner' && !caughtUp(record.id)) continue;
    if (awaitsPromotion(membership, record)) continue;
    const replaced = map.members.find(({ id }) => id === record.replaces) ?? null;
    const plan =
      record.wants === 'voter' ? promotion(membership, record, replaced) : exchange(map, record, replaced, []);
    if (plan.type === 'change' && keepsMajority(plan.change)) return plan.change;
  }
  return null;
}

/** True for a learner that is to replace a voter, and has not asked for a vote. Both stay. */
export function awaitsPromotion({ configuration }: MembershipState, { id, wants, replaces }: MemberRecord): boolean {
  if (replaces === undefined || wants !== undefined) return false;
  return roleOf(configuration, id) === 'learner' && roleOf(configuration, replaces) === 'voter';
}

/** Makes a member a voter, and removes the member that it replaces in the same change. */
function promotion({ map }: MembershipState, record: MemberRecord, replaced: MemberRecord | null): Plan {
  return exchange(map, record, replaced, [{ id: record.id, to: 'voter' }]);
}

function exchange(
  map: MemberMap,
  record: MemberRecord,
  replaced: MemberRecord | null,
  changes: readonly MemberChange[],
): Plan {
  const { wants: _, replaces: __, ...next } = record;
  const members = map.members.filter((one) => one !== replaced).map((one) => (one === record ? next : one));
  const goes = replaced === null ? [] : [replaced];
  return {
    type: 'change',
    member: next,
    change: {
      changes: [...changes, ...goes.map((one): MemberChange => ({ id: one.id, to: 'removed' }))],
      context: contextOf(map, members, goes, record.id),
    },
  };
}

function exchanged(map: MemberMap, before: MemberRecord, after: MemberRecord): MemberMap {
  return contextOf(
    map,
    map.members.map((one) => (one === before ? after : one)),
    [],
    null,
  );
}

/** Returns the next member map. `goes`: members whose keys must never return. */
export function contextOf(
  map: MemberMap,
  members: readonly MemberRecord[],
  goes: readonly MemberRecord[],
  /** Id of the member that took their place. */
  by: NodeId | null,
): MemberMap & { readonly clusterId: string | null } {
  const removed: RemovedMember[] = [
    ...map.removed,
    ...goes.map(({ id, name }) => ({ id, name, ...(by === null ? {} : { by }) })),
  ];
  const { clusterId, wantedVoters } = map;
  return {
    clusterId,
    members,
    removed: removed.slice(-MAX_REMOVED),
    ...(wantedVoters !== undefined && { wantedVoters }),
  };
}

function assertVotersLeft({ voters }: Configuration, goes: readonly MemberRecord[]): void {
  if (goes.length === 0 || voters.some((id) => !goes.some((one) => one.id === id))) return;
  throw new KvorumError(
    'ERR_LAST_VOTER',
    `${goes.map(({ name }) => name).join(', ')} is the last voter: it cannot be removed or demoted`,
  );
}

function unknownMember(member: string): KvorumError {
  return new KvorumError('ERR_NOT_FOUND', `there is no member ${JSON.stringify(member)}`);
}

export function wasRemoved({ name }: RemovedMember): KvorumError {
  return new KvorumError(
    'ERR_MEMBER_REMOVED',
    `this node was the member ${name} and was removed: its identity cannot come back, because it may have forgotten what it promised. ` +
      'To add it again, start it with an empty data directory and --join',
  );
}
