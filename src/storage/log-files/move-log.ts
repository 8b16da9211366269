/**
 * Reads the log of data format 2, which is in LevelDB, and moves it with the node's records into
 * the files of format 3. The move waits until the cluster has finished its upgrade
 * (format-permit.ts).
 *
 * The new files count once the directory's marker names format 3. Until then the next start begins
 * again, and from then on the old records are garbage.
 */
import { decodeLink } from '../chain.ts';
import {
  collect,
  firstOf,
  type BatchEngine,
  type Engine,
  type EngineRange,
  type EngineRecord,
  type LogSource,
} from '../engine.ts';
import { CHAIN_KEY, extentKey, keyExtent, KIND, kindKey, type KeyBounds } from '../keys.ts';
import { WriteQueue } from '../write-queue.ts';

/** Kinds of keys that move. The small records are deleted last, so that an interruption shows. */
const MOVED: readonly KeyBounds[] = [
  { from: kindKey(KIND.term), to: kindKey(KIND.state) },
  { from: kindKey(KIND.node), to: kindKey(KIND.stateMeta) },
];

/** Records in a batch. LevelDB returns fewer if they are large. */
const RECORDS = 1000;

/** Returns the log of a directory of format 2. Its small records include those of the state. */
export async function readUnmovedLog(engine: Engine): Promise<LogSource> {
  const small = await collect(engine, { from: kindKey(0), to: kindKey(KIND.entry) });
  const keys = await collect(engine, { from: kindKey(KIND.entry), to: kindKey(KIND.entry + 1), keysOnly: true });
  return {
    smallRecords: () => small.splice(0),
    extents: () => keys.splice(0).map(([key]) => keyExtent(key)),
    read: (extent) => engine.get(extentKey(extent)),
  };
}

/** Copies the log and the node's records from the engine of format 2 into a new, empty one. */
export async function moveLog(from: Engine, to: BatchEngine): Promise<void> {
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
