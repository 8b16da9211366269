/** Reads the state of a cluster from the data directory of a stopped member, for a recovery. */
import { KvorumError } from '../../errors.ts';
import { decodeCommand } from '../../machine/command.ts';
import { parseMembers } from '../../machine/members.ts';
import { decodeMeta, metaKey } from '../../machine/meta.ts';
import type { MemberRecord } from '../../machine/types.ts';
import { EMPTY_CONFIGURATION, isVoter } from '../../raft/configuration.ts';
import type { ReplicaStore, Store } from '../../storage/types.ts';
import { loadMemberId } from '../identity/identity.ts';
import { loadMachine } from '../replica/load-machine.ts';
import { loadMark, type Mark } from '../replica/repair/state-trust.ts';
import { describeDamage } from '../replica/repair/verified-snapshot.ts';
import { ANY_ADDRESS } from './restore.ts';

export interface Survivor {
  readonly clusterId: string;
  readonly name: string;
  readonly id: string;
  /** The cluster has removed this member, or has begun to. */
  readonly isRemoved: boolean;
  /** Of the last log entry. The member with the largest term, then index, has the most writes. */
  readonly term: number;
  readonly index: number;
  /** Time of the last command in the log, in milliseconds since the epoch; 0 if there is none. */
  readonly time: number;
  readonly address: string;
  /** The address is '' for a voter whose removal has begun. */
  readonly otherVoters: readonly MemberRecord[];
  /** Null if the member has trusted its state. */
  readonly mark: Mark | null;
}

/** Log bytes that are read at once. */
const READ_BYTES = 1024 * 1024;
/** Entries that are searched for the last command at once. */
const SEARCHED = 100;

/** Rejects with ERR_CONFIG if the directory is not that of a member, or with ERR_CORRUPT. */
export async function inspectMember(store: Store, path: string): Promise<Survivor> {
  const id = loadMemberId(store);
  const { log } = store;
  const configuration = log.configurations.at(-1)?.configuration ?? EMPTY_CONFIGURATION;
  const { clusterId, members, removed } = parseMembers(configuration.context);
  // A member whose removal has begun is in the list of removed members, and still votes.
  const known: readonly MemberRecord[] = [
    ...members,
    ...removed.map((member) => ({ id: member.id, name: member.name, peerId: '', address: '' })),
  ];
  const own = known.find((member) => member.id === id);
  if (clusterId === null || own === undefined) {
    throw new KvorumError('ERR_CONFIG', `${path} has no data of a cluster: it is not the directory of a member`);
  }
  const index = log.lastIndex();
  return {
    clusterId,
    name: own.name,
    id: own.id,
    isRemoved: !members.includes(own),
    term: log.term(index) ?? 0,
    index,
    time: lastTime(store),
    address: own.address === '' ? ANY_ADDRESS : own.address,
    otherVoters: known.filter((member) => member !== own && isVoter(configuration, member.id)),
    mark: loadMark(store.node),
  };
}

/** Loads the state. Returns its first damage, or that of its mark; null without any. */
export async function findDamage(store: Store, { mark }: Survivor): Promise<string | null> {
  try {
    await loadMachine(store);
    return mark?.kind === 'damaged' ? mark.reason : null;
  } catch (error) {
    if (KvorumError.is(error, 'ERR_CORRUPT')) return describeDamage(error);
    throw error;
  }
}

function lastTime({ log, state }: ReplicaStore): number {
  const first = log.firstIndex();
  for (let to = log.lastIndex() + 1; to > first; to -= SEARCHED) {
    let time = 0;
    for (let from = Math.max(first, to - SEARCHED); from < to;) {
      const entries = log.entries(from, to, READ_BYTES);
      for (const { kind, data } of entries) if (kind === 'command') time = Math.max(time, decodeCommand(data).time);
      from += entries.length;
    }
    if (time > 0) return time;
  }
  try {
    const meta = state.get(metaKey());
    return meta === undefined ? 0 : decodeMeta(meta).time;
  } catch (error) {
    // `findDamage` reports it.
    if (KvorumError.is(error, 'ERR_CORRUPT')) return 0;
    throw error;
  }
}
