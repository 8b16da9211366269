/** Routes for the access policy and its tokens. */
import { KvorumError } from '../../errors.ts';
import { currentCaller } from '../../node/platform/caller.ts';
import type { AccessAnswer, NodeAccess } from '../../api/access.ts';
import { MAX_POLICY_BYTES } from '../../api/limits.ts';
import { bodyParser, durationField, objectOf, required, textField } from '../request/body.ts';
import { callOptions } from '../request/call.ts';
import { conditionOf } from '../request/conditions.ts';
import type { RequestContext } from '../request/request-context.ts';
import { JSON_BODY_ERRORS, jsonAnswer, jsonBody, READS, TIMEOUT_QUERY, type Route } from '../request/route.ts';

const TOKENS = '/v1/access/tokens/';

const parseTokenRequest = bodyParser({
  name: required(textField('Name of the principal', { minBytes: 1, maxBytes: 63 })),
  ttl: durationField('Time until the token expires', 1000, 366 * 86_400_000, '2160h'),
});

function accessIn(context: RequestContext): NodeAccess {
  const { access, node } = context.server;
  if (access !== null) return access;
  throw new KvorumError('ERR_NOT_FOUND', `${node.name} has no access policy: ask a member`);
}

function getAccess(context: RequestContext): void {
  const { timeout } = context.query(TIMEOUT_QUERY);
  context.settle(accessIn(context).get(callOptions(context, timeout)), answerPolicy);
}

function putAccess(context: RequestContext): void {
  const { timeout } = context.query(TIMEOUT_QUERY);
  const condition = conditionOf(context.request.headers);
  if (condition?.type === 'exists') throw new KvorumError('ERR_INVALID_ARGUMENT', 'If-Match must be the ETag of a GET');
  const ifRevision = condition === undefined ? undefined : condition.type === 'absent' ? 0 : condition.revision;
  context.body.readJson(
    (value) => objectOf(value, ''),
    (self, policy) =>
      self.settle(accessIn(self).apply(policy, { ...callOptions(self, timeout), ifRevision }), answerPolicy),
  );
}

function answerPolicy(context: RequestContext, answer: AccessAnswer): void {
  const headers = ['Content-Type', 'application/json', 'X-Content-Type-Options', 'nosniff'];
  headers.push('ETag', `"${answer.revision}"`);
  context.reply.send(200, headers, null, Buffer.from(JSON.stringify(answer), 'utf8'));
}

function createToken(context: RequestContext): void {
  const { timeout } = context.query(TIMEOUT_QUERY);
  context.body.readJson(parseTokenRequest, (self, { name, ttl }) =>
    self.settle(accessIn(self).createToken(name, { ...callOptions(self, timeout), ttlMs: ttl }), (_, token) =>
      self.reply.sendJson(201, JSON.stringify(token)),
    ),
  );
}

function revokeToken(context: RequestContext): void {
  const { timeout } = context.query(TIMEOUT_QUERY);
  const revoked = accessIn(context).revoke(context.segment(TOKENS), callOptions(context, timeout));
  context.settle(revoked, (self, answer) => self.reply.sendJson(200, JSON.stringify(answer)));
}

function getCaller(context: RequestContext): void {
  context.query(TIMEOUT_QUERY);
  const policy = accessIn(context).policy();
  const caller = policy === null ? null : currentCaller();
  const rules = caller === null ? null : (policy?.principals[caller.name] ?? null);
  const answer = { principal: caller?.name ?? null, tokenId: caller?.tokenId ?? null };
  context.reply.sendJson(200, JSON.stringify({ ...answer, enforce: policy?.enforce ?? false, rules }));
}

const COMMON = { ...READS, tag: 'operations' } as const;

export const ACCESS_ROUTES: readonly Route[] = [
  {
    ...COMMON,
    operationId: 'getAccess',
    method: 'GET',
    path: '/v1/access',
    summary: 'Read the access policy',
    description: 'With the calls that it does not allow. The ETag is for If-Match of a PUT.',
    answers: { 200: jsonAnswer('AccessAnswer', 'The policy, or null') },
    errors: ['ERR_FORBIDDEN', 'ERR_NOT_FOUND'],
    handle: getAccess,
  },
  {
    ...COMMON,
    operationId: 'putAccess',
    method: 'PUT',
    path: '/v1/access',
    summary: 'Replace the access policy',
    description:
      'A policy that enforces its rules must give its sender the role `admin`. `If-None-Match: *` creates the first policy.',
    headers: {
      'If-Match': 'ETag of the policy to replace',
      'If-None-Match': '`*`: only if there is no policy',
    },
    body: { ...jsonBody('AccessPolicy', 'The whole policy'), maxBytes: () => MAX_POLICY_BYTES },
    answers: { 200: jsonAnswer('AccessAnswer', 'The new policy') },
    errors: ['ERR_FORBIDDEN', 'ERR_NOT_FOUND', 'ERR_CAS_FAILED', 'ERR_FEATURE_LEVEL', ...JSON_BODY_ERRORS],
    mutating: true,
    handle: putAccess,
  },
  {
    ...COMMON,
    operationId: 'createAccessToken',
    method: 'POST',
    path: '/v1/access/tokens',
    summary: 'Create an access token',
    description: 'A bearer token for a principal of the policy.',
    body: jsonBody('AccessTokenRequest', 'Principal and lifetime'),
    answers: { 201: jsonAnswer('AccessToken', 'The token') },
    errors: ['ERR_FORBIDDEN', 'ERR_NOT_FOUND', ...JSON_BODY_ERRORS],
    handle: createToken,
  },
  {
    ...COMMON,
    operationId: 'revokeAccessToken',
    method: 'DELETE',
    path: '/v1/access/tokens/{id}',
    summary: 'Revoke an access token',
    description: 'After the response, no member applies a write with this token.',
    answers: { 200: jsonAnswer('AccessRevoked', 'Id of the token') },
    errors: ['ERR_FORBIDDEN', 'ERR_NOT_FOUND'],
    mutating: true,
    handle: revokeToken,
  },
  {
    ...COMMON,
    operationId: 'getAccessCaller',
    method: 'GET',
    path: '/v1/access/me',
    summary: 'Who am I?',
    description: 'Principal of this request, with its rules. Null: nothing restricts the caller.',
    answers: { 200: jsonAnswer('AccessCaller', 'The caller') },
    errors: ['ERR_NOT_FOUND'],
    handle: getCaller,
  },
];
