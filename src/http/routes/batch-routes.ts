/**
 * Route of batches: /v1/batch. Each call gets a request context of its own, so it passes the same
 * permissions, limits, audit log and metrics as a request.
 */
import { Buffer } from 'node:buffer';
import { setMaxListeners } from 'node:events';
import { IncomingMessage } from 'node:http';

import {
  BATCH_PATH,
  batchedOperation,
  isRepeatable,
  MAX_BATCH_BYTES,
  MAX_BATCH_CALLS,
  MAX_BATCHED_ANSWER_BYTES,
  MAX_BATCHED_BYTES,
  type BatchedAnswer,
  type BatchedCall,
} from '../../api/batch.ts';
import { MIN_REVISION_HEADER } from '../../api/min-revision.ts';
import { BATCH } from '../openapi/batch-schemas.ts';
import { bodyParser, invalidField } from '../request/body.ts';
import { LOCAL_READ_HEADERS } from '../request/call.ts';
import { withoutTildes } from '../request/name-path.ts';
import type { ServedRoute } from '../request/pass.ts';
import { flag, TIMEOUT } from '../request/query.ts';
import type { RequestContext } from '../request/request-context.ts';
import { JSON_BODY_ERRORS, jsonAnswer, jsonBody, type Route } from '../request/route.ts';
import { ENTRY_TYPE, KV_ROUTES } from './kv-routes.ts';
import { LOCK_ROUTES } from './lock-routes.ts';
import { TXN_ROUTES } from './txn-routes.ts';

const QUERY = {
  priority: flag('true: the batch has only releases, and like a release it waits for no other load'),
  timeout: TIMEOUT,
};
const PRIORITY = /^[^?]*\?(?:.*&)?priority=true(?:&|$)/u;
const HANDLERS = new Map([...KV_ROUTES, ...TXN_ROUTES, ...LOCK_ROUTES].map((row) => [row.operationId, row.handle]));

const parseBatch = bodyParser(BATCH);

interface CheckedCall {
  readonly route: ServedRoute;
  readonly handle: Route['handle'];
  readonly request: IncomingMessage;
  readonly body: Uint8Array;
}

function serveBatch(context: RequestContext): void {
  const { priority = false } = context.query(QUERY);
  context.body.readJson(parseBatch, (self, { calls }) => {
    if (calls.length === 0) throw invalidField('calls', 'is empty');
    // A malformed batch has no effect, so no call begins before all are checked.
    const checked = calls.map((call, at) => checkCall(self, call, `calls[${at}]`, priority));
    const answers = Array.from<BatchedAnswer>({ length: calls.length });
    let unanswered = calls.length;
    // All calls listen to the signal of the connection.
    setMaxListeners(0, self.signal);
    for (const [at, { route, handle, request, body }] of checked.entries()) {
      const answer = (given: BatchedAnswer): void => {
        answers[at] = given;
        if (--unanswered === 0) self.reply.sendJson(200, JSON.stringify({ answers }));
      };
      self.openPart(route, request, { body, isFirst: at === 0, answer }).begin(handle);
    }
  });
}

/** Throws ERR_INVALID_ARGUMENT for a call that no batch may have. */
function checkCall(batch: RequestContext, call: BatchedCall, field: string, isPriority: boolean): CheckedCall {
  const { method, path, headers = {}, body: text = '', encoding } = call;
  const operation = batchedOperation(method, path);
  if (operation === null)
    throw invalidField(field, 'must be a call of one key, a transaction, or acquire or release a lock');
  if (/[^!-~]/u.test(path)) throw invalidField(`${field}.path`, 'must be percent-encoded');
  if (!isRepeatable(operation, headers))
    throw invalidField(`${field}.headers`, 'needs idempotency-key or kvorum-session');
  const route = batch.server.routes.get(operation)!;
  if (isPriority && route.isPriority !== true) throw invalidField(field, 'must be a release, because of "priority"');
  const body = Buffer.from(text, encoding);
  if (encoding === 'base64' && body.toString('base64') !== text) throw invalidField(`${field}.body`, 'is not base64');

  const {
    socket,
    headers: { authorization, traceparent },
  } = batch.request;
  const request = new IncomingMessage(socket);
  const queryAt = path.indexOf('?');
  request.method = method;
  request.url = queryAt === -1 ? path : withoutTildes(path, queryAt);
  request.headers = {
    accept: ENTRY_TYPE,
    authorization,
    traceparent,
    'x-request-id': batch.request.headers['x-request-id'],
    [MIN_REVISION_HEADER]: batch.request.headers[MIN_REVISION_HEADER],
    'content-length': String(body.length),
    ...headers,
  };
  return { route, handle: HANDLERS.get(operation)!, request, body };
}

export const BATCH_ROUTES: readonly Route[] = [
  {
    operationId: 'batch',
    method: 'POST',
    path: BATCH_PATH,
    tag: 'keys',
    summary: 'Make several calls in one request',
    description:
      `Takes up to ${MAX_BATCH_CALLS} calls in ${MAX_BATCH_BYTES} bytes: GET, PUT and DELETE of a key, transactions, and acquisitions ` +
      `and releases of locks. The path and the body of a call may have ${MAX_BATCHED_BYTES} bytes each. The calls run at the ` +
      'same time, each with its own permissions, limits and timeout, and each fails alone. A GET returns the entry as JSON. ' +
      `A call that must wait for a lock, or whose answer exceeds ${MAX_BATCHED_ANSWER_BYTES} bytes, gets status 202: repeat it ` +
      'alone. It may have taken effect, so each write except a release needs idempotency-key or kvorum-session. ' +
      'A node that has this route sends the header `Kvorum-Batch` with its answers.',
    query: QUERY,
    headers: LOCAL_READ_HEADERS,
    body: { ...jsonBody('BatchRequest', 'The calls'), maxBytes: () => MAX_BATCH_BYTES },
    answers: { 200: jsonAnswer('BatchAnswer', 'An answer for each call') },
    errors: JSON_BODY_ERRORS,
    open: false,
    always: false,
    mutating: true,
    priorityTarget: PRIORITY,
    handle: serveBatch,
  },
];
