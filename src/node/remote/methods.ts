/**
 * Methods for remote callers, but for those with single keys (session.ts): decodes the arguments,
 * makes the call, encodes the answer. Calls in groups follow from `GROUP_CALLS`.
 */
import type { KeyEntry, KvEntry } from '../../kv/types.ts';
import type { KvorumNode, ListAnswer } from '../../api/kvorum-node.ts';
import { callGroup, GROUP_CALLS, type CallSpec } from '../../api/group-calls.ts';
import { etcdCallsOf } from '../../api/etcd-calls.ts';
import { decodeNestedTxn } from '../../machine/nested/nested-txn-codec.ts';
import { encodeResult } from '../../machine/result.ts';
import * as args from './arguments.ts';
import { encodeEntry } from './entries.ts';
import { METHOD } from './protocol.ts';
import { encodeShardMap } from './shard-updates.ts';

/** Calls of a node that remote callers can make. */
export type RemoteTarget = Pick<
  KvorumNode,
  | 'put'
  | 'get'
  | 'delete'
  | 'deleteRange'
  | 'list'
  | 'txn'
  | 'watch'
  | 'compact'
  | 'leases'
  | 'locks'
  | 'elections'
  | 'barriers'
  | 'counters'
  | 'shards'
  | 'inspect'
  | 'members'
  | 'dht'
  | 'cluster'
  | 'transferLeadership'
  | 'head'
>;

const { OPTIONS, ARGUMENTS, options, number } = args;

export interface Method {
  readonly kind: 'quick' | 'waits' | 'streams';
  /**
   * `a` is the whole request; its arguments begin at `from`. `own`: options that the session adds.
   * A call that `waits` gets a `signal`, which aborts when nobody waits for the answer any more.
   * Throws ERR_INVALID_ARGUMENT. Returns a promise, and an iterator for a method that `streams`.
   */
  readonly call: (node: RemoteTarget, a: readonly unknown[], from: number, own?: object) => unknown;
  readonly encode?: (item: never) => unknown;
}

function quick(call: (node: RemoteTarget, a: readonly unknown[]) => Promise<unknown>): Method {
  return { kind: 'quick', call };
}

const ENCODERS: { readonly [K in NonNullable<CallSpec['answer']>]?: (answer: never) => unknown } = {
  shardMap: encodeShardMap,
};

function groupMethod(group: string, name: string, spec: CallSpec): Method {
  const { takes, options: kind, lifted } = spec;
  const encode = spec.answer === undefined ? undefined : ENCODERS[spec.answer];
  return {
    kind: spec.kind ?? 'quick',
    ...(encode !== undefined && { encode }),
    call: (node, a, from, own) => {
      const positional: unknown[] = [];
      let at = from;
      for (const argument of takes) {
        const { decode, width = 1 } = ARGUMENTS[argument];
        positional.push(decode(a, at));
        at += width;
      }
      const given: Record<string, unknown> = options(a[lifted === undefined ? at : at + 1], OPTIONS[kind]);
      if (lifted !== undefined) given[lifted] = args.text(a[at], lifted);
      if (kind === 'enter') number(given['parties'], 'parties');
      Object.assign(given, own);
      return callGroup(node, group, name, [...positional, given]);
    },
  };
}

export const METHODS: ReadonlyMap<number, Method> = new Map<number, Method>([
  [METHOD.deleteRange, quick((node, a) => node.deleteRange(args.span(a[2]), options(a[3], OPTIONS.mutation)))],
  [METHOD.list, quick(async (node, a) => encodeList(await node.list(options(a[2], OPTIONS.list))))],
  [METHOD.txn, quick((node, a) => node.txn(args.txnRequest(a[2]), options(a[3], OPTIONS.mutation)))],
  [METHOD.compact, quick((node, a) => node.compact(number(a[2], 'revision'), options(a[3], OPTIONS.mutation)))],
  [METHOD.nestedTxn, quick(nestedTxn)],
  [METHOD.leaseGrantAs, quick(leaseGrantAs)],
  [
    METHOD.leaseKeys,
    quick((node, a) => etcdCallsOf(node).leaseKeys(args.text(a[2], 'id'), options(a[3], OPTIONS.state))),
  ],
  [METHOD.hashHistory, quick((node, a) => etcdCallsOf(node).hashHistory(number(a[2], 'revision')))],
  [METHOD.cluster, quick((node) => Promise.resolve(node.cluster()))],
  [
    METHOD.transferLeadership,
    quick((node, a) =>
      node.transferLeadership(typeof a[2] === 'string' ? a[2] : undefined, options(a[3], OPTIONS.call)),
    ),
  ],
  ...Object.entries(GROUP_CALLS).flatMap(([group, calls]) =>
    Object.entries(calls as Readonly<Record<string, CallSpec>>).map(([name, spec]): [number, Method] => [
      spec.number,
      groupMethod(group, name, spec),
    ]),
  ),
]);

/** Names for spans. */
export const METHOD_NAMES: ReadonlyMap<number, string> = new Map([
  ...Object.entries(METHOD).map(([name, number]): [number, string] => [number, name]),
  ...Object.entries(GROUP_CALLS).flatMap(([group, calls]) =>
    Object.entries(calls as Readonly<Record<string, CallSpec>>).map(([name, { number }]): [number, string] => [
      number,
      `${group}.${name}`,
    ]),
  ),
]);

/** The answer travels as the result of a command, whose encoding is flat. */
async function nestedTxn(node: RemoteTarget, a: readonly unknown[]): Promise<Uint8Array> {
  const txn = decodeNestedTxn(a[2], 'ERR_INVALID_ARGUMENT');
  const answer = await etcdCallsOf(node).nestedTxn(txn, options(a[3], { ...OPTIONS.state, ...OPTIONS.mutation }));
  return encodeResult({ ok: true, type: 'nestedTxn', ...answer });
}

function leaseGrantAs(node: RemoteTarget, a: readonly unknown[]): Promise<unknown> {
  const request = { id: a[2] === null ? null : args.text(a[2], 'id'), ttlMs: number(a[3], 'ttlMs') };
  return etcdCallsOf(node).leaseGrantAs(request, options(a[4], OPTIONS.mutation));
}

/** Encodes entries as arrays, because there may be a thousand. */
function encodeList({ revision, entries, count, nextCursor, folders }: ListAnswer): unknown[] {
  const list = [revision, count, nextCursor, entries.map(encodeListed)];
  return folders === undefined ? list : [...list, folders.map(({ prefix, count: keys }) => [prefix, keys])];
}

function encodeListed(entry: KvEntry | KeyEntry): unknown[] {
  if ('value' in entry) return encodeEntry(entry);
  const { key, createRevision, modRevision, version, lease: held, size } = entry;
  const listed = [key, createRevision, modRevision, version, held];
  return size === undefined ? listed : [...listed, size];
}
