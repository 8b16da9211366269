/** Shared types of the fault lab: nodes, network, faults, workloads. */
import type { Model, ModelName, Operation } from '../checker/index.ts';
import { KvorumError } from '../errors.ts';
import type { NodeProcess } from './processes/node-process.ts';

/** Random generator with the seed of the run. */
export interface Chance {
  /** Uniform in [0, 1). */
  float(): number;
  /** Uniform integer in [from, to]. */
  between(from: number, to: number): number;
  chance(probability: number): boolean;
  pick<T>(list: readonly T[]): T;
}

/** Real node process. Faults between peers do not affect its `url`. */
export type LabNode = NodeProcess;

/**
 * Directed links between the peers. In both kinds of networks a blocked connection hangs, and
 * continues after healing.
 */
export interface LabNetwork {
  readonly kind: 'namespaces' | 'proxy';
  block(from: LabNode, to: LabNode): Promise<void>;
  unblock(from: LabNode, to: LabNode): Promise<void>;
  /** Sets loss, delay and bandwidth of a link. */
  shape(from: LabNode, to: LabNode, shape: LinkShape | null): Promise<void>;
  healAll(): Promise<void>;
}

export interface LinkShape {
  /** Chance that a packet is lost (namespaces) or delayed as by a retransmission (proxy). */
  readonly loss?: number;
  readonly delayMs?: number;
  readonly jitterMs?: number;
  readonly bytesPerSecond?: number;
}

export interface Lab {
  readonly directory: string;
  readonly nodes: readonly LabNode[];
  readonly network: LabNetwork;
  readonly chance: Chance;
  /** Aborted when the run is over or fails. */
  readonly signal: AbortSignal;
  /** Leader that a majority of the nodes reports; null if there is none. */
  leader(): Promise<LabNode | null>;
  /** Writes a line to the report and the console. */
  log(message: string): void;
}

/** Active fault. */
export interface Fault {
  /** Description for the report, e.g. `n1 n2 | n3 n4 n5` or `n3 killed`. */
  readonly what: string;
  /**
   * Names of the processes that the fault hits; of a partition, the minority. The report draws the
   * fault in their lanes, and separates the calls to them. Default: a common lane.
   */
  readonly targets?: readonly string[];
  /** `performance.now()` at its start, if the fault had to wait for its moment. */
  readonly startedAt?: number;
  /** Moments at which the fault had an effect. The list may grow until the fault is healed. */
  readonly marks?: readonly Mark[];
  /** Ends the fault, and restores the affected nodes. */
  heal(): Promise<void>;
}

export interface Mark {
  readonly target: string;
  /** `performance.now()`. */
  readonly at: number;
  readonly text: string;
}

/** The system under test has broken a promise. Any other error is a failure of the test. */
export class Violation extends Error {}

/** The lab has waited in vain, as for one of its own nodes. The run proves nothing. */
export class Inconclusive extends KvorumError {
  constructor(message: string) {
    super('ERR_TIMEOUT', message);
  }
}

export interface Nemesis {
  readonly name: string;
  /** One line for `--help` and docs. */
  readonly about: string;
  /**
   * null if this machine can inject the fault, otherwise the reason for `skipped: reason`. Changes
   * nothing.
   */
  probe(): Promise<string | null>;
  /** Runs before the first start of the nodes: mounts, shims, environment. `dispose` reverts it. */
  prepare?(lab: Lab): Promise<void>;
  dispose?(lab: Lab): Promise<void>;
  /** Injects one fault chosen by `lab.chance`; null if that is impossible now. */
  inject(lab: Lab): Promise<Fault | null>;
}

/**
 * If two faults are active, one of them is a network fault, because faults of processes and
 * machines would undo each other's work.
 */
export type Layer = 'network' | 'process' | 'machine';

/** A nemesis with its place in a schedule. */
export interface ListedNemesis {
  readonly nemesis: Nemesis;
  readonly layer: Layer;
  /** Other names that select it. */
  readonly groups?: readonly string[];
  /** Number of turns in each round. Default 1. */
  readonly turns?: number;
  /** Its turns come first in each round, because it is the most likely to find something. */
  readonly isFirst?: boolean;
  /** Time from the injection to the healing. Default: a random time. */
  readonly holdMs?: number;
  /** Returns whether it takes another turn. `spentMs`: its turns in this round, with recoveries. */
  readonly continues?: (spentMs: number) => boolean;
  /** Says what it has covered, for the summary. */
  readonly progress?: () => string;
}

