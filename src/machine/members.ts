/**
 * Member map: the context of a configuration, with the members and the ids of removed members.
 * JSON:
 *
 * ```
 * {
 *   clusterId,
 *   members: [{id, name, peerId, address, wants?, replaces?, removeAtMs?, lapses?}],
 *   removed?: [{id, name, by?}],
 *   wantedVoters?,
 *   reason?
 * }
 * ```
 */
import { KvorumError } from '../errors.ts';
import type { MemberRecord, RemovedMember } from './types.ts';

export interface MemberMap {
  /** Null in a configuration without a context. */
  readonly clusterId: string | null;
  readonly members: readonly MemberRecord[];
  /** Ids that must not return, oldest first. */
  readonly removed: readonly RemovedMember[];
  /** The option `voters`, as all members have last agreed on it. */
  readonly wantedVoters?: number;
  /** Why the leader has made this configuration by itself. */
  readonly reason?: string;
}

/** Member map of the applied configuration. */
export interface AppliedMemberMap extends MemberMap {
  /** Members whose removal has begun. They vote until the joint configuration is left. */
  readonly leaving: readonly RemovedMember[];
}

/** Throws ERR_INVARIANT for a context of another shape; ignores unknown fields. */
export function parseMembers(context: unknown): MemberMap {
  if (context === undefined || context === null) return { clusterId: null, members: [], removed: [] };
  if (!isObject(context)) throw malformed('it is not an object');
  const { clusterId, members, removed = [], wantedVoters, reason } = context;
  if (typeof clusterId !== 'string') throw malformed('it has no cluster id');
  if (!Array.isArray(members)) throw malformed('it has no members');
  if (!Array.isArray(removed)) throw malformed('its removed members are not a list');
  return {
    clusterId,
    members: members.map(parseMember),
    removed: removed.map(parseRemoved),
    ...(typeof wantedVoters === 'number' && { wantedVoters }),
    ...(typeof reason === 'string' && { reason }),
  };
}

function parseMember(value: unknown): MemberRecord {
  if (!isObject(value)) throw malformed('a member is not an object');
  const { id, name, peerId, address, wants, replaces, removeAtMs, lapses } = value;
  if (typeof id !== 'string' || typeof name !== 'string') throw malformed('a member has no id or no name');
  if (typeof peerId !== 'string' || typeof address !== 'string')
    throw malformed('a member has no peer id or no address');
  return {
    id,
    name,
    peerId,
    address,
    ...(wants === 'voter' ? { wants } : {}),
    ...(typeof replaces === 'string' ? { replaces } : {}),
    ...(typeof removeAtMs === 'number' ? { removeAtMs } : {}),
    ...(typeof lapses === 'number' ? { lapses } : {}),
  };
}

function parseRemoved(value: unknown): RemovedMember {
  if (!isObject(value)) throw malformed('a removed member is not an object');
  const { id, name, by } = value;
  if (typeof id !== 'string' || typeof name !== 'string') throw malformed('a removed member has no id or no name');
  return { id, name, ...(typeof by === 'string' ? { by } : {}) };
}

function isObject(value: unknown): value is Record<string, unknown> {
  return typeof value === 'object' && value !== null;
}

function malformed(why: string): KvorumError {
  return new KvorumError('ERR_INVARIANT', `The context of a configuration is malformed: ${why}`);
}
