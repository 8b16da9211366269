/** Transport that uses the HTTP API through `fetch`, or a function like it. */
import type { CallGroups } from '../../api/call-table.ts';
import {
  type AnswerOf,
  type ArgumentsOf,
  type Group,
  type RegularMethod,
  regularSpec,
} from '../../api/regular-calls.ts';
import { answerOf, type Query, queryOf, requestOf } from './http-call.ts';
import type {
  Attempt,
  ClientTransport,
  ClusterInfo,
  Condition,
  DeleteAnswer,
  DeleteRequest,
  GetAnswer,
  GetRequest,
  Key,
  ListAnswer,
  ListRequest,
  PutAnswer,
  PutRequest,
} from './api.ts';
import { base64url, checkedKey, tidyKey } from '../bytes.ts';
import { checkCursor, commonRange } from './list-range.ts';
import { HttpLink } from './http-link.ts';
import type { HttpLinkOptions, HttpRequest } from './http-link.ts';
import { OccasionalRequests } from './occasional-requests.ts';
import { KvorumError } from '../../errors.ts';
import { ShardRequests } from '../shards/shard-requests.ts';
import {
  array,
  boolean,
  boundsJson,
  bytesOf,
  entryOfJson,
  entryOrNull,
  listed,
  number,
  object,
  prevOf,
  spanJson,
  string,
  stringOrNull,
} from './wire-json.ts';
import type { Json } from './wire-json.ts';

const ENTRY_TYPE = 'application/vnd.kvorum.entry+json';

export class FetchTransport implements ClientTransport {
  readonly #link: HttpLink;
  #requests: OccasionalRequests | undefined;
  readonly txn = this.#occasional('txn');
  readonly deleteRange = this.#occasional('deleteRange');
  readonly compact = this.#occasional('compact');
  readonly watch = this.#occasional('watch');
  readonly leaseGet = this.#occasional('leaseGet');
  readonly leaseList = this.#occasional('leaseList');
  readonly lockList = this.#occasional('lockList');
  readonly electionObserve = this.#occasional('electionObserve');
  readonly members = this.#occasional('members');
  readonly upgrade = this.#occasional('upgrade');
  readonly membersWatch = this.#occasional('membersWatch');
  readonly shardsCreate = this.#shards('shardsCreate');
  readonly shardsConfigure = this.#shards('shardsConfigure');
  readonly shardsDelete = this.#shards('shardsDelete');
  readonly shardsList = this.#shards('shardsList');
  readonly shardsGet = this.#shards('shardsGet');
  readonly shardsWatch = this.#shards('shardsWatch');
  readonly shardsJoin = this.#shards('shardsJoin');
  readonly shardsSync = this.#shards('shardsSync');
  readonly shardsLeave = this.#shards('shardsLeave');
  readonly shardsMove = this.#shards('shardsMove');

  /** `base`: see `baseUrlOf`. */
  constructor(base: string, options: HttpLinkOptions) {
    this.#link = new HttpLink(base, options);
  }

  get endpoint(): string {
    return this.#link.base;
  }

  get servedBy(): string | null {
    return this.#link.servedBy;
  }

  async call<G extends Group, M extends RegularMethod<G>>(
    group: G,
    method: M,
    args: ArgumentsOf<CallGroups[G][M]>,
    attempt: Attempt,
  ): Promise<AnswerOf<CallGroups[G][M]>> {
    const spec = regularSpec(group, method);
    const answer = await this.#link.call(requestOf(spec, args), attempt);
    return answerOf(spec.returns, answer) as AnswerOf<CallGroups[G][M]>;
  }

  async put({ key, value, contentType, lease, prev, condition }: PutRequest, attempt: Attempt): Promise<PutAnswer> {
    const path = keyPath(key, { lease, prev });
    const headers = { 'content-type': contentType, ...conditionHeaders(condition) };
    const answer = await this.#link.call({ method: 'PUT', path, headers, body: value }, attempt).catch(withRawEntry);
    return { revision: number(answer, 'revision'), created: boolean(answer, 'created'), ...prevOf(answer) };
  }

