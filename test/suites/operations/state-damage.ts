/** Kinds of damage to the files of a member's state. Each returns the name of the file. */
import { rmSync, statSync } from 'node:fs';
import path from 'node:path';

import { readLiveFiles } from '../../../src/storage/leveldb/leveldb-manifest.ts';
import { filesOf, flipBit } from '../jepsen/faults/files.ts';

/** The largest file has live records in its middle, and is the last one that a compaction takes. */
function largest(dataDir: string, kind: RegExp): string {
  const sizeOf = (file: string): number => statSync(file, { throwIfNoEntry: false })?.size ?? 0;
  const [file] = filesOf(dataDir, kind).toSorted((a, b) => sizeOf(b) - sizeOf(a));
  if (file === undefined) throw new Error(`${dataDir} has no file like ${kind}`);
  return file;
}

/** LevelDB may keep a table that a compaction has replaced, and would never miss it. */
async function largestTable(dataDir: string): Promise<string> {
  const { tables } = await readLiveFiles(path.join(dataDir, 'db'));
  return largest(dataDir, new RegExp(`^0*(?:${[...tables.keys()].join('|')})\\.ldb$`));
}

function flip(file: string): string {
  flipBit(file, Math.trunc(statSync(file).size / 2));
  return path.basename(file);
}

function remove(file: string): string {
  rmSync(file, { recursive: true });
  return path.basename(file);
}

export const STATE_DAMAGE = {
  'flip-table': async (dataDir: string) => flip(await largestTable(dataDir)),
  'flip-values': (dataDir: string) => flip(largest(dataDir, /\.val$/)),
  'delete-table': async (dataDir: string) => remove(await largestTable(dataDir)),
  'delete-values': (dataDir: string) => remove(largest(dataDir, /\.val$/)),
  'delete-db': (dataDir: string) => remove(path.join(dataDir, 'db')),
} as const;

export type StateDamage = keyof typeof STATE_DAMAGE;
