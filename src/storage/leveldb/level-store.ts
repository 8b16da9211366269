/**
 * The store on disk: the state in LevelDB, the log in files of its own. Opening it checks the
 * directory, scans LevelDB's write-ahead files for damage that LevelDB would ignore, and checks the
 * data that LevelDB recovered.
 */
import { randomInt } from 'node:crypto';
import { statfs } from 'node:fs/promises';
import { performance } from 'node:perf_hooks';
import { setImmediate as nextTurn, setTimeout as delay } from 'node:timers/promises';
import { KvorumError, messageOf } from '../../errors.ts';
import type { ChainLink } from '../chain.ts';
import { DataDirectory } from '../directory/data-directory.ts';
import { DATA_FORMAT, FIRST_DATA_FORMAT, LOG_FILES_FORMAT, usable } from '../directory/directory-marker.ts';
import { permittedFormat } from '../directory/format-permit.ts';
import {
  createSpare,
  databaseBytes,
  findSpare,
  isPromotionDue,
  promoteSpare,
  removeSpares,
  rewindSpare,
} from '../directory/spare-directory.ts';
import type { BatchEngine, Engine } from '../engine.ts';
import { checkFiles } from '../file-check/file-check.ts';
import { DiskLogFiles } from '../log-files/disk-log-files.ts';
import type { LogEngine } from '../log-files/log-engine.ts';
import { LOG_FILES, VALUE_FILES } from '../log-files/log-files.ts';
import { openLogEngine } from '../log-files/log-scan.ts';
import { deleteMovedLog, moveLog } from '../log-files/move-log.ts';
import { loadLevel, openLevelEngine } from './level-engine.ts';
import { corrupt } from '../record.ts';
import { isShortage, ShortageGuard } from '../shortage.ts';
import { isBlank, type SpareFiles } from '../state-database.ts';
import { installedGeneration, openStore } from '../store.ts';
import type { DiskSpace, OpenOptions, Store } from '../types.ts';
import { openValueEngine, type ValueEngine } from '../value-files/value-engine.ts';
import { scanWriteAheadFiles, type ScanResult } from './wal-scanner.ts';

/**
 * Opens the store in a data directory, which is created if it does not exist.
 *
 * @example
 * const store = await openLevelStore({ directory: 'data/n1' });
 * const { log } = store;
 * log.append([{ index: 1, term: 1, kind: 'command', data }]);
 * store.commit(true, (error) => …); // on disk, or the store is poisoned
 * await store.close();
 *
 * @throws KvorumError
 * - ERR_DATA_DIR_IN_USE: another process (or this one) has it open
 * - ERR_DATA_DIR_FOREIGN: it contains other files
 * - ERR_DATA_VERSION: a newer version wrote it
 * - ERR_CORRUPT: data that was on disk is damaged or missing
 * - ERR_CONFIG: it cannot be created, read or written, or LevelDB cannot be loaded
 */
export async function openLevelStore(options: OpenOptions): Promise<Store> {
  // First, so that a program without the addon does not touch the directory.
  await loadLevel();
  try {
    return await open(options);
  } catch (error) {
    throw KvorumError.is(error, 'ERR_CORRUPT') ? corrupt(`${error.message}. ${ADVICE}`, error.cause) : error;
  }
}

const ADVICE =
  'This data directory can no longer be trusted: copy it elsewhere, do not delete files in it, and do not start this ' +
  'member with an empty directory. The other members continue without it; docs/operate/damaged-members.md describes how to recover.';

