/** A service. Its instances share its keys, and each key has one owner at a time. */
import type { Registry } from 'prom-client';

import { Client, connect } from '../client/index.ts';
import type {
  ConnectOptions,
  Duration,
  SchemaInput,
  SchemaOutput,
  ShardInstance,
  StandardSchema,
} from '../client/index.ts';
import { Backoff } from '../client/calls/backoff.ts';
import { isTransient } from '../client/calls/retry.ts';
import { durationMs } from '../client/duration.ts';
import { REAL_ENVIRONMENT, sleep } from '../client/environment.ts';
import { fromEnvironment } from '../client/from-environment.ts';
import { warn } from '../client/warning.ts';
import { KvorumError } from '../errors.ts';
import type { Cache, CacheOptions } from './calls/cache.ts';
import { Caches } from './calls/caches.ts';
import type { HttpClient, HttpClientOptions } from './calls/http-client.ts';
import { HttpClients } from './calls/http-clients.ts';
import type { OpenBreaker } from './calls/http-clients.ts';
import type { RateLimit, RateLimitOptions } from './calls/rate-limit.ts';
import { RateLimits } from './calls/rate-limits.ts';
import type { Database } from './database/types.ts';
import { Flows } from './flow/flows.ts';
import type { RunDescription } from './flow/record/run-description.ts';
import { KEEP_RUNS, RunHistory } from './flow/record/run-history.ts';
import type { RepairResult } from './flow/repair/repair-calls.ts';
import { repairOwnRun } from './flow/repair/repair-options.ts';
import type { CancelOptions, RepairOptions, RestartOptions, SettleOptions } from './flow/repair/repair-options.ts';
import { flowItemWrite, performFlowItem } from './flow/requests.ts';
import { RunCapacity } from './flow/run-capacity.ts';
import type { ExecuteOptions, Flow, FlowFunction, FlowOptions, RunArguments } from './flow/types.ts';
import { nameOfFlow } from './flow-name.ts';
import { HealthServer } from './health/health-server.ts';
import { KitMetrics } from './health/metrics.ts';
import { Readiness } from './health/readiness.ts';
import { CLOSE_OPTIONS, drainRequests } from './health/request-drain.ts';
import type { CloseOptions, RequestServer } from './health/request-drain.ts';
import { checkPart, ServiceKeys } from './keys.ts';
import { checkOptions } from './options.ts';
import type { OptionNames } from './options.ts';
import { startOwnNode } from './own-node.ts';
import { InstanceRegistration } from './registration.ts';
import type { RegistryEntry } from './registration.ts';
import { ServiceClock } from './service-clock.ts';
import type { Setting } from './setting/setting.ts';
import { Settings } from './setting/settings.ts';
import { ShardHost } from './shard-host.ts';
import { OUTBOX_RETENTION_MS } from './tx/cleaner.ts';
import { TransactionPart } from './tx/transaction-part.ts';
import type { TransactionOptions } from './tx/transactions.ts';
import type { Transaction } from './tx/types.ts';
import { Catalogue } from './topic/catalogue.ts';
import type { AnyTopic } from './topic/catalogue.ts';
import { ClusterPublisher } from './topic/publisher/cluster-outbox.ts';
import { Subscriptions } from './topic/subscriptions.ts';
import type { EventHandler } from './topic/handler.ts';
import type { HandlerOptions } from './topic/handler-options.ts';
import { outgoingEvent } from './topic/topic.ts';
import type { EventType } from './topic/topic.ts';
import type { KitContext, KitEnvironment, KitErrorContext, ServicePart } from './types.ts';

