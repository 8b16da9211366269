/**
 * MemoryDisk is an in-memory disk for tests. It can lose unsynced data, fail and stall, but only
 * when a test asks for it. It has no real time: writes land when `schedule` runs them.
 *
 * With `hasLogFiles`, the log and the large records are in files, as in data format 4. Otherwise
 * one engine holds all, as in format 2.
 */
import sortedBTree from 'sorted-btree';
import { NO_BYTES } from '../../base/bytes.ts';
import { KvorumError, invariant } from '../../errors.ts';
import { byteString } from '../bytes.ts';
import { MemoryLogFiles, type LogWrite } from '../log-files/memory-log-files.ts';
import type { Engine, EngineBatch, EngineIterator, EngineRange, EngineRecord } from '../engine.ts';

// The package is CommonJS: Node imports the class as `default`, vitest imports the class itself.
const BTree = sortedBTree.default ?? (sortedBTree as unknown as typeof sortedBTree.default);

/** The keys are strings of their bytes, which compare natively. */
type Tree = sortedBTree.default<string, EngineRecord>;
type Operation = readonly [key: string, record: EngineRecord | null];
type Undo = readonly (readonly [key: string, before: EngineRecord | undefined])[];

export interface MemoryDiskOptions {
  /**
   * Runs a task soon, after the caller has returned; writes land in such tasks. Default:
   * queueMicrotask.
   */
  readonly schedule?: (task: () => void) => void;
  /** Returns milliseconds, for statistics only. Default: always 0. */
  readonly now?: () => number;
  /** The log and the large records have files of their own. Default: false. */
  readonly hasLogFiles?: boolean;
}

export interface CrashOptions {
  /**
   * Number of unsynced batches that survive, oldest first. The batch in flight, synced or not,
   * counts as the last of them. Default 0: a power failure, after which the disk has only synced
   * data. `Infinity`: the process died, but not the machine.
   */
  readonly keepUnsynced?: number;
  /**
   * Decides for each sector of the write to the log files that is in flight whether it survives.
   * Default: all or none, by `keepUnsynced`.
   */
  readonly survives?: (sector: number) => boolean;
}

interface Write {
  readonly operations: readonly Operation[];
  readonly sync: boolean;
  /** A write to a value file, which has no operations. */
  readonly ofFile?: LogWrite;
  readonly callback: (error: Error | null) => void;
}

export class MemoryDisk {
  readonly #options: MemoryDiskOptions;
  readonly #schedule: (task: () => void) => void;
  #tree: Tree = new BTree<string, EngineRecord>();
  /** How to undo each written batch that was not synced, oldest first. */
  #unsynced: Undo[] = [];
  /**
   * Writes that have started but not landed; at most one, since the queue above has one in flight.
   */
  #inFlight: Write[] = [];
  /** The write to the log files that has started but not landed. */
  #logInFlight: LogWrite | null = null;
  #logFiles: MemoryLogFiles | null;
  #valueFiles = new MemoryLogFiles((write) => this.#startValues(write));
  #held = false;
  #failure: { readonly error: Error; readonly landed: boolean } | null = null;
  #open = false;
  #dead = false;
  #opened = 0;
  /** Spare database, on a disk of its own. */
  #spare: { readonly generation: number; readonly disk: MemoryDisk } | null = null;

  constructor(options: MemoryDiskOptions = {}) {
    this.#options = options;
    this.#schedule = options.schedule ?? queueMicrotask;
    this.#logFiles = options.hasLogFiles === true ? new MemoryLogFiles((write) => this.#startLog(write)) : null;
  }

  /** Files of the log; null if the engine holds the log too. */
  get logFiles(): MemoryLogFiles | null {
    return this.#logFiles;
  }

  get valueFiles(): MemoryLogFiles {
    return this.#valueFiles;
  }

  /** Number of batches that a crash now may lose, including the one in flight. */
  get unsyncedBatches(): number {
    return this.#unsynced.length + this.#inFlight.length;
  }

  get writing(): boolean {
    return this.#inFlight.length > 0 || this.#logInFlight !== null;
  }

  /**
   * Makes the next write fail with `error`; null cancels that. The write changes nothing. With
   * `landed` its data is there nevertheless, unsynced, as after a failed sync.
   */
  failNextWrite(error: Error | null, { landed = false }: { landed?: boolean } = {}): void {
    this.#failure = error === null ? null : { error, landed };
  }

  /** Stops writes from landing (a frozen disk) until `release`. */
  hold(): void {
    this.#held = true;
  }

  /** Lands only the oldest held write; returns false if there is none. */
  releaseOne(): boolean {
    const log = this.#logInFlight;
    if (log !== null) {
      this.#landLog(log);
      return true;
    }
    const write = this.#inFlight[0];
    if (write !== undefined) this.#land(write);
    return write !== undefined;
  }

