/** Options of a service and of its start, and their validation. */
import type { CellEndpoints, Cells, Client, ConnectOptions, Duration } from '../client/index.ts';
import { missingUnit } from '../base/duration-text.ts';
import { invalidOption } from '../errors.ts';
import type { ActiveTracer } from '../base/tracing.ts';
import type { Database } from './database/types.ts';
import { checkOptions, type OptionNames } from './options.ts';
import type { AnyTopic } from './topic/catalogue.ts';
import type { KitEnvironment, KitErrorContext } from './types.ts';

/** Options of `service`. */
export interface ServiceOptions<Db = unknown> {
  /**
   * Endpoints of the cluster, or a client of it. The service does not close that client. Give a new
   * service a client with the default codec, `text`. A client with `json()` or a codec of your own
   * would apply that codec to the kit's stored runs too, and causes a warning. Default: the
   * variable KVORUM_ENDPOINTS, or else KVORUM_CELLS.
   *
   * With `'own'`, the service starts a node in this process, with its data in `.kvorum/NAME`, and
   * ignores the variables. Use it only for tests and for a service of a single process: instances
   * with clusters of their own would each execute the same run.
   *
   * If neither the option nor a variable is set, `start` rejects with ERR_CONFIG, unless that
   * directory exists. Without the option, it also rejects if both the directory and a variable
   * exist, because the open runs could be in either cluster.
   *
   * To use 2, 4, 8 or 16 cells, pass the result of `connectCells`, a list of endpoints for each
   * cell, or the text of KVORUM_CELLS.
   */
  readonly cluster?: CellEndpoints | Client | Cells | undefined;
  /**
   * Cluster that the service used before you moved it to cells. Omit the option if that cluster is
   * now one of the cells. The first start on cells checks that no work is left there, and copies
   * settings, results and topics. Prefer `kvorum cells move`, which also moves unfinished work.
   *
   * Services that share a topic must move together. First let them finish their work on the old
   * cluster, until `kvorum kit runs`, `parked` and `subscribers` show nothing that waits. Stop all
   * instances, start them on the cells with the same databases, and then restart the producers. The
   * old cluster refuses them from then on. If an old instance still commits a `tx`, its events are
   * published, but up to a minute late and out of order.
   *
   * Without this option, a service whose database has been used with another cluster is refused,
   * and a service without a database starts empty. Pass null if the old cluster is lost, which
   * gives up its unfinished work. To recover that work from the outbox instead, first run the
   * services on a new single cluster until the work is done.
   *
   * With an access policy, the services need `read` for `kit/` and for each other's shard spaces
   * until all have moved. If the old cluster has become a cell, and the policy does not let the
   * service delete its old shard space there, `start` rejects with ERR_FORBIDDEN. Run the command
   * that the error names, and start the service again.
   */
  readonly previousCluster?: string | readonly string[] | Client | null | undefined;
  /**
   * Options of the connection to `cluster`. `token`, `secret` and `timeout` default to the
   * environment variables that `connect()` reads. `preferLeader` defaults to true. Set it to false
   * if `cluster` is the voter in the service's own zone, and there are three voters.
   */
  readonly connect?: ConnectOptions | undefined;
  /** Database of the service, the primary. Without it, everything works except `tx`. */
  readonly db?: Database<Db> | undefined;
  /**
   * Topics that this service publishes. `start` registers their schemas, and fails with
   * ERR_CONFIG if a new version does more than add optional fields.
   */
  readonly publishes?: readonly AnyTopic[] | undefined;
  /**
   * Time for which published events, starts and messages stay in the database. Default '4d'. They
   * repair a cluster that is restored from a snapshot, so this must exceed the age of the snapshot.
   */
  readonly outboxRetention?: Exclude<Duration, number> | 0 | undefined;
  /**
   * Largest number of unfinished runs in each cell, approximately. Default 500,000. Above it,
   * starts of `tx` wait in the database, and other starts reject with ERR_OVERLOADED.
   *
   * If the start of a run waits in the database, the messages for that run wait there too. The
   * limit does not delay events, other messages or scheduled runs. If a step gets ERR_OVERLOADED
   * from a start, that does not count as an attempt.
   */
  readonly maxRuns?: number | undefined;
  /**
   * Time for which finished runs stay in the table `kit_runs` of the database. Default '30d'.
   *
   * If you set less than 30 days, a run that leaves `kit_runs` keeps a small row in `kit_done`
   * until 30 days after its end. That row has the run's final state and times, under a hash of its
   * id. It does not keep the id from being started again, but serves a restore of the cluster: if a
   * restore brings the run back, it ends in that state, and `execute` rejects with ERR_NOT_FOUND.
   *
   * With 0, the service uses neither `kit_runs` nor `kit_journals`. Open runs then have no copy in
   * the database, so a restore of the cluster can repeat their steps. The service also stops
   * deleting old rows, so empty both tables yourself.
   */
  readonly keepRuns?: Exclude<Duration, number> | 0 | undefined;
  /** Has no effect: every service stops a run that could repeat or lose an effect. */
  readonly strict?: true | 'exact' | undefined;
  /** Has no effect: a bug always holds its run. */
  readonly onBug?: 'hold' | undefined;
  /**
   * Called with each error that no caller waits for. Default: a process warning.
   *
   * It also gets the first failure of a step or undo that is retried. To avoid a flood, an instance
   * reports each step of a flow at most once a minute, and at most 20 steps of a flow per minute.
   */
  readonly onError?: ((error: unknown, context: KitErrorContext) => void) | undefined;
  /**
   * Tracer of OpenTelemetry. Each attempt of a step or undo gets an active span, in the trace that
   * has started its run. Default: no spans.
   *
   * The spans are `start FLOW`, `step NAME`, `undo NAME`, and `repetition NAME` for an attempt that
   * finds out the outcome before an undo. A replay makes none. An attempt has the attributes
   * `kvorum.flow`, `kvorum.run.id`, `kvorum.attempt` and `kvorum.idempotency_key`, and after a
   * failure `error.type`: the `code` of the error, or else its class.
   *
   * If `runInContext` or a step gives a start its trace, there is no span `start FLOW`. In a run
   * without a trace, each step is a trace of its own. An event carries a trace only from
   * `runInContext`, a step or a handler. For spans of the requests to the cluster, also set
   * `connect: { tracer }`.
   */
  readonly tracer?: ActiveTracer | undefined;
  /** Clock, timers and random numbers, for tests. Default: the real ones. */
  readonly environment?: KitEnvironment | undefined;
}

