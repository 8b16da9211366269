/** Runs the transactions of the KV service, and converts their answers. */
import {
  etcdCallsOf,
  type NestedFault,
  type NestedOutcome,
  type NestedResponse,
  type NestedStep,
  type NestedTxn,
  type NestedTxnAnswer,
} from '../../api/etcd-calls.ts';
import { KvorumError } from '../../errors.ts';
import { faultOfNested, isReadOnly } from '../../kv/nested/check.ts';
import { weightOf, weightOfEntries } from '../../base/outflow.ts';
import { etcdError } from '../errors.ts';
import type { Call } from '../handler.ts';
import { responseOf, type ListMaker, type LongMessage, type LongResponse } from '../long-message.ts';
import type { Message, MessageInit } from '../messages.ts';
import { flatten, nestedAnswerOf } from './flat-txn.ts';
import { keyValueOf, optionalKeyValueOf } from './key-values.ts';
import { readWith, writeOptions } from './own-writes.ts';
import { txnOf } from './request-steps.ts';

export async function answerTxn(
  request: Message<'TxnRequest'>,
  call: Call,
): Promise<MessageInit<'TxnResponse'> | LongResponse> {
  const txn = txnOf(request);
  const answer = await runTxn(call, txn, isSerializable(request) ? 'stale' : 'linearizable');
  return responseOf<'TxnResponse'>(call.node, weightOfOutcome(answer), (listOf) => ({
    header: call.header(answer.revision),
    ...outcomeOf(txn, answer, listOf),
  }));
}

/** A transaction of conditions alone has not asked for a stale read, so it gets none. */
function isSerializable({ success, failure }: Message<'TxnRequest'>): boolean {
  const operations = [...success, ...failure];
  return operations.length > 0 && operations.every(({ requestRange }) => requestRange?.serializable === true);
}

/** Runs a transaction with the oldest command that can express it. Reads need no command. */
export async function runTxn(
  call: Call,
  txn: NestedTxn,
  consistency: 'linearizable' | 'stale' = 'linearizable',
): Promise<NestedTxnAnswer> {
  const fault = faultOfNested(txn);
  if (fault !== null) throw etcdError(fault);
  let flat = isReadOnly(txn) ? null : flatten(txn, false);
  if (flat === null) {
    try {
      return await readWith(call, consistency, (limits) =>
        etcdCallsOf(call.node).nestedTxn(txn, { ...writeOptions(call), ...limits }),
      );
    } catch (error) {
      if (!KvorumError.is(error)) throw error;
      if (error.details['fault'] !== undefined) throw etcdError(error.details['fault'] as NestedFault);
      flat = error.code === 'ERR_FEATURE_LEVEL' ? flatten(txn, true) : null;
      if (flat === null) throw error;
    }
  }
  return nestedAnswerOf(txn, await call.node.txn(flat, writeOptions(call)));
}

function weightOfOutcome({ responses }: NestedOutcome): number {
  let weight = 0;
  for (const response of responses) {
    if (response.type === 'txn') weight += weightOfOutcome(response);
    else if (response.type === 'put') weight += response.prev ? weightOf(response.prev) : 0;
    else weight += weightOfEntries(response.type === 'delete' ? response.prev : response.entries);
  }
  return weight;
}

function outcomeOf(txn: NestedTxn, outcome: NestedOutcome, listOf: ListMaker): LongMessage<'TxnResponse'> {
  const { succeeded, responses } = outcome;
  const steps = succeeded ? txn.then : txn.otherwise;
  return { succeeded, responses: responses.map((response, at) => operationOf(steps[at]!, response, listOf)) };
}

/** The header of a step has only its revision, and that of a nested transaction is empty. */
function operationOf(step: NestedStep, response: NestedResponse, listOf: ListMaker): LongMessage<'ResponseOp'> {
  if (response.type === 'txn') {
    return { responseTxn: { header: {}, ...outcomeOf(step as NestedTxn, response, listOf) } };
  }
  const header = { revision: response.revision };
  if (response.type === 'put') return { responsePut: { header, prevKv: optionalKeyValueOf(response.prev) } };
  if (response.type === 'delete') {
    const prevKvs = listOf(response.prev, weightOf, keyValueOf);
    return { responseDeleteRange: { header, deleted: response.deleted, prevKvs } };
  }
  const { entries, count, more } = response;
  const keysOnly = step.type === 'range' && step.keysOnly;
  const kvs = listOf(entries, weightOf, (entry) => keyValueOf(entry, keysOnly));
  return { responseRange: { header, kvs, more, count } };
}
