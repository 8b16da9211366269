/**
 * EngineStore is the store over any engine: the node's records, and a log and a state for each
 * group.
 *
 * Since data format 3, the log and the node's records have an engine of their own, apart from the
 * state. Each engine has a write queue. Entries are on disk before they are applied. So the state
 * is never ahead of the log, whichever of the two is written first. A directory of format 2 has one
 * engine and one queue for both.
 */
import { KvorumError } from '../errors.ts';
import type { GroupId } from '../raft/types.ts';
import { decodeLink, type ChainLink } from './chain.ts';
import { collect, type Engine, type EngineRecord } from './engine.ts';
import { FIRST_BULK_KIND, KIND, keyGroup, kindKey } from './keys.ts';
import { GroupLog } from './log-store.ts';
import { StoredNodeRecords } from './node-records.ts';
import { corrupt } from './record.ts';
import type { GroupStore, NodeRecords, Store, StoreStats } from './types.ts';
import { failedPart, StateDatabase, type SpareFiles } from './state-database.ts';
import { decodeInstalled, GroupState } from './state-store.ts';
import { closePart, makePart, type StorePart } from './store-part.ts';
import { addStats, type CommitCallback } from './write-queue.ts';

interface StoredGroup extends GroupStore {
  readonly log: GroupLog;
  readonly state: GroupState;
}

export interface StoreParts {
  readonly format: number;
  readonly log: StorePart;
  /** Null if the engine of the log holds the state too. */
  readonly database: StateDatabase | null;
}

export class EngineStore implements Store {
  readonly format: number;
  readonly node: NodeRecords;
  checkFiles?: NonNullable<Store['checkFiles']>;
  diskSpace?: NonNullable<Store['diskSpace']>;
  readonly #log: StorePart;
  readonly #parts: StoreParts;
  readonly #groups: Map<GroupId, StoredGroup>;
  readonly #found: readonly GroupId[];
  #closed: Promise<void> | null = null;

  /** Use `openStore` instead. */
  constructor(parts: StoreParts, node: NodeRecords, groups: Map<GroupId, StoredGroup>) {
    this.format = parts.format;
    this.#log = parts.log;
    this.#parts = parts;
    this.node = node;
    this.#groups = groups;
    this.#found = [...groups.keys()].sort((a, b) => a - b);
  }

  get #state(): StorePart {
    return this.#parts.database?.part ?? this.#log;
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

