/**
 * EngineStore is the store over any engine: the node's records, the log and the state.
 *
 * Since data format 3, the log and the node's records have an engine of their own, apart from the
 * state. Each engine has a write queue. Entries are on disk before they are applied. So the state
 * is never ahead of the log, whichever of the two is written first. A directory of format 2 has one
 * engine and one queue for both.
 */
import { KvorumError } from '../errors.ts';
import { decodeLink, type ChainLink } from './chain.ts';
import { collect, type BatchEngine, type Engine, type EngineRecord } from './engine.ts';
import { ExtentLog } from './extent-log.ts';
import { FIRST_BULK_KIND, KIND, kindKey, smallKey } from './keys.ts';
import type { LogEngine } from './log-files/log-engine.ts';
import { readUnmovedLog } from './log-files/move-log.ts';
import { StoredLog } from './log-store.ts';
import { StoredNodeRecords } from './node-records.ts';
import { corrupt } from './record.ts';
import type { LogStore, NodeRecords, ReplicaStore, StateStore, Store, StoreStats } from './types.ts';
import { failedPart, StateDatabase, type SpareFiles } from './state-database.ts';
import { decodeInstalled, StoredState } from './state-store.ts';
import { closePart, makePart, type StorePart } from './store-part.ts';
import { addStats, type CommitCallback } from './write-queue.ts';

interface StoreParts {
  readonly log: StorePart<BatchEngine>;
  /** Null if the engine of the log holds the state too. */
  readonly database: StateDatabase | null;
}

export class EngineStore implements Store {
  readonly format: number;
  readonly node: NodeRecords;
  readonly log: LogStore;
  readonly state: StateStore;
  checkFiles?: NonNullable<Store['checkFiles']>;
  diskSpace?: NonNullable<Store['diskSpace']>;
  readonly #log: StorePart<BatchEngine>;
  readonly #database: StateDatabase | null;
  #closed: Promise<void> | null = null;

  /** Use `openStore` instead. */
  constructor(contents: Pick<Store, 'format' | 'node' | 'log' | 'state'>, parts: StoreParts) {
    this.format = contents.format;
    this.node = contents.node;
    this.log = contents.log;
    this.state = contents.state;
    this.#log = parts.log;
    this.#database = parts.database;
  }

  get #state(): StorePart<BatchEngine> {
    return this.#database?.part ?? this.#log;
  }

  get poisoned(): Error | null {
    return this.#log.queue.poisoned;
  }

  get busy(): boolean {
    return this.#log.queue.busy || this.#state.queue.busy;
  }

  /** True while compacted or replaced data is still being deleted. */
  get reclaiming(): boolean {
    return !this.#log.reclaimer.idle || !this.#state.reclaimer.idle;
  }

  commit(sync: boolean, callback: CommitCallback): void {
    this.#log.queue.commit(sync, callback);
    // A failure poisons both queues, and the next commit reports it.
    if (this.#state !== this.#log && this.#state.queue.hasStaged) this.#state.queue.commit(true, () => undefined);
  }

  commitAll(callback: CommitCallback): void {
    this.#log.queue.commit(true, (error) => {
      if (error !== null || this.#state === this.#log) callback(error);
      else this.#state.queue.commit(true, callback);
    });
  }

  stats(): StoreStats {
    const log = this.#log.queue.stats();
    return this.#database === null ? log : addStats(log, this.#database.stats());
  }

  close(): Promise<void> {
    this.#closed ??= this.#close();
    return this.#closed;
  }

  async #close(): Promise<void> {
    // A written log batch may stage changes of the state.
    await closePart(this.#log);
    await this.#database?.close();
  }
}

export interface StoreEngines {
  readonly format: number;
  /** Null in data format 2, whose log is in the engine of the state. */
  readonly log: LogEngine | null;
  /** An error: the database could not be opened. Never an error in data format 2. */
  readonly state: Engine | KvorumError;
  /** Used only if the log has an engine of its own. */
  readonly spares: SpareFiles;
  /** See `OpenOptions`. */
  readonly outlivesState?: boolean | undefined;
  /**
   * The last batch that the scanner found in the write-ahead files of the state's engine. The
   * recovered data must reach at least to that batch.
   */
  readonly lastScanned?: ChainLink | null;
}

/**
 * Reads the small records, checks log and state, and returns the store. Closes the engines if that
 * fails. @throws KvorumError ERR_CORRUPT, ERR_DATA_VERSION
 */
export async function openStore(engines: StoreEngines): Promise<EngineStore> {
  try {
    return await load(engines);
  } catch (error) {
    await engines.log?.close();
    if (!KvorumError.is(engines.state)) await engines.state.close();
    throw error;
  }
}

