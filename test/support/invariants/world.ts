/**
 * The view of an invariant: nodes from outside (status, disk, output) and the events of the
 * cluster. It contains no internals of a core, so an invariant holds for every implementation of
 * `RaftCore`.
 */
import type {
  Configuration,
  Entry,
  IndexedConfiguration,
  LogReader,
  Message,
  NodeId,
  RaftOptions,
  RaftStatus,
  Ready,
  SnapshotMeta,
  VoteRequest,
} from '../../../src/raft/types.ts';
import type { HardState } from '../../../src/raft/types.ts';

export interface LogView extends LogReader {
  readonly hardState: HardState;
  /** Configurations that are still needed, oldest first. */
  readonly configurations: readonly IndexedConfiguration[];
  entry(index: number): Entry | undefined;
  readonly applied: { readonly index: number; readonly term: number; readonly hash: number };
}

export interface NodeView {
  readonly id: NodeId;
  readonly up: boolean;
  /** Number of starts; together with `id` it identifies one process. */
  readonly starts: number;
  readonly options: RaftOptions;
  /** Status after the last input. Throws for a node that is down. */
  readonly status: RaftStatus;
  /** Log as of the last Ready, whether persisted or not. */
  readonly log: LogView;
  /** Log that would survive a power cut at this moment. */
  readonly durable: LogView;
  readonly applied: { readonly index: number; readonly term: number; readonly hash: number };
}

export interface World {
  readonly nodes: readonly NodeView[];
  node(id: NodeId): NodeView;
  /** First applied entry at each index, on any node; index 0 is unused. */
  readonly committed: readonly (Entry | undefined)[];
  /** Highest commit index that any node has reported. */
  readonly highestCommit: number;
}

export type WorldEvent =
  | { readonly type: 'started'; readonly node: NodeView }
  | { readonly type: 'crashed'; readonly node: NodeView }
  | { readonly type: 'ready'; readonly node: NodeView; readonly ready: Ready }
  /** A message leaves its node, after the write that it had to wait for. */
  | { readonly type: 'sent'; readonly node: NodeView; readonly message: Message }
  /** A request for a vote or a pre-vote is about to reach the core. */
  | { readonly type: 'voteAsked'; readonly node: NodeView; readonly request: VoteRequest }
  | { readonly type: 'applied'; readonly node: NodeView; readonly entry: Entry }
  | { readonly type: 'installed'; readonly node: NodeView; readonly snapshot: SnapshotMeta }
  | {
      readonly type: 'accepted';
      readonly node: NodeView;
      readonly firstIndex: number;
      readonly count: number;
      readonly term: number;
    }
  /** A client gets the acknowledgement of its write. */
  | { readonly type: 'acknowledged'; readonly node: NodeView; readonly index: number; readonly term: number }
  | { readonly type: 'readAsked'; readonly node: NodeView; readonly token: number }
  | { readonly type: 'readReleased'; readonly node: NodeView; readonly token: number; readonly index: number }
  /** A client is asked to repeat its read. */
  | { readonly type: 'readRefused'; readonly node: NodeView; readonly token: number };

export interface Invariant {
  readonly name: string;
  /** Called for each event. */
  observe?(event: WorldEvent, world: World): void;
  /** Called after every input of a running node. */
  check?(node: NodeView, world: World): void;
  /** Called when the faults are over and every node has caught up. */
  checkConverged?(world: World): void;
}

export class InvariantViolation extends Error {
  readonly invariant: string;

  constructor(invariant: string, message: string) {
    super(`${invariant}: ${message}`);
    this.name = 'InvariantViolation';
    this.invariant = invariant;
  }
}

/**
 * Members that must have all entries when the faults are over, according to the most advanced node.
 */
export function membersNow(world: World): NodeView[] {
  let furthest: NodeView | undefined;
  for (const node of world.nodes) {
    if (node.up && (furthest === undefined || node.status.commit > furthest.status.commit)) furthest = node;
  }
  if (furthest === undefined) return [];
  const { voters, votersOutgoing, learners, learnersNext } = furthest.status.configuration;
  const ids = new Set([...voters, ...votersOutgoing, ...learners, ...learnersNext]);
  return world.nodes.filter((node) => node.up && ids.has(node.id));
}

/**
 * Configurations by which a node may have counted votes or replicas for the entry at `index`: the
 * one in force there, and all later ones.
 */
export function countedBy(node: NodeView, index: number): Configuration[] {
  const { configurations } = node.log;
  const first = Math.max(
    0,
    configurations.findLastIndex((one) => one.index <= index),
  );
  return [...configurations.slice(first).map(({ configuration }) => configuration), node.status.configuration];
}

export function fail(invariant: string, message: string): never {
  throw new InvariantViolation(invariant, message);
}

/** A majority of each of the two halves of a configuration (thesis §4.3). */
export function isQuorum(
  configuration: { readonly voters: readonly NodeId[]; readonly votersOutgoing: readonly NodeId[] },
  has: (id: NodeId) => boolean,
): boolean {
  const majority = (ids: readonly NodeId[]): boolean => ids.length === 0 || ids.filter(has).length * 2 > ids.length;
  return majority(configuration.voters) && majority(configuration.votersOutgoing);
}
