/** Routes of locks, read/write locks and semaphores: /v1/locks. */
import { STATUS_SEND_ALONE, type UnlessInUse } from '../../api/batch.ts';
import { KvorumError } from '../../errors.ts';
import { ARGUMENT_FIELDS, OPTION_FIELDS } from '../../api/fields.ts';
import { callParser } from '../openapi/body-fields.ts';
import { MAX_PAGE } from '../../api/limits.ts';
import type { LockInfo, LockOptions, Locks } from '../../api/coordination.ts';
import { invalidField } from '../request/body.ts';
import { callOptions, mutationOptions, type Open } from '../request/call.ts';
import type { RequestContext } from '../request/request-context.ts';
import { ACQUIRE_ERRORS, answerAcquired, checkAcquire, holderOf, nameIn } from './acquire-fields.ts';
import { ONCE_ERRORS, onceOf } from '../request/idempotency.ts';
import { CONSISTENCY, flag, integer, invalidOption, oneOf, text, TIMEOUT } from '../request/query.ts';
import {
  JSON_BODY_ERRORS,
  jsonAnswer,
  jsonBody,
  READS,
  TIMEOUT_QUERY,
  WRITES,
  writtenAnswer,
  type Route,
} from '../request/route.ts';

const PREFIX = '/v1/locks/';
const KINDS = ['lock', 'semaphore', 'election', 'barrier'] as const;
const BREAK_QUERY = {
  token: integer('Only the holder with this fencing token loses the lock', 1, Number.MAX_SAFE_INTEGER),
  ...TIMEOUT_QUERY,
};
const GET_QUERY = { consistency: CONSISTENCY, timeout: TIMEOUT };
const LIST_QUERY = {
  prefix: text('Only names with this prefix'),
  after: text('Only names after this one: next of the previous page'),
  limit: integer('Maximum number of names per page', 1, MAX_PAGE, { default: MAX_PAGE }),
  summary: flag('Numbers instead of holders and queues, and totals'),
  kind: oneOf('With summary: only names of this kind', KINDS, { optional: true }),
  exclude: oneOf('With summary: only names of other kinds', KINDS, { optional: true }),
  sort: oneOf('With summary: by name, or only names with waiters, the longest queue first', ['name', 'waiting']),
  consistency: CONSISTENCY,
  timeout: TIMEOUT,
};

const parseAcquire = callParser(OPTION_FIELDS.lock);
const parseHolder = callParser(ARGUMENT_FIELDS.holder);

function acquireLock(context: RequestContext): void {
  const { timeout } = context.query(TIMEOUT_QUERY);
  const name = nameIn(context, PREFIX);
  const call = mutationOptions(context, timeout);
  context.body.readJson(parseAcquire, (self, lock) => {
    checkAcquire(self, lock);
    if (lock.mode === 'read' && lock.permits !== undefined) {
      throw invalidField('mode', 'must not be read with "permits"');
    }
    if (self.isBatched && (lock.waitMs ?? 0) > 0) acquireAtOnce(self, name, { ...call, ...lock });
    else self.settle(self.server.node.locks.acquire(name, { ...call, ...lock }), answerAcquired);
  });
}

/**
 * Acquires a free lock for a call in a batch. A wait would hold back the other answers, perhaps
 * that of the holder. If the lock is taken at the last moment, the shortest wait leaves the queue
 * again. It is not 0, because the repetition must be the same command.
 */
function acquireAtOnce(context: RequestContext, name: string, given: LockOptions): void {
  const options: LockOptions & UnlessInUse = { ...given, waitMs: 1, unlessInUse: true };
  const acquired = context.server.node.locks.acquire(name, options).catch((error: unknown) => {
    if (KvorumError.is(error, 'ERR_LOCK_HELD')) return null;
    throw error;
  });
  context.settle(acquired, (self, answer) =>
    answer === null ? self.reply.sendNothing(STATUS_SEND_ALONE, []) : answerAcquired(self, answer),
  );
}

function renewLock(context: RequestContext): void {
  const { timeout } = context.query(TIMEOUT_QUERY);
  const name = nameIn(context, PREFIX);
  // Renewals are idempotent, so the result is not used. The call refuses invalid headers.
  onceOf(context.request);
  context.body.readJson(parseHolder, (self, body) => {
    self.settle(self.server.node.locks.renew(name, holderOf(body), callOptions(self, timeout)), (_, { ttlMs }) =>
      self.reply.sendJson(200, JSON.stringify({ ttlMs })),
    );
  });
}

function releaseLock(context: RequestContext): void {
  const { timeout } = context.query(TIMEOUT_QUERY);
  const name = nameIn(context, PREFIX);
  const options = mutationOptions(context, timeout);
  context.body.readJson(parseHolder, (self, body) => {
    self.settle(self.server.node.locks.release(name, holderOf(body), options), (_, answer) =>
      self.reply.sendWritten(200, JSON.stringify({ released: answer.released }), answer),
    );
  });
}

function getLock(context: RequestContext): void {
  const { consistency, timeout } = context.query(GET_QUERY);
  const options = { ...callOptions(context, timeout), consistency };
  const lock = context.server.node.locks.get(nameIn(context, PREFIX), options);
  context.settle(lock, (self, info) => self.reply.sendJson(200, JSON.stringify(lockJson(info))));
}

