/**
 * All that the command line uses of the kit: functions that inspect, repair, reset and move what
 * services have stored. They need a client, and no running service. This is no public API.
 *
 * Every command loads the declarations of all commands, so a command imports this file with
 * `import()` when it runs. The web console has `browser-tools.ts`.
 */
export { cellOfKey, nameInCell } from './cells/cell-place.ts';
export { postgres } from './database/postgres.ts';
export type { PostgresPool } from './database/postgres.ts';
export { sqlite } from './database/sqlite.ts';
export { kitTableStatements } from './database/tables.ts';
export type { Database } from './database/types.ts';
export { countVersions, exportRuns } from './flow/record/inspection.ts';
export type { VersionCount } from './flow/record/inspection.ts';
export { readQueuedRun, repairAcceptedRun } from './flow/loops/queued-runs.ts';
export { childrenText, progressText, tagsText } from './flow/record/run-texts.ts';
export { awaitedBeforeEnd, settlementsOf } from './flow/record/undo-progress.ts';
export type { RunName } from './flow/stored/records.ts';
export { foldFields } from './flow/record/error-fields.ts';
export { readRun } from './flow/record/read-run.ts';
export type {
  RunDescription,
  RunError,
  RunRepair,
  StepDescription,
  UndoDescription,
} from './flow/stored/run-description.ts';
export { checkTagFilter, cursorAfter, findRuns, positionOfCursor } from './flow/record/find-runs.ts';
export type { RunFilter } from './flow/record/run-filter.ts';
export { newestFirst } from './flow/record/run-pages.ts';
export { isFinal, listRuns, mostUrgentFirst } from './flow/record/run-list.ts';
export type { RunInfo } from './flow/record/run-list.ts';
export { repairParked, repairRun } from './flow/repair/repair-calls.ts';
export type { RepairResult } from './flow/repair/repair-calls.ts';
export type { Repair } from './flow/stored/repair-request.ts';
export { selectEndedRuns, selectOpenRuns } from './flow/repair/run-selection.ts';
export type { SelectedRun } from './flow/repair/run-selection.ts';
export { findRun, idOfMessage, sendMessage, startRun } from './flow/requests/requests.ts';
export { continueRun } from './flow/run/replay/decisions.ts';
export { inParallel } from './in-parallel.ts';
export { ServiceKeys, SHARDS } from './keys.ts';
export type { Names } from './move/named-copy.ts';
export { abortMove, moveSet } from './move/set-move.ts';
export type { MoveEvent } from './move/set-move.ts';
export {
  checkFlow,
  checkService,
  checkTopic,
  instancesOf,
  shardCountOf,
  unlessForbidden,
} from './names/known-names.ts';
export { performReset, planReset } from './names/reset.ts';
export type { ResetPlan } from './names/reset.ts';
export { changeSetting } from './setting/change-setting.ts';
export { listSettings } from './setting/setting-list.ts';
export type { SettingInfo } from './setting/setting-list.ts';
export { counted } from './start-move/drain-check.ts';
export {
  checkNotSubscribed,
  countEvents,
  dropEvents,
  listParked,
  listSubscribers,
  replayDead,
  requestParked,
  sumSubscribers,
  unsubscribe,
} from './topic/inspection.ts';
export type { ParkedInfo, SubscriberInfo } from './topic/inspection.ts';
export { transferTopic } from './topic/publisher/topic-registration.ts';
export { listTopics } from './topic/topic-list.ts';
export type { RequestContext } from './types.ts';
