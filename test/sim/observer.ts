/**
 * Observes running nodes: wraps each Raft core and each store, reports all events to the
 * invariants, and checks them after every input. It changes nothing that it observes.
 */
import type { NodePlatform } from '../../src/node/joined-node.ts';
import type { Replica } from '../../src/node/replica/replica.ts';
import type { ReplicaApi } from '../../src/node/api/replica-api.ts';
import type {
  Entry,
  InitialState,
  LogReader,
  Message,
  NodeId,
  ProposeResult,
  RaftCore,
  RaftOptions,
  RaftStatus,
  Ready,
  SnapshotMeta,
} from '../../src/raft/types.ts';
import type { SimNode } from '../../src/testing/sim-node.ts';
import { allInvariants } from '../support/invariants/index.ts';
import type { Invariant, NodeView, World, WorldEvent } from '../support/invariants/world.ts';
import { decodeAnswers } from '../../src/node/replica/forwarding.ts';
import { FRAME } from '../../src/node/peers/frame-kinds.ts';
import type { Channel, Transport } from '../../src/transport/types.ts';
import { applyEntry, DiskImage, EMPTY_STATE, type AppliedState } from '../support/raft/disk.ts';
import { imageOf, LogShadow, observeStore } from './observed-store.ts';
import { CoverageMarks } from './coverage-marks.ts';
import { checkServices, checkState } from './state-invariants.ts';

/** Kinds of the frames that begin a snapshot, and that carry its records. */
const SNAPSHOT_CONTENT = [1, 3];

export class Observer implements World {
  readonly marks = new CoverageMarks();
  readonly committed: (Entry | undefined)[] = [];
  /**
   * Virtual milliseconds of two events: the first replica applied the entry, and the leader elected
   * in a term took office.
   */
  readonly committedAt: (number | undefined)[] = [];
  readonly electedAt = new Map<number, number>();
  /**
   * Virtual milliseconds at which a replica first knew that the entry is committed. A renewal
   * behind a long entry is answered from then on, before that entry is applied completely.
   */
  readonly decidedAt: number[] = [];
  /** Digest of the state at each index, from the first replica that applied it. */
  readonly digests = new Map<number, string>();
  /** Virtual milliseconds. */
  now: () => number = () => 0;
  highestCommit = 0;
  /** Called for every event, before the invariants check it. */
  onEvent: (event: WorldEvent) => void = () => {};
  /**
   * Called for each violation; the observer continues. Default: throws, which stops the node that
   * caused it.
   */
  onViolation: (error: Error) => void = (error) => {
    throw error;
  };
  /** Nodes whose stored state was damaged at some time. A mark on any other is a false alarm. */
  readonly mayBeMarked = new Set<SimNode>();
  /** Nodes whose state differs from the others, although it passes all checks of a start. */
  readonly diverged = new Set<SimNode>();
  onRepaired: (node: SimNode) => void = () => {};
  readonly #invariants: readonly Invariant[] = allInvariants();
  /** Invariants that check every input, and invariants that check every event. */
  readonly #checking = this.#invariants.flatMap((one) => (one.check === undefined ? [] : [one.check.bind(one)]));
  readonly #observing = this.#invariants.flatMap((one) => (one.observe === undefined ? [] : [one.observe.bind(one)]));
  readonly #nodes = new Map<NodeId, ObservedNode>();
  readonly #names = new Map<NodeId, string>();
  /** Committed states by index. */
  readonly #chain: (AppliedState | undefined)[] = [EMPTY_STATE];