async function open(options: OpenOptions): Promise<Store> {
  const log = options.log ?? (() => undefined);
  const directory = await DataDirectory.prepare(options.directory, log);
  const { databasePath, logPath } = directory;
  const opened = new Set<BatchEngine>();
  const guard = new ShortageGuard(log);
  const hasLogFiles = directory.format > FIRST_DATA_FORMAT;
  let lastScanned: ChainLink | null = null;
  let values: ValueEngine | null = null;
  let leftGeneration: number | undefined;

  const openDatabase = async (): Promise<Engine> => {
    if (options.skipsState === true && hasLogFiles) throw corrupt('the state was not opened');
    await directory.checkDatabase();
    const { last, torn } = await scanStableFiles(directory);
    if (torn !== null) log(torn);
    lastScanned = last;
    const engine = await openEngine(directory, guard);
    opened.add(engine);
    return engine;
  };
  const withValues = async (engine: Engine, path: string): Promise<Engine> => {
    if (directory.format < DATA_FORMAT) return engine;
    try {
      const files = new DiskLogFiles(path, VALUE_FILES, guard);
      const isSpare = path !== databasePath;
      const outer = await openValueEngine(engine, { ...VALUE_OPTIONS, files, nextTurn, isSpare });
      if (!isSpare) values = outer;
      return outer;
    } catch (error) {
      await engine.close();
      throw error;
    }
  };
  /** Returns damage of the state instead of throwing it, since the log may be intact. */
  const orDamage = async (engine: Promise<Engine>): Promise<Engine | KvorumError> => {
    try {
      return await engine;
    } catch (error) {
      if (!hasLogFiles || !KvorumError.is(error, 'ERR_CORRUPT')) throw error;
      return error;
    }
  };

  try {
    // LevelDB's lock comes before the first write to the log files.
    let state = await orDamage(openDatabase());
    const owner = KvorumError.is(state) ? await directory.owner() : null;
    if (owner !== null) throw directory.inUse(owner);
    guard.keepSpare(databasePath);
    const files = new DiskLogFiles(logPath, LOG_FILES, guard);
    const logEngine = hasLogFiles
      ? await openLogEngine({ ...LOG_OPTIONS, files }, log)
      : await upgraded(directory, state as Engine, files, log);
    if (logEngine !== null) opened.add(logEngine);
    await directory.opened();
    if (logEngine !== null) {
      const generation = installedGeneration(logEngine);
      if (await usable(directory.path, () => isPromotionDue(databasePath, generation))) {
        if (!KvorumError.is(state)) await state.close();
        await usable(directory.path, () => promoteSpare(databasePath, generation));
        state = await orDamage(openDatabase());
      }
      if (isBlank(state)) leftGeneration = await usable(directory.path, () => findSpare(databasePath));
      if (leftGeneration === undefined) await usable(directory.path, () => removeSpares(databasePath));
      // A later format needs no migration: the large records that LevelDB has stay there.
      if (directory.format < DATA_FORMAT && permittedFormat(logEngine) >= DATA_FORMAT)
        await directory.upgraded(DATA_FORMAT);
      const level = state;
      if (!KvorumError.is(level))
        state = await orDamage(deleteMovedLog(level).then(() => withValues(level, databasePath)));
      if (KvorumError.is(state) && !KvorumError.is(level)) await level.close();
    }
    const openAt = async (path: string): Promise<Engine> => await withValues(await reopen(path, guard), path);
    const spares: SpareFiles = {
      create: async (generation) => await openAt(await createSpare(databasePath, generation)),
      leftGeneration,
      resume: async (generation) => await openAt(await rewindSpare(databasePath, generation)),
      checkRoom: async (need) => checkRoom(databasePath, need === 'copy' ? await databaseBytes(databasePath) : 0),
      remove: () => removeSpares(databasePath),
      promote: async (generation) => {
        values = null;
        await guard.outlast(() => promoteSpare(databasePath, generation));
        return await openAt(databasePath);
      },
    };
    const { format } = directory;
    const { outlivesState } = options;
    const store = await openStore({
      format,
      log: logEngine,
      state,
      spares,
      lastScanned,
      outlivesState,
    });
    store.checkFiles = () =>
      checkFiles({
        databasePath,
        logPath,
        logFiles: () => logEngine?.files ?? null,
        valueFiles: () => values?.files ?? [],
      });
    store.diskSpace = () => diskSpaceOf(databasePath);
    return closingDirectory(store, directory, guard);
  } catch (error) {
    guard.close();
    for (const engine of opened) await engine.close();
    await (opened.size === 0 ? directory.release() : directory.closed());
    throw error;
  }
}

/** Opens a database of a running store. LevelDB has the reason of a failure in the cause. */
function reopen(path: string, guard: ShortageGuard): Promise<Engine> {
  return guard.outlast(() =>
    openLevelEngine(path, guard).catch((error: unknown) => {
      throw (error as Error).cause ?? error;
    }),
  );
}

/** Free space that a repair leaves to the log: a member whose log cannot grow stops. */
const LOG_RESERVE_BYTES = 48 * 1024 * 1024;

async function diskSpaceOf(path: string): Promise<DiskSpace> {
  const { bavail, blocks, bsize } = await statfs(path);
  return { freeBytes: bavail * bsize, sizeBytes: blocks * bsize };
}

async function checkRoom(path: string, copyBytes: number): Promise<void> {
  const { freeBytes } = await diskSpaceOf(path);
  const neededBytes = copyBytes + LOG_RESERVE_BYTES;
  if (freeBytes >= neededBytes) return;
  throw new Error(
    `the disk has only ${freeBytes} free bytes, and needs ${neededBytes}: make room for a second copy of the state, and for the log`,
  );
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
