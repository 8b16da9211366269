/**
 * Checks all files of a store that is in use: the log files, the value files, LevelDB's write-ahead
 * files and its tables. A start reads of the tables only the records of the state.
 */
import { existsSync, statSync } from 'node:fs';
import type { FileHandle } from 'node:fs/promises';
import { basename, dirname, join } from 'node:path';
import { setTimeout as delay } from 'node:timers/promises';
import { KvorumError } from '../../errors.ts';
import { LOG_BLOCK_BYTES, damageInBlocks } from '../leveldb/leveldb-log.ts';
import { readLiveFiles } from '../leveldb/leveldb-manifest.ts';
import type { LogFile } from '../log-files/log-engine.ts';
import { VALUE_FILES, fileName } from '../log-files/log-files.ts';
import type { CheckedPart } from '../types.ts';
import type { ValueFile } from '../value-files/value-index.ts';
import { Damage, PART_BYTES, openIfThere, readAt, type FilePart } from './checked-file.ts';
import { checkLogFile } from './log-file-check.ts';
import { checkTable } from './table-check.ts';
import { checkValueFile } from './value-file-check.ts';

export interface StorePaths {
  /** Directory of LevelDB. */
  readonly databasePath: string;
  readonly logPath: string;
  /** Log files in use; null in data format 2, where LevelDB has the log. */
  readonly logFiles: () => readonly Readonly<LogFile>[] | null;
  /** Value files in use, which are beside the files of LevelDB; none before data format 4. */
  readonly valueFiles: () => Iterable<Readonly<ValueFile>>;
}

interface FileToCheck {
  readonly path: string;
  readonly bytes: number;
  check(file: FileHandle): AsyncIterable<FilePart>;
}

/**
 * LevelDB merges tables into new ones. The records of a table that is gone are in a table of the
 * next round. The limit ends the check of a store that is written faster than it is read.
 */
const MAX_ROUNDS = 3;
/** Delay before a damaged file is read again, which tells damage from a write in progress. */
const AGAIN_MS = 200;

export async function* checkFiles(store: StorePaths): AsyncGenerator<CheckedPart, void, undefined> {
  const isChecked = new Set<string>();
  const missing = new Set<string>();
  let totalBytes = 0;
  const isLogInDatabase = store.logFiles() === null;
  for (let round = 1; round <= MAX_ROUNDS; round++) {
    let files: readonly FileToCheck[];
    try {
      files = (await list(store)).filter(({ path }) => !isChecked.has(path));
    } catch (error) {
      if (!KvorumError.is(error, 'ERR_CORRUPT')) throw error;
      yield { bytes: 0, records: 0, totalBytes, damage: error.message, isOfLog: isLogInDatabase };
      return;
    }
    if (files.length === 0) return;
    for (const { bytes } of files) totalBytes += bytes;
    for (const file of files) {
      const { path } = file;
      const isOfLog = isLogInDatabase || dirname(path) === store.logPath;
      if (existsSync(path)) {
        isChecked.add(path);
        for await (const part of checkTwice(file)) yield { ...part, totalBytes, isOfLog };
      } else if (missing.has(path)) {
        isChecked.add(path);
        yield { bytes: 0, records: 0, totalBytes, damage: `${basename(path)} is missing`, isOfLog };
      } else {
        // It was deleted after the list was made, or the next round finds it in the list again.
        missing.add(path);
      }
    }
  }
}

async function list({ databasePath, logPath, logFiles, valueFiles }: StorePaths): Promise<readonly FileToCheck[]> {
  const files: FileToCheck[] = (logFiles() ?? []).map((file) => {
    const { mark, end } = file;
    return { path: join(logPath, fileName(file)), bytes: end, check: (handle) => checkLogFile(handle, mark, end) };
  });
  for (const file of valueFiles()) {
    if (file.usedBytes === 0) continue;
    const pointers = [...file.pointers];
    const path = join(databasePath, VALUE_FILES.nameOf(file));
    files.push({ path, bytes: file.usedBytes, check: (handle) => checkValueFile(handle, pointers) });
  }
  const { logNumber, tables } = await readLiveFiles(databasePath);
  const nameOf = (number: number): string => join(databasePath, String(number).padStart(6, '0'));
  const writeAhead = `${nameOf(logNumber)}.log`;
  files.push({
    path: writeAhead,
    bytes: statSync(writeAhead, { throwIfNoEntry: false })?.size ?? 0,
    check: checkWriteAheadFile,
  });
  for (const [number, bytes] of tables) {
    files.push({ path: `${nameOf(number)}.ldb`, bytes, check: (handle) => checkTable(handle, bytes) });
  }
  return files;
}

type Part = Omit<CheckedPart, 'totalBytes'>;

/** Reports damage if a second reading finds it too. */
async function* checkTwice(file: FileToCheck): AsyncGenerator<Part, void, undefined> {
  for (let reading = 1; ; reading++) {
    const handle = await openIfThere(file.path);
    if (handle === null) return;
    try {
      for await (const part of file.check(handle)) yield { ...part, damage: null };
      return;
    } catch (error) {
      if (!(error instanceof Damage)) throw error;
      if (reading === 2) {
        yield { bytes: 0, records: 0, damage: `${basename(file.path)} is ${error.message}`, record: error.record };
        return;
      }
    } finally {
      await handle.close();
    }
    await delay(AGAIN_MS);
  }
}

/** Checks what is in the file now. LevelDB goes on writing to its end. */
async function* checkWriteAheadFile(file: FileHandle): AsyncGenerator<FilePart, void, undefined> {
  const { size } = await file.stat();
  const step = Math.max(LOG_BLOCK_BYTES, PART_BYTES);
  for (let at = 0; at < size; at += step) {
    const bytes = await readAt(file, at, Math.min(step, size - at));
    const damage = damageInBlocks(bytes);
    if (damage !== null) throw new Damage(at + damage.offset, damage.reason);
    yield { bytes: bytes.length, records: 0 };
  }
}
