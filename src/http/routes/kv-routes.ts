/** Routes of keys and values: /v1/kv. */
import {
  DEFAULT_PAGE,
  DEFAULT_TIMEOUT_MS,
  MAX_CONTENT_TYPE_LENGTH,
  MAX_PAGE,
  MAX_TTL_MS,
  MIN_TTL_MS,
} from '../../api/limits.ts';
import { withErrorOutcome } from '../../base/retry.ts';
import { KvorumError } from '../../errors.ts';
import { weightOfEntries } from '../../base/outflow.ts';
import type { KvEntry } from '../../kv/types.ts';
import type {
  DeleteAnswer,
  Folder,
  GetAnswer,
  Key,
  KeyVersions,
  ListAnswer,
  ListOptions,
  PutAnswer,
  PutOptions,
  ReadOptions,
  WriteOptions,
} from '../../api/kvorum-node.ts';
import { isId } from '../request/body.ts';
import { callOptions, LOCAL_READ_HEADERS, mutationOptions, withMinRevision, type Open } from '../request/call.ts';
import { conditionOf, etagOf, hasRepresentation, satisfiesMatch } from '../request/conditions.ts';
import { asBuffer, DEFAULT_CONTENT_TYPE, entriesJson, entryJson, keyJson } from '../request/entry-json.ts';
import type { RequestContext } from '../request/request-context.ts';
import { keyOfOption } from '../request/key-path.ts';
import { ONCE_ANSWER_HEADERS, ONCE_ERRORS, ONCE_HEADERS, onceOf, REPLAYED } from '../request/idempotency.ts';
import { CONSISTENCY, duration, flag, integer, invalidOption, oneOf, text, TIMEOUT } from '../request/query.ts';
import type { QueryOf } from '../request/query.ts';
import type { AnswerContent } from '../request/route-rules.ts';
import type { AnswerDoc, Route } from '../request/route.ts';
import type { ServerContext } from '../server-context.ts';

export const ENTRY_TYPE = 'application/vnd.kvorum.entry+json';

const JSON_TYPE = 'application/json';

const keyEncoding = oneOf('Encoding of the key (and of prefix, start, end, delimiter)', ['utf8', 'base64url']);
const revision = integer('Read as of this revision', 1, Number.MAX_SAFE_INTEGER);
const prev = flag('Return the previous entry, null for none');

const GET_QUERY = {
  consistency: CONSISTENCY,
  revision,
  versions: flag(
    'List the kept versions of the key, even of a deleted one, instead of reading its value. To read a ' +
      'version, pass the larger of its modRevision and compactedRevision as revision',
  ),
  limit: integer('With versions: maximum number of versions', 1, MAX_PAGE, { default: DEFAULT_PAGE }),
  keyEncoding,
  timeout: TIMEOUT,
};
const PUT_QUERY = {
  prev,
  lease: text('Id of a lease: the key is deleted when it ends'),
  ttl: duration(
    'The key is deleted after this time, or up to an eighth later, unless it is put again: 1s to 24h. A later ' +
      'put without ttl keeps it for good. The puts of a caller share leases, but with an Idempotency-Key ' +
      'each put has a lease of its own, unless the cluster has 50,000. Not together with lease or Kvorum-Session',
    MIN_TTL_MS,
    MAX_TTL_MS,
  ),
  keyEncoding,
  timeout: TIMEOUT,
};
const DELETE_QUERY = { prev, keyEncoding, timeout: TIMEOUT };
const DELETE_RANGE_QUERY = {
  prefix: text(
    'Delete all keys with this prefix. An empty prefix is refused, so that an empty variable deletes nothing',
  ),
  all: flag('Delete all keys, except for reserved ones; instead of prefix'),
  keyEncoding,
  timeout: TIMEOUT,
};
const LIST_QUERY = {
  prefix: text('Only keys with this prefix'),
  start: text('Start of the range, inclusive'),
  end: text('End of the range, exclusive'),
  limit: integer('Maximum number of entries per page; a page with large values has fewer', 1, MAX_PAGE, {
    default: DEFAULT_PAGE,
  }),
  cursor: text(
    'nextCursor of the previous page; the list stays at the revision of its first page. Refused if it ' +
      'reaches outside of prefix, start or end. Not together with revision',
  ),
  keysOnly: flag('Leave out values and content types, and give the size of each value'),
  countOnly: flag('Leave out all entries'),
  delimiter: text(
    'Group keys that have this text behind the prefix in folders, which limit and cursor count too. Not ' +
      'together with revision',
  ),
  revision,
  consistency: CONSISTENCY,
  keyEncoding,
  timeout: TIMEOUT,
};

