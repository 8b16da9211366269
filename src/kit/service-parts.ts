/**
 * ServiceParts builds the parts of a service. Each cell has its own flows, relay, topics,
 * subscriptions and caches. The home cell also has the settings, HTTP clients and rate limits. A
 * service on one cluster has only a home cell.
 */
import type { Registry } from 'prom-client';

import { durationMs } from '../base/duration-option.ts';
import { REAL_ENVIRONMENT } from '../base/environment.ts';
import { warn } from '../base/warning.ts';
import { storedMessage } from './flow/stored/stored-error.ts';
import { Caches } from './cache/caches.ts';
import { HttpClients } from './http/http-clients.ts';
import { RateLimits } from './rate-limit/rate-limits.ts';
import { mergeCellMetrics, metricsOfCell } from './cells/cell-metrics.ts';
import { cellOfKey, hasShard } from './cells/cell-place.ts';
import { SettingCopier } from './cells/setting-copies.ts';
import { TopicCheck } from './cells/topic-layout.ts';
import { Flows } from './flow/flows.ts';
import { MAX_JOURNAL_BYTES } from './flow/shard/journal-memory.ts';
import { KEEP_RUNS, RunHistory } from './flow/record/run-history.ts';
import { flowItemWrite, performFlowItem } from './flow/requests/requests.ts';
import { RunCapacity } from './flow/requests/run-capacity.ts';
import { KitMetrics } from './health/metrics.ts';
import { ServiceKeys } from './keys.ts';
import type { ProducerClock } from './producer-clock.ts';
import { ServiceClock } from './service-clock.ts';
import type { ServiceConnection } from './service-connection.ts';
import type { ServiceOptions } from './service-options.ts';
import { Settings } from './setting/settings.ts';
import { ShardHost } from './shard-host.ts';
import { hasCustomCodec } from './text-client.ts';
import { Catalogue } from './topic/catalogue.ts';
import { ClusterPublisher } from './topic/publisher/cluster-outbox.ts';
import { Isolation } from './topic/subscriber/isolation.ts';
import { Subscriptions } from './topic/subscriptions.ts';
import type { HandledEvents } from './topic/versions/handled-events.ts';
import { OUTBOX_RETENTION_MS } from './tx/cleaner.ts';
import { ServiceTransactions } from './flow/requests/service-transaction.ts';
import { TransactionPart } from './tx/transaction-part.ts';
import { Transactions } from './tx/transactions.ts';
import type { RunTransaction } from './tx/types.ts';
import type { KitContext, KitEnvironment, KitErrorContext, ServicePart } from './types.ts';

const REAL_KIT_ENVIRONMENT: KitEnvironment = { ...REAL_ENVIRONMENT, wallNow: () => Date.now() };

/** Parts that work on the shards of one cell. */
export interface CellParts {
  readonly context: KitContext;
  readonly caches: Caches;
  readonly catalogue: Catalogue;
  readonly outbox: TransactionPart;
  readonly publisher: ClusterPublisher;
  readonly flows: Flows;
  /** Null if the service keeps no runs in a database. */
  readonly history: RunHistory | null;
  readonly keyTransactions: ServiceTransactions;
  readonly subscriptions: Subscriptions;
  readonly shards: ShardHost;
  /** Whether this instance has a flow or a handler. */
  readonly hasWork: () => boolean;
  /** In the order of their starts. */
  readonly all: readonly ServicePart[];
}

export class ServiceParts {
  readonly cells: readonly CellParts[];
  readonly home: CellParts;
  readonly settings: Settings;
  readonly httpClients: HttpClients;
  readonly rateLimits: RateLimits;
  readonly transactions: Transactions;
  readonly topicCheck = new TopicCheck();
  /** Set by the start of a producer. */
  producerClock: ProducerClock | null = null;
  readonly #service: string;
  readonly #options: ServiceOptions;
  readonly #clock: ServiceClock;
  readonly #metrics = new KitMetrics();
  readonly #isolation = new Isolation();
  /** Of each cell that has answered. */
  readonly #handledEvents = new Set<HandledEvents>();

  constructor(service: string, options: ServiceOptions, connection: ServiceConnection) {
    this.#service = service;
    this.#options = options;
    this.#clock = new ServiceClock(options.environment ?? REAL_KIT_ENVIRONMENT);
    this.#clock.registerGauge(this.#metrics);
    const contexts = Array.from({ length: connection.count }, (_, index) => this.#createContext(connection, index));
    const home = contexts[0]!;
    this.settings = new Settings(home);
    this.httpClients = new HttpClients(home, this.settings);
    this.rateLimits = new RateLimits(home);
    this.transactions = new Transactions(
      home,
      (rows) => {
        for (const { context, outbox } of this.cells) {
          if (rows.some(([, shard]) => hasShard(context.cell, shard))) outbox.wake();
        }
      },
      () => this.#clock.isSet,
    );
    this.cells = contexts.map((context) =>
      this.#createCell(
        context,
        context === home
          ? [this.settings, this.httpClients, this.rateLimits]
          : [new SettingCopier(context, home, this.settings)],
      ),
    );
    this.home = this.cells[0]!;
    this.home.shards.onRenewal(() => this.settings.checkLease());
    if (contexts.length > 1) {
      mergeCellMetrics(
        this.registry,
        contexts.map(({ metrics }) => metrics.registry),
      );
    }
  }

