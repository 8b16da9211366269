/** Routes of counters: /v1/counters. */
import { ARGUMENT_FIELDS } from '../../api/fields.ts';
import { callParser } from '../openapi/body-fields.ts';
import { MAX_PAGE } from '../../api/limits.ts';
import type { CounterAnswer } from '../../api/coordination.ts';
import { callOptions, mutationOptions } from '../request/call.ts';
import type { RequestContext } from '../request/request-context.ts';
import { nameIn } from './acquire-fields.ts';
import { ONCE_ERRORS } from '../request/idempotency.ts';
import { CONSISTENCY, integer, text, TIMEOUT } from '../request/query.ts';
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

const PREFIX = '/v1/counters/';
const GET_QUERY = { consistency: CONSISTENCY, timeout: TIMEOUT };
const LIST_QUERY = {
  prefix: text('Only names with this prefix'),
  after: text('Only names after this one: next of the previous page'),
  limit: integer('Maximum number of counters per page', 1, MAX_PAGE, { default: MAX_PAGE }),
  consistency: CONSISTENCY,
  timeout: TIMEOUT,
};

const parseAdd = callParser(ARGUMENT_FIELDS.delta);

function getCounter(context: RequestContext): void {
  const { consistency, timeout } = context.query(GET_QUERY);
  const options = { ...callOptions(context, timeout), consistency };
  const counter = context.server.node.counters.get(nameIn(context, PREFIX), options);
  context.settle(counter, answerCounter);
}

function listCounters(context: RequestContext): void {
  const { consistency, timeout, prefix, after, limit = MAX_PAGE } = context.query(LIST_QUERY);
  const options = { ...callOptions(context, timeout), consistency, prefix, limit, after: after || undefined };
  context.settle(context.server.node.inspect.counters(options), (self, { counters, next, total }) =>
    self.reply.sendJson(200, JSON.stringify({ counters, next, total })),
  );
}

function addToCounter(context: RequestContext): void {
  const { timeout } = context.query(TIMEOUT_QUERY);
  const name = nameIn(context, PREFIX);
  const options = mutationOptions(context, timeout);
  context.body.readJson(parseAdd, (self, { delta = 1 }) => {
    self.settle(self.server.node.counters.add(name, delta, options), answerCounter);
  });
}

function answerCounter(context: RequestContext, answer: CounterAnswer): void {
  const { name, value } = answer;
  context.reply.sendWritten(200, JSON.stringify({ name, value }), answer);
}

function deleteCounter(context: RequestContext): void {
  const { timeout } = context.query(TIMEOUT_QUERY);
  const gone = context.server.node.counters.delete(nameIn(context, PREFIX), mutationOptions(context, timeout));
  context.settle(gone, (self, answer) =>
    self.reply.sendWritten(200, JSON.stringify({ deleted: answer.deleted }), answer),
  );
}

export const COUNTER_ROUTES: readonly Route[] = [
  {
    ...READS,
    operationId: 'getCounter',
    method: 'GET',
    path: '/v1/counters/{name}',
    tag: 'counters',
    summary: 'Read a counter',
    description: 'A counter that does not exist is 0.',
    query: GET_QUERY,
    answers: { 200: jsonAnswer('Counter', 'The counter') },
    handle: getCounter,
  },
  {
    ...READS,
    operationId: 'listCounters',
    method: 'GET',
    path: '/v1/counters',
    tag: 'counters',
    summary: 'List counters',
    description: 'In the order of their names.',
    query: LIST_QUERY,
    answers: { 200: jsonAnswer('CounterList', 'A page') },
    handle: listCounters,
  },
  {
    ...WRITES,
    operationId: 'addToCounter',
    method: 'POST',
    path: '/v1/counters/{name}/add',
    tag: 'counters',
    summary: 'Add to a counter',
    description:
      'Returns the sum. A retry counts twice unless it is sent with the same Idempotency-Key. ' +
      'A sum beyond ±(2^53 - 1) is refused.',
    body: jsonBody('AddRequest', 'May be {}, which adds 1'),
    answers: { 200: writtenAnswer('Counter', 'The counter after the addition') },
    errors: ['ERR_QUOTA', ...JSON_BODY_ERRORS, ...ONCE_ERRORS],
    handle: addToCounter,
  },
  {
    ...WRITES,
    operationId: 'deleteCounter',
    method: 'DELETE',
    path: '/v1/counters/{name}',
    tag: 'counters',
    summary: 'Delete a counter',
    description: 'Resets the counter to 0. It is not an error if it does not exist.',
    answers: { 200: writtenAnswer('DeletedAnswer', 'Deleted') },
    handle: deleteCounter,
  },
];
