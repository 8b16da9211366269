/**
 * Store with a shadow: beside the real store it keeps an image of the log after a power cut at this
 * moment. The image is made of the staged operations and the commits that were reported. The
 * invariants compare promises with it, and each restart compares the opened store with it.
 */
import type { Entry, HardState, IndexedConfiguration, LogReader } from '../../src/raft/types.ts';
import type { LogStore, SnapshotReceiver, StateStore, Store } from '../../src/storage/types.ts';
import type { SimNode } from '../../src/testing/sim-node.ts';
import { DiskImage } from '../support/raft/disk.ts';
import type { CoverageMarks } from './coverage-marks.ts';

type LogOperation = (image: DiskImage) => void;

interface Commit {
  readonly sync: boolean;
  readonly operations: readonly LogOperation[];
}

export class LogShadow {
  /** Minimum that survives a power cut. */
  durable = new DiskImage();
  #staging: LogOperation[] = [];
  /** Commits that are written without a sync or still under way, oldest first. */
  #open: Commit[] = [];
  /** Operations that the previous process had staged, written or not. */
  #left: LogOperation[] = [];

  /** Called when another process opens the store. */
  reopened(): void {
    for (const { operations } of this.#open) this.#left.push(...operations);
    this.#left.push(...this.#staging);
    this.#open = [];
    this.#staging = [];
  }

  /**
   * A process continues with the log that it found. That decides which operations of earlier
   * processes survived.
   */
  startFrom(found: DiskImage): void {
    this.durable = found;
    this.#left = [];
  }

  stage(operation: LogOperation): void {
    this.#staging.push(operation);
  }

  commit(sync: boolean): Commit {
    const commit = { sync, operations: this.#staging };
    this.#staging = [];
    this.#open.push(commit);
    return commit;
  }

  /**
   * Called when a commit was reported without an error. If it was synced, all operations up to it
   * are durable.
   */
  landed(commit: Commit): void {
    if (!commit.sync) return;
    const count = this.#open.indexOf(commit) + 1;
    for (const { operations } of this.#open.splice(0, count)) for (const run of operations) run(this.durable);
  }

  /**
   * Checks the log that a restart found: all durable operations, and then a prefix of the others.
   * Throws if it is anything else. Returns how many of the others were kept and lost.
   */
  foundAgain(found: LogReader, hardState: HardState): { readonly kept: number; readonly lost: number } {
    const image = this.durable;
    const seen = [describe(image)];
    let at = 0;
    for (; !same(image, found, hardState); at++) {
      const run = this.#left[at];
      if (run === undefined) {
        const what = describe({ hardState, firstIndex: () => found.firstIndex(), lastIndex: () => found.lastIndex() });
        throw new Error(`the store is found as ${what}, which it never was since its last sync: ${seen.join('; ')}`);
      }
      run(image);
      seen.push(describe(image));
    }
    return { kept: at, lost: this.#left.length - at };
  }
}

/** Image of a log from the store that was just opened. */
export function imageOf(
  log: LogReader,
  hardState: HardState,
  configurations: readonly IndexedConfiguration[],
): DiskImage {
  const image = new DiskImage();
  const first = log.firstIndex();
  const last = log.lastIndex();
  image.baseIndex = first - 1;
  image.baseTerm = log.term(first - 1) ?? 0;
  image.hardState = hardState;
  image.configurations = configurations;
  if (last >= first) image.append(log.entries(first, last + 1, Infinity));
  return image;
}

function same(image: DiskImage, found: LogReader, hardState: HardState): boolean {
  const first = found.firstIndex();
  const last = found.lastIndex();
  if (image.firstIndex() !== first || image.lastIndex() !== last) return false;
  if (image.hardState.term !== hardState.term || image.hardState.vote !== hardState.vote) return false;
  for (let index = first - 1; index <= last; index++) if (image.term(index) !== found.term(index)) return false;
  return true;
}

function describe(image: { readonly hardState: HardState; firstIndex(): number; lastIndex(): number }): string {
  const { term, vote } = image.hardState;
  return `[${image.firstIndex()}, ${image.lastIndex()}] term ${term} vote ${vote ?? '-'}`;
}

/** Wraps the store, and keeps a shadow of its log. */
export function observeStore(store: Store, shadow: LogShadow, marks: CoverageMarks, simNode: SimNode): Store {
  shadow.reopened();
  return {
    log: observeLog(store.log, shadow, marks, simNode),
    state: observeState(store.state, marks, simNode),
    format: store.format,
    node: {
      get: (name) => store.node.get(name),
      set: (name, value) => {
        store.node.set(name, value);
        if (name === 'cluster/proposal') marks.moment('binding', simNode);
        if (name === 'cluster/map') marks.moment('adopting', simNode);
      },
    },
    get poisoned() {
      return store.poisoned;
    },
    get busy() {
      return store.busy;
    },
    commit(sync, callback) {
      const commit = shadow.commit(sync);
      store.commit(sync, (error) => {
        if (error === null) shadow.landed(commit);
        callback(error);
      });
    },
    commitAll(callback) {
      const commit = shadow.commit(true);
      store.commitAll((error) => {
        if (error === null) shadow.landed(commit);
        callback(error);
      });
    },
    close: () => store.close(),
    stats: () => store.stats(),
  };
}

function observeState(state: StateStore, marks: CoverageMarks, simNode: SimNode): StateStore {
  const { maxOverlayBytes } = marks;
  const receive = async (open: () => Promise<SnapshotReceiver>): Promise<SnapshotReceiver> => {
    marks.receiving(simNode, 'begun');
    marks.moment('snapshot-begun', simNode);
    const receiver = await open();
    if (receiver.after !== null) marks.hit('a snapshot is resumed');
    return observeReceiver(receiver, marks, simNode);
  };
  return {
    get: (key) => state.get(key),
    put: (key, value) => state.put(key, value),
    delete: (key) => state.delete(key),
    append: (key, value, tail) => state.append(key, value, tail),
    beginEntry: (record) => state.beginEntry(record),
    erase: (key) => state.erase(key),
    get flushed() {
      return state.flushed;
    },
    get overlayBytes() {
      return state.overlayBytes;
    },
    get failure() {
      return state.failure;
    },
    locateDamage: (key) => state.locateDamage(key),
    get isApart() {
      return state.isApart;
    },
    get isFlushing() {
      return state.isFlushing;
    },
    seal(position, mergeBelowBytes) {
      state.seal(position, mergeBelowBytes);
      if (state.overlayBytes > maxOverlayBytes) marks.hit('overlay full');
      if (state.overlayBytes > 2 * maxOverlayBytes) marks.hit('overlay twice full');
    },
    prepareFlush: (stepBytes) => state.prepareFlush(stepBytes),
    stageFlush(maxBytes) {
      const bytes = state.stageFlush(maxBytes);
      if (bytes > 0) marks.moment('flushing', simNode);
      return bytes;
    },
    scan: (visit, options) => state.scan(visit, options),
    openSnapshot() {
      marks.moment('snapshot-opened', simNode);
      return state.openSnapshot();
    },
    receiveSnapshot: (id) => receive(() => state.receiveSnapshot(id)),
    receiveFirst: (id) => receive(() => state.receiveFirst(id)),
    async receiveRepair(id) {
      marks.receiving(simNode, 'begun');
      marks.moment('snapshot-begun', simNode);
      return observeReceiver(await state.receiveRepair(id), marks, simNode);
    },
  };
}

function observeReceiver(receiver: SnapshotReceiver, marks: CoverageMarks, simNode: SimNode): SnapshotReceiver {
  return {
    id: receiver.id,
    get after() {
      return receiver.after;
    },
    async write(records) {
      if (receiver.after !== null) marks.hit('a later chunk of a snapshot');
      await receiver.write(records);
      marks.receiving(simNode, 'between chunks');
      marks.moment('snapshot-chunk', simNode);
    },
    finish: () => receiver.finish(),
    open: () => receiver.open(),
    stageInstall(meta) {
      receiver.stageInstall(meta);
      marks.receiving(simNode, 'switching');
      marks.moment('snapshot-switching', simNode);
    },
    discard() {
      receiver.discard();
      marks.hit('a snapshot is given up');
      marks.receiving(simNode, null);
    },
  };
}

function observeLog(log: LogStore, shadow: LogShadow, marks: CoverageMarks, simNode: SimNode): LogStore {
  return {
    get hardState() {
      return log.hardState;
    },
    get configurations() {
      return log.configurations;
    },
    get bytes() {
      return log.bytes;
    },
    firstIndex: () => log.firstIndex(),
    lastIndex: () => log.lastIndex(),
    term: (index) => log.term(index),
    entries: (from, to, maxBytes) => log.entries(from, to, maxBytes),
    append(entries: readonly Entry[]) {
      log.append(entries);
      shadow.stage((image) => image.append(entries));
    },
    setHardState(hardState) {
      log.setHardState(hardState);
      shadow.stage((image) => {
        image.hardState = hardState;
      });
    },
    setConfigurations(configurations) {
      log.setConfigurations(configurations);
      shadow.stage((image) => {
        image.configurations = configurations;
      });
    },
    compact(index) {
      log.compact(index);
      marks.moment('compacting', simNode);
      shadow.stage((image) => image.compact(index));
    },
    reset(index, term) {
      log.reset(index, term);
      shadow.stage((image) => image.reset({ index, term, configuration: EMPTY }));
    },
  };
}

const EMPTY = { voters: [], votersOutgoing: [], learners: [], learnersNext: [], autoLeave: false };
