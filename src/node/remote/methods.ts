/**
 * Methods for remote callers, but for those with single keys (session.ts): decodes the arguments,
 * makes the call, encodes the answer. Most follow from the call table.
 */
import type { KeyEntry, KvEntry } from '../../kv/types.ts';
import type { ClusterInfo, KvorumNode, ListAnswer } from '../../api/kvorum-node.ts';
import { withClock } from '../../api/access.ts';
import { CALLS, makeCall, nameOfCall } from '../../api/call-table.ts';
import type { Call, CallGroups, CallSpec, DirectCalls } from '../../api/call-table.ts';
import type { NestedTxnAnswer } from '../../api/etcd-calls.ts';
import { encodeResult } from '../../machine/result.ts';
import { invalid } from '../../errors.ts';
import * as args from './arguments.ts';
import { encodeEntry } from './entries.ts';
import { METHOD } from './protocol.ts';
import { encodeShardMap } from './shard-updates.ts';

/** Calls of a node that remote callers can make. */
export type RemoteTarget = Pick<KvorumNode, keyof DirectCalls | keyof CallGroups | 'head'> & {
  /** `agents`: ids of the only agents to list. */
  cluster(agents?: readonly string[]): ClusterInfo;
};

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
  // The answer travels as the result of a command, whose encoding is flat.
  nestedTxn: (answer: NestedTxnAnswer) => encodeResult({ ok: true, type: 'nestedTxn', ...answer }),
};

function methodOf({ group, method, spec }: Call): Method {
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
      return makeCall(node, group, method, [...positional, given]);
    },
  };
}

/** Decodes the option `agents` of a request for the cluster. */
function wantedAgents(given: unknown): string[] | undefined {
  const ids = (given as { readonly agents?: unknown } | null | undefined)?.agents;
  if (ids === undefined) return undefined;
  if (!Array.isArray(ids)) throw invalid('agents must be a list of ids');
  return [...new Set(ids.map((id) => args.text(id, 'the id of an agent')))];
}

function clusterOf(node: RemoteTarget, given: unknown): ClusterInfo {
  const info = node.cluster(wantedAgents(given));
  return (given as { readonly wantsClock?: unknown } | null | undefined)?.wantsClock === true
    ? withClock(node, info)
    : info;
}

export const METHODS: ReadonlyMap<number, Method> = new Map<number, Method>([
  [METHOD.list, quick(async (node, a) => encodeList(await node.list(options(a[2], OPTIONS.list))))],
  [METHOD.cluster, quick((node, a) => Promise.resolve(clusterOf(node, a[2])))],
  ...CALLS.filter(({ spec }) => !spec.isByHand).map((call): [number, Method] => [call.spec.number, methodOf(call)]),
]);

/** Names for spans. */
export const METHOD_NAMES: ReadonlyMap<number, string> = new Map([
  ...Object.entries(METHOD).map(([name, number]): [number, string] => [number, name]),
  ...CALLS.map((call): [number, string] => [call.spec.number, nameOfCall(call)]),
]);

/** Encodes entries as arrays, because there may be a thousand. */
function encodeList({ revision, entries, count, nextCursor, folders, isLocal }: ListAnswer): unknown[] {
  const list = [revision, count, nextCursor, entries.map(encodeListed)];
  // A list with folders is never a local read.
  if (isLocal) return [...list, null, true];
  return folders === undefined ? list : [...list, folders.map(({ prefix, count: keys }) => [prefix, keys])];
}

function encodeListed(entry: KvEntry | KeyEntry): unknown[] {
  if ('value' in entry) return encodeEntry(entry);
  const { key, createRevision, modRevision, version, lease: held, size } = entry;
  const listed = [key, createRevision, modRevision, version, held];
  return size === undefined ? listed : [...listed, size];
}
