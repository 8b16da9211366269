/** Routes of transactions and compaction: /v1/txn, /v1/compact. */
import type { TxnAnswer } from '../../api/coordination.ts';
import { bodyParser } from '../request/body.ts';
import { LOCAL_READ_HEADERS, mutationOptions, withMinRevision } from '../request/call.ts';
import type { RequestContext } from '../request/request-context.ts';
import { ONCE_ERRORS } from '../request/idempotency.ts';
import { maxTxnBytes } from '../options.ts';
import { COMPACT } from '../openapi/requests.ts';
import { JSON_BODY_ERRORS, jsonBody, TIMEOUT_QUERY, WRITES, writtenAnswer, type Route } from '../request/route.ts';
import { parseTxn, txnAnswerJson, weightOfTxnAnswer } from '../request/txn-json.ts';

const parseCompact = bodyParser(COMPACT);

function txn(context: RequestContext): void {
  const { timeout } = context.query(TIMEOUT_QUERY);
  const options = withMinRevision(context, mutationOptions(context, timeout));
  const { node } = context.server;
  context.body.readJson(parseTxn, (self, request) => self.settle(node.txn(request, options), answerTxn));
}

function answerTxn(context: RequestContext, answer: TxnAnswer): void {
  context.reply.sendEntries(txnAnswerJson(answer), weightOfTxnAnswer(answer), answer);
}

function compact(context: RequestContext): void {
  const { timeout } = context.query(TIMEOUT_QUERY);
  const options = mutationOptions(context, timeout);
  context.body.readJson(parseCompact, (self, { revision }) => {
    self.settle(self.server.node.compact(revision, options), (_, answer) =>
      self.reply.sendWritten(200, `{"compactedRevision":${answer.compactedRevision}}`, answer),
    );
  });
}

export const TXN_ROUTES: readonly Route[] = [
  {
    ...WRITES,
    operationId: 'txn',
    method: 'POST',
    path: '/v1/txn',
    tag: 'keys',
    summary: 'Run a transaction',
    description:
      'Applies the operations of then if all conditions of if hold, otherwise the operations of else, all in one ' +
      'revision. At most 128 conditions, and 128 operations per branch. ' +
      'No key may be written twice. If a lease has expired, nothing is written.',
    headers: { ...WRITES.headers, ...LOCAL_READ_HEADERS },
    body: { ...jsonBody('TxnRequest', 'Conditions and operations'), maxBytes: maxTxnBytes },
    answers: { 200: writtenAnswer('TxnAnswer', 'Results of the branch that was applied') },
    errors: [
      'ERR_BAD_KEY',
      'ERR_LEASE_NOT_FOUND',
      'ERR_FEATURE_LEVEL',
      'ERR_QUOTA',
      ...JSON_BODY_ERRORS,
      ...ONCE_ERRORS,
    ],
    handle: txn,
  },
  {
    ...WRITES,
    operationId: 'compact',
    method: 'POST',
    path: '/v1/compact',
    tag: 'keys',
    summary: 'Compact the history',
    description: 'The given revision stays readable. Reads of older revisions get status 410.',
    body: jsonBody('CompactRequest', 'The revision'),
    answers: { 200: writtenAnswer('CompactAnswer', 'Compacted') },
    errors: ['ERR_FUTURE_REVISION', 'ERR_COMPACTED', ...JSON_BODY_ERRORS, ...ONCE_ERRORS],
    handle: compact,
  },
];
