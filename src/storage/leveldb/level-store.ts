/**
 * The store on disk: the state in LevelDB, the log in files of its own. Opening it checks the
 * directory, scans LevelDB's write-ahead files for damage that LevelDB would ignore, and checks the
 * data that LevelDB recovered.
 */
import { randomInt } from 'node:crypto';
import { statfs } from 'node:fs/promises';
import { setImmediate as nextTurn, setTimeout as delay } from 'node:timers/promises';
import { KvorumError, messageOf } from '../../errors.ts';
import { DataDirectory } from '../directory/data-directory.ts';
import { DATA_FORMAT, FIRST_DATA_FORMAT, LOG_FILES_FORMAT } from '../directory/directory-marker.ts';
import { permittedFormat } from '../directory/format-permit.ts';
import type { Engine } from '../engine.ts';
import { checkFiles } from '../file-check/file-check.ts';
import { DiskLogFiles } from '../log-files/disk-log-files.ts';
import type { LogEngine } from '../log-files/log-engine.ts';
import { LOG_FILES, VALUE_FILES } from '../log-files/log-files.ts';
import { openLogEngine } from '../log-files/log-scan.ts';
import { deleteMovedLog, moveLog } from '../log-files/move-log.ts';
import { openLevelEngine } from './level-engine.ts';
import { corrupt } from '../record.ts';
import { isShortage, ShortageGuard } from '../shortage.ts';
import { openStore } from '../store.ts';
import type { OpenOptions, Store } from '../types.ts';
import { openValueEngine, type ValueEngine } from '../value-files/value-engine.ts';
import { scanWriteAheadFiles } from './wal-scanner.ts';
import type { ScanResult } from './wal-scanner.ts';

/**
 * Opens the store in a data directory, which is created if it does not exist.
 *
 * @example
 * const store = await openLevelStore({ directory: 'data/n1' });
 * const { log } = store.group(0);
 * log.append([{ index: 1, term: 1, kind: 'command', data }]);
 * store.commit(true, (error) => …); // on disk, or the store is poisoned
 * await store.close();
 *
 * @throws KvorumError
 * - ERR_DATA_DIR_IN_USE: another process (or this one) has it open
 * - ERR_DATA_DIR_FOREIGN: it contains other files
 * - ERR_DATA_VERSION: a newer version wrote it
 * - ERR_CORRUPT: data that was on disk is damaged or missing
 * - ERR_CONFIG: it cannot be created, read or written
 */
export async function openLevelStore(options: OpenOptions): Promise<Store> {
  const log = options.log ?? (() => undefined);
  const directory = await DataDirectory.prepare(options.directory, log);
  const opened: Engine[] = [];
  const guard = new ShortageGuard(log);
  try {
    const { last: lastScanned, torn } = await scanStableFiles(directory);
    if (torn !== null) log(torn);
    const state = await openEngine(directory, guard);
    opened.push(state);
    guard.keepSpare(directory.databasePath);
    const files = new DiskLogFiles(directory.logPath, LOG_FILES, guard);
    const logEngine =
      directory.format === FIRST_DATA_FORMAT
        ? await upgraded(directory, state, files, log)
        : await openLogEngine({ ...LOG_OPTIONS, files }, log);
    if (logEngine !== null) opened.push(logEngine);
    await directory.opened();
    if (logEngine !== null) await deleteMovedLog(state);
    const values = logEngine === null ? null : await withValueFiles(directory, state, logEngine, guard);
    const store = await openStore({ log: logEngine ?? state, state: values ?? state, lastScanned });
    const { databasePath, logPath } = directory;
    store.checkFiles = () =>
      checkFiles({
        databasePath,
        logPath,
        logFiles: () => logEngine?.files ?? [],
        valueFiles: () => values?.files ?? [],
      });
    store.diskSpace = async () => {
      const { bavail, blocks, bsize } = await statfs(databasePath);
      return { freeBytes: bavail * bsize, sizeBytes: blocks * bsize };
    };
    return closingDirectory(store, directory, guard);
  } catch (error) {
    guard.close();
    for (const engine of opened) await engine.close();
    await (opened.length === 0 ? directory.release() : directory.closed());
    throw error;
  }
}

/**
 * Moves the log out of LevelDB if the cluster has finished its upgrade. Returns null if the log
 * stays there, also because the disk has no room for a second copy.
 */
