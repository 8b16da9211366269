/** Routes of leases: /v1/leases. */
import { OPTION_FIELDS } from '../../api/fields.ts';
import { callParser } from '../openapi/body-fields.ts';
import { MAX_PAGE } from '../../api/limits.ts';
import type { LeaseAnswer, LeaseInfo, Leases } from '../../api/coordination.ts';
import { bodyParser, isId } from '../request/body.ts';
import { callOptions, mutationOptions, type Open } from '../request/call.ts';
import { keyValue } from '../request/entry-json.ts';
import type { RequestContext } from '../request/request-context.ts';
import { idOfSegment } from '../request/name-path.ts';
import { ONCE_ERRORS, onceOf } from '../request/idempotency.ts';
import { CONSISTENCY, flag, integer, invalidOption, text, TIMEOUT } from '../request/query.ts';
import { NOTHING } from '../openapi/requests.ts';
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

const PREFIX = '/v1/leases/';
const GET_QUERY = { consistency: CONSISTENCY, timeout: TIMEOUT };
const LIST_QUERY = {
  after: text('Only leases after this id: next of the previous page'),
  limit: integer('Maximum number of leases per page', 1, MAX_PAGE, { default: MAX_PAGE }),
  summary: flag('Numbers instead of keys and locks, and the number of all leases'),
  consistency: CONSISTENCY,
  timeout: TIMEOUT,
};

const parseGrant = callParser(OPTION_FIELDS.grant);
const parseNothing = bodyParser(NOTHING);

function idOf(context: RequestContext): string {
  return idOfSegment(context.segment(PREFIX));
}

function grantLease(context: RequestContext): void {
  const { timeout } = context.query(TIMEOUT_QUERY);
  const call = mutationOptions(context, timeout);
  context.body.readJson(parseGrant, (self, lease) => {
    self.settle(self.server.node.leases.grant({ ...call, ...lease }), (_, answer) =>
      self.reply.sendWritten(201, leaseAnswerJson(answer), answer),
    );
  });
}

function renewLease(context: RequestContext): void {
  const { timeout } = context.query(TIMEOUT_QUERY);
  const id = idOf(context);
  // Renewals are idempotent, so the result is not used. The call refuses invalid headers.
  onceOf(context.request);
  context.body.readOptionalJson(parseNothing, (self) => {
    self.settle(self.server.node.leases.renew(id, callOptions(self, timeout)), (_, answer) =>
      self.reply.sendWritten(200, leaseAnswerJson(answer), answer),
    );
  });
}

function leaseAnswerJson({ id, ttlMs }: LeaseAnswer): string {
  return JSON.stringify({ id, ttlMs });
}

function revokeLease(context: RequestContext): void {
  const { timeout } = context.query(TIMEOUT_QUERY);
  const revoked = context.server.node.leases.revoke(idOf(context), mutationOptions(context, timeout));
  context.settle(revoked, (self, answer) => {
    self.reply.sendWritten(200, JSON.stringify({ revision: answer.revision, deleted: answer.deleted }), answer);
  });
}

function getLease(context: RequestContext): void {
  const { consistency, timeout } = context.query(GET_QUERY);
  const options = { ...callOptions(context, timeout), consistency };
  context.settle(context.server.node.leases.get(idOf(context), options), (self, lease) =>
    self.reply.sendJson(200, JSON.stringify(leaseJson(lease))),
  );
}

function listLeases(context: RequestContext): void {
  const { timeout, summary = false, consistency, after, limit = MAX_PAGE } = context.query(LIST_QUERY);
  const options: Open<Parameters<Leases['list']>[0] & object> = { ...callOptions(context, timeout), consistency };
  if (after !== undefined && after !== '') {
    if (!isId(after)) throw invalidOption('after', 'must be a lease id');
    options.after = after;
  }
  if (summary) {
    const summarized = context.server.node.inspect.leases({ ...options, limit });
    context.settle(summarized, (self, answer) => self.reply.sendJson(200, JSON.stringify(answer)));
    return;
  }
  context.settle(context.server.node.leases.list(options), (self, all) => {
    const leases = all.slice(0, limit);
    const next = leases.length === limit ? (leases.at(-1)?.id ?? null) : null;
    self.reply.sendJson(200, JSON.stringify({ leases: leases.map(leaseJson), next }));
  });
}

function leaseJson({ id, ttlMs, remainingMs, owner = null, principal, keys, locks }: LeaseInfo): object {
  return { id, ttlMs, remainingMs, owner, principal, keys: keys.map(keyValue), locks };
}

export const LEASE_ROUTES: readonly Route[] = [
  {
    ...WRITES,
    operationId: 'grantLease',
    method: 'POST',
    path: '/v1/leases',
    tag: 'leases',
    summary: 'Grant a lease',
    description:
      'The lease expires unless it is renewed within its time to live. Then its keys are deleted and its locks released.',
    body: jsonBody('GrantRequest', 'May be {}'),
    answers: { 201: writtenAnswer('LeaseAnswer', 'Granted') },
    errors: [...JSON_BODY_ERRORS, 'ERR_QUOTA', ...ONCE_ERRORS],
    handle: grantLease,
  },
  {
    ...READS,
    operationId: 'listLeases',
    method: 'GET',
    path: '/v1/leases',
    tag: 'leases',
    summary: 'List leases',
    description: 'In the order of their ids.',
    query: LIST_QUERY,
    answers: { 200: jsonAnswer('LeaseList', 'A page') },
    handle: listLeases,
  },
  {
    ...READS,
    operationId: 'getLease',
    method: 'GET',
    path: '/v1/leases/{id}',
    tag: 'leases',
    summary: 'Inspect a lease',
    description: 'Its remaining time, its owner and principal, its locks, and its keys (at most 1000).',
    query: GET_QUERY,
    answers: { 200: jsonAnswer('Lease', 'The lease') },
    errors: ['ERR_LEASE_NOT_FOUND'],
    handle: getLease,
  },
  {
    ...WRITES,
    operationId: 'renewLease',
    isPriority: true,
    method: 'POST',
    path: '/v1/leases/{id}/renew',
    tag: 'leases',
    summary: 'Renew a lease',
    description:
      'Renews the lease for its full time to live. Takes no body. Repeating it is harmless, without an Idempotency-Key.',
    answers: { 200: jsonAnswer('LeaseAnswer', 'Renewed') },
    errors: ['ERR_LEASE_NOT_FOUND', ...JSON_BODY_ERRORS],
    handle: renewLease,
  },
  {
    ...WRITES,
    operationId: 'revokeLease',
    isPriority: true,
    method: 'DELETE',
    path: '/v1/leases/{id}',
    tag: 'leases',
    summary: 'End a lease',
    description: 'Its keys are deleted in one revision, and its locks are released.',
    answers: { 200: writtenAnswer('DeleteAnswer', 'Ended. deleted is the number of its keys') },
    errors: ['ERR_LEASE_NOT_FOUND', ...ONCE_ERRORS],
    handle: revokeLease,
  },
];
