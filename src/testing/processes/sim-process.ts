/**
 * SimProcess is a process of your own services on a simulated cluster. It can be crashed, paused,
 * cut off and started again.
 */
import type { DatabaseSync } from 'node:sqlite';

import { KvorumError } from '../../errors.ts';
import type { ServiceOptions } from '../../kit/service-options.ts';
import type { HttpHandler } from './http-network.ts';
import { fileOf, openDatabase } from './process-database.ts';
import type { ProcessGroup } from './process-group.ts';
import type { Pglite, SimPoolOptions } from './process-postgres.ts';
import { ProcessRuntime } from './process-runtime.ts';

/** Options of `cluster.startProcess`. */
export interface SimProcessOptions {
  /** Name in error messages. Default: `process 1` and so on. */
  readonly name?: string | undefined;
  /**
   * SQLite file for the option `db` of the services. The process opens a connection of its own.
   */
  readonly db?: DatabaseSync | undefined;
  /** Lead of its wall clock; negative for a clock that is behind. Default 0. */
  readonly clockOffsetMs?: number | undefined;
}

/** Network of a simulated process. */
export interface SimProcessNetwork {
  /** Serves HTTP at HOST:PORT until the process ends. */
  serve(address: string, handler: HttpHandler): void;
  /** Sends requests through the simulation, for clients other than `httpClient`. */
  readonly fetch: typeof fetch;
  /**
   * Returns the options of a `pg.Pool` whose connections lead to a PGlite. Its commits outlast the
   * process, and are crash points.
   *
   * @example
   * const db = postgres(new pg.Pool(network.postgres(pglite)));
   */
  readonly postgres: (pglite: Pglite) => SimPoolOptions;
}

/**
 * Main function of a simulated process. It creates its services with the options, starts them, and
 * returns what the test needs of them. It runs again whenever the process starts again.
 */
export type SimProcessMain<App> = (options: ServiceOptions, network: SimProcessNetwork) => App | Promise<App>;

/** State of a simulated process. */
export type SimProcessState =
  /** It has crashed, or was not started. */
  | 'down'
  /** Its main function runs, or will run soon. */
  | 'starting'
  | 'running'
  /** Its main function has thrown an error, which `failure` has. */
  | 'failed';

/** Options of a call into a simulated process. */
export interface SimCallOptions {
  /**
   * If the process crashes during the call, the call is made again when the process has started
   * again, as a customer repeats a request without an answer. With `false`, it rejects with
   * ERR_CLOSED, outcome `unknown`. Default true.
   */
  readonly repeat?: boolean | undefined;
}

interface OpenCall<App> {
  readonly isRepeated: boolean;
  readonly promise: Promise<unknown>;
  make(app: App, runtime: ProcessRuntime): void;
  readonly reject: (error: Error) => void;
}

/**
 * A simulated process of your own services, from `cluster.startProcess`. It can crash and start
 * again.
 */
export class SimProcess<App> {
  readonly name: string;
  /** Errors that the services have reported to `onError`. */
  readonly errors: unknown[] = [];
  state: SimProcessState = 'down';
  /** Number of starts. */
  starts = 0;
  /** Error of the main function, since the last start. */
  failure: Error | null = null;
  readonly #group: ProcessGroup;
  readonly #main: SimProcessMain<App>;
  readonly #file: string | null;
  readonly #sqlite: Parameters<typeof openDatabase>[2] | null;
  readonly #calls = new Set<OpenCall<App>>();
  #clockOffsetMs: number;
  #runtime: ProcessRuntime | null = null;
  #app: { readonly value: App } | null = null;
  /** Cancels the planned start; null without one. */
  #cancelStart: (() => void) | null = null;

  /** @internal Use `cluster.startProcess`. */
  constructor(
    group: ProcessGroup,
    main: SimProcessMain<App>,
    { name = `process ${group.processes.length + 1}`, db, clockOffsetMs = 0 }: SimProcessOptions,
    sqlite: Parameters<typeof openDatabase>[2] | null,
  ) {
    this.name = name;
    this.#group = group;
    this.#main = main;
    this.#clockOffsetMs = clockOffsetMs;
    this.#file = db === undefined ? null : fileOf(db);
    this.#sqlite = sqlite;
    group.processes.push(this);
  }

