/**
 * `kvorum/kit`: services that process orders, payments and other work that must not be lost or done
 * twice.
 */
import '../base/node-version.ts';

export { service, Service } from './service.ts';
export type { ServiceOptions, StartOptions } from './service-options.ts';
export type { EventHandler, TopicEvent } from './topic/handler.ts';
export type { HandlerOptions } from './topic/handler-options.ts';
export { topic } from './topic/topic.ts';
export type { EventType, Retention, Topic, TopicDefinition, TopicOptions } from './topic/topic.ts';
export type { EventInput, EventOutput, EventSchema, JsonSchema } from './schema/event-schema.ts';
export type { KitEnvironment, KitErrorContext } from './types.ts';
export { currentTrace, runInContext } from './calls/call-context.ts';
export type { CallContext, TraceFields } from './calls/call-context.ts';
export type { Cache, CacheOptions } from './cache/cache.ts';
export type { HttpClient, HttpClientOptions, HttpRequestOptions } from './http/http-client.ts';
export type { OpenBreaker } from './http/http-clients.ts';
export type { HttpAnswer } from './http/http-exchange.ts';
export type { AcquireOptions, RateLimit, RateLimitOptions } from './rate-limit/rate-limit.ts';
export type * from './flow/api/types.ts';
export type {
  ChildrenDescription,
  RunDescription,
  RunError,
  RunRepair,
  RunState,
  RunSummary,
  RunTags,
  StepDescription,
  UndoDescription,
  UnreadMessages,
} from './flow/stored/run-description.ts';
export type { RunProblem } from './flow/stored/run-problem.ts';
export type {
  LostWrite,
  LostWritesStop,
  PointOfNoReturnStop,
  RunStop,
  UnknownOutcomeStop,
} from './flow/stop/run-stop.ts';
export type { RunsOptions, RunsPage } from './flow/record/find-runs.ts';
export { NonRetryableError } from './calls/non-retryable-error.ts';
export { oneAtATime } from './flow/loops/one-at-a-time.ts';
export type { OneAtATime } from './flow/loops/one-at-a-time.ts';
export { percent } from './setting/percent.ts';
export type { Percentage, PercentSchema } from './setting/percent.ts';
export type { Setting } from './setting/setting.ts';
export type { CloseOptions, RequestServer } from './health/request-drain.ts';
export { CancelledError } from './flow/api/cancelled-error.ts';
export type { RepairResult } from './flow/repair/repair-calls.ts';
export type { CancelOptions, RepairOptions, RestartOptions, SettleOptions } from './flow/repair/repair-options.ts';
export { postgres } from './database/postgres.ts';
export type { PostgresConnection, PostgresPool } from './database/postgres.ts';
export { sharedPool } from './database/shared-pool.ts';
export { sqlite } from './database/sqlite.ts';
export type { SqliteConnection } from './database/sqlite-statement.ts';
export { kitTableStatements } from './database/tables.ts';
export type { Database, DatabaseOptions, QueryResult, Sql } from './database/types.ts';
export type { ServiceTransaction } from './flow/requests/service-transaction.ts';
export type { TransactionOptions } from './tx/transactions.ts';
export type { Transaction } from './tx/types.ts';
export { ERRORS, KvorumError } from '../errors.ts';
export type { ErrorCode, Outcome } from '../errors.ts';
export type { ActiveTracer } from '../base/tracing.ts';
