/**
 * Works out which keys are uncertain after the log is replayed on a salvaged state (salvage.ts).
 *
 * A state salvaged from a damaged disk may lack some writes, so a replayed entry can have another
 * outcome than it had in the old cluster. If the last value of `a` is lost, the transaction "if `a`
 * is 1, put `b`" may take the other branch, and `b` is in doubt too. A later plain put of `a`,
 * however, makes `a` right again.
 *
 * The entries are only inspected, not run, so the rule errs towards doubt:
 *
 * - A write that depends on the state (a condition, a lease, a transaction) makes each key that it
 *   may write uncertain, whichever keys it reads.
 * - An unconditional put or deletion makes its keys intact, unless it may be a retry.
 * - A large deletion depends on the state, since it is refused if the heap has no room for it.
 * - If the access policy is in doubt, so is every write, since it may have been refused.
 */
import { SMALL_DELETION_KEYS } from '../../kv/heap-room.ts';
import { allSteps } from '../../kv/nested/check.ts';
import type { NestedStep } from '../../kv/nested/types.ts';
import type { ByteKey, KeyRange, TxnStep } from '../../kv/types.ts';
import { ACCESS_KEY } from '../../machine/access/policy.ts';
import { decodeCommand } from '../../machine/command.ts';
import { nameOfRecord } from '../../machine/record-name.ts';
import { hasTrait } from '../../machine/operations.ts';
import { recordKey } from '../../machine/record-table.ts';
import { TABLES } from '../../machine/tables.ts';
import type { Operation } from '../../machine/types.ts';
import type { Entry } from '../../raft/types.ts';

/**
 * Fate of the current value of a key. `lost`: the key is deleted. `uncertain`: the key has the last
 * value or deletion that is known, which a lost write may have replaced.
 */
export type KeyFate = 'intact' | 'lost' | 'uncertain';

export interface Doubts {
  readonly fates: Map<ByteKey, KeyFate>;
  /** All known keys. */
  readonly keys: Set<ByteKey>;
  /** Names of the uncertain records other than keys, such as counters. */
  readonly others: Set<string>;
  /**
   * The stored results by which retries are recognized may be lost, so a retry may be applied
   * twice. Or the state may include later entries already, which a counter would count again.
   */
  readonly areResultsLost: boolean;
}

/** Updates `doubts` in place for the entries after the salvaged state, in log order. */
export function followEntries(entries: Iterable<readonly Entry[]>, doubts: Doubts): void {
  const { fates, keys } = doubts;
  const isAffected = (key: ByteKey): boolean => (fates.get(key) ?? 'intact') !== 'intact';
  for (const some of entries) {
    for (const { kind, data } of some) {
      if (kind !== 'command') continue;
      const { operation, once } = decodeCommand(data);
      const mayDiffer = isAffected(ACCESS_KEY) || (once !== null && doubts.areResultsLost);
      if (hasTrait(operation, 'counter') && (mayDiffer || doubts.areResultsLost)) {
        doubts.others.add(nameOfRecord(recordKey(TABLES.counters, operation.name)));
      }
      const isCertain = !mayDiffer && isUnconditional(operation);
      for (const target of targetsOf(operation)) {
        const isInRange = (key: ByteKey, { start, end }: KeyRange): boolean =>
          key >= start && (end === null || key < end);
        const written = typeof target === 'string' ? [target] : [...keys].filter((one) => isInRange(one, target));
        const mayBeRefused = written.length > SMALL_DELETION_KEYS;
        for (const key of written) {
          keys.add(key);
          // A command with a retry id (`once`) does not clear a doubt: it may be a retry, which
          // writes nothing, and its first attempt may be the very write that was lost.
          if (!isCertain || mayBeRefused || (once !== null && isAffected(key))) fates.set(key, 'uncertain');
          else if (isAffected(key) && key !== ACCESS_KEY) fates.set(key, 'intact');
        }
      }
    }
  }
}

function isUnconditional(operation: Operation): boolean {
  if (operation.type === 'put') return operation.condition === null && operation.lease === null;
  return operation.type === 'delete' ? operation.condition === null : operation.type === 'deleteRange';
}

/** Returns the keys and ranges that an operation may write, in any of its branches. */
function targetsOf(operation: Operation): readonly (ByteKey | KeyRange)[] {
  if (!hasTrait(operation, 'keys')) return [];
  const steps: readonly (TxnStep | NestedStep)[] =
    operation.type === 'txn' || operation.type === 'shardsTxn'
      ? [...operation.then, ...operation.otherwise]
      : operation.type === 'nestedTxn'
        ? allSteps(operation)
        : [operation];
  return steps.flatMap((step): (ByteKey | KeyRange)[] => {
    if (step.type === 'add') return [step.key];
    if (step.type !== 'put' && step.type !== 'delete' && step.type !== 'deleteRange') return [];
    return ['key' in step ? step.key : step];
  });
}