export interface ServiceOptions {
  /**
   * Endpoints of the cluster, or a client of it, which the service does not close. Default: the
   * service starts a node in this process, with its data in `.kvorum/NAME`. It warns if the option
   * is given but undefined, and in production.
   */
  readonly cluster?: string | readonly string[] | Client | undefined;
  /**
   * Options of the connection to `cluster`. `token`, `secret` and `timeout` default to the
   * environment variables that `connect()` reads.
   */
  readonly connect?: ConnectOptions | undefined;
  /** Database of the service, the primary. Without it, everything works except `tx`. */
  readonly db?: Database | undefined;
  /**
   * Topics that this service publishes. `start` registers their schemas, and fails with
   * ERR_CONFIG if a new version does more than add optional fields.
   */
  readonly publishes?: readonly AnyTopic[] | undefined;
  /**
   * Time for which published events, starts and messages stay in the database. Default '2d'. They
   * repair a cluster that is restored from a snapshot, so this must exceed the age of the snapshot.
   */
  readonly outboxRetention?: Duration | undefined;
  /**
   * Largest number of unfinished runs, approximately. Default 500,000. Above it, starts of `tx`
   * wait in the database, and other starts reject with ERR_OVERLOADED.
   */
  readonly maxRuns?: number | undefined;
  /**
   * Time for which finished runs stay in the table `kit_runs` of the database. Default '30d'. With
   * 0, the service does not use the table.
   */
  readonly keepRuns?: Duration | undefined;
  /** Called with each error that no caller waits for. Default: a process warning. */
  readonly onError?: ((error: unknown, context: KitErrorContext) => void) | undefined;
  /** Clock, timers and random numbers, for tests. Default: the real ones. */
  readonly environment?: KitEnvironment | undefined;
}

export interface StartOptions {
  /** Address under which other services reach this instance: HOST:PORT. Default: not registered. */
  readonly address?: string | undefined;
  /** Version of the program, for example a commit hash. Controls the order in a rolling update. */
  readonly version?: string | undefined;
  /** Share of the calls and shards, relative to the other instances: 1 to 1000. Default 1. */
  readonly weight?: number | undefined;
  /**
   * Port of `/healthz`, `/readyz` and `/metrics`; 0 lets the system choose. Default: not served.
   */
  readonly healthPort?: number | undefined;
  /**
   * Address on which `healthPort` listens. Default '127.0.0.1'; probes of Kubernetes need '0.0.0.0'
   * or '::'.
   */
  readonly healthHost?: string | undefined;
}

const SERVICE_OPTIONS: OptionNames<ServiceOptions> = {
  ...{ cluster: true, connect: true, db: true, publishes: true, outboxRetention: true, maxRuns: true },
  ...{ keepRuns: true, onError: true, environment: true },
};
const CONNECT_OPTIONS: OptionNames<ConnectOptions> = {
  ...{ timeout: true, attemptTimeout: true, token: true, secret: true, name: true, preferLeader: true },
  ...{ discover: true, owner: true, backoff: true, sessionTtl: true, sessionWindow: true, closeTimeout: true },
  ...{ tracer: true, fetch: true, environment: true },
};
const START_OPTIONS: OptionNames<StartOptions> = {
  ...{ address: true, version: true, weight: true, healthPort: true, healthHost: true },
};
const FLOW_OPTIONS: OptionNames<FlowOptions> = { cron: true, timeZone: true, removed: true };
const HANDLER_OPTIONS: OptionNames<HandlerOptions> = { attempts: true, maxPause: true };

/** Connection to the cluster, and the function that ends it. */
interface Connection {
  readonly client: Client;
  close(): Promise<void>;
}

const REAL_KIT_ENVIRONMENT: KitEnvironment = { ...REAL_ENVIRONMENT, wallNow: () => Date.now() };

/**
 * Creates a service. `start` connects it; everything that it does is declared before.
 *
 * @example
 * const orders = service('orders', { cluster: process.env.KVORUM_ENDPOINTS?.split(',') });
 * await orders.start({ address: '10.0.0.7:8080' });
 * process.once('SIGTERM', () => orders.close({ server }));
 */
export function service(name: string, options: ServiceOptions = {}): Service {
  return new Service(name, options);
}

export class Service implements AsyncDisposable {
  readonly name: string;
  readonly #options: ServiceOptions;
  readonly #context: KitContext;
  readonly #parts: readonly ServicePart[];
  readonly #settings: Settings;
  readonly #httpClients: HttpClients;
  readonly #rateLimits: RateLimits;
  readonly #caches: Caches;
  readonly #flows: Flows;
  readonly #shards: ShardHost;
  readonly #readiness: Readiness;
  #healthServer: HealthServer | null = null;
  readonly #transactions: TransactionPart;
  readonly #subscriptions: Subscriptions;
  readonly #publisher: ClusterPublisher;
  readonly #catalogue: Catalogue;
  #connection: Connection | null = null;
  #registration: InstanceRegistration | null = null;
  #starting: Promise<void> | null = null;
  #hasStarted = false;
  #closing: Promise<void> | null = null;

