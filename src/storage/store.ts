/**
 * EngineStore is the store over any engine: the node's records, and a log and a state for each
 * group.
 *
 * Since data format 3, the log and the node's records have an engine of their own, apart from the
 * state. Each engine has a write queue. Entries are on disk before they are applied. So the state
 * is never ahead of the log, whichever of the two is written first. A directory of format 2 has one
 * engine and one queue for both.
 */
import type { GroupId } from '../raft/types.ts';
import { decodeLink } from './chain.ts';
import type { ChainLink } from './chain.ts';
import { DATA_FORMAT, FIRST_DATA_FORMAT, LOG_FILES_FORMAT } from './directory/directory-marker.ts';
import { collect } from './engine.ts';
import type { Engine, EngineRecord } from './engine.ts';
import { FIRST_BULK_KIND, KIND, keyGroup, kindKey } from './keys.ts';
import { GroupLog } from './log-store.ts';
import { StoredNodeRecords } from './node-records.ts';
import { corrupt } from './record.ts';
import type { NodeRecords } from './types.ts';
import { Reclaimer } from './reclaimer.ts';
import { GroupState } from './state-store.ts';
import type { GroupStore, Store, StoreStats } from './types.ts';
import { ValueEngine } from './value-files/value-engine.ts';
import { WriteQueue } from './write-queue.ts';
import type { CommitCallback } from './write-queue.ts';

interface StoredGroup extends GroupStore {
  readonly log: GroupLog;
  readonly state: GroupState;
}

/** An engine with its write queue. */
export interface StorePart {
  readonly engine: Engine;
  readonly queue: WriteQueue;
  readonly reclaimer: Reclaimer;
}

export interface StoreParts {
  readonly log: StorePart;
  /** The same object as `log` if one engine holds both. */
  readonly state: StorePart;
}

export class EngineStore implements Store {
  readonly node: NodeRecords;
  checkFiles?: NonNullable<Store['checkFiles']>;
  diskSpace?: NonNullable<Store['diskSpace']>;
  readonly #log: StorePart;
  readonly #state: StorePart;
  readonly #groups: Map<GroupId, StoredGroup>;
  readonly #found: readonly GroupId[];
  #closed: Promise<void> | null = null;

  /** Use `openStore` instead. */
  constructor({ log, state }: StoreParts, node: NodeRecords, groups: Map<GroupId, StoredGroup>) {
    this.#log = log;
    this.#state = state;
    this.node = node;
    this.#groups = groups;
    this.#found = [...groups.keys()].sort((a, b) => a - b);
  }

  get format(): number {
    if (this.#state === this.#log) return FIRST_DATA_FORMAT;
    return this.#state.engine instanceof ValueEngine ? DATA_FORMAT : LOG_FILES_FORMAT;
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
      group = makeGroup({ log: this.#log, state: this.#state }, id);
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
    if (this.#state === this.#log) return log;
    const state = this.#state.queue.stats();
    return {
      ...log,
      batches: log.batches + state.batches,
      syncedBatches: log.syncedBatches + state.syncedBatches,
      bytesWritten: log.bytesWritten + state.bytesWritten,
      pendingWriteMs: Math.max(log.pendingWriteMs, state.pendingWriteMs),
    };
  }

  close(): Promise<void> {
    this.#closed ??= this.#close();
    return this.#closed;
  }

  async #close(): Promise<void> {
    // A written log batch may stage changes of the state.
    for (const { queue, reclaimer, engine } of new Set([this.#log, this.#state])) {
      await queue.close();
      await reclaimer.close();
      await engine.close();
    }
  }
}

function makePart(engine: Engine, link: ChainLink | null, syncsAll = false): StorePart {
  const queue = new WriteQueue(engine, link, { syncsAll });
  const reclaimer = new Reclaimer(engine, queue);
  queue.setBackground(reclaimer);
  return { engine, queue, reclaimer };
}

function makeGroup({ log, state }: StoreParts, id: GroupId): StoredGroup {
  return {
    log: new GroupLog(log.engine, log.queue, log.reclaimer, id),
    state: new GroupState(state.engine, state.queue, state.reclaimer, id, log === state ? null : log.queue),
  };
}

export interface StoreEngines {
  readonly log: Engine;
  /** The same engine as `log` in data format 2. */
  readonly state: Engine;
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
    for (const engine of new Set([engines.log, engines.state])) await engine.close();
    throw error;
  }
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

async function load({ log, state, lastScanned = null }: StoreEngines): Promise<EngineStore> {
  const ofLog = await readSmallRecords(log);
  const ofState = log === state ? ofLog : await readSmallRecords(state);
  if (lastScanned !== null && (ofState.link === null || ofState.link.number < lastScanned.number)) {
    throw corrupt(
      `the write-ahead files held batches up to ${lastScanned.number}, but LevelDB recovered only batches up to ${ofState.link?.number ?? 0}`,
    );
  }

  const logPart = makePart(log, ofLog.link);
  // The log may forget entries as soon as the state that contains them is written.
  const statePart = log === state ? logPart : makePart(state, ofState.link, true);
  if (statePart !== logPart) {
    logPart.queue.poisonWith(statePart.queue);
    statePart.queue.poisonWith(logPart.queue);
  }
  const parts = { log: logPart, state: statePart };
  const node = new StoredNodeRecords(logPart.queue);
  for (const [key, value] of ofLog.node) node.load(key, value);
  const groups = new Map<GroupId, StoredGroup>();
  for (const id of new Set([...ofLog.groups.keys(), ...ofState.groups.keys()])) {
    const group = makeGroup(parts, id);
    const logRecords = ofLog.groups.get(id) ?? NO_RECORDS;
    await group.log.load(logRecords);
    await group.state.load(ofState.groups.get(id) ?? NO_RECORDS, logRecords.get(KIND.installed));
    checkPosition(id, group);
    groups.set(id, group);
  }
  for (const { queue } of new Set([logPart, statePart])) queue.wake();
  return new EngineStore(parts, node, groups);
}

const NO_RECORDS: ReadonlyMap<number, Uint8Array> = new Map();

/**
 * Checks that the state is within the range of the log. Entries are applied when they are on disk,
 * and the log is compacted only up to the state on disk.
 */
function checkPosition(id: GroupId, { log, state }: StoredGroup): void {
  const { index, term } = state.flushed;
  if (index < log.firstIndex() - 1) {
    throw corrupt(`the state of group ${id} is at ${index}, but its log begins only at ${log.firstIndex()}`);
  }
  if (index > log.lastIndex()) {
    throw corrupt(`the state of group ${id} is at ${index}, but its log ends at ${log.lastIndex()}`);
  }
  if (index > 0 && log.term(index) !== term) {
    throw corrupt(
      `the state of group ${id} was made from entry ${index} of term ${term}, its log has term ${log.term(index)}`,
    );
  }
}