  get nodes(): readonly ObservedNode[] {
    return [...this.#nodes.values()];
  }

  node(id: NodeId): ObservedNode {
    let node = this.#nodes.get(id);
    if (node === undefined) this.#nodes.set(id, (node = new ObservedNode(this, id)));
    return node;
  }

  /** Returns the replica of a node that runs and has joined. */
  replicaOf(simNode: SimNode): Replica | undefined {
    return this.nodes.find((node) => node.simNode === simNode && node.up)?.parts?.replica;
  }

  /** Replaces member ids, which are long numbers, by names. */
  named(text: string): string {
    let named = text;
    for (const [id, name] of this.#names) named = named.replaceAll(id, name);
    return named;
  }

  name(id: NodeId): string {
    return this.#names.get(id) ?? id;
  }

  /** For `SimClusterOptions.platform`. */
  readonly platform = (simNode: SimNode, platform: NodePlatform): NodePlatform => {
    const shadows = this.#shadows;
    const shadow = shadows.get(simNode) ?? new LogShadow();
    shadows.set(simNode, shadow);
    let node: ObservedNode | null = null;
    return {
      ...platform,
      joined: (parts) => node?.joined(parts),
      openStore: async (options) => {
        const store = await platform.openStore(options);
        this.marks.opened(simNode);
        return observeStore(store, shadow, this.marks, simNode);
      },
      createTransport: async (options) =>
        this.#observeTransport(
          await platform.createTransport({
            ...options,
            handlers: {
              ...options.handlers,
              frame: (from, channel, frame, credential) => {
                if (
                  channel === 'client' &&
                  frame[0] === FRAME.proposeResult &&
                  decodeAnswers(frame).answers.some(({ retry }) => retry)
                ) {
                  this.marks.hit('a forwarded proposal is returned');
                }
                options.handlers.frame(from, channel, frame, credential);
              },
            },
          }),
          simNode,
        ),
      createCore: (options, log, initial) => {
        this.#names.set(options.id, simNode.name);
        node = this.node(options.id);
        return node.start(simNode, shadow, options, log, initial, platform.createCore(options, log, initial));
      },
    };
  };
  readonly #shadows = new Map<SimNode, LogShadow>();

  #observeTransport(transport: Transport, simNode: SimNode): Transport {
    const send = transport.send.bind(transport);
    return Object.assign(transport, {
      send: (to: NodeId, channel: Channel, parts: readonly Uint8Array[]): boolean => {
        const sent = send(to, channel, parts);
        const isState = channel === 'snapshot' && SNAPSHOT_CONTENT.includes(parts[0]![0]!);
        if (isState && this.replicaOf(simNode)?.trust.mark !== null) {
          this.onViolation(new Error(`${simNode.name} is marked, and sends its state`));
        }
        if (channel === 'client' && parts[0]?.[0] === FRAME.propose) {
          this.marks.moment('forwarded', simNode, this.node(to).simNode);
        }
        return sent;
      },
    });
  }

