/** Types of `kvorum/lab`. docs/coordinate/fault-tests.md explains their use. */
import type { Duration } from '../base/duration-option.ts';
import type { Model, ModelName, Operation } from '../checker/index.ts';
import type { Random } from '../testing/random.ts';
import type { FaultRecord } from './faults/fault-log.ts';

/** Options of `faultLab`. */
export interface FaultLabOptions {
  /** Number of nodes, 1 to 9. Default 3. */
  readonly nodes?: number | undefined;
  /**
   * Decides the order, length and victims of the faults. Default: the variable `KVORUM_LAB_SEED`,
   * or a random number.
   */
  readonly seed?: number | undefined;
  /** Further arguments of `kvorum start` for every node. */
  readonly args?: readonly string[] | undefined;
  /** Gets a line for each fault, such as `console.log`. Default: no output. */
  readonly log?: ((line: string) => void) | undefined;
}

/** A node, or an instance of a service. */
export interface FaultTarget {
  /** Such as `n1` or `wallet-2`. */
  readonly name: string;
  readonly alive: boolean;
  /** Returns the output of all its starts. */
  logs(): string;
}

/** Options of `lab.service`. */
export interface LabServiceOptions {
  /** Number of processes, 1 to 16. Default 2. */
  readonly instances?: number | undefined;
  /** Default: the name of the last file in the command, such as `wallet` for `wallet.js`. */
  readonly name?: string | undefined;
  /** Variables beside those of the test, `PORT`, `HOST`, `INSTANCE` and `KVORUM_ENDPOINTS`. */
  readonly env?: Readonly<Record<string, string>> | undefined;
  /**
   * A backend is a server that listens already at a loopback address in `env`: `127.0.0.1:5432` or
   * `localhost:5432` within a value, `host=localhost port=5432`, or a pair such as `PGHOST` and
   * `PGPORT`. The instances get the port of a link in its place, at which the lab injects faults.
   * Variables that name an identity, such as `JWT_ISSUER` or `PUBLIC_URL`, are left alone.
   * False leaves `env` as it is. Default true.
   */
  readonly backends?: boolean | undefined;
  /** Working directory. Default: that of the test. */
  readonly cwd?: string | undefined;
  /**
   * A path such as `/readyz` that answers with 2xx once an instance is ready, or false for a worker
   * without a port, which must run for a second. Default: ready when the port accepts connections.
   */
  readonly ready?: string | false | undefined;
  /** Time for an instance to become ready. Default 30 s. */
  readonly startTimeout?: Duration | undefined;
  /** Time for all processes of an instance to exit after SIGTERM. Default 10 s. */
  readonly stopTimeout?: Duration | undefined;
}

/** The running instances of your program. */
export interface LabService {
  readonly name: string;
  readonly instances: readonly FaultTarget[];
  /**
   * Returns the base URL of an instance, as a load balancer would: each client of a run stays with
   * one instance, and gets another one while that is down. Call it for each request.
   */
  url(): string;
  /**
   * Sends a request to `url()`, with `body` as JSON. Resolves with the JSON of the answer, or its
   * text if it is not JSON. Rejects ERR_HTTP_RESPONSE (`details.status`) unless the status is 2xx.
   */
  call(method: string, path: string, body?: unknown, headers?: Readonly<Record<string, string>>): Promise<unknown>;
}

/** Name of a kind of fault that `lab.run` injects. */
export type FaultName =
  | 'pause-holder'
  | 'lag-node'
  | 'lose-cluster-answers'
  | 'lose-service-answers'
  | 'lose-backend-answers'
  | 'pause-at-backend'
  | 'kill-at-backend'
  | 'kill-instance'
  | 'stop-instance'
  | 'pause-instance'
  | 'throttle-instance'
  | 'cut-instance'
  | 'slow-instance'
  | 'kill-leader'
  | 'stop-leader'
  | 'pause-leader'
  | 'cut-leader';

