/** Copies, empties and damages the files of a stopped node. */
import {
  closeSync,
  cpSync,
  existsSync,
  fsyncSync,
  mkdirSync,
  openSync,
  readFileSync,
  readSync,
  readdirSync,
  rmSync,
  statSync,
  writeSync,
} from 'node:fs';
import path from 'node:path';

import { readLogFile } from '../../../../src/storage/leveldb/leveldb-log.ts';
import { decodeRecord } from '../../../../src/storage/log-files/log-record.ts';
import type { Chance } from '../../../../src/lab/types.ts';
import { DISK_NAMES } from './loop-disk.ts';

/** All names of the node; the directory itself may be a mount point. */
function namesIn(directory: string): string[] {
  return readdirSync(directory).filter((name) => !DISK_NAMES.has(name));
}

export function emptyDirectory(directory: string): void {
  for (const name of namesIn(directory)) rmSync(path.join(directory, name), { recursive: true, force: true });
}

/**
 * Replaces the contents of `to` by a copy of `from`, and syncs it. Otherwise a power loss right
 * afterwards would look like a bug of the node.
 */
export function copyDirectory(from: string, to: string): void {
  mkdirSync(to, { recursive: true });
  emptyDirectory(to);
  for (const name of namesIn(from)) {
    const source = path.join(from, name);
    try {
      cpSync(source, path.join(to, name), { recursive: true, preserveTimestamps: true });
    } catch (error) {
      // If the node runs during the copy, a file may disappear.
      if ((error as NodeJS.ErrnoException).code !== 'ENOENT' || existsSync(source)) throw error;
    }
  }
  for (const entry of readdirSync(to, { recursive: true, encoding: 'utf8' })) sync(path.join(to, entry));
  sync(to);
}

/** Syncs a file, or the names in a directory. */
function sync(file: string): void {
  const descriptor = openSync(file, 'r');
  try {
    fsyncSync(descriptor);
  } finally {
    closeSync(descriptor);
  }
}

/** Path for a copy of the node's data. */
export function asidePath(dataDir: string, what: string): string {
  return path.join(path.dirname(dataDir), `${what}-copy`);
}

/** Inverts one bit; a second call restores it. */
export function flipBit(file: string, position: number, bit = 6): void {
  const descriptor = openSync(file, 'r+');
  try {
    const byte = Buffer.alloc(1);
    readSync(descriptor, byte, 0, 1, position);
    byte[0] = (byte[0] ?? 0) ^ (1 << bit);
    writeSync(descriptor, byte, 0, 1, position);
  } finally {
    closeSync(descriptor);
  }
}

/** Header of a record in LevelDB's log format: checksum u32, length u16, type u8. */
const HEADER_BYTES = 7;
const LENGTH_AT = 4;

interface Batch {
  readonly at: number;
  /** In LevelDB's format, that of the first fragment: padding may separate fragments. */
  readonly length: number;
}

export interface WriteAhead {
  readonly file: string;
  readonly batches: readonly Batch[];
}

/**
 * File with the node's last log entries; null if there is none. In data format 2 that is
 * LevelDB's write-ahead file.
 */
export function liveLog(dataDir: string): WriteAhead | null {
  const log = lastFile(path.join(dataDir, 'log'), /^([\da-f]+)-([\da-f]+)\.log$/u, 16);
  if (log !== null) {
    const bytes = readFileSync(log.file);
    const mark = Number.parseInt(log.match[2] ?? '', 16);
    const batches: Batch[] = [];
    for (let at = 0; ;) {
      const record = decodeRecord(bytes, at, mark);
      if (typeof record === 'string') return { file: log.file, batches };
      batches.push({ at, length: record.end - at });
      at = record.end;
    }
  }
  const writeAhead = lastFile(path.join(dataDir, 'db'), /^(\d+)\.log$/u, 10);
  if (writeAhead === null) return null;
  const bytes = readFileSync(writeAhead.file);
  const batches: Batch[] = [];
  readLogFile(bytes, (_, at) => batches.push({ at, length: HEADER_BYTES + bytes.readUInt16LE(at + LENGTH_AT) }));
  return { file: writeAhead.file, batches };
}

/** Returns the file with data that has the highest number in its name. */
function lastFile(directory: string, pattern: RegExp, radix: number): { file: string; match: RegExpExecArray } | null {
  if (!existsSync(directory)) return null;
  const [match] = readdirSync(directory)
    .map((name) => pattern.exec(name))
    .filter((found) => found !== null)
    .filter(([name]) => statSync(path.join(directory, name)).size > 0)
    .toSorted((a, b) => Number.parseInt(b[1] ?? '', radix) - Number.parseInt(a[1] ?? '', radix));
  return match === undefined ? null : { file: path.join(directory, match[0]), match };
}

/** Table files or manifest. */
export function filesOf(dataDir: string, kind: RegExp): string[] {
  const directory = path.join(dataDir, 'db');
  return readdirSync(directory)
    .filter((name) => kind.test(name))
    .map((name) => path.join(directory, name));
}

/** A position in a batch that others follow, so that damage there cannot look like a torn tail. */
export function positionMidLog({ batches }: WriteAhead, chance: Chance): number | null {
  if (batches.length < 10) return null;
  const { at, length } = batches[chance.between(1, batches.length - 4)] as Batch;
  return chance.between(at, at + length - 1);
}
