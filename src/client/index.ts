/**
 * `kvorum/client`: client for a Kvorum cluster. It runs wherever there is `fetch` (Node, Deno, Bun,
 * browsers) and has no dependencies.
 *
 * @example
 * import { connect, get, put, value } from 'kvorum/client';
 *
 * const client = connect('http://127.0.0.1:7101');
 *
 * await client.put('stock/7', '3');
 * const { succeeded } = await client.txn({
 *   if: [value('stock/7').is('3')],
 *   then: [put('stock/7', '2')],
 *   else: [get('stock/7')],
 * });
 *
 * const lock = await client.lock('orders/42', { wait: '5s' });
 * try {
 *   lock.guard();
 * } finally {
 *   await lock.release();
 * }
 * await client.close();
 */
import '../base/node-version.ts';

export { connect } from './connect.ts';
export { connectCells } from './cells/connect-cells.ts';
export type { CellEndpoints } from './cells/cell-list.ts';
export type { Cells } from './cells/cells.ts';
export { Client } from './client.ts';
export type { DeleteResult, Page, PutResult } from './client.ts';
export type {
  CallOptions,
  DeleteRangeOptions,
  ConnectOptions,
  ListOptions,
  PutOptions,
  ReadOptions,
  SpanOptions,
  WriteCondition,
  WriteOptions,
} from './options.ts';
export { bytes, json, text } from './codec.ts';
export type { Codec, SchemaInput, SchemaIssue, SchemaOutput, SchemaResult, StandardSchema } from './codec.ts';
export type { Duration } from '../base/duration-option.ts';
export type { Entry, KeyEntry } from './entry.ts';
export {
  createRevision,
  del,
  delPrefix,
  delRange,
  exists,
  get,
  lease,
  missing,
  modRevision,
  owned,
  put,
  range,
  token,
  unchanged,
  value,
  version,
} from './txn.ts';
export type {
  DeleteOperation,
  DeletePrefixOperation,
  DeleteRangeOperation,
  DeleteResponse,
  GetOperation,
  GetResponse,
  Guard,
  NumberGuards,
  Operation,
  PutOperation,
  PutResponse,
  RangeOperation,
  RangeResponse,
  ResponseOf,
  ResponsesOf,
  Transaction,
  TransactionResult,
} from './txn.ts';
export type { DeleteEvent, PutEvent, ResyncBatch, Watch, WatchBatch, WatchOptions } from './watch.ts';
export type { ObserveOptions, Subscription } from './calls/subscription.ts';
export type { Lease, LeaseOptions } from './locks/lease.ts';
export type { AcquireOptions } from './locks/acquire-options.ts';
export type { Hold } from './locks/hold.ts';
export type { Lock, LockOptions, Locks, LockSet, SemaphoreOptions } from './locks/lock.ts';
export { checkFence, FENCE_SQL } from './fence/fence.ts';
export type { TokenHolder } from './fence/fence.ts';
export type { PostgresDatabase, SqliteDatabase } from './fence/sql-drivers.ts';
export { claimFence, withFence } from './fence/with-fence.ts';
export type { FenceHolder } from './fence/with-fence.ts';
export type { CampaignOptions, RepeatOptions } from './locks/campaign-options.ts';
export type { Election } from './locks/election.ts';
export type { Term } from './locks/term.ts';
export type { Barrier } from './locks/barrier.ts';
export type { Counter } from './counter.ts';
export type { Members } from './members.ts';
export type { ServiceListOptions, Services, ServiceWatchOptions } from './services/services.ts';
export type { RegisterOptions, Registration } from './services/registration.ts';
export type { Checker, CheckTiming, HealthCheck } from './services/check.ts';
export type { EjectionOptions, HealthHint, Picker, PickOptions } from './services/picker.ts';
export type { InstanceStatus, ServiceInstance, ServiceView } from './services/instance.ts';
export type { ServiceSummary } from './services/service-catalog.ts';
export { ShardSpace } from './shards/space.ts';
export type { ShardWatchOptions } from './shards/space.ts';
export type { ShardInstance } from './shards/instance.ts';
export type { ShardCheck, ShardJoinOptions, ShardSpaceOptions } from './shards/options.ts';
export type { EndOfShard, Shard, ShardErrorContext } from './shards/shard.ts';
export type {
  AddBounds,
  KeyTransaction,
  TransactionListOptions,
  TransactOptions,
} from './transactions/transaction-types.ts';
export type { Change, UpdateOptions } from './updates/change.ts';
export type { Entities, EntityOptions } from './updates/entity-types.ts';
export type { RouteTarget, ShardOwner } from './shards/routing.ts';
export type { ShardInstanceInfo, ShardMap, ShardSpaceInfo, ShardSpaceSettings, ShardState } from './shards/messages.ts';
export type {
  BarrierInfo,
  ClusterInfo,
  Consistency,
  ElectionInfo,
  Key,
  LeaseInfo,
  LockInfo,
  LockMode,
  MemberInfo,
} from './transport/api.ts';
export type { BackoffOptions } from '../base/backoff.ts';
export type { ClientEnvironment } from '../base/environment.ts';
export type { Fetch } from './transport/http-link.ts';
// All parts of Kvorum share one error class and one table of error codes.
export { ERRORS, KvorumError } from '../errors.ts';
export type { ErrorCode, Outcome } from '../errors.ts';