  release(): void {
    this.#held = false;
    while (this.releaseOne());
  }

  /**
   * Returns the disk as found after a crash now. This disk is dead: nothing lands, and no callback
   * runs.
   */
  crash(options: CrashOptions = {}): MemoryDisk {
    invariant(!this.#dead, 'this disk has crashed before');
    let keep = options.keepUnsynced ?? 0;
    if (keep > 0 || options.survives !== undefined) this.#inFlight[0]?.ofFile?.apply(options.survives);
    const survivor = this.copy();
    if (this.#logInFlight !== null && survivor.#logFiles !== null && (keep > 0 || options.survives !== undefined)) {
      this.#logInFlight.apply(keep === Infinity ? undefined : options.survives);
      survivor.#logFiles = survivor.#copyFiles(this.#logFiles);
    }
    this.#logInFlight = null;
    if (keep !== Infinity) survivor.#logFiles?.loseUnsynced();
    for (let at = this.#unsynced.length - 1; at >= keep; at--) {
      for (const [key, before] of (this.#unsynced[at] as Undo).toReversed()) {
        if (before === undefined) survivor.#tree.delete(key);
        else survivor.#tree.set(key, before);
      }
    }
    keep -= this.#unsynced.length;
    for (const write of this.#inFlight) if (keep-- > 0) survivor.#apply(write.operations);
    if (this.#spare !== null) survivor.#spare = { ...this.#spare, disk: this.#spare.disk.crash(options) };
    this.#inFlight = [];
    this.#dead = true;
    return survivor;
  }

  /** Returns a copy with the current data, synced or not. */
  copy(options: MemoryDiskOptions = this.#options): MemoryDisk {
    const other = new MemoryDisk(options);
    other.#tree = this.#tree.clone();
    other.#opened = this.#opened;
    other.#logFiles = other.#copyFiles(this.#logFiles);
    other.#valueFiles = this.#valueFiles.copy((write) => other.#startValues(write));
    if (this.#spare !== null) {
      other.#spare = { ...this.#spare, disk: this.#spare.disk.copy({ ...options, hasLogFiles: false }) };
    }
    return other;
  }

  /** Generation of the spare database; null if there is none. */
  get spareGeneration(): number | null {
    return this.#spare?.generation ?? null;
  }

  get spare(): MemoryDisk | null {
    return this.#spare?.disk ?? null;
  }

  /** Returns the empty disk of a new spare database. */
  createSpare(generation: number): MemoryDisk {
    this.#spare = { generation, disk: new MemoryDisk({ ...this.#options, hasLogFiles: false }) };
    // A process that has crashed may still run the rest of a chain of promises.
    this.#spare.disk.#dead = this.#dead;
    return this.#spare.disk;
  }

  removeSpare(): void {
    this.#spare = null;
  }

  /** Replaces the records and the value files by those of the spare database. */
  promoteSpare(): void {
    invariant(this.#spare !== null, 'there is no spare database');
    const { disk } = this.#spare;
    this.#tree = disk.#tree.clone();
    this.#valueFiles = disk.#valueFiles.copy((write) => this.#startValues(write));
    this.#unsynced = [];
    this.#spare = null;
  }

  #copyFiles(files: MemoryLogFiles | null): MemoryLogFiles | null {
    return files?.copy((write) => this.#startLog(write)) ?? null;
  }

  /**
   * Returns the engine of a store on this disk. All data on the disk counts as synced from then on.
   */
  engine(): Engine {
    if (this.#open) throw new KvorumError('ERR_DATA_DIR_IN_USE', 'this disk is in use by another store');
    this.#open = true;
    // LevelDB writes recovered data into a table and syncs it before it has opened. So a power
    // failure loses nothing that a store found at open.
    this.#unsynced = [];
    const tree = (): Tree => this.#tree;
    return {
      nonce: ++this.#opened,
      get: (key) => tree().get(byteString(key))?.[1],
      batch: () => new MemoryBatch((write) => this.#start(write)),
      iterate: (range) => new MemoryIterator(tree().clone(), range),
      withSnapshot: (read) => {
        const now = tree().clone();
        return read({
          get: (key) => now.get(byteString(key))?.[1],
          iterate: (range) => new MemoryIterator(now, range),
        });
      },
      schedule: this.#schedule,
      now: this.#options.now ?? (() => 0),
      close: () => {
        this.#open = false;
        return Promise.resolve();
      },
    };
  }

  /** Changes the stored value of a key in place, to simulate damage. */
  damage(key: Uint8Array, change: (value: Uint8Array) => Uint8Array): void {
    const record = this.#tree.get(byteString(key));
    invariant(record !== undefined, 'there is no such record to damage');
    // Copies the value, because `slice` of a Buffer would share its bytes with earlier readers.
    this.#tree.set(byteString(key), [record[0], change(new Uint8Array(record[1]))]);
  }

  /** Returns the keys of all stored records in order. For tests. */
  keys(): Uint8Array[] {
    return this.#tree.valuesArray().map(([key]) => key);
  }

  /** Stores a record that no store has written, to simulate damage. */
  insert(key: Uint8Array, value: Uint8Array): void {
    this.#tree.set(byteString(key), [key, value]);
  }

  /** Removes a record, to simulate its loss. */
  remove(key: Uint8Array): void {
    this.#tree.delete(byteString(key));
  }

  #startLog(write: LogWrite): void {
    if (this.#dead) return;
    invariant(this.#logInFlight === null, 'the log has one write in flight');
    this.#logInFlight = write;
    this.#schedule(() => {
      if (!this.#held) this.#landLog(write);
    });
  }

  #startValues(write: LogWrite): void {
    this.#start({ operations: [], sync: true, ofFile: write, callback: write.callback });
  }

  #landLog(write: LogWrite): void {
    if (this.#logInFlight !== write) return; // landed by hand, or the disk is dead
    this.#logInFlight = null;
    const failure = this.#takeFailure();
    if (failure === null) write.apply();
    else if (failure.landed) write.applyUnsynced();
    write.callback(failure?.error ?? null);
  }

  #takeFailure(): { readonly error: Error; readonly landed: boolean } | null {
    const failure = this.#failure;
    this.#failure = null;
    return failure;
  }

  #start(write: Write): void {
    if (this.#dead) return;
    this.#inFlight.push(write);
    this.#schedule(() => {
      if (!this.#held) this.#land(write);
    });
  }

  #land(write: Write): void {
    const at = this.#inFlight.indexOf(write);
    if (at < 0) return; // landed by hand, or the disk is dead
    this.#inFlight.splice(at, 1);
    const failure = this.#takeFailure();
    if (write.ofFile !== undefined) {
      if (failure === null || failure.landed) write.ofFile.apply();
      write.callback(failure?.error ?? null);
      return;
    }
    if (failure !== null) {
      if (failure.landed) this.#unsynced.push(this.#apply(write.operations));
      write.callback(failure.error);
      return;
    }
    const undo = this.#apply(write.operations);
    if (write.sync) this.#unsynced = [];
    else this.#unsynced.push(undo);
    write.callback(null);
  }

  #apply(operations: readonly Operation[]): Undo {
    const undo: (readonly [string, EngineRecord | undefined])[] = [];
    for (const [key, record] of operations) {
      undo.push([key, this.#tree.get(key)]);
      if (record === null) this.#tree.delete(key);
      else this.#tree.set(key, record);
    }
    return undo;
  }
}

class MemoryBatch implements EngineBatch {
  readonly #start: (write: Write) => void;
  readonly #operations: Operation[] = [];

  constructor(start: (write: Write) => void) {
    this.#start = start;
  }

  put(key: Uint8Array, value: Uint8Array): void {
    // Copies, as LevelDB does: the caller uses the memory again.
    this.#operations.push([byteString(key), [Buffer.from(key), Buffer.from(value)]]);
  }

  delete(key: Uint8Array): void {
    this.#operations.push([byteString(key), null]);
  }

  write(sync: boolean, callback: (error: Error | null) => void): void {
    this.#start({ operations: this.#operations, sync, callback });
  }
}

class MemoryIterator implements EngineIterator {
  readonly #tree: Tree;
  #records: IterableIterator<[string, EngineRecord]>;
  readonly #from: string;
  readonly #to: string;
  readonly #keysOnly: boolean;

  constructor(tree: Tree, range: EngineRange) {
    this.#tree = tree;
    this.#from = byteString(range.from);
    this.#to = byteString(range.to);
    this.#keysOnly = range.keysOnly === true;
    this.#records = range.reverse === true ? tree.entriesReversed(this.#to) : tree.entries(this.#from);
  }

  next(count: number): Promise<readonly EngineRecord[]> {
    const found: EngineRecord[] = [];
    while (found.length < count) {
      const next = this.#records.next();
      if (next.done === true) break;
      const [key, record] = next.value;
      // In reverse order the bound itself comes first, but does not belong to the range.
      if (key === this.#to) continue;
      if (key < this.#from || key > this.#to) break;
      found.push(this.#keysOnly ? [record[0], NO_BYTES] : record);
    }
    return Promise.resolve(found);
  }

  seek(key: Uint8Array): void {
    this.#records = this.#tree.entries(byteString(key));
  }

  close(): Promise<void> {
    return Promise.resolve();
  }
}
