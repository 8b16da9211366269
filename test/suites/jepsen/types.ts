/** Shared types of the fault lab: nodes, network, faults, workloads. */
import type { Model, ModelName, Operation } from '../../../src/checker/index.ts';

/** Random generator with the seed of the run. */
export interface Chance {
  /** Uniform in [0, 1). */
  float(): number;
  /** Uniform integer in [from, to]. */
  between(from: number, to: number): number;
  chance(probability: number): boolean;
  pick<T>(list: readonly T[]): T;
}

/** Real node process with its own data directory and peer address. */
export interface LabNode {
  readonly name: string;
  /** Directory of its LevelDB, which may lie inside a mount that a fault controls. */
  readonly dataDir: string;
  /** Base URL of the HTTP API. Faults between peers do not affect it. */
  readonly url: string;
  readonly alive: boolean;
  readonly paused: boolean;
  /** Pid of the node process itself, not of a wrapper. Throws if the node is down. */
  readonly pid: number;
  /** Environment of its next starts; a shim sets LD_PRELOAD here. */
  readonly env: Record<string, string>;
  start(): void;
  /** Resolves when the started node serves. Rejects if it ended or took too long. */
  ready(): Promise<void>;
  /** Resolves when the process has ended. Default SIGKILL. */
  kill(signal?: NodeJS.Signals): Promise<void>;
  pause(): void;
  resume(): void;
  /** Exit of the last process; null while it runs. */
  readonly lastExit: { readonly code: number | null; readonly signal: NodeJS.Signals | null } | null;
  /**
   * From its next start on the node is a new one with the old name and address, which joins through
   * the other nodes. The caller must empty its data directory. `replaces`: it replaces the member
   * of its name.
   */
  becomeNew(options: { readonly replaces: boolean }): void;
  /** It starts with `--join`, since `becomeNew`. */
  readonly joins: boolean;
  /** Log of all its starts. */
  logs(): string;
}

/**
 * Directed links between the peers. In both kinds of networks a blocked connection hangs, and
 * continues after healing.
 */
export interface LabNetwork {
  readonly kind: 'namespaces' | 'proxy';
  block(from: LabNode, to: LabNode): Promise<void>;
  unblock(from: LabNode, to: LabNode): Promise<void>;
  /**
   * Sets loss, delay and bandwidth of a link. Returns the reason if this kind of network does not
   * support that.
   */
  shape(from: LabNode, to: LabNode, shape: LinkShape | null): Promise<string | null>;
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
  /** Ends the fault, and restores the affected nodes. */
  heal(): Promise<void>;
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
  /**
   * Records operations in the order of their ends. `ending`: how the operation counts, by default
   * its own outcome.
   */
  record(operation: Operation, error?: string, ending?: Outcome['type']): void;
}

export type Invocation = Pick<Operation, 'op' | 'key' | 'input'>;

export type Outcome =
  | { readonly type: 'ok'; readonly output: unknown }
  /** The operation certainly did not happen. */
  | { readonly type: 'fail'; readonly error: string }
  /** The operation may have happened, or may still happen. */
  | { readonly type: 'unknown'; readonly error: string };
