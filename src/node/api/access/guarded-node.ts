/**
 * A node whose calls are checked against the access policy and recorded in the audit log, for HTTP
 * and for remote callers. The table below has a row for each call: the types demand it.
 */
import { needKey, needName, needRange, needRole, NEEDS_OF_RENEWAL } from '../../../machine/access/needs.ts';
import { keyOfService, type Need, type Role } from '../../../machine/access/policy.ts';
import { bytesToKey, CELL_KEY, prefixEnd, textToKey } from '../../../kv/keys.ts';
import type { ByteKey } from '../../../kv/types.ts';
import { accessOf, type NodeAccess } from '../../../api/access.ts';
import { auditOf, type AuditTrail } from '../../../api/audit.ts';
import type { CallOptions } from '../../../api/calls.ts';
import type { Watch, WatchOptions } from '../../../api/coordination.ts';
import {
  buildGroups,
  GROUPS,
  makeCall,
  type AnyCall,
  type CallGroups,
  type DirectCall,
} from '../../../api/call-table.ts';
import type { Key, KvorumNode, ListOptions } from '../../../api/kvorum-node.ts';
import { currentCaller } from '../../platform/caller.ts';
import { decodeCursor } from '../cursor.ts';
import type { LazyWatch } from '../watch/long-batch.ts';
import { ACCESS_AUDIT, DIRECT_AUDIT, groupAudit } from './audit-rules.ts';
import { audited } from './audited-call.ts';
import { Permission } from './permission.ts';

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

function needsBy(rule: CheckedRule, args: readonly unknown[]): readonly Need[] {
  if (rule === 'any') return [];
  return typeof rule === 'string'
    ? needRole(rule)
    : (rule as (...given: readonly unknown[]) => readonly Need[])(...args);
}

/**
 * Returns the node itself if it has neither an access policy of its own, as an agent, nor an audit
 * log.
 */
export function guardNode<T extends KvorumNode>(node: T): T {
  const access = accessOf(node);
  const audit = auditOf(node);
  if (access === null && audit === null) return node;
  const groups = buildGroups(GROUPS, (group, method, { kind }) => {
    const rule = (GROUP_RULES[group] as Readonly<Record<string, CallRule>>)[method]!;
    const call = guarded(access, rule, (...args) => makeCall(node, group, method, args), kind === 'streams');
    return audited(audit, `${group}.${method}`, groupAudit(group, method), call);
  });
  const target = node as unknown as Readonly<Record<string, AnyCall>>;
  const direct = (Object.keys(DIRECT_RULES) as DirectCall[]).map((name): [string, AnyCall] => {
    const call = guarded(access, DIRECT_RULES[name], (...args) => target[name]!(...args), name === 'cluster');
    return [name, audited(audit, name, DIRECT_AUDIT[name], call)];
  });
  // The DHT has calls for the owner of the node only, which no caller reaches.
  return withCalls(node, {
    ...groups,
    ...Object.fromEntries(direct),
    ...(access !== null && { access: auditAccess(access, audit) }),
  });
}

function auditAccess(access: NodeAccess, audit: AuditTrail | null): NodeAccess {
  if (audit === null) return access;
  const calls = Object.entries(ACCESS_AUDIT).map(([name, rule]): [string, AnyCall] => [
    name,
    audited(audit, `access.${name}`, rule, access[name as keyof typeof ACCESS_AUDIT] as AnyCall),
  ]);
  return withCalls(access, Object.fromEntries(calls));
}

/** Returns `target` with other calls in place of some of its own. */
function withCalls<T extends object>(target: T, given: object): T {
  const calls = new Map<string | symbol, unknown>(Object.entries(given));
  return new Proxy(target, {
    get: (_, name) => {
      if (calls.has(name)) return calls.get(name);
      const value: unknown = Reflect.get(target, name, target);
      return typeof value === 'function' ? value.bind(target) : value;
    },
  });
}

/** `isSync`: the call returns its result or an iterator at once, not a promise. */
function guarded(access: NodeAccess | null, rule: CallRule, call: AnyCall, isSync: boolean): AnyCall {
  if (access === null || rule === 'open' || rule === 'command') return call;
  const isByNewest = typeof rule === 'object';
  const checkedRule = isByNewest ? rule.byNewest : rule;
  return (...args) => {
    const caller = currentCaller();
    if (caller === null) return call(...args);
    const permission = new Permission(access, caller, () => needsBy(checkedRule, args));
    if (isSync) {
      permission.check();
      return checked(call(...args), permission);
    }
    const admitted = isByNewest ? permission.admitByNewest(timeLimitOf(args)) : permission.admit();
    if (admitted === null) return checked(call(...args), permission);
    return admitted.then(() => checked(call(...args), permission));
  };
}

/** Options are the last argument of every call. */
function timeLimitOf(args: readonly unknown[]): CallOptions {
  const { timeoutMs, signal } = (args.at(-1) ?? {}) as CallOptions;
  return { timeoutMs, signal };
}

/** Checks again before a result is returned, and before each item of a stream. */
function checked(result: unknown, permission: Permission): unknown {
  if (result instanceof Promise) {
    return result.then((value: unknown) => {
      try {
        permission.checkResult();
      } catch (error) {
        // The caller never gets a refused snapshot, disk check or stream, so it cannot close it.
        (value as { close?: () => void } | null | undefined)?.close?.();
        throw error;
      }
      return checked(value, permission);
    });
  }
  if (typeof result !== 'object' || result === null || !(Symbol.asyncIterator in result)) return result;
  const stream = result as Watch;
  const { next, poll, pollLazily } = stream as Partial<LazyWatch>;
  const verify = <T>(item: T): T => {
    try {
      permission.check();
    } catch (error) {
      stream.close();
      throw error;
    }
    return item;
  };
  Object.assign(stream, { next: async () => verify(await next!.call(stream)) });
  const verifyAny = <T>(batch: T | null): T | null => (batch === null ? null : verify(batch));
  if (poll !== undefined) Object.assign(stream, { poll: () => verifyAny(poll.call(stream)) });
  if (pollLazily !== undefined) {
    Object.assign(stream, { pollLazily: (maxWeight: number) => verifyAny(pollLazily.call(stream, maxWeight)) });
  }
  return stream;
}
