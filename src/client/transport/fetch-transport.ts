/** Transport that uses the HTTP API through `fetch`, in any runtime that has it. */
import type { CallGroups } from '../../api/call-table.ts';
import {
  type AnswerOf,
  type ArgumentsOf,
  type Group,
  type RegularMethod,
  regularSpec,
} from '../../api/regular-calls.ts';
import { answerOf, type Query, queryOf, requestOf, segment } from './http-call.ts';
import type {
  Attempt,
  ClientTransport,
  ClusterInfo,
  Condition,
  DeleteAnswer,
  DeleteRequest,
  ElectionInfo,
  GetAnswer,
  GetRequest,
  Key,
  KeySpan,
  LeaseInfo,
  ListAnswer,
  ListRequest,
  LockInfo,
  MemberInfo,
  PutAnswer,
  PutRequest,
  RawBatch,
  Stream,
  TxnAnswer,
  TxnRequest,
  UpgradeAnswer,
  WatchRequest,
} from './api.ts';
import { base64url, byteKeyOf, byteKeyOfText, bytesOfBase64, checkedKey, tidyKey } from '../bytes.ts';
import { HttpLink } from './http-link.ts';
import type { HttpLinkOptions, HttpRequest } from './http-link.ts';
import { KvorumError } from '../../errors.ts';
import type { ShardRequests } from '../shards/shard-requests.ts';
import {
  array,
  batchOfJson,
  boolean,
  bytesOf,
  entryOfJson,
  jsonOf,
  keyJson,
  listed,
  malformed,
  number,
  object,
  prevOf,
  spanJson,
  string,
  stringOrNull,
  txnAnswerStep,
  txnJson,
} from './wire-json.ts';
import type { Json } from './wire-json.ts';

const ENTRY_TYPE = 'application/vnd.kvorum.entry+json';

export class FetchTransport implements ClientTransport {
  readonly #link: HttpLink;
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
    const answer = await this.#link.call(
      {
        method: 'PUT',
        path: keyPath(key, { lease, prev }),
        headers: { 'content-type': contentType, ...conditionHeaders(condition) },
        body: value,
      },
      attempt,
    );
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
    return deleteAnswer(
      await this.#link.call(
        { method: 'DELETE', path: keyPath(key, { prev }), headers: conditionHeaders(condition) },
        attempt,
      ),
    );
  }

  async deleteRange(span: KeySpan, attempt: Attempt): Promise<DeleteAnswer> {
    if ('prefix' in span) {
      const query = span.prefix.length === 0 ? { all: true } : spanJson(span);
      return deleteAnswer(await this.#delete(`/v1/kv${queryOf(query)}`, attempt));
    }
    // The HTTP call for deletion takes a prefix only.
    const { revision, responses } = await this.txn({ if: [], then: [{ delete: span }], else: [] }, attempt);
    const [first] = responses;
    if (first === undefined || !('delete' in first)) throw malformed('a deletion without its answer');
    return { revision, deleted: first.delete.deleted };
  }

  async list(request: ListRequest, attempt: Attempt): Promise<ListAnswer> {
    const { prefix, start, end, ...options } = request;
    const span = prefix === undefined ? boundsJson(start, end) : spanJson({ prefix });
    const answer = await this.#get(`/v1/kv${queryOf({ ...span, ...options })}`, attempt);
    return {
      revision: number(answer, 'revision'),
      entries: array(answer, 'entries').map(listed),
      count: number(answer, 'count'),
      nextCursor: stringOrNull(answer, 'nextCursor'),
    };
  }

  async txn(request: TxnRequest, attempt: Attempt): Promise<TxnAnswer> {
    const answer = await this.#post('/v1/txn', txnJson(request), attempt);
    return {
      revision: number(answer, 'revision'),
      succeeded: boolean(answer, 'succeeded'),
      responses: array(answer, 'responses').map(txnAnswerStep),
    };
  }

  async compact(revision: number, attempt: Attempt): Promise<{ readonly compactedRevision: number }> {
    const answer = await this.#post('/v1/compact', { revision }, attempt);
    return { compactedRevision: number(answer, 'compactedRevision') };
  }

  watch(request: WatchRequest, attempt: Attempt): Promise<Stream<RawBatch>> {
    const { span, from, after, prev, filter, idleMs } = request;
    const keys =
      'key' in span ? keyJson('key', span.key) : 'prefix' in span ? spanJson(span) : boundsJson(span.start, span.end);
    const query = { ...keys, from, prev: prev || undefined, filter };
    return this.#link.stream(`/v1/watch${queryOf(query)}`, after, idleMs, attempt, ({ event, data, id }) => {
      const json = jsonOf(data);
      const position = id === '' ? null : id;
      return event === 'progress'
        ? { revision: number(json, 'revision'), events: [], position }
        : batchOfJson(json, position);
    });
  }

  async leaseGet(id: string, attempt: Attempt): Promise<LeaseInfo> {
    return leaseInfo(await this.#get(leasePath(id), attempt));
  }

  async leaseList(after: string | null, attempt: Attempt): Promise<readonly LeaseInfo[]> {
    const answer = await this.#get(`/v1/leases${queryOf({ after })}`, attempt);
    return array(answer, 'leases').map((lease) => leaseInfo(object(lease, 'a lease')));
  }

  async lockList(
    { prefix, after }: { readonly prefix: string; readonly after: string | null },
    attempt: Attempt,
  ): Promise<readonly LockInfo[]> {
    const query = queryOf({ prefix: prefix || undefined, after });
    const answer = await this.#get(`/v1/locks${query}`, attempt);
    return array(answer, 'locks').map((lock) => lockInfo(object(lock, 'a lock')));
  }

  electionObserve(
    { name, idleMs }: { readonly name: string; readonly idleMs: number },
    attempt: Attempt,
  ): Promise<Stream<ElectionInfo>> {
    return this.#link.stream(`${electionPath(name)}/observe`, null, idleMs, attempt, ({ data }) =>
      electionInfo(jsonOf(data)),
    );
  }

  async cluster(attempt: Attempt): Promise<ClusterInfo> {
    const answer = await this.#get('/v1/cluster', attempt);
    array(answer, 'members');
    string(answer, 'clusterId');
    return answer as unknown as ClusterInfo;
  }

  async members(attempt: Attempt): Promise<readonly MemberInfo[]> {
    return memberList(await this.#get('/v1/cluster/members', attempt));
  }

  async upgrade(attempt: Attempt): Promise<UpgradeAnswer> {
    const answer = await this.#post('/v1/cluster/upgrade', {}, attempt);
    return { featureLevel: number(answer, 'featureLevel'), changed: boolean(answer, 'changed') };
  }

  membersWatch({ idleMs }: { readonly idleMs: number }, attempt: Attempt): Promise<Stream<readonly MemberInfo[]>> {
    return this.#link.stream('/v1/cluster/watch', null, idleMs, attempt, ({ data }) => memberList(jsonOf(data)));
  }

  /** `fetch` owns the connections. */
  async close(): Promise<void> {}

  /** Returns a call of shard spaces. Their code is loaded with the first of these calls. */
  #shards<N extends keyof ShardRequests>(name: N): ShardRequests[N] {
    return (async (...args: readonly unknown[]) => {
      const { ShardRequests } = await import('../shards/shard-requests.ts');
      return (new ShardRequests(this.#link)[name] as (...given: readonly unknown[]) => unknown)(...args);
    }) as ShardRequests[N];
  }

  #get(path: string, attempt: Attempt): Promise<Json> {
    return this.#link.call({ method: 'GET', path }, attempt);
  }

  #delete(path: string, attempt: Attempt): Promise<Json> {
    return this.#link.call({ method: 'DELETE', path }, attempt);
  }

  #post(path: string, json: Json, attempt: Attempt): Promise<Json> {
    return this.#link.call({ method: 'POST', path, json }, attempt);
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
    bytesOf(tidy); // Throws for text that has no UTF-8 form.
    return `/v1/kv/${tidy.split('/').map(encodeURIComponent).join('/')}${queryOf(query)}`;
  }
  return `/v1/kv/${base64url(bytesOf(tidy))}${queryOf({ keyEncoding: 'base64url', ...query })}`;
}

