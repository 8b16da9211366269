/** Calls of the HTTP API that change several keys, open a stream or inspect the cluster. */
import { regularSpec } from '../../api/regular-calls.ts';
import { byteKeyOf, byteKeyOfText, bytesOfBase64 } from '../bytes.ts';
import { checkType } from '../calls/run-options.ts';
import type {
  Attempt,
  DeleteAnswer,
  ElectionInfo,
  KeySpan,
  LeaseInfo,
  LockInfo,
  MemberInfo,
  RawBatch,
  Stream,
  TxnAnswer,
  TxnRequest,
  UpgradeAnswer,
  WatchEvent,
  WatchRequest,
} from './api.ts';
import { answerOf, queryOf, segment } from './http-call.ts';
import { openStream, type HttpLink } from './http-link.ts';
import type { ServerSentEvent } from './event-stream.ts';
import { txnAnswerStep, txnJson } from './txn-wire.ts';
import {
  array,
  boolean,
  boundsJson,
  entryOfJson,
  jsonOf,
  keyJson,
  malformed,
  number,
  object,
  prevOf,
  spanJson,
  string,
  type Json,
} from './wire-json.ts';

export class StoreAndClusterRequests {
  protected readonly link: HttpLink;

  constructor(link: HttpLink) {
    this.link = link;
  }

  async txn(request: TxnRequest, attempt: Attempt): Promise<TxnAnswer> {
    const answer = await this.link.post('/v1/txn', txnJson(request), attempt);
    return {
      revision: number(answer, 'revision'),
      succeeded: boolean(answer, 'succeeded'),
      responses: array(answer, 'responses').map(txnAnswerStep),
      ...(answer['isLocal'] === true && { isLocal: true }),
    };
  }

  async deleteRange(span: KeySpan, attempt: Attempt): Promise<DeleteAnswer> {
    if ('prefix' in span) {
      const path = `/v1/kv${queryOf(span.prefix.length === 0 ? { all: true } : spanJson(span))}`;
      const answer = await this.link.call({ method: 'DELETE', path }, attempt);
      return { revision: number(answer, 'revision'), deleted: number(answer, 'deleted') };
    }
    // The HTTP call for deletion takes a prefix only.
    const { revision, responses } = await this.txn({ if: [], then: [{ delete: span }], else: [] }, attempt);
    const [first] = responses;
    if (first === undefined || !('delete' in first)) throw malformed('a deletion without its answer');
    return { revision, deleted: first.delete.deleted };
  }

  async compact(revision: number, attempt: Attempt): Promise<{ readonly compactedRevision: number }> {
    const answer = await this.link.post('/v1/compact', { revision }, attempt);
    return { compactedRevision: number(answer, 'compactedRevision') };
  }

  async watch(request: WatchRequest, attempt: Attempt): Promise<Stream<RawBatch>> {
    const { span, from, after, prev, filter, folders, idleMs } = request;
    const keys =
      'key' in span ? keyJson('key', span.key) : 'prefix' in span ? spanJson(span) : boundsJson(span.start, span.end);
    const query = { ...keys, from, prev: prev || undefined, filter };
    const parse = ({ event, data, id }: ServerSentEvent): RawBatch => {
      const json = jsonOf(data);
      const position = id === '' ? null : id;
      return event === 'progress'
        ? { revision: number(json, 'revision'), events: [], position }
        : batchOfJson(json, position);
    };
    const headers = {
      ...(after !== null && { 'last-event-id': after }),
      ...(folders !== undefined && { 'kvorum-folders': folders }),
    };
    return await openStream(this.link, `/v1/watch${queryOf(query)}`, idleMs, attempt, parse, headers);
  }

  async leaseGet(id: string, attempt: Attempt): Promise<LeaseInfo> {
    return leaseInfo(await this.link.get(leasePath(id), attempt));
  }

  async leaseList(after: string | null, attempt: Attempt): Promise<readonly LeaseInfo[]> {
    const answer = await this.link.get(`/v1/leases${queryOf({ after })}`, attempt);
    return array(answer, 'leases').map((lease) => leaseInfo(object(lease, 'a lease')));
  }

  async lockList(
    { prefix, after }: { readonly prefix: string; readonly after: string | null },
    attempt: Attempt,
  ): Promise<readonly LockInfo[]> {
    checkType('prefix', prefix, 'string');
    const query = queryOf({ prefix: prefix || undefined, after });
    const answer = await this.link.get(`/v1/locks${query}`, attempt);
    return array(answer, 'locks').map((lock) => lockInfo(object(lock, 'a lock')));
  }

  async electionObserve(
    { name, idleMs }: { readonly name: string; readonly idleMs: number },
    attempt: Attempt,
  ): Promise<Stream<ElectionInfo>> {
    return await openStream(this.link, `${electionPath(name)}/observe`, idleMs, attempt, ({ data }) =>
      electionInfo(jsonOf(data)),
    );
  }

  async members(attempt: Attempt): Promise<readonly MemberInfo[]> {
    return memberList(await this.link.get('/v1/cluster/members', attempt));
  }

  async upgrade(attempt: Attempt): Promise<UpgradeAnswer> {
    const answer = await this.link.post('/v1/cluster/upgrade', {}, attempt);
    return { featureLevel: number(answer, 'featureLevel'), changed: boolean(answer, 'changed') };
  }

  async membersWatch(
    { idleMs }: { readonly idleMs: number },
    attempt: Attempt,
  ): Promise<Stream<readonly MemberInfo[]>> {
    return await openStream(this.link, '/v1/cluster/watch', idleMs, attempt, ({ data }) => memberList(jsonOf(data)));
  }
}

const leasePath = (id: string): string => `/v1/leases/${segment(id)}`;
const electionPath = (name: string): string => `/v1/elections/${segment(name)}`;

function batchOfJson(json: Json, position: string | null): RawBatch {
  return { revision: number(json, 'revision'), events: array(json, 'events').map(eventOfJson), position };
}

function eventOfJson(value: unknown): WatchEvent {
  const json = object(value, 'an event');
  const type = json['type'];
  if (type !== 'put' && type !== 'delete') throw malformed('an event is neither put nor delete');
  if (type === 'put') return { type, entry: entryOfJson(json), ...prevOf(json) };
  // A deletion has a key and a revision. The other fields are those of an absent key.
  return { type, entry: entryOfJson({ ...json, value: '', createRevision: 0, version: 0 }), ...prevOf(json) };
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
