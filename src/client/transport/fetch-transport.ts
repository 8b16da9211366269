/**
 * Transport that uses the HTTP API through `fetch`, or a function like it. This class has the calls
 * for one key, and its base classes have the others.
 */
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
import { checkRelease } from './node-answer.ts';
import { HttpLink, type HttpLinkOptions, type HttpRequest } from './http-link.ts';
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

const ENTRY_TYPE = 'application/vnd.kvorum.entry+json';

export class FetchTransport extends ShardRequests implements ClientTransport {
  /** `base`: see `baseUrlOf`. */
  constructor(base: string, options: HttpLinkOptions) {
    super(new HttpLink(base, options));
  }

  get endpoint(): string {
    return this.link.base;
  }

  get servedBy(): string | null {
    return this.link.servedBy;
  }

  async call<G extends Group, M extends RegularMethod<G>>(
    group: G,
    method: M,
    args: ArgumentsOf<CallGroups[G][M]>,
    attempt: Attempt,
  ): Promise<AnswerOf<CallGroups[G][M]>> {
    const spec = regularSpec(group, method);
    const answer = await this.link.call(requestOf(spec, args), attempt);
    return answerOf(spec.returns, answer) as AnswerOf<CallGroups[G][M]>;
  }

  async put({ key, value, contentType, lease, prev, condition }: PutRequest, attempt: Attempt): Promise<PutAnswer> {
    const path = keyPath(key, { lease, prev });
    const headers = { 'content-type': contentType, ...conditionHeaders(condition) };
    const answer = await this.link.call({ method: 'PUT', path, headers, body: value }, attempt).catch(withRawEntry);
    return { revision: number(answer, 'revision'), created: boolean(answer, 'created'), ...prevOf(answer) };
  }

  async get({ key, revision, consistency, isAuthor }: GetRequest, attempt: Attempt): Promise<GetAnswer> {
    if (isAuthor) {
      const answer = await this.link.get(keyPath(key, { versions: true }), attempt);
      return { entry: null, author: stringOrNull(object(array(answer, 'versions')[0], 'a version'), 'modifiedBy') };
    }
    const request: HttpRequest = {
      method: 'GET',
      path: keyPath(key, { revision, consistency }),
      headers: { accept: ENTRY_TYPE },
    };
    try {
      return { entry: entryOfJson(await this.link.call(request, attempt)) };
    } catch (error) {
      if (KvorumError.is(error, 'ERR_KEY_NOT_FOUND')) return { entry: null };
      throw error;
    }
  }

  async delete({ key, prev, condition }: DeleteRequest, attempt: Attempt): Promise<DeleteAnswer> {
    const path = keyPath(key, { prev });
    const headers = conditionHeaders(condition);
    const answer = await this.link.call({ method: 'DELETE', path, headers }, attempt).catch(withRawEntry);
    return { revision: number(answer, 'revision'), deleted: number(answer, 'deleted'), ...prevOf(answer) };
  }

  async list(request: ListRequest, attempt: Attempt): Promise<ListAnswer> {
    checkCursor(request);
    const { prefix, start, end, ...options } = request;
    const isCut = Boolean(start?.length) || Boolean(end?.length);
    const span = prefix === undefined ? boundsJson(start, end) : spanJson(isCut ? commonRange(request) : { prefix });
    const answer = await this.link.get(`/v1/kv${queryOf({ ...span, ...options })}`, attempt);
    return {
      revision: number(answer, 'revision'),
      entries: array(answer, 'entries').map(listed),
      count: number(answer, 'count'),
      nextCursor: stringOrNull(answer, 'nextCursor'),
      ...(answer['isLocal'] === true && { isLocal: true }),
    };
  }

  async cluster(attempt: Attempt): Promise<ClusterInfo> {
    const answer = await this.link.get('/v1/cluster', attempt);
    array(answer, 'members');
    string(answer, 'clusterId');
    const cluster = answer as unknown as ClusterInfo;
    checkRelease(cluster, this.endpoint);
    return cluster;
  }

  /** `fetch` owns the connections. */
  async close(): Promise<void> {}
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