/** Options of `lab.run`. It needs at least one of `model`, `invariant` and `check`. */
export interface LabRunOptions {
  /**
   * Behaviour that the recorded operations must show, such as `counter`.
   */
  readonly model?: ModelName | Model | undefined;
  /** Value of each key of the model at the start. */
  readonly init?: unknown;
  /** Runs at the end, when all faults have healed. An error or false is a violation. */
  readonly check?: ((operations: readonly Operation[]) => unknown) | undefined;
  /**
   * Runs at the start and after each fault, while the clients rest; if `faults` is a function,
   * after that function. After an error or false it is repeated, so that background work can
   * finish. If it still fails after `timeout`, that is a violation. On a busy machine it gets up to
   * four times as long, and the run is void if the machine is slower still.
   */
  readonly invariant?: ((operations: readonly Operation[]) => unknown) | undefined;
  /**
   * Kinds of faults, or a function that calls the fault methods of the lab. If a named kind finds
   * nothing to aim at, `skipped` and the headline say so. Default: all, with about 35 s for each
   * of the three faults at backends. If named, those go on until each kind of request was hit.
   * With `time`, each gets at most a tenth of it before the other faults have their turns.
   */
  readonly faults?: readonly FaultName[] | (() => Promise<unknown>) | undefined;
  /** Time for which faults are injected. Default: until each kind has had its turn. */
  readonly time?: Duration | undefined;
  /** Number of clients. Default: two for each instance of the largest service. */
  readonly clients?: number | undefined;
  /** Most calls of the function in a second, of all clients together. Default 25. */
  readonly rate?: number | undefined;
  /** Longest time for an operation, the recovery after a fault, and `invariant`. Default 30 s. */
  readonly timeout?: Duration | undefined;
  /**
   * Returns true for an error which proves that the operation had no effect. Default: the outcome
   * of every failed operation is unknown.
   */
  readonly isRefusal?: ((error: unknown) => boolean) | undefined;
  /** Directory for the report of any verdict. Default: a temporary one, only for a violation. */
  readonly out?: string | undefined;
}

/** Operation that a client begins, in the words of the model. */
export interface LabOperation {
  /** Such as `add` or `read`. */
  readonly op: string;
  /** Default: the empty key, for a service with only one object. */
  readonly key?: string | undefined;
  readonly input?: unknown;
}

/** One client of a run. It does one operation at a time. */
export interface LabClient {
  /** Number of the client, from 0. */
  readonly index: number;
  /**
   * A key such as `k7` that all clients share, and that changes before each fault. An operation
   * with an unknown outcome then excuses a wrong answer only on its own key. If the service has
   * shards or the run an `invariant`, the clients visit earlier keys again, which shows stale
   * caches. Each lab begins with `k1`, so a database of your own must be empty at its start.
   */
  readonly key: string;
  /** Random numbers that the seed repeats. */
  readonly random: Random;
  /**
   * Runs an operation, and records its times and its result. Resolves with the result, or with
   * undefined after an error or the `timeout` of the run, at which `signal` aborts.
   *
   * A failed assertion in `perform` is a violation, unless a fault, a function `faults` or a
   * recovery has overlapped the operation. Then the summary only counts it.
   */
  record<T>(invocation: LabOperation, perform: (signal: AbortSignal) => Promise<T>): Promise<T | undefined>;
}

/** Result of `lab.run`. */
export interface LabResult {
  /**
   * `violation`: the service has broken its promise. `void`: the run proves nothing. `ok` needs a
   * success or refusal of each kind of operation, a service that has used the cluster, a victim for
   * each named fault, and each recovery. A built-in model by itself needs answers to judge.
   */
  readonly verdict: 'ok' | 'violation' | 'void';
  /** Message for your assertion: the outcome, the seed and the path of the report. */
  readonly summary: string;
  /** Path of the HTML page; null if none was kept. */
  readonly report: string | null;
  readonly seed: number;
  /** The history, with times in microseconds. */
  readonly operations: readonly Operation[];
  readonly faults: readonly FaultRecord[];
  /** Kinds of faults that were asked for but not injected, each with the reason. */
  readonly skipped: Readonly<Partial<Record<FaultName, string>>>;
}

