/**
 * All that the web console uses of the kit: functions that read and repair runs through a client.
 * They run in a browser, so nothing that this file loads may need Node.js. This is no public API.
 * The command line has `tools.ts`.
 */
export { cellOfKey } from './cells/cell-place.ts';
export { childrenText, progressText, tagsText } from './flow/record/run-texts.ts';
export { awaitedBeforeEnd, settlementsOf } from './flow/record/undo-progress.ts';
export { foldFields } from './flow/record/error-fields.ts';
export { readRun } from './flow/record/read-run.ts';
export type {
  ChildrenDescription,
  RunDescription,
  RunError,
  RunRepair,
  RunState,
  StepDescription,
} from './flow/stored/run-description.ts';
export { FINAL_STATES, isFinal, listRuns, OPEN_STATES, sleepName } from './flow/record/run-list.ts';
export type { RunInfo, RunList } from './flow/record/run-list.ts';
export { indexSource, readInfos, readPage } from './flow/record/run-pages.ts';
export type { PageReader } from './flow/record/run-pages.ts';
export type { SpanReader } from './flow/record/run-scan.ts';
export { haltOf } from './flow/stop/stored-stop.ts';
export { repairParked, repairRun } from './flow/repair/repair-calls.ts';
export type { RepairClient, RepairCommit } from './flow/repair/repair-calls.ts';
export type { Repair, RepairAction } from './flow/stored/repair-request.ts';
export { concernsUndo, refusalOf, unsettledSteps } from './flow/repair/repair-rules.ts';
export { ServiceKeys, shardOf, SHARDS } from './keys.ts';