// --- GET, HEAD -----------------------------------------------------------------------------------

function getKey(context: RequestContext): void {
  const query = context.query(GET_QUERY);
  const key = context.key(query.keyEncoding);
  if (query.versions === true) {
    listVersions(context, key, query);
    return;
  }
  if (query.limit !== undefined) throw invalidOption('limit', 'needs "versions=true"');
  const options: Open<ReadOptions> = {
    timeoutMs: query.timeout ?? DEFAULT_TIMEOUT_MS,
    signal: context.signal,
  };
  if (query.consistency !== undefined) options.consistency = query.consistency;
  if (query.revision !== undefined) options.revision = query.revision;
  context.settle(context.server.node.get(key, withMinRevision(context, options)), answerGet);
}

function listVersions(context: RequestContext, key: Key, query: QueryOf<typeof GET_QUERY>): void {
  const { consistency: asked, limit, timeout } = query;
  if (query.revision !== undefined) throw invalidOption('revision', 'cannot be combined with "versions"');
  const options = { ...callOptions(context, timeout), consistency: asked, limit };
  context.settle(context.server.node.inspect.versions(key, options), (self, answer) => {
    const { revision: at, compactedRevision, versions, more } = answer;
    self.reply.sendJson(
      200,
      JSON.stringify({ revision: at, compactedRevision, versions: versions.map(versionJson), more }),
      at,
    );
  });
}

function versionJson(entry: KeyVersions['versions'][number]): object {
  const { modRevision, createRevision, version, size, lease, modifiedMs, modifiedBy } = entry;
  if (version === 0) return { type: 'delete', modRevision, modifiedMs, modifiedBy };
  return { type: 'put', modRevision, createRevision, version, size, lease, modifiedMs, modifiedBy };
}

function answerGet(context: RequestContext, { entry, revision: storeRevision }: GetAnswer): void {
  const { headers } = context.request;
  const match = headers['if-match'];
  if (match !== undefined && !satisfiesMatch(match, entry?.modRevision ?? null)) {
    throw new KvorumError('ERR_CAS_FAILED', 'If-Match does not hold', { details: { current: entry } });
  }
  if (entry === null) throw new KvorumError('ERR_KEY_NOT_FOUND', 'there is no such key');
  const { accept } = headers;
  const asEntry = accept !== undefined && accept.toLowerCase().includes(ENTRY_TYPE);
  const tag = etagOf(entry.modRevision, asEntry ? 'entry' : 'value');
  const noneMatch = headers['if-none-match'];
  if (noneMatch !== undefined && hasRepresentation(noneMatch, tag)) {
    context.reply.sendNothing(304, entryHeaders(entry, ['ETag', tag]), storeRevision);
    return;
  }
  const type = asEntry ? ENTRY_TYPE : headerSafe(entry.contentType);
  const answerHeaders = entryHeaders(entry, ['Content-Type', type, 'ETag', tag]);
  if (asEntry) context.reply.send(200, answerHeaders, storeRevision, Buffer.from(entryJson(entry), 'utf8'));
  else context.reply.sendValue(answerHeaders, storeRevision, asBuffer(entry.value));
}

/**
 * Appends the headers of an entry. Values are untrusted: browsers must neither guess their type nor
 * run them as pages of this origin.
 */
function entryHeaders(entry: KvEntry, headers: string[]): string[] {
  headers.push(
    'X-Create-Revision',
    String(entry.createRevision),
    'X-Version',
    String(entry.version),
    'Vary',
    'Accept',
    'X-Content-Type-Options',
    'nosniff',
    'Content-Security-Policy',
    'sandbox',
  );
  return headers;
}

/** Returns the content type if a header can carry it. Embedded programs may have put any text. */
function headerSafe(contentType: string | null): string {
  return contentType !== null && /^[\t\x20-\x7e\x80-\xff]+$/u.test(contentType) ? contentType : DEFAULT_CONTENT_TYPE;
}

// --- PUT, DELETE ---------------------------------------------------------------------------------

