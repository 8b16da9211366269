/** Routes of members: /v1/cluster/members, /v1/cluster/watch, /v1/cluster/tokens. */
import { Buffer } from 'node:buffer';
import { createHash } from 'node:crypto';

import { OPTION_FIELDS } from '../../api/fields.ts';
import { callParser } from '../openapi/body-fields.ts';
import { textOfMembers } from '../../node/membership/member-api.ts';
import type { MemberAnswer, MemberInfo, NewMember } from '../../api/kvorum-node.ts';
import { bodyParser } from '../request/body.ts';
import { callOptions } from '../request/call.ts';
import { encodeEvent } from '../request/event-stream.ts';
import { sendStream } from '../request/lasting-replies.ts';
import type { RequestContext } from '../request/request-context.ts';
import { nameIn } from './acquire-fields.ts';
import { firstOf, ObservationSource } from './observation-source.ts';
import { ADD_MEMBER, NOTHING, REPLACE_MEMBER } from '../openapi/requests.ts';
import { JSON_BODY_ERRORS, jsonAnswer, jsonBody, READS, TIMEOUT_QUERY, type Route } from '../request/route.ts';

const PREFIX = '/v1/cluster/members/';
const parseMember = bodyParser(ADD_MEMBER);
const parseReplacement = bodyParser(REPLACE_MEMBER);
const parseToken = callParser(OPTION_FIELDS.token);
const parseNothing = bodyParser(NOTHING);

function listMembers(context: RequestContext): void {
  const { timeout } = context.query(TIMEOUT_QUERY);
  const listed = context.server.node.members.list(callOptions(context, timeout));
  context.settle(listed, (self, members) => self.reply.sendJson(200, JSON.stringify({ members })));
}

function watchMembers(context: RequestContext): void {
  const { timeout } = context.query(TIMEOUT_QUERY);
  const { 'last-event-id': seen } = context.request.headers;
  const observation = context.server.node.members.watch(callOptions(context, timeout));
  let isFirst = true;
  const frameOf = (members: readonly MemberInfo[]): Buffer => {
    const id = idOf(members);
    // A client that reconnects, here or from another node, does not get the same list again.
    const isKnown = isFirst && id === seen;
    isFirst = false;
    return isKnown ? AS_KNOWN : encodeEvent(`id: ${id}\ndata: ${JSON.stringify({ members })}\n\n`);
  };
  context.settle(firstOf(observation), (self, first) =>
    sendStream(self, new ObservationSource(observation, first, frameOf)),
  );
}

/** Comment that shows the client that the stream is open. */
const AS_KNOWN = Buffer.from(': as you know it\n\n');

/** Returns the event id of a list. Equal lists have equal ids on all nodes. Opaque to clients. */
function idOf(members: readonly MemberInfo[]): string {
  return createHash('sha256').update(textOfMembers(members)).digest('base64url').slice(0, 22);
}

function addMember(context: RequestContext): void {
  const { timeout } = context.query(TIMEOUT_QUERY);
  context.body.readJson(parseMember, (self, body) => {
    const member: NewMember = body;
    const added = self.server.node.members.add(member, callOptions(self, timeout));
    self.settle(added, (_, answer) => self.reply.sendJson(201, memberJson(answer)));
  });
}

function promoteMember(context: RequestContext): void {
  changeRole(context, 'promote');
}

function demoteMember(context: RequestContext): void {
  changeRole(context, 'demote');
}

function changeRole(context: RequestContext, change: 'promote' | 'demote'): void {
  const { timeout } = context.query(TIMEOUT_QUERY);
  const member = nameIn(context, PREFIX);
  context.body.readOptionalJson(parseNothing, (self) => {
    const changed = self.server.node.members[change](member, callOptions(self, timeout));
    self.settle(changed, answerMember);
  });
}

function replaceMember(context: RequestContext): void {
  const { timeout } = context.query(TIMEOUT_QUERY);
  const member = nameIn(context, PREFIX);
  context.body.readJson(parseReplacement, (self, { by }) => {
    const replaced = self.server.node.members.replace(member, by, callOptions(self, timeout));
    self.settle(replaced, answerMember);
  });
}

function removeMember(context: RequestContext): void {
  const { timeout } = context.query(TIMEOUT_QUERY);
  const member = nameIn(context, PREFIX);
  context.settle(context.server.node.members.remove(member, callOptions(context, timeout)), (self, { removed }) =>
    self.reply.sendJson(200, JSON.stringify({ removed })),
  );
}

function createToken(context: RequestContext): void {
  const { timeout } = context.query(TIMEOUT_QUERY);
  context.body.readJson(parseToken, (self, fields) => {
    const options = { ...callOptions(self, timeout), ...fields };
    self.settle(self.server.node.members.createToken(options), (_, { token, expiresMs }) =>
      self.reply.sendJson(201, JSON.stringify({ token, expiresMs })),
    );
  });
}

function answerMember(context: RequestContext, answer: MemberAnswer): void {
  context.reply.sendJson(200, memberJson(answer));
}

function memberJson({ id, name, role }: MemberAnswer): string {
  return JSON.stringify({ id, name, role });
}

/**
 * Common part of membership changes. They need no Idempotency-Key: the configuration shows whether
 * a change was made already, and a repeated change is answered as done.
 */
const CHANGES = { tag: 'cluster', query: TIMEOUT_QUERY, open: false, always: false, mutating: true } as const;

