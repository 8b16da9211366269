/** Writes the changes of an undo in transactions, on condition that their keys are as planned. */
import { MAX_TXN_OPERATIONS } from '../../src/api/limits.ts';
import { bytes, del, modRevision, put, type Client } from '../../src/client/index.ts';
import { KvorumError } from '../../src/errors.ts';
import { keyToBytes } from '../../src/kv/keys.ts';
import { showKey } from '../output/undo-output.ts';
import type { Change } from './undo-plan.ts';

/** Transactions in flight: enough to share syncs, few enough to leave room for other callers. */
const LANES = 4;
/** Keys and values of a transaction, unless it has a single change. */
const BATCH_BYTES = 256 * 1024;

/**
 * Calls `settled` for each change. `isWritten` is false if another caller has written the key since
 * the plan. After an error, rejects once no transaction is in flight.
 */
export async function writeChanges(
  client: Client,
  changes: Iterable<Change>,
  settled: (change: Change, isWritten: boolean) => void,
): Promise<void> {
  const write = async (batch: readonly Change[]): Promise<void> => {
    const isWritten = await tryBatch(client, batch);
    if (isWritten || batch.length === 1) {
      for (const change of batch) settled(change, isWritten);
      return;
    }
    await write(batch.slice(0, batch.length >> 1));
    await write(batch.slice(batch.length >> 1));
  };
  // All lanes share this generator. A lane that fails closes it, which ends the other lanes.
  const batches = batchesOf(changes);
  const lanes = Array.from({ length: LANES }, async () => {
    for (const batch of batches) await write(batch);
  });
  await Promise.allSettled(lanes);
  await Promise.all(lanes);
}

function* batchesOf(changes: Iterable<Change>): Generator<readonly Change[], undefined> {
  let batch: Change[] = [];
  let batchBytes = 0;
  for (const change of changes) {
    const changeBytes = 2 * change.key.length + (change.put?.value.length ?? 0);
    if (batch.length === MAX_TXN_OPERATIONS || (batch.length > 0 && batchBytes + changeBytes > BATCH_BYTES)) {
      yield batch;
      [batch, batchBytes] = [[], 0];
    }
    batch.push(change);
    batchBytes += changeBytes;
  }
  if (batch.length > 0) yield batch;
}

/** Returns false if a condition fails, or if the nodes accept only a smaller transaction. */
async function tryBatch(client: Client, batch: readonly Change[]): Promise<boolean> {
  const keys = batch.map(({ key }) => keyToBytes(key));
  try {
    const { succeeded } = await client.with(bytes).txn({
      if: batch.map((change, at) => modRevision(keys[at]!).is(change.modRevision)),
      then: batch.map(({ put: past }, at) =>
        past === null
          ? del(keys[at]!)
          : put(keys[at]!, Buffer.from(past.value, 'base64'), { contentType: past.contentType }),
      ),
    });
    return succeeded;
  } catch (error) {
    if (!KvorumError.is(error, 'ERR_TOO_LARGE')) throw error;
    if (batch.length > 1) return false;
    const advice = 'raise --max-value-bytes or --max-key-bytes of the nodes';
    const message = `cannot write ${showKey(batch[0]!.key)} (${error.message}): ${advice}`;
    throw new KvorumError(error.code, message, { cause: error, details: error.details });
  }
}