function putKey(context: RequestContext): void {
  const query = context.query(PUT_QUERY);
  const key = context.key(query.keyEncoding);
  const { headers } = context.request;
  const options: Open<PutOptions> = {
    timeoutMs: query.timeout ?? DEFAULT_TIMEOUT_MS,
    signal: context.signal,
  };
  const contentType = headers['content-type'];
  if (contentType !== undefined && contentType !== '') {
    if (contentType.length > MAX_CONTENT_TYPE_LENGTH) {
      throw new KvorumError(
        'ERR_INVALID_ARGUMENT',
        `Content-Type is longer than ${MAX_CONTENT_TYPE_LENGTH} characters`,
      );
    }
    options.contentType = contentType;
  }
  if (query.lease !== undefined) {
    if (!isId(query.lease)) {
      throw new KvorumError('ERR_INVALID_ARGUMENT', 'option "lease" must be a lease id', {
        details: { option: 'lease' },
      });
    }
    options.lease = query.lease;
  }
  if (query.prev === true) options.prev = true;
  const once = onceOf(context.request);
  if (once !== undefined) options.once = once;
  const condition = conditionOf(headers);
  if (condition !== undefined) options.condition = condition;
  const { node } = context.server;
  const { ttl } = query;
  if (ttl === undefined) {
    context.body.read((self, body) => self.settle(node.put(key, body, options), answerPut));
    return;
  }
  if (options.lease !== undefined) throw invalidOption('ttl', 'cannot be combined with "lease"');
  if (once !== undefined && !('key' in once)) {
    throw invalidOption('ttl', 'cannot be combined with Kvorum-Session: grant a lease, and put the key with it');
  }
  context.body.read((self, body) => self.settle(putFor(context.server, ttl, key, body, options), answerPut));
}

/** Puts a key that is deleted after its TTL, unless it is put again. */
async function putFor(
  { node, ttlLeases }: ServerContext,
  ttlMs: number,
  key: Key,
  body: Uint8Array,
  options: PutOptions,
): Promise<PutAnswer> {
  const { once, timeoutMs = DEFAULT_TIMEOUT_MS } = options;
  if (typeof once !== 'object' || !('key' in once)) {
    return await ttlLeases.use(ttlMs, timeoutMs, (lease, leftMs) =>
      node.put(key, body, { ...options, lease, timeoutMs: leftMs }),
    );
  }
  // A retry of the put must use the same lease, so the grant has a derived idempotency key.
  const granted = node.leases.grant({ ttlMs, forKey: true, timeoutMs, once: { key: `${once.key}:lease` } });
  // If it fails, the key was not put.
  const { id } = await withErrorOutcome('none', granted);
  return await node.put(key, body, { ...options, lease: id });
}

function answerPut(context: RequestContext, answer: PutAnswer): void {
  const { revision: written, created, prev: before } = answer;
  const headers = ['Content-Type', JSON_TYPE, 'ETag', etagOf(written)];
  if (answer.replayed === true) headers.push(...REPLAYED);
  if (before === undefined) {
    context.reply.send(200, headers, written, `{"revision":${written},"created":${created}}`);
    return;
  }
  const json = `{"revision":${written},"created":${created},"prev":${before === null ? 'null' : entryJson(before)}}`;
  context.reply.send(200, headers, written, Buffer.from(json, 'utf8'));
}

function deleteKey(context: RequestContext): void {
  const query = context.query(DELETE_QUERY);
  const key = context.key(query.keyEncoding);
  const options: Open<WriteOptions> = {
    timeoutMs: query.timeout ?? DEFAULT_TIMEOUT_MS,
    signal: context.signal,
  };
  if (query.prev === true) options.prev = true;
  const once = onceOf(context.request);
  if (once !== undefined) options.once = once;
  const condition = conditionOf(context.request.headers);
  if (condition !== undefined) options.condition = condition;
  context.settle(context.server.node.delete(key, options), answerDelete);
}

function deleteRange(context: RequestContext): void {
  const query = context.query(DELETE_RANGE_QUERY);
  const { prefix = '', all = false } = query;
  if (conditionOf(context.request.headers) !== undefined) {
    throw new KvorumError('ERR_INVALID_ARGUMENT', 'a range cannot be deleted under a condition');
  }
  if (prefix === '' && !all) throw invalidOption('prefix', 'is missing or empty; to delete all keys, use all=true');
  if (prefix !== '' && all) throw invalidOption('all', 'cannot be combined with "prefix"');
  const range = { prefix: keyOfOption(prefix, query.keyEncoding) };
  context.settle(context.server.node.deleteRange(range, mutationOptions(context, query.timeout)), answerDelete);
}

function answerDelete(context: RequestContext, answer: DeleteAnswer): void {
  const { revision: written, deleted, prev: before } = answer;
  const previous = before === undefined ? '' : `,"prev":${before === null ? 'null' : entryJson(before)}`;
  context.reply.sendWritten(200, `{"revision":${written},"deleted":${deleted}${previous}}`, answer);
}

