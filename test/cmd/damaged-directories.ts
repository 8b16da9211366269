/** Data directories of a cluster of one with a model of their keys, and kinds of damage. */
import { cp, readFile, readdir, rm, stat, writeFile } from 'node:fs/promises';
import path from 'node:path';
import { ClassicLevel } from 'classic-level';

import type { SnapshotSource } from '../../src/api/snapshot.ts';
import { startNode, type EmbeddedNode } from '../../src/index.ts';
import { KIND, STATE_PREFIX_BYTES } from '../../src/storage/keys.ts';
import type { Random } from '../../src/testing/random.ts';

export interface Write {
  /** Null for a deletion. */
  readonly value: string | null;
  readonly revision: number;
}

export interface Model {
  readonly clusterId: string;
  /** The writes of each key, oldest first. */
  readonly writes: ReadonlyMap<string, readonly Write[]>;
  readonly count: number;
}

export interface Shape {
  /** The log no longer begins at index 1. */
  readonly isCompacted: boolean;
  /** The log has entries after the state. */
  readonly hasTail: boolean;
  readonly dropsHistory: boolean;
}

const SHORT_LOG = { logKeepBytes: 1024 };

/** Each start moves the writes of the last run from the write-ahead file into a table. */
export async function buildDirectory(dataDir: string, shape: Shape, random: Random): Promise<Model> {
  const writes = new Map<string, Write[]>();
  let [clusterId, count, serial] = ['', 0, 0];
  const note = (key: string, value: string | null, revision: number): void =>
    void writes.set(key, [...(writes.get(key) ?? []), { value, revision }]);
  const someValue = (): string =>
    `${serial++}:${Buffer.from(random.bytes(random.chance(0.15) ? 2500 : 80)).toString('hex')}`;
  const step = async (node: EmbeddedNode, run: number): Promise<void> => {
    const name = random.uint32() % 30;
    // Half of the keys are written in one run only.
    const key = random.chance(0.5) ? `all/${name}` : `run${run}/${name}`;
    const [last, value, choice] = [writes.get(key)?.at(-1), someValue(), random.float()];
    const exists = last !== undefined && last.value !== null;
    if (choice < 0.15 && exists) return note(key, null, (await node.delete(key)).revision);
    if (choice < 0.35 && exists) {
      const condition = { type: 'modRevision', revision: last.revision } as const;
      return note(key, value, (await node.put(key, value, { condition })).revision);
    }
    if (choice < 0.45) {
      const keys = [key, `pair/${name}`];
      const { revision } = await node.txn({ then: keys.map((one) => ({ put: { key: one, value } })) });
      return keys.forEach((one) => note(one, value, revision));
    }
    if (choice < 0.5) return void (count = (await node.counters.add('count')).value);
    note(key, value, (await node.put(key, value)).revision);
  };
  const [db, earlier] = [path.join(dataDir, 'db'), `${dataDir}-db`];
  for (let run = 0; run < (shape.hasTail ? 4 : 3); run++) {
    if (run === 3) await cp(db, earlier, { recursive: true });
    const node = await startNode({ dataDir, limits: shape.isCompacted && run < 3 ? SHORT_LOG : {} });
    try {
      const { id } = await node.leases.grant({ ttlMs: 600_000, timeoutMs: 30_000 });
      await node.locks.acquire('shared', { lease: id, mode: 'read' });
      const { revision } = await node.put(`leased/${run}`, 'x', { lease: id });
      if (run === 1 && shape.dropsHistory) await node.compact(revision);
      for (let i = 0; i < (run === 3 ? 25 : 70); i++) await step(node, run);
      // Waits for the state to be on disk, so that the log is compacted.
      (await (node as unknown as SnapshotSource).snapshot()).close();
      await step(node, run);
      clusterId = node.cluster().clusterId!;
    } finally {
      await node.close();
    }
  }
  if (shape.hasTail) {
    await rm(db, { recursive: true });
    await cp(earlier, db, { recursive: true });
    await rm(earlier, { recursive: true });
  }
  return { clusterId, writes, count };
}

async function someFile(db: string, pattern: RegExp, random: Random): Promise<string> {
  const paths = (await readdir(db)).filter((name) => pattern.test(name)).map((name) => path.join(db, name));
  const sizes = await Promise.all(paths.map(async (file) => (await stat(file)).size));
  return random.pick(paths.filter((_, at) => sizes[at]! > 0).toSorted());
}

type Damage = (db: string, random: Random) => Promise<void>;

/** `lastBytes` limits the place to the end of the file. */
function flip(pattern: RegExp, lastBytes = Infinity): Damage {
  return async (db, random) => {
    const file = await someFile(db, pattern, random);
    const bytes = await readFile(file);
    bytes[bytes.length - 1 - (random.uint32() % Math.min(lastBytes, bytes.length))]! ^= 1 << (random.uint32() % 8);
    await writeFile(file, bytes);
  };
}

function remove(pattern: RegExp): Damage {
  return async (db, random) => await rm(await someFile(db, pattern, random));
}

/** Flips a bit behind `mark` in a value file. */
export async function flipValue(db: string, mark: string): Promise<void> {
  for (const name of (await readdir(db)).filter((one) => one.endsWith('.val'))) {
    const bytes = await readFile(path.join(db, name));
    const at = bytes.indexOf(mark);
    if (at === -1) continue;
    bytes[at + 100]! ^= 1;
    return await writeFile(path.join(db, name), bytes);
  }
  throw new Error(`no value file has ${mark}`);
}

const deleteRecord: Damage = async (db, random) => {
  const level = new ClassicLevel<Buffer, Buffer>(db, { keyEncoding: 'buffer', valueEncoding: 'buffer' });
  const keys = await level.keys({ gte: Buffer.of(KIND.state), lt: Buffer.of(KIND.state + 1) }).all();
  // The few records of other tables get the same chance as the history.
  const table = random.chance(0.5) ? 0x68 : random.pick([...new Set(keys.map((key) => key[STATE_PREFIX_BYTES]))]);
  await level.del(random.pick(keys.filter((key) => key[STATE_PREFIX_BYTES] === table)));
  await level.close();
  // The second opening moves the deletion into a table, since it is no batch of Kvorum.
  await level.open();
  await level.close();
};

export const DAMAGES: Readonly<Record<string, Damage>> = {
  'a flipped bit in a value file': flip(/\.val$/),
  'a flipped bit in a table': flip(/\.ldb$/),
  'a flipped bit at the end of a table': flip(/\.ldb$/, 1200),
  'a flipped bit in a write-ahead file': flip(/\.log$/),
  'a flipped bit in the MANIFEST': flip(/^MANIFEST/),
  'a deleted value file': remove(/\.val$/),
  'a deleted table': remove(/\.ldb$/),
  'a deleted write-ahead file': remove(/\.log$/),
  'a deleted MANIFEST': remove(/^MANIFEST/),
  'a deleted CURRENT': remove(/^CURRENT$/),
  'a missing record': deleteRecord,
};