/** A fault that lasts until it is healed. */
export interface ActiveFault {
  readonly what: string;
  /** Ends the fault. Resolves when a process that was down is ready again. */
  heal(): Promise<void>;
}

/**
 * A cluster of real nodes, with your services and the links between them. The methods that inject
 * a fault reject ERR_CONFIG if the platform cannot do so, and ERR_TIMEOUT if they find no victim.
 */
export interface FaultLab extends AsyncDisposable {
  readonly seed: number;
  readonly nodes: readonly FaultTarget[];
  /** URLs of the nodes for the test itself. The faults of links do not affect them. */
  readonly endpoints: readonly string[];
  /** Temporary directory, also for the files of your services. `close` removes it. */
  readonly directory: string;
  /**
   * Starts instances of a program, which must listen on `PORT`. Rejects ERR_CONFIG if an instance
   * ends before it is ready, and ERR_TIMEOUT if it does not become ready; both show its output. An
   * instance that exits later is started again, as by a supervisor, and the summary says so.
   */
  service(command: readonly string[], options?: LabServiceOptions): Promise<LabService>;
  /**
   * Lets each client call `act` again and again while faults are injected, and judges what the
   * clients have recorded. Rejects with an error that `act` throws outside of `record`, and as
   * `service` and `close` do if an instance does not come back or ignores SIGTERM.
   */
  run(options: LabRunOptions, act: (client: LabClient) => Promise<unknown>): Promise<LabResult>;
  /** Waits until a majority agrees on a leader. */
  leader(): Promise<FaultTarget>;
  /** Sends SIGKILL. Healing starts the process again. */
  kill(target: FaultTarget): Promise<ActiveFault>;
  /** Sends SIGTERM, and waits for the exit. Healing starts the process again. */
  stop(target: FaultTarget): Promise<ActiveFault>;
  /** Sends SIGSTOP: the process stands still, as in a long garbage collection. */
  pause(target: FaultTarget): Promise<ActiveFault>;
  /** Lets the process run for a tenth of the time. */
  throttle(target: FaultTarget): Promise<ActiveFault>;
  /** Holds back the bytes between the target and the (other) nodes. Default: both directions. */
  cut(target: FaultTarget, direction?: 'both' | 'in' | 'out'): Promise<ActiveFault>;
  /** Delays the bytes between the target and the (other) nodes, in each direction. */
  slow(target: FaultTarget, delay: Duration): Promise<ActiveFault>;
  /**
   * Pauses an instance while it holds a lock, a leadership or shards. Resolves when its lease has
   * expired and a successor has had time to work. `name`: of the lock, election or shard space.
   */
  pauseHolder(name?: string): Promise<ActiveFault>;
  /**
   * Breaks the connection in place of the first answer to each kind of write: of the nodes to the
   * instances, or of `service` to its callers. Resolves when an answer has been lost.
   */
  loseAnswers(service?: LabService): Promise<ActiveFault>;
  /** Makes a follower lag, and lets one instance's reads fail at all other nodes. */
  lagNode(): Promise<ActiveFault>;
  /**
   * Injects a fault of your own, and records it for the verdict and the report.
   *
   * @example
   * const down = await lab.fault('the database was down', () => db.stop(), () => db.start());
   * await down.heal();
   */
  fault(what: string, inject: () => unknown, heal?: () => unknown): Promise<ActiveFault>;
  /** Heals all faults. */
  heal(): Promise<void>;
  /**
   * Ends all processes, and removes `directory`. After that it rejects ERR_TIMEOUT if an instance
   * has ignored SIGTERM, unless a run has reported this already.
   */
  close(): Promise<void>;
}