function boundsJson(start: Key | undefined, end: Key | null | undefined): Query {
  if (start === undefined && (end === undefined || end === null)) return {};
  return spanJson({ start: start ?? '', end: end ?? null });
}

const leasePath = (id: string): string => `/v1/leases/${segment(id)}`;
const electionPath = (name: string): string => `/v1/elections/${segment(name)}`;

function conditionHeaders(condition: Condition | undefined): Readonly<Record<string, string>> {
  if (condition === undefined) return {};
  if (condition.type === 'absent') return { 'if-none-match': '*' };
  return { 'if-match': condition.type === 'exists' ? '*' : `"${condition.revision}"` };
}

// --- answers -----------------------------------------------------------------

function deleteAnswer(answer: Json): DeleteAnswer {
  return { revision: number(answer, 'revision'), deleted: number(answer, 'deleted'), ...prevOf(answer) };
}

function leaseInfo(json: Json): LeaseInfo {
  return {
    id: string(json, 'id'),
    ttlMs: number(json, 'ttlMs'),
    remainingMs: number(json, 'remainingMs'),
    owner: json['owner'] ?? null,
    ...(json['principal'] !== undefined && { principal: string(json, 'principal') }),
    keys: array(json, 'keys').map((key) =>
      typeof key === 'string' ? byteKeyOfText(key) : byteKeyOf(bytesOfBase64(string(object(key, 'a key'), 'key'))),
    ),
    locks: array(json, 'locks') as readonly string[],
  };
}

function lockInfo(json: Json): LockInfo {
  return answerOf(regularSpec('locks', 'get').returns, json) as LockInfo;
}

function memberList(json: Json): readonly MemberInfo[] {
  return array(json, 'members').map((member) => {
    const fields = object(member, 'a member');
    for (const name of ['id', 'name', 'role', 'health']) string(fields, name);
    array(fields, 'addresses');
    return fields as unknown as MemberInfo;
  });
}

function electionInfo(json: Json): ElectionInfo {
  return answerOf(regularSpec('elections', 'get').returns, json) as ElectionInfo;
}