  group(id: GroupId): GroupStore {
    let group = this.#groups.get(id);
    if (group === undefined) {
      group = makeGroup(this.#parts, id);
      this.#groups.set(id, group);
    }
    return group;
  }

  groups(): readonly GroupId[] {
    return this.#found;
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
    return this.#parts.database === null ? log : addStats(log, this.#parts.database.stats());
  }

  close(): Promise<void> {
    this.#closed ??= this.#close();
    return this.#closed;
  }

  async #close(): Promise<void> {
    // A written log batch may stage changes of the state.
    await closePart(this.#log);
    await this.#parts.database?.close();
  }
}

function makeGroup({ log, database }: StoreParts, id: GroupId): StoredGroup {
  return {
    log: new GroupLog(log.engine, log.queue, log.reclaimer, id),
    state: new GroupState(log, database, id),
  };
}

export interface StoreEngines {
  readonly format: number;
  readonly log: Engine;
  /** The same engine as `log` in data format 2. An error: the database could not be opened. */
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
 * Reads the small records, checks every group, and returns the store. Closes the engines if that
 * fails. @throws KvorumError ERR_CORRUPT, ERR_DATA_VERSION
 */
export async function openStore(engines: StoreEngines): Promise<EngineStore> {
  try {
    return await load(engines);
  } catch (error) {
    for (const engine of new Set([engines.log, engines.state])) if (!KvorumError.is(engine)) await engine.close();
    throw error;
  }
}

/** Returns the generation of the last snapshot that the log has decided for; 0 if there is none. */
export async function installedGeneration(log: Engine): Promise<number> {
  const [found] = await collect(log, { from: kindKey(KIND.installed), to: kindKey(KIND.installed + 1) });
  return found === undefined ? 0 : decodeInstalled(found[1], keyGroup(found[0])).generation;
}

/** The small records of an engine. */
interface SmallRecords {
  readonly link: ChainLink | null;
  readonly node: readonly EngineRecord[];
  readonly groups: ReadonlyMap<GroupId, ReadonlyMap<number, Uint8Array>>;
}

async function readSmallRecords(engine: Engine): Promise<SmallRecords> {
  let link: ChainLink | null = null;
  const node: EngineRecord[] = [];
  const groups = new Map<GroupId, Map<number, Uint8Array>>();
  for (const [key, value] of await collect(engine, { from: kindKey(0), to: kindKey(FIRST_BULK_KIND) })) {
    const kind = key[0];
    if (kind === undefined) throw corrupt('found a record without a key');
    if (kind === KIND.chain) {
      link = decodeLink(value);
    } else if (kind === KIND.node) {
      node.push([key, value]);
    } else {
      const group = keyGroup(key);
      const records = groups.get(group) ?? new Map<number, Uint8Array>();
      groups.set(group, records.set(kind, value));
    }
  }
  return { link, node, groups };
}

async function load(engines: StoreEngines): Promise<EngineStore> {
  const { log, state, spares, format } = engines;
  const ofLog = await readSmallRecords(log);
  const logPart = makePart(log, ofLog.link);
  const node = new StoredNodeRecords(logPart.queue);
  for (const [key, value] of ofLog.node) node.load(key, value);
  const logs = new Map<GroupId, GroupLog>();
  const logOf = async (id: GroupId): Promise<GroupLog> => {
    if (logs.has(id)) return logs.get(id)!;
    const loaded = new GroupLog(log, logPart.queue, logPart.reclaimer, id);
    await loaded.load(ofLog.groups.get(id) ?? NO_RECORDS);
    logs.set(id, loaded);
    return loaded;
  };
  for (const id of ofLog.groups.keys()) await logOf(id);

  const loadStates = async (database: StateDatabase | null, ofState: SmallRecords['groups']): Promise<EngineStore> => {
    const groups = new Map<GroupId, StoredGroup>();
    for (const id of new Set([...ofLog.groups.keys(), ...ofState.keys()])) {
      const group = { log: await logOf(id), state: new GroupState(logPart, database, id) };
      await group.state.load(ofState.get(id) ?? NO_RECORDS, ofLog.groups.get(id)?.get(KIND.installed));
      if (group.state.failure === null) checkStateReachesLog(id, group);
      groups.set(id, group);
    }
    return new EngineStore({ format, log: logPart, database }, node, groups);
  };

  let store: EngineStore;
  let statePart = logPart;
  try {
    if (KvorumError.is(state)) throw state;
    const ofState = log === state ? ofLog : await readSmallRecords(state);
    checkRecovered(ofState.link, engines.lastScanned ?? null);
    // The log may forget entries as soon as the state that contains them is written.
    if (log !== state) statePart = makePart(state, ofState.link, true);
    store = await loadStates(
      log === state ? null : new StateDatabase(statePart, logPart.queue, spares),
      ofState.groups,
    );
  } catch (error) {
    if (log === state || engines.outlivesState !== true || !KvorumError.is(error, 'ERR_CORRUPT')) throw error;
    if (statePart !== logPart) await closePart(statePart);
    else if (!KvorumError.is(state)) await state.close();
    statePart = failedPart(error, log);
    const database = new StateDatabase(statePart, logPart.queue, spares);
    statePart.queue.poison(error);
    store = await loadStates(database, new Map());
  }
  for (const id of store.groups()) checkLogReachesState(id, store.group(id));
  for (const { queue } of new Set([logPart, statePart])) queue.wake();
  return store;
}

function checkRecovered(recovered: ChainLink | null, lastScanned: ChainLink | null): void {
  if (lastScanned === null || (recovered?.number ?? 0) >= lastScanned.number) return;
  throw corrupt(
    `the write-ahead files held batches up to ${lastScanned.number}, but LevelDB recovered only batches up to ${recovered?.number ?? 0}`,
  );
}

const NO_RECORDS: ReadonlyMap<number, Uint8Array> = new Map();

/** The log is compacted only up to the state on disk. So an older state has lost writes. */
function checkStateReachesLog(id: GroupId, { log, state }: GroupStore): void {
  const { index } = state.flushed;
  if (index < log.firstIndex() - 1) {
    throw corrupt(`the state of group ${id} is at ${index}, but its log begins only at ${log.firstIndex()}`);
  }
}

/**
 * Entries are applied when they are on disk. So a log without the last applied entry has lost
 * entries, and perhaps a vote. No repair of the state can mend that.
 */
function checkLogReachesState(id: GroupId, { log, state }: GroupStore): void {
  const { index, term } = state.flushed;
  if (index > log.lastIndex()) {
    throw corrupt(`the state of group ${id} is at ${index}, but its log ends at ${log.lastIndex()}`);
  }
  if (index > 0 && log.term(index) !== term) {
    throw corrupt(
      `the state of group ${id} was made from entry ${index} of term ${term}, its log has term ${log.term(index)}`,
    );
  }
}
