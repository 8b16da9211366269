/** Operations of an implementation that the test suites use: open, close, open again, and crash. */
import { cp, mkdir, mkdtemp, rm, writeFile } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import type { Entry } from '../../src/raft/types.ts';
import { openLevelStore } from '../../src/storage/leveldb/level-store.ts';
import { MemoryDisk, openMemoryStore } from '../../src/storage/memory/memory-store.ts';
import type { EngineStore } from '../../src/storage/store.ts';
import type { ReplicaStore, Store } from '../../src/storage/types.ts';

export interface Harness {
  readonly name: string;
  /** Number of engines: a commit writes a batch to each. */
  readonly engines: number;
  /** Opens the stored data; at first a new, empty store. */
  open(): Promise<Store>;
  /** Kills the process. Everything that was written stays. */
  kill(store: Store): Promise<void>;
  dispose(): Promise<void>;
}

/** Prepares a new data directory with the format of the first release. */
export async function makeFirstFormat(directory: string): Promise<void> {
  await mkdir(directory, { recursive: true });
  await writeFile(join(directory, 'kvorum.json'), '{"kvorum":"data","format":2,"state":"new"}');
}

/** `isFirstFormat`: LevelDB has the log too. */
export function levelHarness({ isFirstFormat = false }: { isFirstFormat?: boolean } = {}): Harness {
  let root: string | null = null;
  let lives = 0;
  return {
    name: 'LevelDB',
    engines: isFirstFormat ? 1 : 2,
    async open() {
      if (root === null) {
        root = await mkdtemp(join(tmpdir(), 'kvorum-storage-'));
        if (isFirstFormat) await makeFirstFormat(join(root, '0'));
      }
      return openLevelStore({ directory: join(root, String(lives)) });
    },
    async kill(store) {
      // A copy of the current files equals the state after a kill, because LevelDB cannot clean up
      // in the copy.
      const from = join(root as string, String(lives));
      const to = join(root as string, String(++lives));
      await cp(from, to, { recursive: true });
      await store.close();
      await rm(from, { recursive: true });
    },
    async dispose() {
      if (root !== null) await rm(root, { recursive: true, force: true });
    },
  };
}

/** `hasLogFiles`: as data format 4. */
export function memoryHarness({ hasLogFiles = false }: { hasLogFiles?: boolean } = {}): Harness {
  let disk = new MemoryDisk({ hasLogFiles });
  return {
    name: 'memory',
    engines: hasLogFiles ? 2 : 1,
    open: () => openMemoryStore({ disk }),
    kill() {
      disk = disk.crash({ keepUnsynced: Infinity });
      return Promise.resolve();
    },
    dispose: () => Promise.resolve(),
  };
}

/** Commits, and waits for the state too if the commit is synced. */
export function commit(store: Store, sync = true): Promise<void> {
  return new Promise((resolve, reject) => {
    const done = (error: Error | null): void => (error === null ? resolve() : reject(error));
    if (sync) store.commitAll(done);
    else store.commit(false, done);
  });
}

/** Waits until the store has finished all writes, including background deletions. */
export async function settled(store: Store): Promise<void> {
  do {
    await commit(store, false);
    // A background deletion reads asynchronously between its batches.
    await new Promise((resolve) => setImmediate(resolve));
  } while (store.busy || (store as EngineStore).reclaiming);
}

export function entry(index: number, term: number, data: string | Uint8Array = `entry ${index}`): Entry {
  return { index, term, kind: 'command', data: typeof data === 'string' ? Buffer.from(data) : data };
}

export function entries(from: number, to: number, term: number): Entry[] {
  return Array.from({ length: to - from + 1 }, (_, i) => entry(from + i, term));
}

/** Applies and stages the state up to the position, as before a compaction of the log. */
export function applyTo(store: ReplicaStore, index: number, term: number): void {
  store.state.seal({ index, term });
  while (store.state.stageFlush(1024 * 1024) > 0);
}

export const text = (bytes: Uint8Array | undefined): string | undefined =>
  bytes === undefined ? undefined : Buffer.from(bytes).toString();
export const bytes = (value: string): Uint8Array => new TextEncoder().encode(value);
