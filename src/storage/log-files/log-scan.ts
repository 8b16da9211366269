/**
 * Opens the log engine: reads all log files, and refuses damage.
 *
 * Every batch is on disk before the next one is written. So after a power failure only the last
 * batch can be incomplete. It was never acknowledged, and is cut off. Invalid data before a valid
 * record was complete once: that is damage.
 *
 * The last record is written again, because it may be in the memory of the system only.
 */
import { isZero } from '../bytes.ts';
import { decodeLink, follows, type ChainLink } from '../chain.ts';
import { KIND } from '../keys.ts';
import { corrupt } from '../record.ts';
import { LogContent, LogEngine, newFile, type LogEngineOptions, type LogFile } from './log-engine.ts';
import { fileName, type LogFileName, type LogFiles } from './log-files.ts';
import { LogFileReader } from './log-file-reader.ts';
import { RECORD_TYPE, decodeRecord, nextRecord, type DecodedRecord } from './log-record.ts';

interface Found {
  readonly content: LogContent;
  /** The last record, to be written again. */
  readonly lastRecord: { readonly file: LogFile; readonly at: number; readonly bytes: Uint8Array } | null;
  /** Where a write was torn. */
  readonly tear: { readonly file: LogFile; readonly reason: string } | null;
}

/**
 * Opens the files, or creates the first one. `log` is told of a write that was cut off. Closes the
 * files if that fails.
 * @throws KvorumError ERR_CORRUPT
 */
export async function openLogEngine(
  options: LogEngineOptions,
  log: (message: string) => void = () => undefined,
): Promise<LogEngine> {
  try {
    return await openFiles(options, log);
  } catch (error) {
    await options.files.close();
    throw error;
  }
}

async function openFiles(options: LogEngineOptions, log: (message: string) => void): Promise<LogEngine> {
  const { files } = options;
  const { content, lastRecord, tear } = await scan(await files.list(), files);
  if (tear !== null) {
    const { file, reason } = tear;
    log(
      `${fileName(file)}: the last write was torn at offset ${file.end} (${reason}) and is dropped; it was ` +
        `never acknowledged`,
    );
    await files.truncate(file, file.end);
    file.size = file.end;
  }
  if (lastRecord !== null) await files.rewrite(lastRecord.file, lastRecord.at, lastRecord.bytes);
  if (content.files.length === 0) {
    const first = newFile(1, options.random());
    await files.create(first);
    content.files.push(first);
  }
  return new LogEngine(options, content);
}

async function scan(all: readonly LogFileName[], files: LogFiles): Promise<Found> {
  const content = new LogContent();
  const reader = new LogFileReader((file, at, into) => files.readPart(file, at, into));
  const names = unbroken(all);
  content.outdated = all.slice(0, all.length - names.length);
  let last: ChainLink | null = null;
  let lastRecord: { readonly file: LogFile; readonly at: number } | null = null;
  let tear: Found['tear'] = null;
  for (const name of names) {
    const before = content.files.at(-1);
    if (before?.end === 0) {
      throw corrupt(`${fileName(before)} has no record, though ${fileName(name)} was created after its first`);
    }
    const file: LogFile = { ...name, end: 0, size: 0, extentBytes: 0 };
    await reader.open(name);
    content.files.push(file);
    for (;;) {
      if (!reader.hasRecord(file.end)) {
        keepSmallRecords(content, reader.bytes);
        await reader.loadRecord(file.end);
      }
      const record = decodeRecord(reader.bytes, file.end - reader.start, name.mark);
      if (typeof record === 'string') {
        keepSmallRecords(content, reader.bytes);
        await reader.load(file.end, Infinity);
        file.size = file.end + reader.bytes.length;
        if (isZero(reader.bytes, 0)) break;
        const next = nextRecord(reader.bytes, 1, name.mark);
        const validAfter = next === null ? null : file.end + next;
        if (validAfter !== null) throw damaged(file, record, last, `a valid record follows at offset ${validAfter}`);
        if (tear !== null) throw damaged(tear.file, tear.reason, last, `${fileName(name)} was written to`);
        tear = { file, reason: record };
        break;
      }
      if (tear !== null) throw damaged(tear.file, tear.reason, last, `valid records follow in ${fileName(name)}`);
      last = linkOf(record, file, last);
      if (record.type === RECORD_TYPE.checkpoint) content.small.clear();
      content.apply(file, record.operations, (i) => reader.start + (record.valuesAt[i] as number));
      lastRecord = { file, at: file.end };
      file.end = reader.start + record.end;
    }
  }
  const newest = content.files.at(-1);
  if (newest?.end === 0 && newest.number > 1) {
    if (content.files.length === 1) {
      throw corrupt(`the log file before ${fileName(newest)} is missing, though that was created after it`);
    }
    content.next = content.files.pop() as LogFile;
  }
  return { content, lastRecord: lastRecord === null ? null : readAgain(lastRecord, files), tear };
}

/** Reads the last record, which ends where the records of its file end. */
function readAgain(
  { file, at }: { readonly file: LogFile; readonly at: number },
  files: LogFiles,
): Found['lastRecord'] {
  const bytes = files.read(file, at, file.end - at);
  const record = decodeRecord(bytes, 0, file.mark);
  if (typeof record === 'string') throw corrupt(`${fileName(file)} at offset ${at} has changed: ${record}`);
  return { file, at, bytes };
}

/**
 * Returns the files up to the last one without a gap in their numbers. A file before a gap was
 * deleted, and a power failure has undone that. If a file is missing that is still needed, the
 * check of the log finds the gap (extent-log.ts).
 */
function unbroken(all: readonly LogFileName[]): readonly LogFileName[] {
  let from = all.length - 1;
  while (from > 0 && all[from - 1]?.number === (all[from] as LogFileName).number - 1) from--;
  return all.slice(Math.max(from, 0));
}

/** Copies the small records that are in `bytes`, which are about to be overwritten. */
function keepSmallRecords({ small }: LogContent, bytes: Uint8Array): void {
  for (const [name, [key, value]] of small) {
    if (value.buffer === bytes.buffer) small.set(name, [Buffer.from(key), Buffer.from(value)]);
  }
}

function linkOf({ operations }: DecodedRecord, file: LogFile, last: ChainLink | null): ChainLink {
  const [key, value] = operations[0] ?? [];
  if (key?.[0] !== KIND.chain || value === null || value === undefined) {
    throw corrupt(`${fileName(file)} at offset ${file.end} holds a record that Kvorum did not write`);
  }
  const link = decodeLink(Buffer.from(value));
  if (last !== null && !follows(link, last)) {
    throw corrupt(
      `${fileName(file)} at offset ${file.end} holds batch ${link.number} after batch ${last.number}: ` +
        `the batches in between are lost`,
    );
  }
  return link;
}

function damaged(file: LogFile, reason: string, last: ChainLink | null, proof: string): Error {
  const lost = last === null ? 'batches at its beginning' : `batches from ${last.number + 1} on`;
  return corrupt(`${fileName(file)} is damaged at offset ${file.end} (${reason}): ${lost} are lost, though ${proof}`);
}