function listLocks(context: RequestContext): void {
  const {
    timeout,
    summary = false,
    kind,
    exclude,
    sort,
    consistency,
    prefix,
    after,
    limit = MAX_PAGE,
  } = context.query(LIST_QUERY);
  const options: Open<Parameters<Locks['list']>[0] & object> = { ...callOptions(context, timeout), consistency };
  if (prefix !== undefined && prefix !== '') options.prefix = prefix;
  if (after !== undefined && after !== '') options.after = after;
  if (summary) {
    const summarized = context.server.node.inspect.locks({ ...options, kind, exclude, sort, limit });
    context.settle(summarized, (self, answer) => self.reply.sendJson(200, JSON.stringify(answer)));
    return;
  }
  for (const [option, value] of Object.entries({ kind, exclude, sort })) {
    if (value !== undefined) throw invalidOption(option, 'needs "summary=true"');
  }
  context.settle(context.server.node.locks.list(options), (self, all) => {
    const locks = all.slice(0, limit);
    const next = locks.length === limit ? (locks.at(-1)?.name ?? null) : null;
    self.reply.sendJson(200, JSON.stringify({ locks: locks.map(lockJson), next }));
  });
}

function lockJson({ name, kind, limit, holders, queue }: LockInfo): object {
  return {
    name,
    kind,
    limit,
    holders: holders.map(({ token, lease, mode, owner = null, principal, since }) => ({
      token,
      lease,
      mode,
      owner,
      principal,
      since,
    })),
    queue: queue.map(({ lease, mode, owner = null, principal }) => ({ lease, mode, owner, principal })),
  };
}

function breakLock(context: RequestContext): void {
  const { timeout, token } = context.query(BREAK_QUERY);
  const { locks } = context.server.node;
  const name = nameIn(context, PREFIX);
  const options = mutationOptions(context, timeout);
  const broken = token === undefined ? locks.break(name, options) : locks.breakHolder(name, { token }, options);
  context.settle(broken, (self, answer) =>
    self.reply.sendWritten(200, JSON.stringify({ broken: answer.broken }), answer),
  );
}

export const LOCK_ROUTES: readonly Route[] = [
  {
    ...WRITES,
    operationId: 'acquireLock',
    method: 'POST',
    path: '/v1/locks/{name}/acquire',
    tag: 'locks',
    summary: 'Acquire a lock',
    description:
      'First come, first served. With permits it is a semaphore, with mode a read/write lock. The token is larger than ' +
      'that of every earlier holder: pass it to the resource that the lock protects. A client that disconnects leaves the queue. ' +
      'If the lock was granted at that moment, it is released, unless the request has a lease, a session or an ' +
      'idempotency key: a retry then gets the grant. A lease that holds the lock already gets the same token.',
    body: jsonBody('AcquireRequest', 'May be {}'),
    answers: { 200: writtenAnswer('LockAnswer', 'Held') },
    errors: ACQUIRE_ERRORS,
    handle: acquireLock,
  },
  {
    ...WRITES,
    operationId: 'renewLock',
    isPriority: true,
    method: 'POST',
    path: '/v1/locks/{name}/renew',
    tag: 'locks',
    summary: 'Renew a lock',
    description: 'Renews the lease of the holder. Repeating it is harmless, without an Idempotency-Key.',
    body: jsonBody('HolderRequest', 'The lease or the token of the holder'),
    answers: { 200: jsonAnswer('RenewAnswer', 'Renewed') },
    errors: ['ERR_LOCK_LOST', ...JSON_BODY_ERRORS],
    handle: renewLock,
  },
  {
    ...WRITES,
    operationId: 'releaseLock',
    isPriority: true,
    method: 'POST',
    path: '/v1/locks/{name}/release',
    tag: 'locks',
    summary: 'Release a lock',
    description: 'The first waiter gets the lock with the same commit. Releasing it again has no effect.',
    body: jsonBody('HolderRequest', 'The lease or the token of the holder'),
    answers: { 200: writtenAnswer('ReleaseAnswer', 'Not held any more') },
    errors: [...JSON_BODY_ERRORS, ...ONCE_ERRORS],
    handle: releaseLock,
  },
  {
    ...READS,
    operationId: 'getLock',
    method: 'GET',
    path: '/v1/locks/{name}',
    tag: 'locks',
    summary: 'Inspect a lock',
    description: 'Its holders and its queue. Both are empty for a name that is not in use.',
    query: GET_QUERY,
    answers: { 200: jsonAnswer('Lock', 'The lock') },
    handle: getLock,
  },
  {
    ...READS,
    operationId: 'listLocks',
    method: 'GET',
    path: '/v1/locks',
    tag: 'locks',
    summary: 'List locks',
    description:
      'Names in use, in order. With summary, a page stays small however long the queues are. ' +
      'Under an access policy, totals is null without the role monitor.',
    query: LIST_QUERY,
    answers: { 200: jsonAnswer('LockList', 'A page') },
    handle: listLocks,
  },
  {
    ...WRITES,
    operationId: 'breakLock',
    method: 'DELETE',
    path: '/v1/locks/{name}',
    tag: 'locks',
    summary: 'Break a lock',
    description:
      'For operators: takes the lock from all its holders, or from the one with this token. Then its lock delay ' +
      'begins. The queue stays as it is. ' +
      'The option token needs feature level 4.',
    query: BREAK_QUERY,
    answers: { 200: writtenAnswer('BreakAnswer', 'Broken. broken is the number of holders that have lost it') },
    handle: breakLock,
  },
];
