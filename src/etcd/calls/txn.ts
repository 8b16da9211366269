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
import { etcdError } from '../errors.ts';
import type { Call } from '../handler.ts';
import type { Message, MessageInit } from '../messages.ts';
import { flatten, nestedAnswerOf } from './flat-txn.ts';
import { keyValueOf, optionalKeyValueOf } from './key-values.ts';
import { readWith } from './own-writes.ts';
import { txnOf } from './request-steps.ts';

export async function answerTxn(request: Message<'TxnRequest'>, call: Call): Promise<MessageInit<'TxnResponse'>> {
  const txn = txnOf(request);
  const answer = await runTxn(call, txn, isSerializable(request) ? 'stale' : 'linearizable');
  return { header: call.header(answer.revision), ...outcomeOf(txn, answer) };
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
      return await readWith(call, consistency, (limits) => etcdCallsOf(call.node).nestedTxn(txn, limits));
    } catch (error) {
      if (!KvorumError.is(error)) throw error;
      if (error.details['fault'] !== undefined) throw etcdError(error.details['fault'] as NestedFault);
      flat = error.code === 'ERR_FEATURE_LEVEL' ? flatten(txn, true) : null;
      if (flat === null) throw error;
    }
  }
  return nestedAnswerOf(txn, await call.node.txn(flat, { timeoutMs: call.timeoutMs }));
}

function outcomeOf(txn: NestedTxn, { succeeded, responses }: NestedOutcome): MessageInit<'TxnResponse'> {
  const steps = succeeded ? txn.then : txn.otherwise;
  return { succeeded, responses: responses.map((response, at) => operationOf(steps[at]!, response)) };
}

/** The header of a step has only its revision, and that of a nested transaction is empty. */
function operationOf(step: NestedStep, response: NestedResponse): MessageInit<'ResponseOp'> {
  if (response.type === 'txn') return { responseTxn: { header: {}, ...outcomeOf(step as NestedTxn, response) } };
  const header = { revision: response.revision };
  if (response.type === 'put') return { responsePut: { header, prevKv: optionalKeyValueOf(response.prev) } };
  if (response.type === 'delete') {
    const prevKvs = response.prev.map((entry) => keyValueOf(entry));
    return { responseDeleteRange: { header, deleted: response.deleted, prevKvs } };
  }
  const { entries, count, more } = response;
  const keysOnly = step.type === 'range' && step.keysOnly;
  return { responseRange: { header, kvs: entries.map((entry) => keyValueOf(entry, keysOnly)), more, count } };
}
