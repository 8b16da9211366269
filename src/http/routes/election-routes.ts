/** Routes of elections: /v1/elections. */
import { needingLeader } from '../../api/needs-leader.ts';
import { ARGUMENT_FIELDS, OPTION_FIELDS } from '../../api/fields.ts';
import { callParser } from '../openapi/body-fields.ts';
import type { ElectionInfo } from '../../api/coordination.ts';
import { callOptions, mutationOptions } from '../request/call.ts';
import { encodeEvent } from '../request/event-stream.ts';
import { sendStream } from '../request/lasting-replies.ts';
import type { RequestContext } from '../request/request-context.ts';
import { ACQUIRE_ERRORS, answerAcquired, checkAcquire, nameIn } from './acquire-fields.ts';
import { ONCE_ERRORS } from '../request/idempotency.ts';
import { CONSISTENCY, TIMEOUT } from '../request/query.ts';
import { firstOf, ObservationSource } from './observation-source.ts';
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

const PREFIX = '/v1/elections/';
const GET_QUERY = { consistency: CONSISTENCY, timeout: TIMEOUT };
const parseCampaign = callParser(OPTION_FIELDS.campaign);
const parseProclaim = callParser(ARGUMENT_FIELDS.proclamation);
const parseResign = callParser(ARGUMENT_FIELDS.holderToken);

function campaign(context: RequestContext): void {
  const { timeout } = context.query(TIMEOUT_QUERY);
  const name = nameIn(context, PREFIX);
  const call = mutationOptions(context, timeout);
  context.body.readJson(parseCampaign, (self, candidate) => {
    checkAcquire(self, candidate);
    self.settle(self.server.node.elections.campaign(name, { ...call, ...candidate }), answerAcquired);
  });
}

function proclaim(context: RequestContext): void {
  const { timeout } = context.query(TIMEOUT_QUERY);
  const name = nameIn(context, PREFIX);
  const options = mutationOptions(context, timeout);
  context.body.readJson(parseProclaim, (self, body) => {
    self.settle(self.server.node.elections.proclaim(name, body, options), (_, answer) =>
      self.reply.sendWritten(200, '{"proclaimed":true}', answer),
    );
  });
}

function resign(context: RequestContext): void {
  const { timeout } = context.query(TIMEOUT_QUERY);
  const name = nameIn(context, PREFIX);
  const options = mutationOptions(context, timeout);
  context.body.readJson(parseResign, (self, body) => {
    self.settle(self.server.node.elections.resign(name, body, options), (_, answer) =>
      self.reply.sendWritten(200, JSON.stringify({ resigned: answer.resigned }), answer),
    );
  });
}

function getElection(context: RequestContext): void {
  const { consistency, timeout } = context.query(GET_QUERY);
  const options = { ...callOptions(context, timeout), consistency };
  const election = context.server.node.elections.get(nameIn(context, PREFIX), options);
  context.settle(election, (self, info) => self.reply.sendJson(200, electionJson(info)));
}

function electionJson({ name, leader, value, token }: ElectionInfo): string {
  const shown = leader === null ? null : { lease: leader.lease, owner: leader.owner ?? null };
  return JSON.stringify({ name, leader: shown, value, token });
}

// --- observe -------------------------------------------------------------------------------------

function observeElection(context: RequestContext): void {
  const { timeout } = context.query(TIMEOUT_QUERY);
  const options = needingLeader(callOptions(context, timeout));
  const observation = context.server.node.elections.observe(nameIn(context, PREFIX), options);
  context.settle(firstOf(observation), (self, first) =>
    sendStream(
      self,
      new ObservationSource(observation, first, (info) => encodeEvent(`data: ${electionJson(info)}\n\n`)),
    ),
  );
}

export const ELECTION_ROUTES: readonly Route[] = [
  {
    ...WRITES,
    operationId: 'campaign',
    method: 'POST',
    path: '/v1/elections/{name}/campaign',
    tag: 'elections',
    summary: 'Campaign for leadership',
    description: 'First come, first served; answers when elected. A client that disconnects leaves the queue.',
    body: jsonBody('CampaignRequest', 'May be {}'),
    answers: { 200: writtenAnswer('LockAnswer', 'Elected') },
    errors: ACQUIRE_ERRORS,
    handle: campaign,
  },
  {
    ...WRITES,
    operationId: 'proclaim',
    method: 'POST',
    path: '/v1/elections/{name}/proclaim',
    tag: 'elections',
    summary: 'Publish a value as leader',
    description: 'Changes the value that observers see.',
    body: jsonBody('ProclaimRequest', 'Token of the leader, and the new value'),
    answers: { 200: writtenAnswer('ProclaimAnswer', 'Published') },
    errors: ['ERR_LOCK_LOST', 'ERR_QUOTA', ...JSON_BODY_ERRORS, ...ONCE_ERRORS],
    handle: proclaim,
  },
  {
    ...WRITES,
    operationId: 'resign',
    isPriority: true,
    method: 'POST',
    path: '/v1/elections/{name}/resign',
    tag: 'elections',
    summary: 'Resign',
    description: 'The first candidate in the queue is elected with the same commit. Resigning again has no effect.',
    body: jsonBody('ResignRequest', 'Token of the leader'),
    answers: { 200: writtenAnswer('ResignAnswer', 'Not leader any more') },
    errors: [...JSON_BODY_ERRORS, ...ONCE_ERRORS],
    handle: resign,
  },
  {
    ...READS,
    operationId: 'getElection',
    method: 'GET',
    path: '/v1/elections/{name}',
    tag: 'elections',
    summary: 'Read the leader',
    description: 'leader is null if there is none.',
    query: GET_QUERY,
    answers: { 200: jsonAnswer('Election', 'The election') },
    handle: getElection,
  },
  {
    ...READS,
    operationId: 'observeElection',
    method: 'GET',
    path: '/v1/elections/{name}/observe',
    tag: 'elections',
    summary: 'Observe an election',
    description:
      'Server-sent events: the answer of the GET, at once and after every change. Several changes in a row may come as ' +
      'one event. Heartbeats and errors as in a watch.',
    answers: {
      200: {
        description: 'Events until either side ends it',
        content: [{ type: 'text/event-stream', schema: 'Election' }],
      },
    },
    handle: observeElection,
  },
];
