/** TinyHost drives one core, with a disk that writes when it is told to, and no state machine. */
import { crc32 } from 'node:zlib';
import type {
  Entry,
  HardState,
  IndexedConfiguration,
  LogReader,
  MemberChange,
  Message,
  NodeId,
  RaftCore,
  Ready,
  SnapshotMeta,
} from '../../../src/raft/types.ts';
import { createOpenRaft } from './open-core.ts';

const ELECTION_TICKS = 6;
const MIB = 1 << 20;
const OPTIONS = {
  electionTicks: ELECTION_TICKS,
  heartbeatTicks: 1,
  crashHintTicks: 2,
  maxAppendBytes: MIB,
  maxInflightMessages: 8,
  maxInflightBytes: MIB,
  maxUncommittedBytes: MIB,
  maxApplyBytes: MIB,
  maxCachedBytes: MIB,
};
/** Fields that do not tell two states apart: constants, a cache, and the origins of counters. */
const IGNORED = new Set(['options', '$options', '$reader', 'matchOf', '$members', 'ticks', '$seq', 'followerCommits']);

/** Content of a disk. The checks see the whole log, and the core only the entries after `base`. */
export interface Image {
  readonly base: number;
  readonly log: readonly Entry[];
  readonly hardState: HardState;
  readonly configurations: readonly IndexedConfiguration[];
}

export type Input =
  /** `suspect`: a follower gets a crash hint; a leader hears nothing for an election time-out. */
  | { readonly type: 'crash' | 'read' | 'suspect' | 'sync' | 'tick' | 'timeout' | 'write' }
  | { readonly type: 'step'; readonly message: Message }
  | { readonly type: 'transfer'; readonly to: NodeId }
  /** A write whose caller waits at a follower. */
  | { readonly type: 'forwarded'; readonly from: NodeId }
  | { readonly type: 'change'; readonly changes: readonly MemberChange[] };

type Snapshot = SnapshotMeta & Pick<Image, 'log'>;

/** Identifies an entry at its index. */
export function labelOf({ term, kind, data }: Entry): string {
  return `${term}${kind}${kind === 'config' ? crc32(data) : ''}`;
}

export function isEntry(value: unknown): value is Entry {
  return typeof value === 'object' && value !== null && 'kind' in value;
}

export class TinyHost {
  readonly id: NodeId;
  core!: RaftCore;
  disk: Image;
  /** The disk with the pending writes. */
  staged: Image;
  writes: { readonly image: Image; readonly seq: number; readonly messages: readonly Message[] }[] = [];
  sent: Message[] = [];
  /** Index of the last confirmed read. */
  readIndex: number | null = null;
  random = (): number => 0.5;
  readonly #compacts: boolean;
  #boots = 0;

  /** `compacts`: applied entries leave the log at once, so a follower that lags gets a snapshot. */
  constructor(id: NodeId, disk: Image, compacts: boolean) {
    this.id = id;
    this.disk = this.staged = disk;
    this.#compacts = compacts;
    this.#boot();
  }

  take(input: Input): void {
    this.#dispatch(input);
    while (this.core.hasReady()) this.#handle(this.core.ready());
  }

  /** Returns every field of core and disk. Ticks and numbers of writes count back from now. */
  fingerprint(): string {
    const { $state: state } = this.core as unknown as { $state: { ticks: number; writes: { $seq: number } } };
    const print = (value: unknown, key: string): string => {
      if (typeof value === 'number' && (key === 'tick' || key.endsWith('Tick')))
        return String(Math.min(state.ticks - value, 2 * ELECTION_TICKS));
      if (typeof value === 'number' && key === 'seq') return String(state.writes.$seq - value);
      if (value === null || typeof value !== 'object') return String(value);
      if (isEntry(value)) return labelOf(value);
      let text = '(';
      if (Symbol.iterator in value) for (const item of value as Iterable<unknown>) text += `${print(item, '')},`;
      else for (const name in value) if (!IGNORED.has(name)) text += `${print(value[name as never], name)},`;
      return `${text})`;
    };
    return print([state, this.disk, this.staged, this.writes, this.#boots], '');
  }

  #dispatch(input: Input): void {
    const { core } = this;
    switch (input.type) {
      case 'crash':
        return this.#boot();
      case 'sync':
        return this.#sync();
      case 'tick':
        return core.tick();
      case 'read':
        return core.readIndex(1);
      case 'step':
        return core.step(input.message);
      case 'write':
        return void core.propose([Uint8Array.of(1)]);
      case 'forwarded':
        core.propose([Uint8Array.of(1)]);
        return void core.awaitAt(input.from, core.status().lastIndex);
      case 'transfer':
        return void core.transferLeadership(input.to);
      case 'change':
        return void core.proposeConfig({ changes: input.changes });
      case 'suspect': {
        const { leader } = core.status();
        if (leader === this.id) for (let ticks = 0; ticks < ELECTION_TICKS; ticks++) core.tick();
        else if (leader !== null) core.peerLost(leader);
        return;
      }
      case 'timeout':
        for (let ticks = 0; ticks < 2 * ELECTION_TICKS && this.sent.length === 0; ticks++) this.take({ type: 'tick' });
    }
  }

  #boot(): void {
    [this.staged, this.writes] = [this.disk, []];
    const reader: LogReader = {
      firstIndex: () => this.staged.base + 1,
      lastIndex: () => this.staged.log.length,
      term: (index) => this.staged.log[index - 1]?.term,
      entries: (from, to) => this.staged.log.slice(from - 1, to - 1),
    };
    const options = { ...OPTIONS, id: this.id, bootEpoch: ++this.#boots, random: () => this.random() };
    this.core = createOpenRaft(options, reader, { ...this.disk, appliedIndex: this.disk.base });
  }

  #sync(): void {
    for (const { image, messages, seq } of this.writes.splice(0)) {
      this.disk = image;
      this.core.persisted(seq);
      this.sent.push(...messages);
    }
  }

  #handle(ready: Ready): void {
    const { core, id: from } = this;
    let { base, log } = this.staged;
    if (ready.snapshot !== null) ({ index: base, log } = ready.snapshot as Snapshot);
    if (ready.entries.length > 0) log = [...log.slice(0, ready.entries[0]!.index - 1), ...ready.entries];
    const hardState = ready.hardState ?? this.staged.hardState;
    this.staged = { base, log, hardState, configurations: ready.configurations ?? this.staged.configurations };
    this.sent.push(...ready.messages);
    this.readIndex ??= ready.readStates[0]?.index ?? null;
    // As in a node, a new commit index alone is not written.
    const image = ready.mustSync ? this.staged : (this.writes.at(-1)?.image ?? this.disk);
    this.writes.push({ image, seq: ready.seq, messages: ready.messagesAfterPersist });
    if (!ready.mustSync && this.writes.length === 1) this.#sync();
    for (const { to, term } of ready.snapshotRequests) {
      const configuration = core.configurationAt(base);
      const snapshot: Snapshot = { index: base, term: log[base - 1]!.term, configuration, log: log.slice(0, base) };
      this.sent.push({ type: 'InstallSnapshot', from, to, term, snapshot });
      core.snapshotSent(to, base, true);
    }
    const applied = ready.committed.at(-1)?.index;
    if (applied === undefined) return;
    core.applied(applied);
    if (!this.#compacts) return;
    core.compacted(applied);
    this.staged = { ...this.staged, base: applied };
  }
}
