/** Estimates the cost of a command before it is proposed, and measures the size of its result. */
import type { NestedTxnAnswer } from '../../../api/etcd-calls.ts';
import type { GetAnswer, ListAnswer } from '../../../api/kvorum-node.ts';
import { SMALL_ANSWER_BYTES } from '../../../base/budget.ts';
import { ANSWER_ENTRY_BYTES, LIGHT_WORK, type Cost } from '../../../kv/cost.ts';
import type { NestedResponse } from '../../../kv/nested/types.ts';
import type { KvStore } from '../../../kv/store.ts';
import type { KeyEntry, KvEntry, TxnResponse } from '../../../kv/types.ts';
import type { CommandResult, Operation } from '../../../machine/types.ts';

export const NO_COST: Cost = { work: 0, answerBytes: 0 };

/** Versions that one compaction drops at most. */
const COMPACTED_VERSIONS = 10_000;

export function isLight({ work, answerBytes }: Cost): boolean {
  return work <= LIGHT_WORK && answerBytes <= SMALL_ANSWER_BYTES;
}

/** Returns the cost that the stored keys add to that of the command's own bytes. */
export function costOfCommand(operation: Operation, kv: KvStore): Cost {
  switch (operation.type) {
    case 'put':
    case 'delete':
      // A condition that fails returns the entry too.
      return operation.prev || operation.condition !== null ? kv.estimate().get(operation.key) : NO_COST;
    case 'txn':
    case 'shardsTxn':
      return kv.estimate().txn(operation);
    case 'nestedTxn':
      return kv.estimate().nestedTxn(operation);
    case 'deleteRange':
      return kv.estimate().deleteRange(operation);
    case 'leaseRevoke':
      return kv.estimate().keys(kv.keyCountOf(operation.lease));
    case 'leaseExpire':
      return kv.estimate().keys(operation.leases.reduce((sum, { lease }) => sum + kv.keyCountOf(lease), 0));
    case 'compact':
      return kv.estimate().keys(Math.min(kv.supersededVersions, COMPACTED_VERSIONS));
    case 'leaseGrant':
    case 'leaseGrantAs':
    case 'leaseRenew':
    case 'leaseCheckpoint':
    case 'lockAcquire':
    case 'lockRelease':
    case 'lockCancel':
    case 'lockBreak':
    case 'lockBreakHolder':
    case 'lockDelayEnd':
    case 'electionProclaim':
    case 'counterAdd':
    case 'counterDelete':
    case 'settings':
    case 'heapLimit':
    case 'upgrade':
    case 'shardsCreate':
    case 'shardsConfigure':
    case 'shardsDelete':
    case 'shardsJoin':
    case 'shardsLeave':
    case 'shardsSync':
    case 'shardsRevoke':
    case 'shardsBalance':
    case 'shardsMove':
      return NO_COST;
  }
}

type ReadAnswer = GetAnswer | ListAnswer | NestedTxnAnswer;

export function answerBytesOf(result: CommandResult | TxnResponse | NestedResponse | ReadAnswer): number {
  if ('responses' in result) {
    const responses: readonly (TxnResponse | NestedResponse)[] = result.responses;
    return responses.reduce((sum, response) => sum + answerBytesOf(response), 0);
  }
  if ('entries' in result) return bytesOf(result.entries);
  if ('entry' in result) return bytesOf([result.entry]);
  if ('current' in result) return bytesOf([result.current]);
  return 'prev' in result ? bytesOf([result.prev].flat()) : 0;
}

function bytesOf(entries: readonly (KvEntry | KeyEntry | null | undefined)[]): number {
  let bytes = 0;
  for (const entry of entries) {
    if (entry === null || entry === undefined) continue;
    bytes += ANSWER_ENTRY_BYTES + entry.key.length + ('value' in entry ? entry.value.length : 0);
  }
  return bytes;
}
