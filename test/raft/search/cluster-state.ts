/** ClusterState is one state of a search: nodes, network, and the history that the checks need. */
import assert from 'node:assert/strict';
import type { NodeId } from '../../../src/raft/types.ts';
import { eventOf, textOf, type Event, type NodeState, type NodeStates, type Packet } from './node-states.ts';

const CRASH = eventOf({ type: 'crash' });
const READ = eventOf({ type: 'read' });
const SUSPECT = eventOf({ type: 'suspect' });
const SYNC = eventOf({ type: 'sync' });
const TIMEOUT = eventOf({ type: 'timeout' });
const OF_LEADERS = [eventOf({ type: 'tick' }), eventOf({ type: 'write' })];

export interface History {
  /** The longest committed log, and the term in which it was committed. */
  readonly commit: number;
  readonly committed: string;
  readonly term: number;
  readonly leaders: Readonly<Record<number, NodeId>>;
  /** Commit index at the begin of the only read; null before it. */
  readonly readFloor: number | null;
}

/** Returns all sets of these items except the empty one, each after its subsets. */
export function subsetsOf<T>(items: readonly T[]): T[][] {
  return Array.from({ length: 2 ** items.length - 1 }, (_, set) => items.filter((__, at) => ((set + 1) >> at) & 1));
}

/** Ids are single letters, so a string is a set of nodes. */
export class ClusterState {
  readonly nodes: NodeState[];
  history: History;
  readonly #states: NodeStates;
  #parent: ClusterState | null = null;
  #step = '';
  #network: Packet[] = [];
  /** Packets, paused nodes and slow disks wait until nothing else can happen. */
  #held = { packets: [] as readonly Packet[], nodes: '', disks: '' };
  /** The side of a split without the first node. */
  #side = '';

  constructor(states: NodeStates, nodes: NodeState[], history: History) {
    this.#states = states;
    this.nodes = nodes;
    this.history = history;
  }

  /** Equal for equal states, apart from `history`. */
  get key(): string {
    const { packets, nodes, disks } = this.#held;
    let key = `${this.#side}/${nodes}/${disks}/${packets.length}`;
    for (const list of [this.nodes, packets, this.#network]) for (const { number } of list) key += ` ${number}`;
    return key;
  }

  /** Runs checks. Their error gets the steps that have led to this state. */
  check(action: () => void): void {
    try {
      action();
    } catch (cause) {
      throw new Error(`${String(cause)}, after:${this.#trace()}`, { cause });
    }
  }

  after(id: NodeId, event: Event): ClusterState {
    return this.#child(`${id} ${event.text}`).#give(id, event);
  }

  /** Returns the next state without a fault: messages first, then disks, then all that is held. */
  next(): ClusterState | null {
    const packet = this.#nextPacket();
    if (packet !== undefined) return this.#without(packet, 'deliver').#give(packet.input.message.to, packet);
    const { packets, nodes, disks } = this.#held;
    const writing = this.nodes.findLast(({ id, isWriting }) => isWriting && !(nodes + disks).includes(id));
    if (writing !== undefined) return this.after(writing.id, SYNC);
    if (packets.length === 0 && nodes + disks === '') return null;
    const state = this.#child('release');
    state.#held = { packets: [], nodes: '', disks: '' };
    for (const late of packets) state.#enqueue(late);
    return state;
  }

  *disturbances(): Generator<ClusterState> {
    const ids = this.nodes.map(({ id }) => id);
    for (const { id, isLeader, isWriting } of this.nodes) {
      const own = isLeader ? [...OF_LEADERS, ...ids.map((to) => eventOf({ type: 'transfer', to }))] : [TIMEOUT];
      for (const event of [CRASH, SUSPECT, ...own]) yield this.after(id, event);
      if (this.history.readFloor === null) yield this.after(id, READ);
      if (isWriting) yield this.#child(`slow disk at ${id}`).#hold([], '', id);
    }
    const packet = this.#nextPacket();
    if (packet !== undefined) {
      const { to } = packet.input.message;
      yield this.#without(packet, 'lose');
      yield this.#without(packet, 'delay').#hold([packet]);
      yield this.#without(packet, 'deliver twice').#hold([packet]).#give(to, packet);
      yield this.#child(`pause ${to}`).#hold([], to);
    }
    // The side with all nodes ends a split.
    for (const side of subsetsOf(ids)) {
      if (side[0] === ids[0]) yield this.#split(side, 'split off');
      for (const candidate of side.length > 1 ? side : []) {
        const state = this.#split(side, `${candidate} campaigns among`);
        for (const id of side) state.#give(id, SUSPECT);
        yield state.#give(candidate, TIMEOUT);
      }
    }
  }

  #trace(): string {
    return this.#parent === null ? '' : `${this.#parent.#trace()}\n  ${this.#step}`;
  }

  #child(step: string): ClusterState {
    const state = new ClusterState(this.#states, this.nodes.slice(), this.history);
    state.#parent = this;
    state.#step = step;
    state.#network = this.#network.slice();
    state.#held = this.#held;
    state.#side = this.#side;
    return state;
  }

  #without(packet: Packet, verb: string): ClusterState {
    const state = this.#child(`${verb} ${packet.text}`);
    state.#network.splice(state.#network.indexOf(packet), 1);
    return state;
  }

