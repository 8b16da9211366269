/** Routes of barriers: /v1/barriers. */
import { OPTION_FIELDS } from '../../api/fields.ts';
import { callParser } from '../openapi/body-fields.ts';
import { callOptions, mutationOptions } from '../request/call.ts';
import type { RequestContext } from '../request/request-context.ts';
import { ACQUIRE_ERRORS, answerAcquired, checkAcquire, nameIn } from './acquire-fields.ts';
import { jsonAnswer, jsonBody, READS, TIMEOUT_QUERY, WRITES, writtenAnswer, type Route } from '../request/route.ts';

const PREFIX = '/v1/barriers/';
const parseEnter = callParser(OPTION_FIELDS.enter);

function enterBarrier(context: RequestContext): void {
  const { timeout } = context.query(TIMEOUT_QUERY);
  const name = nameIn(context, PREFIX);
  const call = mutationOptions(context, timeout);
  context.body.readJson(parseEnter, (self, party) => {
    checkAcquire(self, party);
    self.settle(self.server.node.barriers.enter(name, { ...call, ...party }), answerAcquired);
  });
}

function getBarrier(context: RequestContext): void {
  const { timeout } = context.query(TIMEOUT_QUERY);
  const barrier = context.server.node.barriers.get(nameIn(context, PREFIX), callOptions(context, timeout));
  context.settle(barrier, (self, { name, parties, entered }) =>
    self.reply.sendJson(200, JSON.stringify({ name, parties, entered })),
  );
}

export const BARRIER_ROUTES: readonly Route[] = [
  {
    ...WRITES,
    operationId: 'enterBarrier',
    method: 'POST',
    path: '/v1/barriers/{name}/enter',
    tag: 'barriers',
    summary: 'Enter a barrier',
    description:
      'Waits until the given number of parties has entered. Then all of them continue with one token, and the barrier ' +
      'closes again. Without wait, only the last party can enter. ' +
      'If wait passes first, the problem has the number that had entered.',
    body: jsonBody('EnterRequest', 'Number of parties'),
    answers: { 200: writtenAnswer('LockAnswer', 'All parties have entered') },
    errors: ACQUIRE_ERRORS,
    handle: enterBarrier,
  },
  {
    ...READS,
    operationId: 'getBarrier',
    method: 'GET',
    path: '/v1/barriers/{name}',
    tag: 'barriers',
    summary: 'Inspect a barrier',
    description: 'The number of parties, and how many have entered.',
    answers: { 200: jsonAnswer('Barrier', 'The barrier') },
    handle: getBarrier,
  },
];