export const MEMBER_ROUTES: readonly Route[] = [
  {
    ...READS,
    operationId: 'listMembers',
    method: 'GET',
    path: '/v1/cluster/members',
    tag: 'cluster',
    summary: 'List the members',
    description:
      'Voters and learners of the configuration, and agents known by gossip, each with its health as this node sees it. Works without a quorum. ' +
      'An agent that has left is not listed, and one that was declared dead is listed for 30 s.',
    answers: { 200: jsonAnswer('MemberList', 'The members') },
    handle: listMembers,
  },
  {
    ...READS,
    operationId: 'watchMembers',
    method: 'GET',
    path: '/v1/cluster/watch',
    tag: 'cluster',
    summary: 'Watch the members',
    description:
      'Server-sent events: the answer of GET /v1/cluster/members, at once and after every change. Several changes in a ' +
      'row may come as one event. Progress in the log causes no event. Heartbeats and errors as in a watch.',
    headers: {
      'Last-Event-ID': 'id of the last event that came: if the list has not changed since, it is not sent again',
    },
    answers: {
      200: {
        description: 'Events until either side ends it',
        content: [{ type: 'text/event-stream', schema: 'MemberList' }],
      },
    },
    handle: watchMembers,
  },
  {
    ...CHANGES,
    operationId: 'addMember',
    method: 'POST',
    path: '/v1/cluster/members',
    summary: 'Add a member',
    description:
      'The member begins as a learner, which receives the log and has no vote. The leader promotes it once it has caught up, unless role is learner. ' +
      'It is not an error if it is a member already. A node that is started with --join adds itself. ' +
      'The node need not run yet. A removed peer id is refused for ever; an emptied data directory gets a new one.',
    body: jsonBody('AddMemberRequest', 'Name, identity and address'),
    answers: { 201: jsonAnswer('MemberAnswer', 'The member was added') },
    errors: [
      'ERR_MEMBER_EXISTS',
      'ERR_MEMBERSHIP_BUSY',
      'ERR_VOTERS_UNREACHABLE',
      'ERR_MEMBER_REMOVED',
      'ERR_NOT_FOUND',
      'ERR_LAST_VOTER',
      ...JSON_BODY_ERRORS,
    ],
    handle: addMember,
  },
  {
    ...CHANGES,
    operationId: 'promoteMember',
    method: 'POST',
    path: '/v1/cluster/members/{id}/promote',
    summary: 'Make a learner a voter',
    description: 'Waits up to timeout until the learner has caught up. It is not an error if it is a voter already.',
    answers: { 200: jsonAnswer('MemberAnswer', 'The member is a voter') },
    errors: [
      'ERR_NOT_FOUND',
      'ERR_NOT_CAUGHT_UP',
      'ERR_MEMBERSHIP_BUSY',
      'ERR_VOTERS_UNREACHABLE',
      ...JSON_BODY_ERRORS,
    ],
    handle: promoteMember,
  },
  {
    ...CHANGES,
    operationId: 'demoteMember',
    method: 'POST',
    path: '/v1/cluster/members/{id}/demote',
    summary: 'Make a voter a learner',
    description:
      'It keeps the log and serves reads. A leader transfers its leadership first. It is not an error if it is a learner already.',
    answers: { 200: jsonAnswer('MemberAnswer', 'The member is a learner') },
    errors: ['ERR_NOT_FOUND', 'ERR_LAST_VOTER', 'ERR_MEMBERSHIP_BUSY', 'ERR_VOTERS_UNREACHABLE', ...JSON_BODY_ERRORS],
    handle: demoteMember,
  },
  {
    ...CHANGES,
    operationId: 'replaceMember',
    method: 'POST',
    path: '/v1/cluster/members/{id}/replace',
    summary: 'Replace a member by another one',
    description:
      'One joint change (Raft thesis, §4.3): the cluster never has fewer voters meanwhile. Waits up to timeout until the other member has caught up.',
    body: jsonBody('ReplaceMemberRequest', 'The replacement'),
    answers: { 200: jsonAnswer('MemberAnswer', 'The member that replaces it') },
    errors: [
      'ERR_NOT_FOUND',
      'ERR_NOT_CAUGHT_UP',
      'ERR_LAST_VOTER',
      'ERR_MEMBERSHIP_BUSY',
      'ERR_VOTERS_UNREACHABLE',
      ...JSON_BODY_ERRORS,
    ],
    handle: replaceMember,
  },
  {
    ...CHANGES,
    operationId: 'removeMember',
    method: 'DELETE',
    path: '/v1/cluster/members/{id}',
    summary: 'Remove a member',
    description: 'Its name can be used again, but not its identity. It is not an error if there is no such member.',
    answers: { 200: jsonAnswer('RemovedAnswer', 'The member was removed') },
    errors: ['ERR_LAST_VOTER', 'ERR_MEMBERSHIP_BUSY', 'ERR_VOTERS_UNREACHABLE'],
    handle: removeMember,
  },
  {
    ...CHANGES,
    operationId: 'createJoinToken',
    method: 'POST',
    path: '/v1/cluster/tokens',
    summary: 'Create a join token',
    description:
      'Until the token expires, nodes can join with it instead of the cluster secret. It is stored nowhere, so it cannot be revoked. ' +
      'A token for the role agent gives only the agent key. A cluster without a secret answers ERR_FORBIDDEN.',
    body: jsonBody('JoinTokenRequest', 'May be {}'),
    answers: { 201: jsonAnswer('JoinToken', 'The token') },
    errors: ['ERR_FORBIDDEN', ...JSON_BODY_ERRORS],
    handle: createToken,
  },
];