  async get({ key, revision, consistency, isAuthor }: GetRequest, attempt: Attempt): Promise<GetAnswer> {
    if (isAuthor) {
      const answer = await this.#link.call({ method: 'GET', path: keyPath(key, { versions: true }) }, attempt);
      return { entry: null, author: stringOrNull(object(array(answer, 'versions')[0], 'a version'), 'modifiedBy') };
    }
    const request: HttpRequest = {
      method: 'GET',
      path: keyPath(key, { revision, consistency }),
      headers: { accept: ENTRY_TYPE },
    };
    try {
      return { entry: entryOfJson(await this.#link.call(request, attempt)) };
    } catch (error) {
      if (KvorumError.is(error, 'ERR_KEY_NOT_FOUND')) return { entry: null };
      throw error;
    }
  }

  async delete({ key, prev, condition }: DeleteRequest, attempt: Attempt): Promise<DeleteAnswer> {
    const path = keyPath(key, { prev });
    const headers = conditionHeaders(condition);
    const answer = await this.#link.call({ method: 'DELETE', path, headers }, attempt).catch(withRawEntry);
    return { revision: number(answer, 'revision'), deleted: number(answer, 'deleted'), ...prevOf(answer) };
  }

  async list(request: ListRequest, attempt: Attempt): Promise<ListAnswer> {
    checkCursor(request);
    const { prefix, start, end, ...options } = request;
    const isCut = Boolean(start?.length) || Boolean(end?.length);
    const span = prefix === undefined ? boundsJson(start, end) : spanJson(isCut ? commonRange(request) : { prefix });
    const answer = await this.#get(`/v1/kv${queryOf({ ...span, ...options })}`, attempt);
    return {
      revision: number(answer, 'revision'),
      entries: array(answer, 'entries').map(listed),
      count: number(answer, 'count'),
      nextCursor: stringOrNull(answer, 'nextCursor'),
    };
  }

  async cluster(attempt: Attempt): Promise<ClusterInfo> {
    const answer = await this.#get('/v1/cluster', attempt);
    array(answer, 'members');
    string(answer, 'clusterId');
    return answer as unknown as ClusterInfo;
  }

  /** `fetch` owns the connections. */
  async close(): Promise<void> {}

  /** Returns a call of shard spaces. */
  #shards<N extends keyof ShardRequests>(name: N): ShardRequests[N] {
    return (async (...args: readonly unknown[]) => {
      return (new ShardRequests(this.#link)[name] as (...given: readonly unknown[]) => unknown)(...args);
    }) as ShardRequests[N];
  }

  #occasional<N extends keyof OccasionalRequests>(name: N): OccasionalRequests[N] {
    return (async (...args: readonly unknown[]) => {
      this.#requests ??= new OccasionalRequests(this.#link);
      return (this.#requests[name] as (...given: readonly unknown[]) => unknown)(...args);
    }) as OccasionalRequests[N];
  }

  #get(path: string, attempt: Attempt): Promise<Json> {
    return this.#link.call({ method: 'GET', path }, attempt);
  }
}

// --- requests -----------------------------------------------------------------

/**
 * Path of a key that no URL parser or proxy changes. A key that one could change (`.` and `..`, a
 * leading slash, `//`), or that is not UTF-8, is sent as base64url.
 */
function keyPath(key: Key, query: Query): string {
  const tidy = tidyKey(checkedKey(key));
  if (typeof tidy === 'string' && !/^\/|\/\/|(?:^|\/)\.{1,2}(?:\/|$)/u.test(tidy)) {
    return `/v1/kv/${tidy.split('/').map(encodeURIComponent).join('/')}${queryOf(query)}`;
  }
  return `/v1/kv/${base64url(bytesOf(tidy))}${queryOf({ keyEncoding: 'base64url', ...query })}`;
}

function conditionHeaders(condition: Condition | undefined): Readonly<Record<string, string>> {
  if (condition === undefined) return {};
  if (condition.type === 'absent') return { 'if-none-match': '*' };
  return { 'if-match': condition.type === 'exists' ? '*' : `"${condition.revision}"` };
}

// --- answers -----------------------------------------------------------------

/** Throws the error of a write. A failed condition has the present entry, which is decoded. */
function withRawEntry(error: KvorumError): never {
  const { code, message, outcome, details } = error;
  if (!details?.['current']) throw error;
  throw new KvorumError(code, message, { outcome, details: { ...details, current: entryOrNull(details['current']) } });
}
