/**
 * A node at the other end of a connection, with the calls of a node in this process (`KvorumNode`).
 */
import { KvorumError } from '../../errors.ts';
import type { KeyEntry, KvEntry } from '../../kv/types.ts';
import type { Watch, WatchOptions } from '../../api/coordination.ts';
import type { NestedTxnAnswer } from '../../api/etcd-calls.ts';
import { addCalls, type AnyCall, type CallSpec, type TableCalls } from '../../api/call-table.ts';
import type {
  CallOptions,
  ClusterInfo,
  DeleteAnswer,
  DhtGetAnswer,
  DhtProvidersAnswer,
  DhtRecord,
  GetAnswer,
  Key,
  ListAnswer,
  ListOptions,
  PutAnswer,
  PutOptions,
  ReadOptions,
  Value,
  WriteOptions,
  Written,
} from '../../api/kvorum-node.ts';
import { decodeResult } from '../../machine/result.ts';
import { encodeArgument, encodeCondition, encodeOnce, encodeOptions } from './arguments.ts';
import { decodeEntry, decodePrev } from './entries.ts';
import { malformed, METHOD } from './protocol.ts';
import { LAZILY } from '../api/watch/long-batch.ts';
import { RemoteObservation, RemoteWatch } from './remote-streams.ts';
import type { Requester } from './requester.ts';
import { decodeShardMap, decodeShardUpdate } from './shard-updates.ts';

// oxlint-disable-next-line typescript/no-unsafe-declaration-merging -- added by the constructor
export interface RemoteNode extends TableCalls {}

// oxlint-disable-next-line typescript/no-unsafe-declaration-merging -- added by the constructor
export class RemoteNode {
  readonly #requester: Requester;

  constructor(requester: Requester) {
    this.#requester = requester;
    addCalls(this, (_group, _method, spec) => this.#callOf(spec));
  }

  /** Makes a call that belongs to a trace. `call` sends its request at once. */
  inTrace<T>(traceparent: string, call: () => Promise<T>): Promise<T> {
    this.#requester.traceparent = traceparent;
    try {
      return call();
    } finally {
      this.#requester.traceparent = null;
    }
  }

  #callOf({ number, takes, kind, answer, lifted }: CallSpec): AnyCall {
    const split = (args: readonly unknown[]): { fields: unknown[]; options: CallOptions | undefined } => {
      const fields: unknown[] = [];
      takes.forEach((argument, at) => fields.push(...encodeArgument(argument, args[at])));
      const options = args[takes.length] as (CallOptions & Readonly<Record<string, unknown>>) | undefined;
      if (lifted === undefined) return { fields, options };
      const others = { ...options, [lifted]: undefined };
      return { fields: [...fields, options?.[lifted]], options: others };
    };
    if (kind === 'streams') {
      return (...args) => {
        const { fields, options } = split(args);
        const observation = new RemoteObservation(
          this.#requester,
          answer === 'shardMap' ? decodeShardUpdate : undefined,
        );
        observation.begin(number, fields, encodeOptions(options), options?.signal);
        return observation;
      };
    }
    return async (...args) => {
      const { fields, options } = split(args);
      const given = await this.ask(number, fields, options);
      return answer === undefined ? given : DECODERS[answer](given);
    };
  }

  /**
   * An abort of `put`, `get` or `delete` ends the wait only: their answers come soon, so the node
   * is not told.
   */
  put(key: Key, value: Value, options: PutOptions = {}): Promise<PutAnswer> {
    const { timeoutMs = null, contentType = null, once, lease = null, condition, prev = null, signal } = options;
    const fault = faultOf(key, 'ERR_BAD_KEY') ?? faultOf(value);
    if (fault !== null) return Promise.reject(fault);
    const request = [0, METHOD.put, key, value, timeoutMs, contentType, encodeOnce(once), lease];
    if (condition !== undefined || prev !== null) request.push(encodeCondition(condition), prev);
    return this.#requester.longCall(request, putAnswer, signal);
  }

  get(key: Key, options: ReadOptions = {}): Promise<GetAnswer> {
    const { timeoutMs = null, revision = null, consistency = null, minRevision, signal } = options;
    const fault = faultOf(key, 'ERR_BAD_KEY');
    if (fault !== null) return Promise.reject(fault);
    const request = [0, METHOD.get, key, timeoutMs, revision, consistency];
    if (minRevision !== undefined) request.push(minRevision);
    return this.#requester.longCall(request, getAnswer, signal);
  }

  delete(key: Key, options: WriteOptions = {}): Promise<DeleteAnswer> {
    const { timeoutMs = null, once, condition, prev = null, signal } = options;
    const fault = faultOf(key, 'ERR_BAD_KEY');
    if (fault !== null) return Promise.reject(fault);
    const request = [0, METHOD.delete, key, timeoutMs, encodeOnce(once), encodeCondition(condition), prev];
    return this.#requester.longCall(request, deleteAnswer, signal);
  }

