/**
 * Moves the log and the node's records out of LevelDB, from data format 2 to 3. The first release
 * cannot read format 3. So this waits until the cluster has finished its upgrade, after which the
 * first release cannot return anyway.
 *
 * The new files count once the directory's marker names format 3. Until then the next start begins
 * again, and from then on the old records are garbage.
 */
import { decodeLink } from '../chain.ts';
import { firstOf, type Engine, type EngineRange, type EngineRecord } from '../engine.ts';
import { CHAIN_KEY, KIND, kindKey, type KeyBounds } from '../keys.ts';
import { WriteQueue } from '../write-queue.ts';

/** Kinds of keys that move. The small records are deleted last, so that an interruption shows. */
const MOVED: readonly KeyBounds[] = [
  { from: kindKey(KIND.term), to: kindKey(KIND.state) },
  { from: kindKey(KIND.node), to: kindKey(KIND.stateMeta) },
];

/** Records in a batch. LevelDB returns fewer if they are large. */
const RECORDS = 1000;

/** Copies the log and the node's records from the engine of format 2 into a new, empty one. */
export async function moveLog(from: Engine, to: Engine): Promise<void> {
  const queue = new WriteQueue(to, null);
  for (const range of MOVED) {
    await visit(from, range, async (records) => {
      for (const [key, value] of records) queue.put(key, value);
      await commit(queue);
    });
  }
  await queue.close();
}

/** Deletes what `moveLog` has copied, unless that is done already. */
export async function deleteMovedLog(state: Engine): Promise<void> {
  const small = MOVED.at(-1) as KeyBounds;
  if ((await firstOf(state, { ...small, keysOnly: true })) === undefined) return;
  const link = state.get(CHAIN_KEY);
  const queue = new WriteQueue(state, link === undefined ? null : decodeLink(link));
  for (const range of MOVED) {
    await visit(state, { ...range, keysOnly: true }, async (records) => {
      for (const [key] of records) queue.delete(key);
      await commit(queue);
    });
  }
  await queue.close();
}

async function visit(
  engine: Engine,
  range: EngineRange,
  handle: (records: readonly EngineRecord[]) => Promise<void>,
): Promise<void> {
  const iterator = engine.iterate(range);
  try {
    for (;;) {
      const records = await iterator.next(RECORDS);
      if (records.length === 0) return;
      await handle(records);
    }
  } finally {
    await iterator.close();
  }
}

function commit(queue: WriteQueue): Promise<void> {
  return new Promise((resolve, reject) => {
    queue.commit(true, (error) => (error === null ? resolve() : reject(error)));
  });
}
