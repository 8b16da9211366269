/**
 * Functions of a `run.tx` step. The transaction and its undo each commit a row of kit_done under
 * their idempotency key, so each takes effect once. The row of the transaction also tells its undo
 * whether there is anything to reverse: a failover of the database may have lost the commit.
 */
import { KvorumError } from '../../../../errors.ts';
import { DONE_RETENTION_MS } from '../../../tx/cleaner.ts';
import { doneKey, findDone } from '../../../tx/done.ts';
import type { Transaction } from '../../../tx/types.ts';
import type { JournalEntry } from '../../stored/journal-entry.ts';
import type { TxStepOptions } from '../../api/types.ts';
import type { Journal } from '../../stored/journal.ts';
import type { DeclaredStep, FailedRun, RunOwner } from '../run-types.ts';
import { keyOfUndone } from './step-key.ts';

type Work = (tx: Transaction) => unknown;

/** The run of a transaction, in a service with a database. */
export interface TransactionScope {
  readonly owner: Pick<RunOwner, 'context' | 'shard' | 'transaction'>;
  readonly run: Pick<FailedRun, 'journal' | 'now' | 'report'>;
}

/** The cleaner may run on an instance whose clock is ahead. */
const CLOCK_MARGIN_MS = 86_400_000;

/** Rolls the undo back. A restored run may repeat the transaction, and then needs its undo. */
class NothingToUndo extends Error {}

export function transactionStep(
  scope: TransactionScope,
  work: Work,
  { undo, isolation }: TxStepOptions,
): Pick<DeclaredStep, 'work' | 'undo' | 'isRolledBack'> {
  const { transaction, shard } = scope.owner;
  if (undo === undefined) return { work: ({ key }) => transaction!(work, { key, shard, isolation }), undo };
  // The function is called only if no earlier attempt was committed.
  let hasThrown = false;
  const observed = async (tx: Transaction): Promise<unknown> => {
    hasThrown = true;
    const result = await work(tx);
    hasThrown = false;
    return result;
  };
  return {
    work: ({ key }) => transaction!(observed, { key, shard, isolation }),
    undo: async ({ key, result }, name) => {
      const entry = scope.run.journal.entries.get(name)!;
      // Nothing reads the result of an undo, so it need not be JSON.
      const reverse = async (tx: Transaction): Promise<void> =>
        void (await undo(tx, await committed(scope, tx, keyOfUndone(key), entry, result)));
      try {
        await transaction!(reverse, { key, shard, isolation });
      } catch (error) {
        if (!(error instanceof NothingToUndo)) throw error;
        if (hasSucceeded(entry)) reportLoss(scope, name);
      }
    },
    isRolledBack: () => hasThrown,
  };
}

/** Resolves with the result of the transaction with this key. Rejects if it has left nothing. */
async function committed(
  { owner, run }: TransactionScope,
  tx: Transaction,
  key: string,
  entry: JournalEntry,
  result: unknown,
): Promise<{ readonly result: unknown }> {
  const { service } = owner.context;
  const row = await findDone(tx, doneKey(service, 'run', key));
  if (hasSucceeded(entry)) {
    if (row !== null || mayHaveExpired(run.journal, entry, run.now())) return { result };
  } else if (row !== null && (await findDone(tx, doneKey(service, 'settled', key))) === null) return row;
  throw new NothingToUndo();
}

function hasSucceeded({ order, error }: JournalEntry): boolean {
  return order !== undefined && error === undefined;
}

/**
 * An earlier owner may have committed long before `at`, but not before the result that precedes.
 */
function mayHaveExpired({ entries, record }: Journal, { at }: JournalEntry, now: number): boolean {
  if (at === undefined) return true;
  const ends = [...entries.values()].flatMap(({ end = Infinity }) => (end < at ? end : []));
  return now - Math.max(record.at ?? 0, ...ends) > DONE_RETENTION_MS - CLOCK_MARGIN_MS;
}

function reportLoss({ owner, run }: TransactionScope, name: string): void {
  const step = decodeURIComponent(name);
  owner.context.metrics.lostCommits.inc({ result: 'unrepaired' });
  const message = `the database of ${owner.context.service} has lost the transaction ${step} of the run, so its undo is left out`;
  run.report(new KvorumError('ERR_COMMIT_LOST', message, { details: { step } }));
}