  list(options?: ListOptions): Promise<ListAnswer> {
    const request = [0, METHOD.list, encodeOptions(options)];
    return this.#requester.longCall(request, listAnswer, options?.signal);
  }

  async watch(options: WatchOptions = {}): Promise<Watch> {
    const fields = encodeOptions(LAZILY in options ? { ...options, lazily: true } : options);
    return new RemoteWatch(this.#requester).open(fields, options.signal);
  }

  /** State of the cluster when the node answered. `agents`: ids of the only agents to list. */
  clusterInfo(
    options?: CallOptions & { readonly agents?: readonly string[]; readonly wantsClock?: true },
  ): Promise<ClusterInfo> {
    return this.ask<ClusterInfo>(METHOD.cluster, [], options);
  }

  /** Calls any method whose answer is one value. */
  async ask<T>(method: number, positional: readonly unknown[], options?: CallOptions): Promise<T> {
    for (const argument of positional) {
      const fault = faultOf(argument);
      if (fault !== null) throw fault;
    }
    const request = [0, method, ...positional, encodeOptions(options)];
    return (await this.#requester.longCall(request, singleAnswer, options?.signal)) as T;
  }
}

/** Unpacked values are views of the frame that they came in. */
function copied(record: DhtRecord): DhtRecord {
  return { ...record, value: new Uint8Array(record.value) };
}

const DECODERS: Readonly<Record<NonNullable<CallSpec['answer']>, (answer: unknown) => unknown>> = {
  shardMap: decodeShardMap,
  nestedTxn: (given): NestedTxnAnswer => {
    const result = decodeResult(given as Uint8Array);
    if (!('type' in result) || result.type !== 'nestedTxn') throw malformed('answer');
    const { revision, succeeded, responses, replayed } = result;
    return { revision, succeeded, responses, ...(replayed && { replayed }) };
  },
  dhtRecord: (given) => {
    const answer = given as DhtGetAnswer;
    return { ...answer, record: answer.record === null ? null : copied(answer.record) };
  },
  dhtRecords: (given) => {
    const answer = given as DhtProvidersAnswer;
    return { ...answer, records: answer.records.map(copied) };
  },
};

/** Text with a lone surrogate has no UTF-8 form, and would arrive as other text. */
function faultOf(given: unknown, code: 'ERR_BAD_KEY' | 'ERR_INVALID_ARGUMENT' = 'ERR_INVALID_ARGUMENT') {
  if (typeof given !== 'string' || given.isWellFormed()) return null;
  return new KvorumError(code, 'the text has a lone surrogate, which UTF-8 cannot write');
}

function singleAnswer(answer: readonly unknown[]): unknown {
  return answer[2];
}

function putAnswer([, , revision, created, replayed, prev]: readonly unknown[], frameBytes: number): PutAnswer {
  if (typeof revision !== 'number') throw malformed('answer');
  const answer = { revision, created: created === true };
  return completed(answer, replayed, decodePrev(prev, frameBytes));
}

function deleteAnswer([, , revision, deleted, replayed, prev]: readonly unknown[], frameBytes: number): DeleteAnswer {
  if (typeof revision !== 'number' || typeof deleted !== 'number') throw malformed('answer');
  return completed({ revision, deleted }, replayed, decodePrev(prev, frameBytes));
}

function completed<T extends Written>(
  answer: T,
  replayed: unknown,
  prev: KvEntry | null | undefined,
): T & { replayed?: true; prev?: KvEntry | null } {
  if (replayed !== true && prev === undefined) return answer;
  return { ...answer, ...(replayed === true && { replayed: true }), ...(prev !== undefined && { prev }) };
}

function getAnswer([, , revision, entry]: readonly unknown[], frameBytes: number): GetAnswer {
  if (typeof revision !== 'number') throw malformed('answer');
  return { revision, entry: entry === undefined || entry === null ? null : decodeEntry(entry, frameBytes) };
}

function listAnswer(answer: readonly unknown[], frameBytes: number): ListAnswer {
  const list = answer[2];
  if (!Array.isArray(list) || !Array.isArray(list[3])) throw malformed('answer');
  const [revision, count, nextCursor, entries, folders] = list as [number, number, string | null, unknown[], unknown];
  const page = { revision, count, nextCursor, entries: entries.map((entry) => decodeListed(entry, frameBytes)) };
  if (list[5] === true) return { ...page, isLocal: true };
  if (!Array.isArray(folders)) return page;
  return { ...page, folders: (folders as [string, number][]).map(([prefix, keys]) => ({ prefix, count: keys })) };
}

function decodeListed(fields: unknown, frameBytes: number): KvEntry | KeyEntry {
  if (!Array.isArray(fields)) throw malformed('entry');
  if (fields.length > 6) return decodeEntry(fields, frameBytes);
  const [key, createRevision, modRevision, version, lease, size] = fields as [
    string,
    number,
    number,
    number,
    string | null,
    number?,
  ];
  const entry = { key, createRevision, modRevision, version, lease };
  return size === undefined ? entry : { ...entry, size };
}
