/** ServiceLifecycle starts and stops the parts of a service. No cell waits for another cell. */
import { Backoff } from '../base/backoff.ts';
import { sleep, within } from '../base/environment.ts';
import { randomId } from '../base/random-id.ts';
import { isTransient } from '../base/retry.ts';
import { KvorumError } from '../errors.ts';
import { inBackground } from './background-context.ts';
import { CellsStart } from './cells-start.ts';
import { checkDatabaseLayout } from './cells/database-layout.ts';
import { checkStartOnCluster } from './cells/moved-mark.ts';
import { HealthServer } from './health/health-server.ts';
import { Readiness } from './health/readiness.ts';
import { drainRequests, type RequestServer } from './health/request-drain.ts';
import { startProducer } from './producer-start.ts';
import { InstanceRegistration, type RegistryEntry } from './registration.ts';
import type { ServiceConnection } from './service-connection.ts';
import type { StartOptions } from './service-options.ts';
import type { CellParts, ServiceParts } from './service-parts.ts';
import type { ShardHostOptions } from './shard-host.ts';
import type { KitErrorContext, KitInstance } from './types.ts';
import { checkCodec } from './text-client.ts';

/** Time for which the other cells wait until the home cell has removed the address. */
const DEREGISTRATION_MS = 1000;

/** Repeats a step of the start while its cluster does not answer. */
type Repeat = <T>(step: () => Promise<T>) => Promise<T>;

export class ServiceLifecycle {
  readonly #parts: ServiceParts;
  readonly #connection: ServiceConnection;
  readonly #readiness: Readiness;
  #healthServer: HealthServer | null = null;
  #registration: InstanceRegistration | null = null;
  /** Null on one cluster. */
  #cellsStart: CellsStart | null = null;
  #starting: Promise<void> | null = null;
  #hasStarted = false;
  #onEnd: (() => void) | undefined;
  #closing: Promise<void> | null = null;

  constructor(parts: ServiceParts, connection: ServiceConnection) {
    this.#parts = parts;
    this.#connection = connection;
    const contexts = parts.cells.map(({ context }) => context);
    this.#readiness = new Readiness(parts.home.context, contexts, parts.registry, () => parts.transactions.committedAt);
  }

  /** `start` was called. */
  get hasBegun(): boolean {
    return this.#starting !== null;
  }

  get healthUrl(): string | null {
    return this.#healthServer?.url ?? null;
  }