  /** For `SimClusterOptions.ended`. */
  readonly ended = (simNode: SimNode): void => {
    this.marks.ended(simNode);
    for (const node of this.#nodes.values()) if (node.simNode === simNode) node.end();
  };

  /** The disk of a node was replaced: its content is not what the node wrote. */
  forgetDisk(simNode: SimNode): () => void {
    const shadow = this.#shadows.get(simNode);
    this.#shadows.delete(simNode);
    return () => {
      if (shadow !== undefined) this.#shadows.set(simNode, shadow);
    };
  }

  checkConverged(): void {
    for (const invariant of this.#invariants) invariant.checkConverged?.(this);
  }

  check(node: ObservedNode): void {
    while (this.highestCommit < node.status.commit) this.decidedAt[++this.highestCommit] = this.now();
    try {
      for (const check of this.#checking) check(node, this);
    } catch (error) {
      this.onViolation(error as Error);
    }
  }

  observe(event: WorldEvent): void {
    if (event.type === 'applied') {
      this.committed[event.entry.index] ??= event.entry;
      this.committedAt[event.entry.index] ??= this.now();
    } else if (event.type === 'ready' && event.ready.softState?.role === 'leader') {
      this.electedAt.set((event.node as ObservedNode).status.term, this.now());
    }
    this.marks.event(event, this);
    this.onEvent(event);
    try {
      for (const observe of this.#observing) observe(event, this);
    } catch (error) {
      this.onViolation(error as Error);
    }
  }

  /** A replica has applied all entries up to `index`. */
  stateReached(index: number, digest: string): void {
    const known = this.digests.get(index);
    if (known === undefined) this.digests.set(index, digest);
    else if (known !== digest) throw new Error(`the state after entry ${index} is ${digest}, on another node ${known}`);
  }

  guard(action: () => void): void {
    try {
      action();
    } catch (error) {
      this.onViolation(error as Error);
    }
  }

  /** State after an entry. The first replica that applies the entry computes it. */
  applied(entry: Entry, before: AppliedState): AppliedState {
    const known = this.#chain[entry.index];
    // The invariants compare the entry with the first one that was applied at this index. Equal
    // entries make equal hash chains.
    if (known !== undefined) return known;
    const state = applyEntry(before, entry);
    this.#chain[entry.index] = state;
    return state;
  }

  stateAt(index: number, term: number): AppliedState {
    return this.#chain[index] ?? { index, term, hash: 0 };
  }
}

export class ObservedNode implements NodeView {
  readonly id: NodeId;
  starts = 0;
  simNode: SimNode | null = null;
  applied: AppliedState = EMPTY_STATE;
  /** Log as of the last Ready. */
  log = new DiskImage();
  readonly #observer: Observer;
  #shadow = new LogShadow();
  #options: RaftOptions | null = null;
  #core: RaftCore | null = null;
  #status: RaftStatus | null = null;
  #toApply: Entry[] = [];
  #installing: SnapshotMeta | null = null;
  readonly #afterPersist = new Map<number, readonly Message[]>();
  #parts: { readonly replica: Replica; readonly services: ReplicaApi } | null = null;
  /** Index up to which the tables beside the replicated state were checked. */
  #lastReplica: Replica | null = null;
  #servicesChecked = 0;
  /** Vote as of the previous Ready. */
  lastVote: NodeId | null = null;

  constructor(observer: Observer, id: NodeId) {
    this.#observer = observer;
    this.id = id;
  }

  get up(): boolean {
    return this.#core !== null;
  }

  /** null while the node is down. */
  get parts(): { readonly replica: Replica; readonly services: ReplicaApi } | null {
    return this.#parts;
  }

  joined(parts: { readonly replica: Replica; readonly services: ReplicaApi }): void {
    this.#parts = parts;
    this.#servicesChecked = 0;
    const { trust } = parts.replica;
    // The last process has stored a repair, and has ended before it could count it.
    const wasRepaired = this.#lastReplica?.loading === true && this.#lastReplica.isRepairing && trust.mark === null;
    if (wasRepaired && this.#observer.diverged.has(this.simNode!)) this.#observer.onRepaired(this.simNode!);
    this.#lastReplica = parts.replica;
    let { repairs } = trust;
    const changed = (): void => {
      const [observer, simNode] = [this.#observer, this.simNode!];
      if (trust.repairs > repairs) {
        observer.marks.hit('a state is repaired');
        observer.onRepaired(simNode);
      }
      ({ repairs } = trust);
      if (trust.mark === null) return;
      observer.marks.hit(`marked: ${trust.mark.kind}, ${trust.level}${trust.isUsable ? '' : ', unusable'}`);
      if (this.#core?.status().role === 'leader') observer.marks.hit('a leader is marked');
      if (observer.mayBeMarked.has(simNode)) return;
      observer.onViolation(new Error(`${simNode.name} has no damage, and is marked: ${trust.mark.reason}`));
    };
    trust.subscribe(changed);
    changed();
  }

  get options(): RaftOptions {
    if (this.#options === null) throw new Error(`${this.id} has never run`);
    return this.#options;
  }

  get durable(): DiskImage {
    return this.#shadow.durable;
  }

  get status(): RaftStatus {
    if (this.#core === null) throw new Error(`${this.id} is down`);
    this.#status ??= this.#core.status();
    return this.#status;
  }

  start(
    simNode: SimNode,
    shadow: LogShadow,
    options: RaftOptions,
    reader: LogReader,
    initial: InitialState,
    core: RaftCore,
  ): RaftCore {
    const { hardState, configurations, appliedIndex } = initial;
    this.simNode = simNode;
    this.#options = options;
    const again = this.starts > 0 && shadow === this.#shadow;
    this.#shadow = shadow;
    this.starts++;
    if (again) {
      try {
        const { kept, lost } = shadow.foundAgain(reader, hardState);
        if (kept > 0) this.#observer.marks.hit('a restart finds unsynced data');
        if (lost > 0) this.#observer.marks.hit('a restart has lost unsynced data');
      } catch (error) {
        this.#observer.onViolation(new Error(`${simNode.name}: ${(error as Error).message}`));
      }
    }
    this.log = imageOf(reader, hardState, configurations);
    // All operations that the opened store has found are durable.
    shadow.startFrom(imageOf(reader, hardState, configurations));
    this.applied = this.#observer.stateAt(appliedIndex, reader.term(appliedIndex) ?? 0);
    shadow.durable.applied = this.applied;
    this.#toApply = [];
    this.#installing = null;
    this.#afterPersist.clear();
    this.#core = core;
    this.#status = null;
    this.#observer.observe({ type: 'started', node: this });
    return this.#watch(core);
  }

  end(): void {
    if (this.#core === null) return;
    this.#core = null;
    this.#status = null;
    this.#parts = null;
    this.#observer.observe({ type: 'crashed', node: this });
  }

  #watch(core: RaftCore): RaftCore {
    const input = <T>(action: () => T): T => {
      const result = action();
      this.#changed(core);
      return result;
    };
    return {
      clock: (now) => core.clock(now),
      tick: () => {
        this.#checkServices();
        input(() => core.tick());
      },
      ticksUntilDue: () => core.ticksUntilDue(),
      step: (message) => {
        if (message.type === 'VoteRequest') this.#observer.observe({ type: 'voteAsked', node: this, request: message });
        input(() => core.step(message));
      },
      announceCommit: () => input(() => core.announceCommit()),
      awaitAt: (follower, index) => input(() => core.awaitAt(follower, index)),
      roundTripMs: () => core.roundTripMs(),
      listensTo: (from) => core.listensTo(from),
      propose: (data) => input(() => this.#propose(core, data)),
      proposeConfig: (change) => input(() => core.proposeConfig(change)),
      proposeNoop: () => input(() => core.proposeNoop()),
      readIndex: (token) => {
        this.#observer.observe({ type: 'readAsked', node: this, token });
        input(() => core.readIndex(token));
      },
      transferLeadership: (to) => input(() => core.transferLeadership(to)),
      peersLinked: (ids) => input(() => core.peersLinked(ids)),
      peerLost: (id) => input(() => core.peerLost(id)),
      peerUnreachable: (id) => input(() => core.peerUnreachable(id)),
      snapshotSent: (to, index, ok) => input(() => core.snapshotSent(to, index, ok)),
      hasReady: () => core.hasReady(),
      ready: () => input(() => this.#ready(core)),
      persisted: (seq) => input(() => this.#persisted(core, seq)),
      applied: (index) => input(() => this.#applied(core, index)),
      compacted: (index) => {
        this.log.compact(index);
        input(() => core.compacted(index));
      },
      standBack: (isOn) => input(() => core.standBack(isOn)),
      restore: (snapshot, senderTerm) => input(() => core.restore(snapshot, senderTerm)),
      configurationAt: (index) => core.configurationAt(index),
      status: () => core.status(),
    };
  }

  #changed(core: RaftCore): void {
    if (this.#core !== core) return;
    this.#status = null;
    this.#observer.check(this);
  }

  #propose(core: RaftCore, data: readonly Uint8Array[]): ProposeResult {
    const { commit, lastIndex } = this.status;
    const result = core.propose(data);
    if (result.status === 'accepted' && commit < lastIndex && core.roundTripMs() >= 8) {
      this.#observer.marks.hit('several batches in flight');
    }
    this.#status = null;
    if (result.status === 'accepted') {
      const { firstIndex, term } = result;
      this.#observer.observe({ type: 'accepted', node: this, firstIndex, count: data.length, term });
    } else if (result.status === 'refused') this.#observer.marks.hit(`proposal refused: ${result.reason}`);
    return result;
  }

  #ready(core: RaftCore): Ready {
    const ready = core.ready();
    this.#status = null;
    if (ready.snapshot !== null || ready.restored !== null) {
      this.#installing = ready.snapshot ?? ready.restored;
      this.#toApply = [];
    }
    if (ready.restored !== null && ready.restored.index < this.log.lastIndex()) {
      this.#observer.marks.hit('a repair keeps later entries');
    }
    if (ready.snapshot !== null) this.log.reset(ready.snapshot);
    this.#truncation(ready);
    this.log.append(ready.entries);
    this.lastVote = this.log.hardState.vote;
    if (ready.hardState !== null) this.log.hardState = ready.hardState;
    if (ready.configurations !== null) this.log.configurations = ready.configurations;
    for (const entry of ready.committed) this.#toApply.push(entry);
    this.#afterPersist.set(ready.seq, ready.messagesAfterPersist);
    this.#observer.observe({ type: 'ready', node: this, ready });
    this.#sent(ready.messages);
    for (const { token, index } of ready.readStates) {
      if (index === null) this.#observer.observe({ type: 'readRefused', node: this, token });
      else this.#observer.observe({ type: 'readReleased', node: this, token, index });
    }
    return ready;
  }

  #truncation({ entries: [first] }: Ready): void {
    if (first === undefined || first.index > this.log.lastIndex() || this.simNode === null) return;
    const { marks } = this.#observer;
    if (first.index <= this.durable.lastIndex()) marks.hit('entries on disk are cut off');
    marks.moment('truncating', this.simNode);
  }

  #persisted(core: RaftCore, seq: number): void {
    core.persisted(seq);
    this.#status = null;
    const messages = this.#afterPersist.get(seq);
    this.#afterPersist.delete(seq);
    if (messages !== undefined) this.#sent(messages);
  }

  #sent(messages: readonly Message[]): void {
    for (const message of messages) this.#observer.observe({ type: 'sent', node: this, message });
  }

  #applied(core: RaftCore, index: number): void {
    const installing = this.#installing;
    if (installing?.index === index) {
      this.#installing = null;
      this.applied = this.#observer.stateAt(index, installing.term);
      core.applied(index);
      this.#status = null;
      this.#checkState();
      const names = this.#parts?.replica.machine.coordinator.locks.names('', null, 1) ?? [];
      if (names.length > 0) this.#observer.marks.hit('a snapshot with locks is installed');
      this.#observer.observe({ type: 'installed', node: this, snapshot: installing });
      return;
    }
    core.applied(index);
    this.#status = null;
    let count = 0;
    for (const entry of this.#toApply) {
      if (entry.index > index) break;
      count++;
      this.applied = this.#observer.applied(entry, this.applied);
      this.#observer.observe({ type: 'applied', node: this, entry });
    }
    this.#toApply.splice(0, count);
    this.#checkState();
  }

  /** Runs once for all entries that were applied together. */
  #checkState(): void {
    const machine = this.#parts?.replica.machine;
    if (machine === undefined) return;
    if (machine.isApplying) return this.#observer.marks.hit('an entry is applied in slices');
    const isDiverged = this.#observer.diverged.has(this.simNode!);
    this.#observer.guard(() => {
      if (!isDiverged) this.#observer.stateReached(machine.appliedIndex, machine.digest());
      checkState(machine);
    });
    if (this.simNode !== null) {
      this.#observer.marks.shardsApplied(machine.coordinator.shards.table, this.simNode);
    }
  }

  /** Runs between two turns, when all parts of the node have been told of the applied entries. */
  #checkServices(): void {
    if (this.#parts === null || this.#parts.replica.loading || !this.#parts.replica.trust.isUsable) return;
    const { replica, services } = this.#parts;
    const { machine } = replica;
    if (machine.isApplying || machine.appliedIndex <= this.#servicesChecked) return;
    this.#servicesChecked = machine.appliedIndex;
    this.#observer.guard(() => checkServices(machine, services));
  }
}