// --- list ----------------------------------------------------------------------------------------

function listKeys(context: RequestContext): void {
  const query = context.query(LIST_QUERY);
  const options: Open<ListOptions> = {
    timeoutMs: query.timeout ?? DEFAULT_TIMEOUT_MS,
    signal: context.signal,
  };
  if (query.cursor !== undefined && query.revision !== undefined) {
    throw invalidOption('revision', 'cannot be combined with "cursor", which has its own');
  }
  // Empty means absent, so that scripts can use prefix=$PREFIX.
  const key = (name: 'prefix' | 'start' | 'end'): Key | undefined =>
    query[name] === undefined || query[name] === '' ? undefined : keyOfOption(query[name], query.keyEncoding);
  const [prefix, start, end] = [key('prefix'), key('start'), key('end')];
  if (prefix !== undefined && (start !== undefined || end !== undefined)) {
    throw invalidOption('prefix', 'cannot be combined with "start" or "end"');
  }
  if (prefix !== undefined) options.prefix = prefix;
  if (start !== undefined) options.start = start;
  if (end !== undefined) options.end = end;
  if (query.cursor !== undefined && query.cursor !== '') options.cursor = query.cursor;
  if (query.delimiter !== undefined && query.delimiter !== '') {
    options.delimiter = keyOfOption(query.delimiter, query.keyEncoding);
  }
  if (query.keysOnly === true) {
    options.keysOnly = true;
    options.sizes = true;
  }
  if (query.countOnly === true) options.countOnly = true;
  if (query.revision !== undefined) options.revision = query.revision;
  if (query.consistency !== undefined) options.consistency = query.consistency;
  if (query.limit !== undefined) options.limit = query.limit;
  context.settle(context.server.node.list(withMinRevision(context, options)), answerList);
}

function answerList(context: RequestContext, answer: ListAnswer): void {
  context.reply.sendEntries(listJson(answer), weightOfEntries(answer.entries), { revision: answer.revision });
}

function* listJson({ revision: at, entries, count, nextCursor, folders, isLocal }: ListAnswer): Iterable<string> {
  yield `{"revision":${at},${isLocal ? '"isLocal":true,' : ''}"entries":[`;
  yield* entriesJson(entries);
  const grouped = folders === undefined ? '' : `,"folders":[${folders.map(folderJson).join(',')}]`;
  yield `],"count":${count},"nextCursor":${JSON.stringify(nextCursor)}${grouped}}`;
}

function folderJson({ prefix, count }: Folder): string {
  return `{${keyJson(prefix, 'prefix')},"count":${count}}`;
}

// --- routes --------------------------------------------------------------------------------------

const READ_HEADERS = {
  'If-None-Match': 'ETag of the representation that the client has: 304 if it is still current',
  'If-Match': 'ETag, or *: 412 if the key has another ETag',
  ...LOCAL_READ_HEADERS,
};

const WRITE_HEADERS = {
  'If-Match': 'Write only if the key has this ETag ("7"), or exists (*)',
  'If-None-Match': 'Write only if the key does not exist (*)',
  ...ONCE_HEADERS,
};

const ENTRY_ANSWER_HEADERS = {
  ETag: 'modRevision in quotes; of the entry as JSON, followed by -entry',
  'X-Create-Revision': 'createRevision',
  'X-Version': 'version',
};

const AS_ENTRY: AnswerContent = { type: ENTRY_TYPE, onRequest: 'the entry as JSON instead of the bare value' };
const VALUE: readonly AnswerContent[] = [
  { type: '*/*' },
  { ...AS_ENTRY, schema: 'Entry' },
  { type: JSON_TYPE, schema: 'KeyVersions' },
];
const GONE: AnswerDoc = {
  description: 'Deleted',
  content: [{ type: JSON_TYPE, schema: 'DeleteAnswer' }],
  headers: ONCE_ANSWER_HEADERS,
};
const NOT_MODIFIED: AnswerDoc = { description: 'The client has this version', headers: ENTRY_ANSWER_HEADERS };

const getRow: Route = {
  operationId: 'getKey',
  method: 'GET',
  path: '/v1/kv/{key}',
  tag: 'keys',
  summary: 'Read a value',
  description:
    'The value, byte for byte, under the Content-Type of its put. Linearizable unless asked otherwise; any node answers. ' +
    '`Range` is ignored. The answer has `X-Content-Type-Options: nosniff` and `Content-Security-Policy: ' +
    'sandbox`, so that a browser never runs stored content.',
  query: GET_QUERY,
  headers: READ_HEADERS,
  answers: {
    200: { description: 'The value', content: VALUE, headers: ENTRY_ANSWER_HEADERS },
    304: NOT_MODIFIED,
  },
  errors: [
    'ERR_BAD_KEY',
    'ERR_KEY_NOT_FOUND',
    'ERR_FUTURE_REVISION',
    'ERR_COMPACTED',
    'ERR_CAS_FAILED',
    'ERR_TOO_LARGE',
  ],
  open: false,
  always: false,
  mutating: false,
  cache: 'revalidate',
  handle: getKey,
};

