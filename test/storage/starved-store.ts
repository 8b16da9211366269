/**
 * Process that uses a store while it has no free file descriptor, and prints what happened as JSON:
 * `node starved-store.ts DIRECTORY SCENARIO`. It needs a low limit of open files.
 */
import { closeSync, openSync } from 'node:fs';
import { devNull } from 'node:os';
import type { KvorumError } from '../../src/errors.ts';
import { DATA_FORMAT } from '../../src/storage/directory/directory-marker.ts';
import { permitFormat } from '../../src/storage/directory/format-permit.ts';
import { collect } from '../../src/storage/engine.ts';
import { CHAIN_KEY } from '../../src/storage/keys.ts';
import { openLevelEngine } from '../../src/storage/leveldb/level-engine.ts';
import { openLevelStore } from '../../src/storage/leveldb/level-store.ts';
import { ShortageGuard } from '../../src/storage/shortage.ts';

const [directory, scenario] = process.argv.slice(2) as [string, string];
const MIB = 1024 * 1024;
const taken: number[] = [];
const lines: string[] = [];

/** Takes all descriptors but `left`. */
function starve(left = 0): void {
  try {
    for (;;) taken.push(openSync(devNull, 'r'));
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code !== 'EMFILE') throw error;
  }
  for (const descriptor of taken.splice(0, left)) closeSync(descriptor);
}

function relieve(): void {
  for (const descriptor of taken.splice(0)) closeSync(descriptor);
}

/** The shortage ends when the store has said that it waits. */
function onLog(line: string): void {
  lines.push(line);
  setImmediate(relieve);
}

let store = await openLevelStore({ directory, log: onLog });

async function restart(): Promise<void> {
  await store.close();
  store = await openLevelStore({ directory, log: onLog });
}

function commit(): Promise<void> {
  return new Promise((resolve, reject) => store.commitAll((error) => (error === null ? resolve() : reject(error))));
}

/** Appends an entry, and applies it with `count` records. */
async function write(entryBytes: number, recordBytes: number, count = 1): Promise<void> {
  const { log, state } = store;
  const index = log.lastIndex() + 1;
  log.append([{ index, term: 1, kind: 'command', data: new Uint8Array(entryBytes) }]);
  await commit();
  for (let at = 0; at < count; at++) state.put(Buffer.from(`${index}/${at}`), new Uint8Array(recordBytes));
  state.seal({ index, term: 1 });
  state.stageFlush(Infinity);
  await commit();
}

async function writeUntilWait(left: number, ...sizes: Parameters<typeof write>): Promise<object> {
  starve(left);
  let written = 0;
  for (; lines.length === 0 && written < 50; written++) await write(...sizes);
  relieve();
  await restart();
  return { lost: written - store.state.flushed.index };
}

function codeOf(error: unknown): string {
  return (error as KvorumError).code;
}

const SCENARIOS: Record<string, () => Promise<object>> = {
  'a log file': () => writeUntilWait(0, MIB, 1),
  'a value file': () => writeUntilWait(0, 1, MIB),
  'the directory of a value file': () => writeUntilWait(1, 1, MIB),
  'a write-ahead file of LevelDB': () => writeUntilWait(0, 1, 2048, 512),
  async reads() {
    await write(MIB, MIB);
    // More log files than stay open.
    for (let count = 0; count < 150; count++) await write(MIB, 1);
    await restart();
    const { log, state } = store;
    const lengths = [() => state.get(Buffer.from('1/0')), () => log.entries(1, 2, Infinity)[0]?.data].map((read) => {
      starve();
      return read()?.length;
    });
    return { lengths };
  },
  async tables() {
    await write(1, 1);
    await restart();
    await store.close();
    const guard = new ShortageGuard();
    const engine = await openLevelEngine(`${directory}/db`, guard);
    const range = { from: Uint8Array.of(0), to: Uint8Array.of(255) };
    const get = (): Promise<unknown> => Promise.resolve().then(() => engine.get(CHAIN_KEY) !== undefined);
    starve();
    const found = [await collect(engine, range).catch(codeOf), await get().catch(codeOf)];
    relieve();
    guard.keepSpare(directory);
    starve();
    found.push(await get());
    await engine.close();
    return { found };
  },
};

permitFormat(store, DATA_FORMAT);
await commit();
await restart();
lines.length = 0;
const result = await SCENARIOS[scenario]!();
relieve();
await store.close();
console.log(JSON.stringify({ ...result, lines }));