  get registry(): Registry {
    return this.#metrics.registry;
  }

  /** Returns the cell that has a key. The parts of the home cell refuse a key that is no text. */
  cellOf(key: string): CellParts {
    const { cells } = this;
    return cells.length === 1 || typeof key !== 'string' ? this.home : cells[cellOfKey(key, cells.length)]!;
  }

  /** Reports an error that no caller waits for. */
  report(error: unknown, context: KitErrorContext): void {
    if (this.#options.onError !== undefined) {
      this.#options.onError(error, context);
      return;
    }
    const text = storedMessage(error);
    const cell = context.cell === undefined ? '' : ` cell ${context.cell},`;
    const key = context.key === undefined ? '' : ` of ${JSON.stringify(context.key)}`;
    const { attempt, nextAttemptAt } = context;
    const next =
      nextAttemptAt === undefined ? '' : ` (attempt ${attempt}, next at ${new Date(nextAttemptAt).toISOString()})`;
    warn(`service ${this.#service},${cell} ${context.part}${key}: ${text}${next}`);
  }

  #createContext(connection: ServiceConnection, index: number): KitContext {
    const { count } = connection;
    const isCell = count > 1;
    const shardsOfCell = (): ShardHost => this.cells[index]!.shards;
    const context: KitContext = {
      service: this.#service,
      environment: this.#clock.environment,
      database: this.#options.db ?? null,
      keys: new ServiceKeys(this.#service, isCell),
      cell: isCell ? { index, count, contextOf: (key) => this.cellOf(key).context } : undefined,
      hasCustomCodec: hasCustomCodec(this.#options.cluster),
      get client() {
        return connection.client(index);
      },
      get instance() {
        return shardsOfCell().instance;
      },
      clusterTime: () => (this.#clock.isSet ? this.#clock.now() : (this.producerClock?.now() ?? null)),
      metrics: isCell ? metricsOfCell(this.#metrics) : this.#metrics,
      tracer: this.#options.tracer,
      checkTopic: (topic) => this.topicCheck.check(context, topic),
      report: (error, where) => this.report(error, isCell ? { ...where, cell: index } : where),
    };
    return context;
  }

  /** `first`: parts that start before the others. */
  #createCell(context: KitContext, first: readonly ServicePart[]): CellParts {
    const { maxRuns, outboxRetention = OUTBOX_RETENTION_MS, keepRuns = KEEP_RUNS, publishes = [] } = this.#options;
    const { database } = context;
    const { index = 0, count = 1 } = context.cell ?? {};
    const run: RunTransaction = (work, options) => this.transactions.run(work, options);
    const capacity = new RunCapacity(context, maxRuns);
    const outbox = new TransactionPart(
      context,
      {
        perform: (item, id, firstSentAt) =>
          performFlowItem(
            context,
            item,
            id,
            firstSentAt,
            async (at) => history !== null && (await history.hasEndedBefore(item, id, at)),
          ),
        write: (...item) => flowItemWrite(context, ...item),
      },
      capacity,
      durationMs('outboxRetention', outboxRetention),
    );
    const keepMs = durationMs('keepRuns', keepRuns);
    const history = database === null || keepMs === 0 ? null : new RunHistory(context, database, keepMs);
    const subscriptions = new Subscriptions(context, run, this.#isolation, this.#handledEvents);
    const flows = new Flows(
      context,
      database === null ? null : run,
      MAX_JOURNAL_BYTES / count,
      capacity,
      history,
      subscriptions,
    );
    const caches = new Caches(context);
    const catalogue = new Catalogue(context, publishes);
    const all = [...first, caches, catalogue, outbox, ...(history === null ? [] : [history]), flows, subscriptions];
    const hasWork = (): boolean => flows.hasFlows || catalogue.names.subscribed.length > 0;
    const shards = new ShardHost(context, all, {
      hasWork,
      // The clocks of cells may differ. The first cell that answers decides.
      set: (reading) => {
        if (!this.cells.slice(0, index).some((cell) => cell.context.instance?.isAlive)) this.#clock.set(reading);
      },
    });
    return {
      context,
      caches,
      catalogue,
      outbox,
      publisher: new ClusterPublisher(context),
      flows,
      history,
      keyTransactions: new ServiceTransactions(context, capacity),
      subscriptions,
      shards,
      hasWork,
      all,
    };
  }
}
