/**
 * The permission that each call of a node needs. `GuardedNode` applies these rules. The tables have
 * a row for each call: the types demand it.
 */
import { needKey, needName, needRange, needRole, NEEDS_OF_RENEWAL } from '../../../machine/access/needs.ts';
import { keyOfService, type Need, type Role } from '../../../machine/access/policy.ts';
import { bytesToKey, CELL_KEY, prefixEnd, textToKey } from '../../../kv/keys.ts';
import type { ByteKey } from '../../../kv/types.ts';
import type { WatchOptions } from '../../../api/coordination.ts';
import type { CallGroups, DirectCall } from '../../../api/call-table.ts';
import type { Key, ListOptions } from '../../../api/kvorum-node.ts';
import { decodeCursor } from '../cursor.ts';

/** Every principal, a role, or the needs that follow from the arguments. */
type CheckedRule = 'any' | Role | ((...args: never[]) => readonly Need[]);

/**
 * `open`: never checked, because every answer has it, even a refusal. `command`: checked when the
 * command of the call is proposed, by its content. `byNewest`: checked against the newest policy,
 * because the call creates a credential or has an effect that no replica checks again.
 */
export type CallRule = 'open' | 'command' | CheckedRule | { readonly byNewest: CheckedRule };

const readName = (name: string): readonly Need[] => [needName('read', name)];
const writeName = (name: string): readonly Need[] => [needName('write', name)];
const readKey = (key: Key): readonly Need[] => [needKey('read', byteKey(key))];

const SERVICE_SPACE = 'service/';

/** A copy needs the permission of its original: the providers of a service that of its registry. */
export const DHT_NEEDS = {
  get: readName,
  put: writeName,
  providers: (name: string): readonly Need[] => {
    if (typeof name !== 'string' || !name.startsWith(SERVICE_SPACE)) return [];
    const start = keyOfService(name.slice(SERVICE_SPACE.length));
    return [needRange('read', start, prefixEnd(start))];
  },
};

export const DIRECT_RULES: { readonly [K in DirectCall]: CallRule } = {
  put: 'command',
  // Every service must be able to verify which cell it calls.
  get: (key: Key) => (byteKey(key) === CELL_KEY ? [] : readKey(key)),
  delete: 'command',
  deleteRange: 'command',
  list: needsOfList,
  txn: 'command',
  // Without writes it is a read, which `EtcdApi` checks.
  nestedTxn: 'command',
  leaseGrantAs: 'command',
  leaseKeys: 'any',
  // Hashes of two revisions would let a caller guess a value.
  hashHistory: 'admin',
  watch: needsOfWatch,
  compact: 'command',
  snapshot: 'admin',
  confirmBackup: 'admin',
  findings: 'monitor',
  checkDisk: 'monitor',
  cluster: 'any',
  head: 'open',
  transferLeadership: { byNewest: 'operate' },
};

export const GROUP_RULES: { readonly [G in keyof CallGroups]: { readonly [M in keyof CallGroups[G]]: CallRule } } = {
  leases: { grant: 'command', renew: () => NEEDS_OF_RENEWAL, revoke: 'command', get: 'any', list: 'monitor' },
  locks: {
    acquire: 'command',
    renew: writeName,
    release: 'command',
    get: readName,
    list: needsOfNames,
    break: 'command',
    breakHolder: 'command',
  },
  elections: { campaign: 'command', proclaim: 'command', resign: 'command', get: readName, observe: readName },
  barriers: { enter: 'command', get: readName },
  counters: { add: 'command', get: readName, delete: 'command' },
  members: {
    add: { byNewest: 'admin' },
    promote: { byNewest: 'operate' },
    demote: { byNewest: 'operate' },
    replace: { byNewest: 'admin' },
    remove: { byNewest: 'operate' },
    // Tokens for other roles deliver the secret.
    createToken: { byNewest: ({ role }: { role?: string } = {}) => needRole(role === 'agent' ? 'operate' : 'admin') },
    list: 'any',
    watch: 'any',
    upgrade: { byNewest: 'operate' },
  },
  dht: { ...DHT_NEEDS, lookup: 'any' },
  shards: {
    create: 'command',
    configure: 'command',
    delete: 'command',
    list: 'monitor',
    get: readName,
    watch: readName,
    join: 'command',
    sync: writeName,
    leave: 'command',
    move: 'command',
  },
  inspect: {
    stats: 'monitor',
    events: 'monitor',
    versions: readKey,
    revisionAt: 'any',
    usage: ({ prefix = '' }: { prefix?: Key } = {}) => [rangeOf(prefix, undefined, undefined)],
    locks: needsOfNames,
    leases: 'monitor',
    counters: needsOfNames,
    shardLoads: readName,
    shardHistory: readName,
  },
};

function byteKey(key: Key): ByteKey {
  return typeof key === 'string' ? textToKey(key) : bytesToKey(key);
}

function needsOfList({ prefix, start, end, cursor }: ListOptions = {}): readonly Need[] {
  if (cursor !== undefined) {
    const range = decodeCursor(cursor);
    return [needRange('read', range.start, range.end)];
  }
  return [rangeOf(prefix, start, end)];
}

function needsOfWatch({ key, prefix, start, end }: WatchOptions = {}): readonly Need[] {
  return key === undefined ? [rangeOf(prefix, start, end ?? undefined)] : readKey(key);
}

function rangeOf(prefix: Key | undefined, start: Key | undefined, end: Key | undefined): Need {
  if (prefix !== undefined) {
    const first = byteKey(prefix);
    return needRange('read', first, prefixEnd(first));
  }
  // An empty end is the same as none.
  return needRange('read', start === undefined ? '' : byteKey(start), end === undefined ? null : byteKey(end) || null);
}

/** Names below a prefix, without values. */
function needsOfNames({ prefix = '' }: { prefix?: string } = {}): readonly Need[] {
  return prefix === '' ? needRole('monitor') : [rangeOf(prefix, undefined, undefined)];
}

export function needsBy(rule: CheckedRule, args: readonly unknown[]): readonly Need[] {
  if (rule === 'any') return [];
  return typeof rule === 'string'
    ? needRole(rule)
    : (rule as (...given: readonly unknown[]) => readonly Need[])(...args);
}