  /** @internal Use `service`. */
  constructor(name: string, options: ServiceOptions) {
    this.name = checkPart('name', name);
    checkOptions('service', options, SERVICE_OPTIONS);
    checkOptions('service', options.connect ?? {}, CONNECT_OPTIONS, 'connect');
    checkValues(options);
    this.#options = options;
    const clientOf = (): Client => this.#client;
    const instanceOf = (): ShardInstance | null => this.#shards.instance;
    const clock = new ServiceClock(options.environment ?? REAL_KIT_ENVIRONMENT);
    this.#context = {
      service: name,
      environment: clock.environment,
      database: options.db ?? null,
      keys: new ServiceKeys(name),
      get client() {
        return clientOf();
      },
      get instance() {
        return instanceOf();
      },
      metrics: new KitMetrics(),
      report: (error, context) => this.#report(error, context),
    };
    clock.registerGauge(this.#context.metrics);
    const capacity = new RunCapacity(this.#context, options.maxRuns);
    this.#settings = new Settings(this.#context);
    this.#transactions = new TransactionPart(
      this.#context,
      {
        perform: (item, id) => performFlowItem(this.#context, item, id),
        write: (item, id) => flowItemWrite(this.#context, item, id),
      },
      capacity,
      durationMs('outboxRetention', options.outboxRetention ?? OUTBOX_RETENTION_MS),
      () => clock.isSet,
    );
    const { transactions } = this.#transactions;
    const { database } = this.#context;
    const keepMs = durationMs('keepRuns', options.keepRuns ?? KEEP_RUNS);
    const history = database === null || keepMs === 0 ? null : new RunHistory(this.#context, database, keepMs);
    this.#flows = new Flows(
      this.#context,
      database === null ? null : (work, run) => transactions.run(work, run),
      undefined,
      capacity,
      history,
    );
    this.#httpClients = new HttpClients(this.#context, this.#settings);
    this.#rateLimits = new RateLimits(this.#context);
    this.#caches = new Caches(this.#context);
    this.#subscriptions = new Subscriptions(this.#context, (work, settings) =>
      this.#transactions.transactions.run(work, settings),
    );
    this.#publisher = new ClusterPublisher(this.#context);
    this.#catalogue = new Catalogue(this.#context, options.publishes ?? []);
    this.#parts = [
      ...[this.#settings, this.#httpClients, this.#rateLimits, this.#caches],
      ...[
        this.#catalogue,
        this.#transactions,
        ...(history === null ? [] : [history]),
        this.#flows,
        this.#subscriptions,
      ],
    ];
    this.#shards = new ShardHost(this.#context, this.#parts, clock);
    this.#readiness = new Readiness(this.#context);
  }

  /**
   * Declares a setting: a value that all instances share. Each instance sees a change at once, and
   * `initial` applies while no value is stored. `SERVICE/NAME` is a setting of another service. The
   * schema must not have asynchronous checks.
   *
   * From outside, a setting is changed as JSON: `kvorum kit set orders vat 21`.
   *
   * @example
   * const vat = orders.setting('vat', z.number(), 19);
   * vat.onChange((percentage) => console.log(`now ${percentage} %`));
   */
  setting<S extends StandardSchema>(
    name: string,
    schema: S,
    initial: SchemaInput<S>,
  ): Setting<SchemaOutput<S>, SchemaInput<S>> {
    return this.#settings.get(name, schema, initial);
  }

  /**
   * Declares a client for another service, or for the host at `url`. Each call goes to a healthy
   * instance, and has a timeout, retries, a circuit breaker and a limit on calls at the same time.
   *
   * Inside of a step, the requests carry its idempotency key. An operator opens the breaker of all
   * instances by a setting: `kvorum kit set orders breaker.payments '"open"'`; `"auto"` ends this.
   *
   * @example
   * const payments = orders.httpClient('payments', { timeout: '5s' });
   * const bank = orders.httpClient('bank', { url: 'https://bank.example/v1' });
   */
  httpClient(name: string, options: HttpClientOptions = {}): HttpClient {
    return this.#httpClients.create(name, options);
  }

  /**
   * Returns the rate limit with this name. All instances together get at most `limit` permits in
   * each interval. May be called for each request: the newest options apply.
   *
   * @example
   * await orders.rateLimit('bank', { limit: 50, interval: '1s' }).acquire();
   */
  rateLimit(name: string, options: RateLimitOptions): RateLimit {
    return this.#rateLimits.get(name, options);
  }

  /**
   * Declares a cache in this process. `load` returns the value of a missing key.
   *
   * @example
   * const products = orders.cache('products', (id) => readProduct(id), { ttl: '1h' });
   */
  cache<Value>(name: string, load: (key: string) => Value | Promise<Value>, options: CacheOptions = {}): Cache<Value> {
    return this.#caches.create(name, load, options);
  }

  /** Returns the circuit breakers that are open, of all instances of the service. */
  openBreakers(): Promise<readonly OpenBreaker[]> {
    return this.#httpClients.openBreakers();
  }

  /**
   * Declares a flow: a function that continues after a crash. It runs again from its start, and
   * finished steps return their stored results. Declare all flows before `start`.
   *
   * @example
   * const checkout = orders.flow('checkout', async (run, order: Order) => {
   *   await run.step('charge', () => payments.post('/charges', order), {
   *     undo: () => payments.post(`/refunds/${order.id}`),
   *   });
   *   const packed = await run.waitFor('packed', { timeout: '2d' });
   *   if (packed === null) throw new NonRetryableError('order was not packed in time');
   * });
   *
   * @example
   * orders.flow('report', async (run, time: string) => { … }, { cron: '0 3 * * *' });
   */
  flow<Input, Output>(
    name: string,
    work: FlowFunction<Input, Output>,
    options: FlowOptions = {},
  ): Flow<Input, Awaited<Output>> {
    checkOptions('flow', options, FLOW_OPTIONS);
    const flow = this.#flows.declare(name, work, options) as Flow<Input, Awaited<Output>>;
    this.#settings.declareFlow(name);
    return flow;
  }

  /**
   * Starts a run unless the id exists, and waits for its result. Rejects with the failure of the
   * run. A finished run returns its result again while that is stored: up to a day, for the newest
   * 390 runs of each shard, and until the cluster is restored.
   *
   * @example
   * const receipt = await orders.execute(checkout, order.id, order);
   */
  async execute<Input, Output>(
    flow: Flow<Input, Output>,
    id: string,
    ...[input, options]: RunArguments<Input, ExecuteOptions>
  ): Promise<Output> {
    return (await this.#flows.execute(nameOfFlow(flow, this.name), id, input, options)) as Output;
  }

  /** Starts a run, unless the id exists or has a stored result. Resolves when the run is stored. */
  async startRun<Input>(flow: Flow<Input, unknown>, id: string, ...[input]: RunArguments<Input, never>): Promise<void> {
    await this.#flows.startRun(nameOfFlow(flow, this.name), id, input);
  }

  /**
   * Sends a message to a run, which gets it with `run.waitFor`. The message is kept until the run
   * asks for it; if the run has not started, for a day. Rejects with ERR_RUN_FINISHED.
   *
   * @example
   * await orders.send(checkout, order.id, 'packed', { parcel: '4711' });
   */
  async send(flow: Flow<unknown, unknown>, id: string, message: string, data?: unknown): Promise<void> {
    await this.#flows.send(nameOfFlow(flow, this.name), id, message, data);
  }

  /**
   * Looks up a run, open or finished: its state, input, steps, result and error. Resolves with null
   * if the id is unknown. A service with a database knows a finished run for `keepRuns`, any other
   * service as long as the result is stored: see `execute`.
   *
   * @example
   * const run = await orders.run(checkout, '42');
   * if (run?.state === 'failed') console.log(run.error?.message, run.undoneSteps);
   */
  async run<Input, Output>(flow: Flow<Input, Output>, id: string): Promise<RunDescription<Output> | null> {
    return (await this.#flows.describe(nameOfFlow(flow, this.name), id)) as RunDescription<Output> | null;
  }

  /**
   * Cancels a run: no further step begins, its steps are undone, and it ends with `CancelledError`.
   * Like the other repairs, resolves when the owner of the run has stored the effect, or after 5 s.
   * Rejects with ERR_NOT_FOUND, ERR_RUN_FINISHED, or ERR_CAS_FAILED if the state does not allow it.
   *
   * @example
   * await orders.cancel(checkout, order.id, { reason: 'the customer has called' });
   */
  async cancel(flow: Flow<unknown, unknown>, id: string, options: CancelOptions = {}): Promise<RepairResult> {
    return await repairOwnRun(this.#context, 'cancel', { flow: nameOfFlow(flow, this.name), id }, options);
  }

  /** Tries the failing steps or undos of a run at once, and replays a stuck run. */
  async retry(flow: Flow<unknown, unknown>, id: string, options: RepairOptions = {}): Promise<RepairResult> {
    return await repairOwnRun(this.#context, 'retry', { flow: nameOfFlow(flow, this.name), id }, options);
  }

  /**
   * Ends the attempts of a step, and gives it a result. In a failed or cancelled run, declares its
   * undo as done. Rejects with ERR_CAS_FAILED if an attempt succeeds first.
   *
   * @example
   * await orders.settle(checkout, order.id, { step: 'charge', note: 'refunded by phone' });
   */
  async settle(flow: Flow<unknown, unknown>, id: string, options: SettleOptions): Promise<RepairResult> {
    return await repairOwnRun(this.#context, 'settle', { flow: nameOfFlow(flow, this.name), id }, options);
  }

  /**
   * Starts a failed or cancelled run again, under new idempotency keys. From then on, `execute`
   * waits for the new result.
   */
  async restart<Input>(
    flow: Flow<Input, unknown>,
    id: string,
    options: RestartOptions<Input> = {},
  ): Promise<RepairResult> {
    return await repairOwnRun(this.#context, 'restart', { flow: nameOfFlow(flow, this.name), id }, options);
  }

  /**
   * Connects to the cluster, creates the tables of the kit in the database, joins the shard space
   * and registers the address. Resolves after these steps; the shards come later. Waits while the
   * cluster does not answer, and reports that to `onError`. After an error the service is closed.
   *
   * Also waits up to 10 s for older instances, which must not skip the events that only this one
   * handles, and up to 5 s for events that the service accepted before it had a database.
   */
  start(options: StartOptions = {}): Promise<void> {
    checkOptions('start', options, START_OPTIONS);
    if (this.#starting !== null) throw new KvorumError('ERR_INVALID_ARGUMENT', 'the service was started before');
    warnOfOwnCluster(this.name, this.#options);
    this.#starting = this.#start(options);
    return this.#starting;
  }

  /**
   * Metrics of this instance, which `/metrics` serves. Metrics of your own may be added.
   *
   * @example
   * new Counter({ name: 'orders_total', help: 'Accepted orders', registers: [orders.registry] });
   */
  get registry(): Registry {
    return this.#context.metrics.registry;
  }

  /**
   * URL of the health server for callers on this machine. Null while there is none.
   */
  get healthUrl(): string | null {
    return this.#healthServer?.url ?? null;
  }

  /**
   * Runs a transaction of the service's database, and returns the result of `work`. Events, starts
   * and messages of the transaction are sent after the commit, also if the process dies. `work`
   * must not call other systems, since it runs again after a conflict.
   *
   * With `once`, the result must be JSON, and a repetition with the same key gets it from any
   * instance of the service. If the connection is lost during the commit, the kit finds out whether
   * the transaction took effect. Without `once`, the call then rejects with ERR_UNAVAILABLE and the
   * outcome `unknown`.
   *
   * Transactions need no cluster. They work until the database is closed, also after `close`.
   *
   * @example
   * app.post('/orders', ({ body, headers }) =>
   *   orders.tx(async (tx) => {
   *     await tx.query('insert into orders (id, total) values ($1, $2)', [body.id, body.total]);
   *     tx.publish(orderEvents.placed, { order: body.id, total: body.total });
   *     return { order: body.id };
   *   }, { once: headers['idempotency-key'] }),
   * );
   */
  async tx<T>(work: (tx: Transaction) => T | Promise<T>, options: TransactionOptions = {}): Promise<T> {
    this.#checkStarted();
    return await this.#transactions.transactions.tx(work, options);
  }

  /**
   * Publishes an event. Resolves when it is stored, and then it certainly reaches all subscribers.
   * With a database, `tx.publish` publishes it together with the changes of a transaction. Calls
   * that run at the same time have no order.
   *
   * @example
   * await sensors.publish(sensorEvents.measured, { sensor: 'cellar', celsius: 12.5 });
   */
  async publish<Data>(event: EventType<Data, unknown>, data: NoInfer<Data>): Promise<void> {
    if (this.#context.database === null) {
      await this.#publisher.publish(outgoingEvent(event, data));
      return;
    }
    this.#checkStarted();
    await this.#transactions.transactions.publish(event, data);
  }

  /**
   * Subscribes to an event of a topic. Events of one key are processed in order, by one process at
   * a time. A new subscriber begins with the next event. Call it before `start`.
   *
   * With a database, `handler` gets a transaction, and each event takes effect exactly once in it.
   * Without one, the last events before a crash are processed again.
   *
   * An event whose handler throws is parked and tried again, up to 10 times or `attempts`. Later
   * events of its key wait, all others continue. `kvorum kit parked` shows them.
   *
   * @example
   * orders.on(orderEvents.paid, async (event, tx) => {
   *   await tx.query('update daily set sold = sold + 1');
   * });
   */
  on<Output>(event: EventType<never, Output>, handler: EventHandler<Output>, options: HandlerOptions = {}): void {
    checkOptions('on', options, HANDLER_OPTIONS);
    this.#subscriptions.on(event, handler, options);
    this.#catalogue.addSubscribed(event);
  }

  /**
   * Hands over all shards, and ends the connection to the cluster. Running steps and handlers may
   * finish. May be repeated.
   *
   * `/readyz` reports first that the instance is not ready, and its address is removed from the
   * registry. With a `server`, the service then works on until all requests are answered.
   *
   * @example
   * process.once('SIGTERM', () => orders.close({ server: app })); // app = fastify()
   */
  close(options: CloseOptions = {}): Promise<void> {
    try {
      checkOptions('close', options, CLOSE_OPTIONS);
    } catch (error) {
      // Mostly noticed at the first deploy, and the instance must hand over its work all the same.
      this.#report(error, { part: 'close' });
    }
    const delayMs = durationMs('delay', options.delay ?? (options.server === undefined ? 0 : '5s'));
    this.#readiness.closing();
    return (this.#closing ??= this.#close(delayMs, options.server));
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close();
  }

  get #client(): Client {
    if (this.#connection !== null) return this.#connection.client;
    const problem = this.#closing === null ? 'has not started: call start()' : 'is closed';
    throw new KvorumError('ERR_CLOSED', `the service ${JSON.stringify(this.name)} ${problem}`);
  }

  /** The tables exist after `start`. */
  #checkStarted(): void {
    if (!this.#hasStarted) void this.#client;
  }

  async #start({ address, version, weight, healthPort, healthHost = '127.0.0.1' }: StartOptions): Promise<void> {
    try {
      // First, so that the platform sees a live process while the instance waits for the cluster.
      if (healthPort !== undefined) await this.#serveHealth(healthHost, healthPort);
      this.#connection = await this.#connect();
      const { client } = this.#connection;
      await this.#whenReachable(() => client.get(this.#context.keys.published));
      await this.#context.database?.createTables();
      for (const part of this.#parts) await this.#whenReachable(async () => await part.start?.(version));
      const instance = await this.#whenReachable(() => this.#shards.join({ address, version, weight }));
      for (const part of this.#parts) await this.#whenReachable(async () => await part.joined?.());
      if (address !== undefined) await this.#register(instance, { address, version, weight });
      this.#readiness.started();
      this.#hasStarted = true;
    } catch (error) {
      await this.#stop();
      throw error;
    }
  }

  /** Repeats a step of the start while the cluster does not answer. */
  async #whenReachable<T>(step: () => Promise<T>): Promise<T> {
    const { environment } = this.#context;
    const backoff = new Backoff(environment);
    for (;;) {
      try {
        return await step();
      } catch (error) {
        if (this.#closing !== null || !KvorumError.is(error) || !isTransient(error)) throw error;
        this.#report(error, { part: 'start' });
      }
      await sleep(environment, backoff.next());
    }
  }

  async #serveHealth(host: string, port: number): Promise<void> {
    const [readiness, registry] = [this.#readiness, this.registry];
    this.#healthServer = await HealthServer.listen({ host, port, readiness, registry });
  }

  async #register(instance: ShardInstance, entry: RegistryEntry): Promise<void> {
    const registration = new InstanceRegistration(this.#context, instance, entry, this.#readiness);
    this.#registration = registration;
    await this.#whenReachable(() => registration.begin());
  }

  async #connect(): Promise<Connection> {
    const { cluster, connect: options } = this.#options;
    if (cluster instanceof Client) return { client: cluster, close: () => Promise.resolve() };
    if (cluster !== undefined) {
      const read = fromEnvironment(options ?? {}, cluster);
      const client = connect(read.endpoints, read.options);
      return { client, close: () => client.close() };
    }
    const node = await startOwnNode(this.name);
    return { client: node.client(), close: () => node.close() };
  }

  async #close(delayMs: number, server: RequestServer | undefined): Promise<void> {
    // An error of `start` reaches its caller, and has closed the service.
    await this.#starting?.catch(() => undefined);
    // An instance that was never ready gets no requests from load balancers.
    const isIdle = server === undefined && delayMs === 0;
    const drained = isIdle ? null : drainRequests(this.#context.environment, this.#hasStarted ? delayMs : 0, server);
    await this.#stop(drained);
  }

  /**
   * Ends everything that was started, also if one of the ends fails. `drained` settles when no
   * request needs the service any more.
   */
  async #stop(drained: Promise<void> | null = null): Promise<void> {
    // Reported below.
    drained?.catch(() => undefined);
    const ends = [
      () => this.#registration?.close(),
      () => drained,
      ...this.#parts.map((part) => () => part.leave?.()),
      () => this.#shards.close(),
      ...this.#parts.toReversed().map((part) => () => part.stop?.()),
      () => this.#healthServer?.close(),
      () => this.#connection?.close(),
    ];
    for (const end of ends) {
      try {
        await end();
      } catch (error) {
        this.#report(error, { part: 'close' });
      }
    }
    this.#connection = null;
    this.#healthServer = null;
  }

  #report(error: unknown, context: KitErrorContext): void {
    if (this.#options.onError !== undefined) {
      this.#options.onError(error, context);
      return;
    }
    const text = error instanceof Error ? error.message : String(error);
    const key = context.key === undefined ? '' : ` of ${JSON.stringify(context.key)}`;
    const { attempt, nextAttemptAt } = context;
    const next =
      nextAttemptAt === undefined ? '' : ` (attempt ${attempt}, next at ${new Date(nextAttemptAt).toISOString()})`;
    warn(`service ${this.name}, ${context.part}${key}: ${text}${next}`);
  }
}

/** Warns if the endpoints are probably missing: other processes would do the same work again. */
function warnOfOwnCluster(name: string, options: ServiceOptions): void {
  if (options.cluster !== undefined || !('cluster' in options || process.env['NODE_ENV'] === 'production')) return;
  process.emitWarning(
    `service ${name} has no endpoints in its option \`cluster\`, so it starts a cluster of its own, and shares no ` +
      'work with other processes. Is KVORUM_ENDPOINTS set?',
    { type: 'KvorumWarning', code: 'KVORUM_OWN_CLUSTER' },
  );
}

/** Throws ERR_INVALID_ARGUMENT for values that would fail later, with an unclear error. */
function checkValues({ db, publishes }: ServiceOptions): void {
  if (publishes !== undefined && !Array.isArray(publishes)) {
    throw invalid('publishes', 'must be a list of topics, such as [orderEvents]');
  }
  const given = (db ?? null) as Partial<Database> | null;
  if (given !== null && typeof given.createTables !== 'function') {
    throw invalid('db', "must come from sqlite or postgres: pass sqlite(new DatabaseSync('orders.db'))");
  }
}

function invalid(option: string, problem: string): KvorumError {
  return new KvorumError('ERR_INVALID_ARGUMENT', `${option} ${problem}`, { details: { option } });
}
