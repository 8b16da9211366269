/**
 * The store in memory: the same queue, log and state as on LevelDB, over a disk that tests control.
 */
import { KvorumError } from '../../errors.ts';
import { DATA_FORMAT, FIRST_DATA_FORMAT } from '../directory/directory-marker.ts';
import type { Engine } from '../engine.ts';
import type { LogEngine } from '../log-files/log-engine.ts';
import { MemoryDisk, type CrashOptions, type MemoryDiskOptions } from './memory-disk.ts';
import { openLogEngine } from '../log-files/log-scan.ts';
import { isBlank, type SpareFiles } from '../state-database.ts';
import { installedGeneration, openStore, type StoreEngines } from '../store.ts';
import type { Store } from '../types.ts';
import { openValueEngine } from '../value-files/value-engine.ts';

export { MemoryDisk } from './memory-disk.ts';
export type { CrashOptions, MemoryDiskOptions } from './memory-disk.ts';

export interface MemoryStoreOptions extends MemoryDiskOptions {
  /**
   * Disk of an earlier store, after its `close` or from `MemoryDisk.crash`. Default: a new, empty
   * disk.
   */
  readonly disk?: MemoryDisk;
  /** See `OpenOptions`. */
  readonly outlivesState?: boolean | undefined;
}

export interface MemoryStore extends Store {
  /** The disk, which tests can make fail, stall or crash. */
  readonly disk: MemoryDisk;
  /**
   * Simulates a power failure and returns the store as found afterwards. This store runs no more
   * callbacks.
   */
  crash(options?: CrashOptions): Promise<MemoryStore>;
}

/**
 * Opens the store. Resolves after a few microtasks, without `schedule`, because opening writes
 * nothing.
 *
 * @example
 * let store = await openMemoryStore();
 * store.log.append(entries);
 * store.commit(false, () => undefined);
 * store = await store.crash(); // the entries are gone
 *
 * @throws KvorumError as `openLevelStore` does, for ERR_DATA_DIR_IN_USE, ERR_DATA_VERSION and
 * ERR_CORRUPT.
 */
export async function openMemoryStore(options: MemoryStoreOptions = {}): Promise<MemoryStore> {
  const disk = options.disk ?? new MemoryDisk(options);
  const store = await openStore({ ...(await openEngines(disk)), outlivesState: options.outlivesState });
  return Object.assign(store, {
    disk,
    crash: (crash?: CrashOptions) => openMemoryStore({ disk: disk.crash(crash) }),
  });
}

/** Small files, so that simulations begin new ones often. */
const FILE_BYTES = 64 * 1024;
const GROW_BYTES = 2048;
/** Small limits, so that simulations have large records, and move them. */
const VALUE_OPTIONS = { largeBytes: 256, fileBytes: 4096, nextTurn: () => Promise.resolve() };

function withValues(disk: MemoryDisk, inner = disk.engine()): Promise<Engine> {
  return openValueEngine(inner, { ...VALUE_OPTIONS, files: disk.valueFiles });
}

function openSpare(disk: MemoryDisk): Promise<Engine> {
  return openValueEngine(disk.engine(), { ...VALUE_OPTIONS, files: disk.valueFiles, isSpare: true });
}

export function sparesOf(disk: MemoryDisk): SpareFiles {
  return {
    create: (generation) => openSpare(disk.createSpare(generation)),
    get leftGeneration() {
      return disk.spareGeneration ?? undefined;
    },
    resume: () => openSpare(disk.spare!),
    remove: () => Promise.resolve(disk.removeSpare()),
    promote: () => {
      disk.promoteSpare();
      return withValues(disk);
    },
  };
}

/** Opens the engines of a disk without the checks of a store. */
export async function openEngines(disk: MemoryDisk): Promise<StoreEngines> {
  const spares = sparesOf(disk);
  const state = disk.engine();
  if (disk.logFiles === null) return { format: FIRST_DATA_FORMAT, log: null, state, spares };
  let random = state.nonce;
  let log: LogEngine;
  try {
    log = await openLogEngine({
      files: disk.logFiles,
      // Differs between starts, and is the same in each run of a simulation.
      random: () => (random = (Math.imul(random, 1_664_525) + 1_013_904_223) >>> 0),
      schedule: (task) => state.schedule(task),
      now: () => state.now(),
      fileBytes: FILE_BYTES,
      growBytes: GROW_BYTES,
    });
    if (disk.spareGeneration === installedGeneration(log)) disk.promoteSpare();
    else if (!isBlank(state)) disk.removeSpare();
  } catch (error) {
    await state.close();
    throw error;
  }
  try {
    return { format: DATA_FORMAT, log, state: await withValues(disk, state), spares };
  } catch (error) {
    await state.close();
    if (!KvorumError.is(error, 'ERR_CORRUPT')) throw error;
    return { format: DATA_FORMAT, log, state: error, spares };
  }
}
