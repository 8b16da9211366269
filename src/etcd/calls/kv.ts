/** The KV service: Range, Put, DeleteRange, Txn and Compact. */
import type { NestedPut, NestedResponse, NestedStep } from '../../api/etcd-calls.ts';
import { KvorumError } from '../../errors.ts';
import { runAs } from '../../node/platform/caller.ts';
import { weightOf, weightOfEntries } from '../../base/outflow.ts';
import { EtcdError, etcdError } from '../errors.ts';
import type { Call, RequestOf, ResponseOf, Service } from '../handler.ts';
import { responseOf, type LongResponse } from '../long-message.ts';
import {
  clamp,
  isSingleKey,
  keyValueOf,
  optionalKeyValueOf,
  optionalLeaseIdOf,
  spanOf,
  writtenKey,
} from './key-values.ts';
import { writeOptions } from './own-writes.ts';
import { answerRange } from './range-reader.ts';
import { deleteStepOf, putStepOf, rangeStepOf } from './request-steps.ts';
import { answerTxn, runTxn } from './txn.ts';

export const kvService: Service = () => ({
  Range: range,
  Put: put,
  DeleteRange: deleteRange,
  Txn: answerTxn,
  Compact: compact,
});

function range(request: RequestOf<'Range'>, call: Call): Promise<ResponseOf<'Range'> | LongResponse> {
  return answerRange(call, rangeStepOf(request), request.serializable ? 'stale' : 'linearizable');
}

async function put(request: RequestOf<'Put'>, call: Call): Promise<ResponseOf<'Put'>> {
  const { revision, prev } =
    request.ignoreValue || request.ignoreLease
      ? await putPart(call, putStepOf(request))
      : await call.node.put(writtenKey(request.key), request.value, {
          lease: optionalLeaseIdOf(request.lease) ?? undefined,
          prev: request.prevKv,
          ...writeOptions(call),
        });
  return { header: call.header(revision), prevKv: optionalKeyValueOf(prev) };
}

/** Runs a put that keeps the value or the lease of the key. */
async function putPart(call: Call, step: NestedPut): Promise<NestedResponse & { type: 'put' }> {
  try {
    return await runStep(call, step);
  } catch (error) {
    // Outside a transaction, etcd reports a missing lease before a missing key.
    const isKeyMissing = error instanceof EtcdError && error.known === 'keyNotFound';
    if (isKeyMissing && step.lease !== null) await call.node.leases.get(step.lease, { timeoutMs: call.timeoutMs });
    throw error;
  }
}

async function deleteRange(
  request: RequestOf<'DeleteRange'>,
  call: Call,
): Promise<ResponseOf<'DeleteRange'> | LongResponse> {
  const step = deleteStepOf(request);
  if (request.rangeEnd.length === 0) {
    const options = { prev: step.prev, ...writeOptions(call) };
    const { revision, deleted, prev = null } = await call.node.delete(request.key, options);
    return { header: call.header(revision), deleted, prevKvs: prev === null ? [] : [keyValueOf(prev)] };
  }
  if (step.prev || isSingleKey(step)) {
    const { revision, deleted, prev } = await runStep(call, step);
    return responseOf<'DeleteRangeResponse'>(call.node, weightOfEntries(prev), (listOf) => ({
      header: call.header(revision),
      deleted,
      prevKvs: listOf(prev, weightOf, keyValueOf),
    }));
  }
  const { revision, deleted } = await call.node.deleteRange(spanOf(step), writeOptions(call));
  return { header: call.header(revision), deleted };
}

async function runStep<S extends NestedStep>(call: Call, step: S): Promise<NestedResponse & Pick<S, 'type'>> {
  const { responses } = await runTxn(call, { compare: [], then: [step], otherwise: [] });
  return responses[0] as NestedResponse & Pick<S, 'type'>;
}

/** `physical` needs no wait: the node has no step after which its hashes or its files settle. */
async function compact(request: RequestOf<'Compact'>, call: Call): Promise<ResponseOf<'Compact'>> {
  const revision = clamp(request.revision);
  // The node accepts the last compacted revision again, and etcd refuses it.
  const isRepeated = request.revision < 0 || (await isCompacted(call, Math.max(0, revision - 1)));
  const answer = revision === 0 ? call.node.head() : await call.node.compact(revision, writeOptions(call));
  if (isRepeated) throw etcdError('compacted');
  // This read waits until a follower has applied the compaction, which its stale reads then show.
  await isCompacted(call, revision);
  return { header: call.header(answer.revision) };
}

/** Reads no key, so the caller needs no permission to read. Rejects ERR_FUTURE_REVISION. */
async function isCompacted({ node, timeoutMs }: Call, revision: number): Promise<boolean> {
  try {
    await runAs(null, () => node.list({ start: '\0', end: '\0', countOnly: true, revision, timeoutMs }));
    return false;
  } catch (error) {
    if (KvorumError.is(error, 'ERR_COMPACTED')) return true;
    throw error;
  }
}