/** Returns the generation of the last snapshot that the log has decided for; 0 if there is none. */
export function installedGeneration(log: LogEngine): number {
  const record = log.get(smallKey(KIND.installed));
  return record === undefined ? 0 : decodeInstalled(record).generation;
}

/** The small records of an engine. */
interface SmallRecords {
  readonly link: ChainLink | null;
  readonly node: readonly EngineRecord[];
  readonly terms: readonly EngineRecord[];
  /** The kinds that have one record. */
  readonly byKind: ReadonlyMap<number, Uint8Array>;
}

function classify(records: readonly EngineRecord[]): SmallRecords {
  const node: EngineRecord[] = [];
  const terms: EngineRecord[] = [];
  const byKind = new Map<number, Uint8Array>();
  for (const [key, value] of records) {
    const kind = key[0];
    if (kind === undefined) throw corrupt('found a record without a key');
    if (kind === KIND.node) node.push([key, value]);
    else if (kind === KIND.term) terms.push([key, value]);
    else byKind.set(kind, value);
  }
  const chain = byKind.get(KIND.chain);
  return { link: chain === undefined ? null : decodeLink(chain), node, terms, byKind };
}

async function load(engines: StoreEngines): Promise<EngineStore> {
  const { format, spares, state: engine } = engines;
  const source = engines.log ?? (await readUnmovedLog(engine as Engine));
  const ofLog = classify(source.smallRecords());
  const logPart = makePart(engines.log ?? (engine as Engine), ofLog.link);
  const { queue } = logPart;
  const node = new StoredNodeRecords(queue);
  for (const [key, value] of ofLog.node) node.load(key, value);
  const log = new StoredLog(queue, new ExtentLog(source, queue, logPart.reclaimer));
  log.load(ofLog.byKind, ofLog.terms);

  const loadState = async (database: StateDatabase | null, records: SmallRecords['byKind']): Promise<EngineStore> => {
    const state = new StoredState(queue, database ?? (logPart as StorePart));
    await state.load(records, ofLog.byKind.get(KIND.installed));
    if (state.failure === null) checkStateReachesLog({ log, state });
    return new EngineStore({ format, node, log, state }, { log: logPart, database });
  };

  let store: EngineStore;
  let statePart: StorePart | null = null;
  try {
    if (KvorumError.is(engine)) throw engine;
    const small = { from: kindKey(0), to: kindKey(FIRST_BULK_KIND) };
    const ofState = engines.log === null ? ofLog : classify(await collect(engine, small));
    checkRecovered(ofState.link, engines.lastScanned ?? null);
    // The log may forget entries as soon as the state that contains them is written.
    if (engines.log !== null) statePart = makePart(engine, ofState.link, true);
    store = await loadState(statePart && new StateDatabase(statePart, queue, spares), ofState.byKind);
  } catch (error) {
    if (engines.log === null || engines.outlivesState !== true || !KvorumError.is(error, 'ERR_CORRUPT')) throw error;
    if (statePart !== null) await closePart(statePart);
    else if (!KvorumError.is(engine)) await engine.close();
    statePart = failedPart(error, engines.log);
    const database = new StateDatabase(statePart, queue, spares);
    statePart.queue.poison(error);
    store = await loadState(database, new Map());
  }
  checkLogReachesState(store);
  queue.wake();
  statePart?.queue.wake();
  return store;
}

function checkRecovered(recovered: ChainLink | null, lastScanned: ChainLink | null): void {
  if (lastScanned === null || (recovered?.number ?? 0) >= lastScanned.number) return;
  throw corrupt(
    `the write-ahead files held batches up to ${lastScanned.number}, but LevelDB recovered only batches up to ${recovered?.number ?? 0}`,
  );
}

/** The log is compacted only up to the state on disk. So an older state has lost writes. */
function checkStateReachesLog({ log, state }: ReplicaStore): void {
  const { index } = state.flushed;
  if (index < log.firstIndex() - 1) {
    throw corrupt(`the state is at ${index}, but the log begins only at ${log.firstIndex()}`);
  }
}

/**
 * Entries are applied when they are on disk. So a log without the last applied entry has lost
 * entries, and perhaps a vote. No repair of the state can mend that.
 */
function checkLogReachesState({ log, state }: ReplicaStore): void {
  const { index, term } = state.flushed;
  if (index > log.lastIndex()) {
    throw corrupt(`the state is at ${index}, but the log ends at ${log.lastIndex()}`);
  }
  if (index > 0 && log.term(index) !== term) {
    throw corrupt(`the state was made from entry ${index} of term ${term}, the log has term ${log.term(index)}`);
  }
}