/** One kind of client. A workload is one small file. */
export interface Workload {
  readonly name: string;
  readonly about: string;
  /** Model with which the checker tests the history: a name, or a model of the workload's own. */
  readonly model: ModelName | Model;
  /** Maximum number of operations on one key, which keeps the checker's search small. */
  readonly operationsPerKey: number;
  /** Number of keys in use at the same time. Default 5. */
  readonly keysAtOnce?: number;
  /** The next operation of client `client` on `key`. */
  next(chance: Chance, client: number, key: string): Invocation;
  /** Final read of every key, after all faults have healed. */
  final(key: string): Invocation;
  /** Called before the first operation. */
  open?(nodes: readonly LabNode[]): void;
  /** Sends the operation to a node over HTTP. Throws if the answer breaks the contract. */
  perform(invocation: Invocation, target: LabNode, signal: AbortSignal): Promise<Outcome>;
  /** Figures of the whole history, in a line for the report. */
  figures?(operations: readonly Operation[]): string;
  /** Called after the load. */
  close?(): Promise<void>;
}

/** Clients that do more than single operations: they hold a lock, keep a lease alive, or watch. */
export interface ActingWorkload {
  readonly name: string;
  readonly about: string;
  readonly model: ModelName | Model;
  /** Value of each key at the start. */
  readonly init?: unknown;
  /** Number of uses after which `KeyPool.take` replaces a key. */
  readonly operationsPerKey: number;
  /** Default 5. */
  readonly keysAtOnce?: number;
  /** Called before the first client acts. */
  open?(scene: Scene): Promise<void>;
  /** Runs one client. Ends when `scene.stopping` is aborted and all its operations have ended. */
  act(scene: Scene, actor: number): Promise<void>;
  figures?(operations: readonly Operation[]): string;
  /** Called after the load, however it ended. */
  close?(): Promise<void>;
}

/** Environment of an acting client. */
export interface Scene {
  readonly nodes: readonly LabNode[];
  readonly chance: Chance;
  readonly clients: number;
  /**
   * Aborted when the load has to end. By then all faults have healed and the cluster is healthy,
   * unless `giveUp` is aborted too.
   */
  readonly stopping: AbortSignal;
  /** The run has failed: clients stop waiting. */
  readonly giveUp: AbortSignal;
  /** Microseconds, the clock of the histories. */
  nowUs(): number;
  /** Resolves when the next operation is due; false when the load has to end. */
  pace(): Promise<boolean>;
  /** Returns a key, and counts the use. The caller counts `unknown`. */
  takeKey(): { readonly name: string; unknown: number };
  /**
   * Name for a client with one open operation at a time. After an operation without an answer the
   * client needs a new one.
   */
  newClient(): number;
  /** Records operations in the order of their ends. */
  record(operation: Operation, error?: string, details?: CallDetails): void;
}

/** Facts about an operation that the report needs, and the history does not have. */
export interface CallDetails {
  /** How the operation counts. Default: by its own outcome. */
  readonly ending?: Outcome['type'] | undefined;
  /** Name of the only node or instance that was called. Default: none. */
  readonly target?: string | null;
  /** False if the duration is no latency, for example that of a watch. Default true. */
  readonly isTimed?: boolean;
}

export type Invocation = Pick<Operation, 'op' | 'key' | 'input'>;

export type Outcome =
  | { readonly type: 'ok'; readonly output: unknown }
  /** The operation certainly did not happen. */
  | ({ readonly type: 'fail' } & Failure)
  /** The operation may have happened, or may still happen. */
  | ({ readonly type: 'unknown' } & Failure);

export interface Failure {
  readonly error: string;
  /** The client could fail over to other nodes, so a fault of its target does not explain this. */
  readonly couldFailOver?: true;
}

/** Name of the node to which an outcome belongs; null if the client could choose other nodes. */
export function targetOf(outcome: Outcome, target: LabNode): string | null {
  return outcome.type !== 'ok' && outcome.couldFailOver === true ? null : target.name;
}