  /** Starts the process again. Resolves when it runs, or has crashed. Pass it to `cluster.run`. */
  async start(): Promise<void> {
    if (this.#runtime !== null) throw new KvorumError('ERR_INVALID_ARGUMENT', `${this.name} is running`);
    this.#cancelStart?.();
    this.#cancelStart = null;
    const onEvent = (): void => this.#group.onEvent(this);
    const runtime = new ProcessRuntime(this.#group.surroundings, {
      onArrival: onEvent,
      onDeparture: onEvent,
      onRequest: (method, request) => this.#group.noteRequest(method, request),
    });
    runtime.clock.skip(this.#group.skippedMs);
    runtime.clock.jump(this.#clockOffsetMs);
    this.#runtime = runtime;
    this.state = 'starting';
    this.starts++;
    this.failure = null;
    const { promise: ended, resolve: end } = Promise.withResolvers<void>();
    runtime.onEnd(end);
    const started = new Promise<void>((resolve) => {
      runtime.arrive(() => void this.#begin(runtime).then(resolve));
    });
    await Promise.race([started, ended]);
    const failure = this.failure as Error | null;
    if (failure !== null) throw failure;
  }

  /** Starts the process after a while. Its calls get the error if that fails. */
  startAfter(delayMs: number): void {
    this.state = 'starting';
    this.#cancelStart = this.#group.surroundings.time.schedule(delayMs, () => {
      this.start().catch(() => undefined);
    });
  }

  /**
   * Ends the process at once, as `kill -9` does: its timers, calls and transactions. Its functions
   * never continue.
   */
  crash(): void {
    if (this.#cancelStart !== null) {
      this.#cancelStart();
      this.#cancelStart = null;
      this.state = 'down';
    }
    if (this.#runtime === null) return;
    this.#end('down');
    const error = new KvorumError('ERR_CLOSED', `${this.name} has crashed`, { outcome: 'unknown' });
    this.#reject(error, ({ isRepeated }) => !isRepeated);
  }

  /** Stops the process between two events, as SIGSTOP does. */
  pause(): void {
    this.#group.noteFault();
    this.#runtime?.pause();
  }

  /** Continues the process after `pause`. */
  resume(): void {
    this.#runtime?.resume();
  }

  /**
   * Sets its wall clock forward, or back with a negative number, now and for all later starts. A
   * jump forward looks like sleep to the process, so a long one ends its leases.
   */
  jumpClock(ms: number): void {
    this.#clockOffsetMs += ms;
    this.#runtime?.clock.jump(ms);
  }

  /** Cuts the process off from the cluster. Its database and HTTP continue. */
  disconnect(): void {
    this.#group.noteFault();
    this.#runtime?.disconnect();
  }

  reconnect(): void {
    this.#runtime?.reconnect();
  }

  /**
   * Calls a function with the result of the main function, as a request from outside does. Waits
   * while the process is down. Pass the promise to `cluster.run`.
   *
   * @example
   * const paid = app.call(({ orders, checkout }) => orders.execute(checkout, '42', order));
   * app.crash();
   * await cluster.run(app.start());
   * await cluster.run(paid);
   */
  call<T>(work: (app: App) => T | Promise<T>, { repeat = true }: SimCallOptions = {}): Promise<T> {
    if (this.failure !== null) return Promise.reject(this.failure);
    const { promise, resolve, reject } = Promise.withResolvers<T>();
    const call: OpenCall<App> = {
      isRepeated: repeat,
      promise,
      make: (app, runtime) =>
        runtime.arrive(() => {
          const answer = runtime.receive((async () => await work(app))());
          const leave = (): void => {
            this.#calls.delete(call);
            this.#group.noteEffect('the answer to a call');
          };
          void answer.finally(leave).then(resolve, reject);
        }),
      reject,
    };
    this.#calls.add(call);
    if (this.#app !== null && this.#runtime !== null) call.make(this.#app.value, this.#runtime);
    return promise;
  }

  /** Calls a function like `call`, and advances time until it settles, at most by a minute. */
  async run<T>(work: (app: App) => T | Promise<T>, options: SimCallOptions = {}): Promise<T> {
    // The test cannot start it while time advances.
    if (this.state === 'down') throw new KvorumError('ERR_CLOSED', `${this.name} is down: start it before`);
    return await this.#group.run(this.call(work, options));
  }

  /** @internal Use `cluster.skip`. */
  skip(ms: number, holdMs: number): void {
    this.#runtime?.clock.skip(ms, holdMs);
  }

  /** @internal A call may fail during `cluster.skip`, before the test can await the call. */
  keepRejections(): void {
    for (const { promise } of this.#calls) promise.catch(() => undefined);
  }

  /** Runs the main function, and then the calls that wait for it. Never rejects. */
  async #begin(runtime: ProcessRuntime): Promise<void> {
    try {
      const value = await this.#runMain(runtime);
      if (runtime.hasEnded) return;
      this.#app = { value };
      this.state = 'running';
      for (const call of this.#calls) call.make(value, runtime);
    } catch (error) {
      if (!runtime.hasEnded) this.#fail(error instanceof Error ? error : new Error(String(error)));
    }
  }

  async #runMain(runtime: ProcessRuntime): Promise<App> {
    const { http } = this.#group;
    const expectWork = (delayMs: number): void => this.#group.expectWork(delayMs);
    const environment = { ...runtime.clock.environment, fetch: http.fetchOf(runtime), expectWork };
    const onCommit = (): void => this.#group.noteEffect('a commit of its database');
    const options: ServiceOptions = {
      cluster: runtime.cluster,
      environment,
      ...(this.#file !== null &&
        this.#sqlite !== null && { db: openDatabase(this.#file, runtime, this.#sqlite, onCommit) }),
      onError: (error) => void this.errors.push(error),
    };
    return await this.#main(options, {
      serve: (address, handler) => http.serve(address, handler, runtime),
      fetch: environment.fetch,
      postgres: (pglite) => this.#group.postgresOf(pglite).poolOptions(runtime, onCommit),
    });
  }

  #fail(error: Error): void {
    this.failure = error;
    this.#end('failed');
    this.#reject(error, () => true);
  }

  #end(state: SimProcessState): void {
    const runtime = this.#runtime;
    this.#runtime = null;
    this.#app = null;
    this.state = state;
    this.#group.noteFault();
    runtime?.end();
  }

  #reject(error: Error, isRejected: (call: OpenCall<App>) => boolean): void {
    for (const call of [...this.#calls].filter(isRejected)) {
      this.#calls.delete(call);
      call.reject(error);
    }
  }
}