  /** Throws ERR_CLOSED before the start, which creates the tables. */
  checkStarted(): void {
    if (!this.#hasStarted) this.#connection.client(0);
  }

  /** `onEnd` is called when the service begins to close, or its start has failed. */
  start(options: StartOptions, onEnd?: () => void): Promise<void> {
    this.#onEnd = onEnd;
    return (this.#starting = inBackground(() => this.#start(options)));
  }

  close(delayMs: number, server: RequestServer | undefined): Promise<void> {
    this.#onEnd?.();
    this.#readiness.closing();
    this.#connection.isClosing = true;
    return (this.#closing ??= this.#close(delayMs, server));
  }

  async #start(options: StartOptions): Promise<void> {
    const { address, version, weight, producer = false, healthPort, healthHost = '127.0.0.1' } = options;
    const repeat: Repeat = (step) => this.#whenReachable(step);
    try {
      // First, so that the platform sees a live process while the instance waits for the cluster.
      if (healthPort !== undefined) await this.#serveHealth(healthHost, healthPort, options.metricsToken);
      await repeat(() => this.#connection.open());
      await repeat(() => checkCodec(this.#parts.home.context));
      if (producer) await startProducer(this.#parts, repeat);
      else if (this.#parts.cells.length === 1) await this.#startOnCluster({ address, version, weight }, repeat);
      else await this.#startOnCells({ address, version, weight });
      this.#readiness.started(producer);
      this.#hasStarted = true;
    } catch (error) {
      this.#onEnd?.();
      await this.#stop();
      throw error;
    }
  }

  async #startOnCluster(options: ShardHostOptions, repeat: Repeat): Promise<void> {
    const { home, topicCheck } = this.#parts;
    const { context, catalogue } = home;
    const hasLeftMark = await repeat(() => checkStartOnCluster(context));
    await repeat(() => topicCheck.start(context, catalogue.names));
    await context.database?.createTables();
    await checkDatabaseLayout(context);
    await this.#startCell(home, options, repeat);
    // From its join on, this instance keeps the service from moving.
    if (hasLeftMark) await repeat(() => context.client.delete(context.keys.movedToCells));
  }

  async #startOnCells(options: ShardHostOptions): Promise<void> {
    const { cells, home, settings } = this.#parts;
    const instance = randomId(home.context.environment);
    this.#cellsStart = new CellsStart({
      contexts: cells.map(({ context }) => context),
      topics: home.catalogue.names,
      settings,
      version: options.version,
      isClosing: () => this.#closing !== null,
      report: (error, context) => this.#parts.report(error, context),
      openPrevious: () => this.#connection.openPrevious(),
      startCell: (index, repeat) => this.#startCell(cells[index]!, { ...options, instance }, repeat),
    });
    await this.#cellsStart.run();
  }

  async #startCell(cell: CellParts, options: ShardHostOptions, repeat: Repeat): Promise<void> {
    const { address, version, weight } = options;
    for (const part of cell.all) await repeat(async () => await part.start?.(version));
    const instance = await repeat(() => cell.shards.join({ ...options, check: this.#readiness.check }));
    for (const part of cell.all) await repeat(async () => await part.joined?.());
    if (address !== undefined && cell === this.#parts.home) {
      await this.#register(instance, { address, version, weight }, repeat);
    }
  }

  async #whenReachable<T>(step: () => Promise<T>): Promise<T> {
    const { environment } = this.#parts.home.context;
    const backoff = new Backoff(environment);
    for (;;) {
      try {
        return await step();
      } catch (error) {
        if (this.#closing !== null || !KvorumError.is(error) || !isTransient(error)) throw error;
        this.#parts.report(error, { part: 'start' });
      }
      await sleep(environment, backoff.next());
    }
  }

  async #serveHealth(host: string, port: number, metricsToken: string | undefined): Promise<void> {
    const [readiness, registry] = [this.#readiness, this.#parts.registry];
    this.#healthServer = await HealthServer.listen({ host, port, metricsToken, readiness, registry });
  }

  async #register(instance: KitInstance, entry: RegistryEntry, repeat: Repeat): Promise<void> {
    const registration = new InstanceRegistration(this.#parts.home.context, instance, entry, this.#readiness);
    this.#parts.home.shards.onRenewal(() => registration.checkLease());
    await repeat(() => {
      this.#registration = registration;
      return registration.begin();
    });
  }

  async #close(delayMs: number, server: RequestServer | undefined): Promise<void> {
    // An error of `start` reaches its caller, and has closed the service.
    await this.#starting?.catch(() => undefined);
    // An instance that was never ready gets no requests from load balancers.
    const isIdle = server === undefined && delayMs === 0;
    const { environment } = this.#parts.home.context;
    const drained = isIdle ? null : drainRequests(environment, this.#hasStarted ? delayMs : 0, server);
    await this.#stop(drained);
  }

  /**
   * Ends everything that was started, also if one of the ends fails. `drained` settles when no
   * request needs the service any more.
   */
  async #stop(drained: Promise<void> | null = null): Promise<void> {
    const { cells, home } = this.#parts;
    this.#cellsStart?.abort();
    const isDrained = this.#end(this.#parts, [() => drained]);
    const isRemoved = this.#end(home.context, [() => this.#cellsStart?.ended(0), () => this.#registration?.close()]);
    await Promise.all(
      cells.map(async (cell, index) => {
        await (cell === home ? isRemoved : within(home.context.environment, DEREGISTRATION_MS, isRemoved));
        await isDrained;
        await this.#end(cell.context, [
          () => this.#cellsStart?.ended(index),
          ...cell.all.map((part) => () => part.leave?.()),
          () => cell.shards.close(),
        ]);
      }),
    );
    // After all handoffs: a running step may use the parts of any cell.
    await Promise.all(
      cells.map(({ context, all }) =>
        this.#end(
          context,
          all.toReversed().map((part) => () => part.stop?.()),
        ),
      ),
    );
    await this.#end(this.#parts, [() => this.#healthServer?.close(), () => this.#connection.close()]);
    this.#healthServer = null;
  }

  /** Calls the functions in turn, and reports their errors. */
  async #end(
    reporter: { report(error: unknown, context: KitErrorContext): void },
    ends: readonly (() => unknown)[],
  ): Promise<void> {
    for (const end of ends) {
      try {
        await end();
      } catch (error) {
        reporter.report(error, { part: 'close' });
      }
    }
  }
}