  #split(side: readonly NodeId[], verb: string): ClusterState {
    const state = this.#child(`${verb} ${side.join('')}`);
    const ids = this.nodes.map(({ id }) => id);
    state.#side = ids.filter((id) => side.includes(id) !== side.includes(ids[0]!)).join('');
    state.#network = state.#network.filter((packet) => state.#passes(packet));
    return state;
  }

  #hold(packets: readonly Packet[], node = '', disk = ''): this {
    const held = this.#held;
    this.#held = { packets: [...held.packets, ...packets], nodes: held.nodes + node, disks: held.disks + disk };
    return this;
  }

  #nextPacket(): Packet | undefined {
    return this.#network.find(({ input }) => !this.#held.nodes.includes(input.message.to));
  }

  #passes({ input: { message } }: Packet): boolean {
    return this.#side.includes(message.from) === this.#side.includes(message.to);
  }

  /** One fixed order of the links lets many runs meet in one state. The last node goes first. */
  #enqueue(packet: Packet): void {
    const { from, to } = packet.input.message;
    const goesBefore = ({ input: { message } }: Packet): boolean =>
      message.to > to || (message.to === to && message.from <= from);
    this.#network.splice(this.#network.findLastIndex(goesBefore) + 1, 0, packet);
  }

  #give(id: NodeId, event: Event): this {
    if (event === READ) this.history = { ...this.history, readFloor: this.history.commit };
    const at = this.nodes.findIndex((node) => node.id === id);
    const before = this.nodes[at]!;
    this.check(() => {
      const { state, sent, readIndex } = this.#states.after(before, event);
      this.nodes[at] = state;
      for (const packet of sent) if (this.#passes(packet)) this.#enqueue(packet);
      assert(readIndex === null || readIndex >= this.history.readFloor!, 'a read is stale');
      this.#record(before, state);
      assert(readIndex === null || readIndex <= this.history.commit, 'a read may wait for a further write');
    });
    return this;
  }

  #record(before: NodeState, { commit, committed, id, isLeader, log, term }: NodeState): void {
    if (committed !== before.committed) {
      const longest = this.history.committed;
      assert(committed.startsWith(longest) || longest.startsWith(committed), 'two entries are committed at one index');
      if (commit > this.history.commit) this.history = { ...this.history, commit, committed, term };
    }
    if (!isLeader || before.isLeader) return;
    const { history } = this;
    assert(history.leaders[term] === undefined, 'a term has two leaders');
    assert(term < history.term || textOf(log).startsWith(history.committed), 'a leader lacks a committed entry');
    this.history = { ...history, leaders: { ...history.leaders, [term]: id } };
  }
}