/** Options of `service.start`. */
export interface StartOptions {
  /**
   * True: this process only gives work to the service, for example as a serverless function. It
   * takes no shards, has no lease, and may end without `close`. It declares no flows and handlers.
   *
   * With a database, `start` works while the cluster is down, unless the program declares settings,
   * HTTP clients, caches or `publishes`, or runs on cells. `address` and `weight` are refused.
   *
   * The cluster does not know a producer, so `kvorum kit set` does not check a value against the
   * producer's schemas. If a run fails for which a producer waits in `execute`, that call rejects,
   * and the worker that has executed the run also reports the error to its `onError`. A run's time
   * of acceptance comes from the producer's clock.
   */
  readonly producer?: boolean | undefined;
  /** Address under which other services reach this instance: HOST:PORT. Default: not registered. */
  readonly address?: string | undefined;
  /**
   * Version of the program, for example a commit hash. In a rolling update or a rollback, the runs
   * of a stopped instance go to the version that has started last, so most runs move only once.
   */
  readonly version?: string | undefined;
  /** Share of the calls and shards, relative to the other instances: 1 to 1000. Default 1. */
  readonly weight?: number | undefined;
  /**
   * Port of `/healthz`, `/readyz` and `/metrics`; 0 lets the system choose. Default: not served.
   *
   * The readiness check sends the database a query. If that query times out, but a transaction of
   * the instance has committed while it waited, the database is only busy, and the instance stays
   * ready. If the database refuses three checks in a row, the instance is `critical` in the service
   * registry until the next response, so `httpClient` calls the other instances.
   */
  readonly healthPort?: number | undefined;
  /**
   * Address on which `healthPort` listens. Default '127.0.0.1'; probes of Kubernetes need '0.0.0.0'
   * or '::'.
   */
  readonly healthHost?: string | undefined;
  /**
   * Bearer token that requests for `/metrics` must carry, with at least 16 characters. Default:
   * none, and `/metrics` is served only if `healthHost` is a loopback address.
   */
  readonly metricsToken?: string | undefined;
}

const SERVICE_OPTIONS: OptionNames<ServiceOptions> = {
  cluster: true,
  connect: true,
  db: true,
  publishes: true,
  outboxRetention: true,
  maxRuns: true,
  keepRuns: true,
  strict: true,
  onBug: true,
  onError: true,
  tracer: true,
  environment: true,
  previousCluster: true,
};
const CONNECT_OPTIONS: OptionNames<ConnectOptions> = {
  timeout: true,
  attemptTimeout: true,
  token: true,
  ca: true,
  secret: true,
  name: true,
  preferLeader: true,
  discover: true,
  batch: true,
  owner: true,
  backoff: true,
  sessionTtl: true,
  sessionWindow: true,
  closeTimeout: true,
  tracer: true,
  fetch: true,
  environment: true,
};
export const START_OPTIONS: OptionNames<StartOptions> = {
  address: true,
  version: true,
  weight: true,
  healthPort: true,
  healthHost: true,
  metricsToken: true,
  producer: true,
};

/** Throws ERR_INVALID_ARGUMENT for unknown options, and for values that would fail later. */
export function checkServiceOptions(options: ServiceOptions): void {
  checkOptions('service', options, SERVICE_OPTIONS);
  checkOptions('service', options.connect ?? {}, CONNECT_OPTIONS, 'connect');
  const { db, publishes, tracer } = options;
  checkOneMode(options);
  for (const name of ['keepRuns', 'outboxRetention'] as const) {
    const advice = missingUnit(options[name]);
    if (advice !== null) throw invalidOption(name, advice);
  }
  if (tracer !== undefined && typeof (tracer as Partial<ActiveTracer> | null)?.startActiveSpan !== 'function') {
    throw invalidOption('tracer', "must be a Tracer of OpenTelemetry, such as trace.getTracer('orders')");
  }
  if (publishes !== undefined && !Array.isArray(publishes)) {
    throw invalidOption('publishes', 'must be a list of topics, such as [orderEvents]');
  }
  const given = (db ?? null) as Partial<Database> | null;
  if (given !== null && typeof given.createTables !== 'function') {
    throw invalidOption('db', "must come from sqlite or postgres: pass sqlite(new DatabaseSync('orders.db'))");
  }
}

/** Refuses the values of `strict` and `onBug` that ask for an unsafe behaviour. */
export function checkOneMode({ strict = true, onBug = 'hold' }: Pick<ServiceOptions, 'strict' | 'onBug'>): void {
  if (strict !== true && strict !== 'exact')
    throw invalidOption('strict', 'cannot be switched off: remove it, and see the upgrade notes from 0.10.0');
  if (onBug !== 'hold') throw invalidOption('onBug', 'cannot be changed, since a bug always holds its run: remove it');
}