export const KV_ROUTES: readonly Route[] = [
  getRow,
  {
    ...getRow,
    operationId: 'headKey',
    method: 'HEAD',
    summary: 'Read the headers of a value',
    description: 'The headers of the GET.',
    answers: {
      200: { description: 'The key exists', content: [{ type: '*/*' }, AS_ENTRY], headers: ENTRY_ANSWER_HEADERS },
      304: NOT_MODIFIED,
    },
  },
  {
    operationId: 'putKey',
    method: 'PUT',
    path: '/v1/kv/{key}',
    tag: 'keys',
    summary: 'Write a value',
    description:
      'The body is the value, byte for byte. Its Content-Type is stored with the value, and returned with it. ' +
      'An empty body is an empty value. ' +
      'The type may have 256 characters, and is application/octet-stream by default. A Content-Encoding would ' +
      'be lost, so it gets 415; a Content-Range gets 400.',
    query: PUT_QUERY,
    headers: WRITE_HEADERS,
    body: { type: '*/*', description: 'The value', maxBytes: ({ maxValueBytes }) => maxValueBytes },
    answers: {
      200: {
        description: 'Written to the disks of a majority',
        content: [{ type: JSON_TYPE, schema: 'PutAnswer' }],
        headers: { ETag: 'The new modRevision in quotes', ...ONCE_ANSWER_HEADERS },
      },
    },
    errors: [
      'ERR_BAD_KEY',
      'ERR_REQUEST_TIMEOUT',
      'ERR_LEASE_NOT_FOUND',
      'ERR_CAS_FAILED',
      'ERR_TOO_LARGE',
      'ERR_UNSUPPORTED_MEDIA_TYPE',
      'ERR_QUOTA',
      ...ONCE_ERRORS,
    ],
    open: false,
    always: false,
    mutating: true,
    handle: putKey,
  },
  {
    operationId: 'deleteKey',
    method: 'DELETE',
    path: '/v1/kv/{key}',
    tag: 'keys',
    summary: 'Delete a key',
    description: 'It is not an error if the key does not exist: deleted is 0, and the revision stays the same.',
    query: DELETE_QUERY,
    headers: WRITE_HEADERS,
    answers: { 200: GONE },
    errors: ['ERR_BAD_KEY', 'ERR_CAS_FAILED', 'ERR_TOO_LARGE', ...ONCE_ERRORS],
    open: false,
    always: false,
    mutating: true,
    handle: deleteKey,
  },
  {
    operationId: 'listKeys',
    method: 'GET',
    path: '/v1/kv',
    tag: 'keys',
    summary: 'List keys',
    description:
      'Entries in the order of their keys, as unsigned bytes. A cursor goes on at the revision of the first page. ' +
      'With delimiter, keys behind it are only counted, by folder, and each page shows the present state. ' +
      'Counts come from the index, so a folder of a million keys opens as fast as a small one.',
    query: LIST_QUERY,
    headers: LOCAL_READ_HEADERS,
    answers: { 200: { description: 'A page', content: [{ type: JSON_TYPE, schema: 'ListAnswer' }] } },
    errors: ['ERR_BAD_KEY', 'ERR_FUTURE_REVISION', 'ERR_COMPACTED', 'ERR_TOO_LARGE'],
    open: false,
    always: false,
    mutating: false,
    handle: listKeys,
  },
  {
    operationId: 'deleteRange',
    method: 'DELETE',
    path: '/v1/kv',
    tag: 'keys',
    summary: 'Delete a range of keys',
    description:
      'Deletes all keys with the prefix, or all keys with all=true, in one revision. Keys below `_kvorum/`, such as ' +
      'service registrations, stay unless the prefix begins with it.',
    query: DELETE_RANGE_QUERY,
    headers: ONCE_HEADERS,
    answers: { 200: GONE },
    errors: ['ERR_BAD_KEY', 'ERR_TOO_LARGE', ...ONCE_ERRORS],
    open: false,
    always: false,
    mutating: true,
    handle: deleteRange,
  },
];