async function upgraded(
  directory: DataDirectory,
  state: Engine,
  files: DiskLogFiles,
  log: (message: string) => void,
): Promise<LogEngine | null> {
  if (permittedFormat(state) < LOG_FILES_FORMAT) return null;
  let engine: LogEngine | null = null;
  try {
    // An interrupted move has left files behind.
    await files.clear();
    engine = await openLogEngine({ ...LOG_OPTIONS, files }, log);
    await moveLog(state, engine);
  } catch (error) {
    await engine?.close();
    if (KvorumError.is(error, 'ERR_CORRUPT')) throw error;
    await files.clear();
    log(`the log of ${directory.path} stays in LevelDB: ${(error as Error).message}`);
    return null;
  }
  await directory.upgraded(LOG_FILES_FORMAT);
  log(`moved the log of ${directory.path} out of LevelDB, into files of its own`);
  return engine;
}

/**
 * Returns null if the directory stays in format 3. A later format needs no migration: the large
 * records that LevelDB has stay there.
 */
async function withValueFiles(
  directory: DataDirectory,
  state: Engine,
  log: Engine,
  guard: ShortageGuard,
): Promise<ValueEngine | null> {
  if (directory.format < DATA_FORMAT) {
    if (permittedFormat(log) < DATA_FORMAT) return null;
    await directory.upgraded(DATA_FORMAT);
  }
  const files = new DiskLogFiles(directory.databasePath, VALUE_FILES, guard);
  return await openValueEngine(state, { ...VALUE_OPTIONS, files, nextTurn });
}

/** A smaller record shares a block of LevelDB with its neighbours, and is compressed with them. */
const VALUE_OPTIONS = { largeBytes: 4096, fileBytes: 16 * 1024 * 1024 };

/**
 * The next batch begins a new log file after 16 MiB, so the files of a full log are few. They grow
 * by 256 KiB, which delays one write in about thirty under load.
 */
const LOG_OPTIONS = {
  fileBytes: 16 * 1024 * 1024,
  growBytes: 256 * 1024,
  random: () => randomInt(2 ** 32),
  schedule: queueMicrotask,
  now: () => performance.now(),
};

/**
 * Delay between two scans, and their maximum number. Damage does not change between scans. Files
 * that another process is creating or writing do, and that process soon records itself as the
 * owner.
 */
const STEADY_MS = 50;
const MAX_SCANS = 100;

/**
 * Scans the files while no process writes to them. In files that change during the scan, an
 * incomplete write can look like damage.
 */
async function scanStableFiles(directory: DataDirectory): Promise<ScanResult> {
  for (let scans = 1; ; scans++) {
    const before = await directory.fingerprint();
    try {
      return await scanWriteAheadFiles(directory.databasePath);
    } catch (error) {
      const owner = await directory.owner();
      if (owner !== null) throw directory.inUse(owner);
      // A starting process records itself as the owner only once it has opened everything.
      await delay(STEADY_MS);
      if (scans === MAX_SCANS || (await directory.fingerprint()) === before) throw error;
    }
  }
}

async function openEngine(directory: DataDirectory, guard: ShortageGuard): Promise<Engine> {
  try {
    return await openLevelEngine(directory.databasePath, guard);
  } catch (error) {
    throw await explain(error, directory);
  }
}

/**
 * Converts an error of opening. abstract-level wraps LevelDB's error: LEVEL_DATABASE_NOT_OPEN with
 * the cause LEVEL_LOCKED, LEVEL_CORRUPTION or LEVEL_IO_ERROR.
 */
async function explain(error: unknown, directory: DataDirectory): Promise<KvorumError> {
  const cause = error instanceof Error && error.cause instanceof Error ? error.cause : error;
  const code = cause instanceof Error && 'code' in cause ? cause.code : undefined;
  if (code === 'LEVEL_LOCKED') return directory.inUse(await directory.owner());
  const reason = messageOf(cause);
  if (code === 'LEVEL_IO_ERROR' || isShortage(cause)) {
    const message = `the data directory ${directory.path} cannot be used: ${reason}`;
    return new KvorumError('ERR_CONFIG', message, { cause: error });
  }
  return corrupt(`LevelDB cannot open ${directory.databasePath}: ${reason}`, error);
}

function closingDirectory(store: Store, directory: DataDirectory, guard: ShortageGuard): Store {
  const close = store.close.bind(store);
  let closed: Promise<void> | null = null;
  store.close = () => {
    closed ??= close()
      .finally(() => guard.close())
      .then(() => directory.closed());
    return closed;
  };
  return store;
}
