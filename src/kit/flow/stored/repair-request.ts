/**
 * Requests of operators, as the cluster stores them until the owner of the run answers.
 *
 * A request is a timer of its run that is never due. So the watch and the scans of the timers
 * deliver it at no cost, before all other timers of the shard. See ADR 0033.
 */
import { joined, shardOf, type ServiceKeys } from '../../keys.ts';
import type { RunRepair } from './run-description.ts';
import type { RunName } from './records.ts';

export type Repair =
  | { readonly action: 'cancel'; readonly reason?: string | undefined }
  | { readonly action: 'retry' }
  | { readonly action: 'undo' }
  | {
      readonly action: 'settle';
      readonly step: string;
      readonly result?: unknown;
      readonly note: string;
      /** The step has had no effect, so it fails. */
      readonly withoutEffect?: boolean | undefined;
      /** Whether the run had failed when the operator looked at it. Default: as it is now. */
      readonly hasFailed?: boolean | undefined;
    }
  /** Without the property `input`, the run gets the input that it had. */
  | { readonly action: 'restart'; readonly input?: unknown; readonly repeat?: readonly string[] | undefined };

export type RepairAction = Repair['action'];

/** Value of the key of a request. */
export interface RepairRequest {
  /** The commit of `restart` and `continue` has their effect. The owner only records them. */
  readonly action: RunRepair['action'];
  /** Name that the caller gives for itself. */
  readonly author: string;
  /**
   * Revision at which the run was started, so that the request cannot hit a later run of the same
   * id. Absent if the commit of the request starts the run, as that of a restart does.
   */
  readonly createRevision?: number;
  /** `RunRecord.run` as the caller has seen it. It changes when the run continues as new. */
  readonly run: string;
  /** Name in the journal, without `encodeURIComponent`. A retry with it repeats no other step. */
  readonly step?: string;
  /** `settle` concerns the undo of the step. */
  readonly isUndo?: boolean;
  readonly withoutEffect?: true;
  /** The caller has seen this step wait for an operator. Only such a retry permits its attempt. */
  readonly blockedStep?: string;
  /** The caller has seen the run held for lost writes. Only such a request may end that hold. */
  readonly isOfLoss?: true;
  readonly result?: unknown;
  readonly note?: string;
  /** The parent of the run passes its cancel on. It gets the outcome, and needs no refusal. */
  readonly isOfParent?: true;
}

/** Value of the key with which the owner refuses a request. */
export interface RepairRefusal {
  readonly code: 'ERR_RUN_FINISHED' | 'ERR_CAS_FAILED' | 'ERR_NOT_FOUND' | 'ERR_TOO_LARGE';
  readonly message: string;
}

/** Due time in the key of a request. It sorts before all digits, and is a number for JavaScript. */
export const NEVER = '+Infinity';

const ACTIONS = ['cancel', 'retry', 'settle', 'undo', 'restart', 'continue'] as const;
/**
 * Replaces `settle` in the key of a request `withoutEffect`, which 0.10.0 would take for a success.
 */
export const WITHOUT_EFFECT = 'refuse';

/** Prefix of the requests for a run. `ACTION-ID` follows, so that the audit log has the action. */
export function requestsKey(keys: ServiceKeys, { flow, id }: RunName): string {
  return `${keys.timers(shardOf(id))}${NEVER}/${joined(flow, id)}/`;
}

/** Returns `ACTION-ID` of the key of a request. */
function requestName(request: string): string {
  return request.slice(request.lastIndexOf('/') + 1);
}

/** Returns the action of a request by its key. Null for an action of a newer version. */
export function actionOf(request: string): RunRepair['action'] | null {
  const [name] = requestName(request).split('-', 1);
  return name === WITHOUT_EFFECT ? 'settle' : (ACTIONS.find((action) => action === name) ?? null);
}

/** Key that tells the caller why its request was refused. It expires like the record of a run. */
export function refusalKey(keys: ServiceKeys, request: string): string {
  return keys.refusals + requestName(request);
}
