/** Frames between `kvorum found` and the instances that wait for a cluster. */
import { isCount } from '../../../base/count.ts';
import type { ErrorCode } from '../../../errors.ts';
import type { NodeId } from '../../../raft/types.ts';
import { FRAME, malformedFrame, packFrame, unpackBody } from '../../peers/frame-kinds.ts';
import type { Resumption } from '../../platform/platform.ts';

/** Errors of a resumption that need a person. */
export const RESTORE_ERRORS = ['ERR_BOOTSTRAP_CONFLICT', 'ERR_CONFIG', 'ERR_CORRUPT', 'ERR_DATA_VERSION'] as const;

export interface PledgeRequest {
  /** Grows with each change of the request, so that a late frame changes nothing. */
  readonly round: number;
  /** True asks for the pledge. False only looks, and gives back an earlier pledge. */
  readonly isBinding: boolean;
  /** The founder has all pledges. An instance confirms when it has ended a final backup's mark. */
  readonly isFounding: boolean;
  readonly resumption: Resumption | undefined;
  /** The instance is to resume from the final backup itself. */
  readonly isOrder?: boolean;
}

export interface PledgeAnswer {
  readonly round: number;
  /** The founder that has the pledge of this instance. */
  readonly pledgedTo: NodeId | null;
  /** Why the instance cannot take part yet. */
  readonly objection: string | null;
  /** Place with backups, which forbid an empty cluster. For a resumption: the place in any case. */
  readonly backups: string | null;
  /** Why the mark of a final backup has not ended yet, or the instance has not resumed yet. */
  readonly delay: string | null;
  /** Why no cluster can resume. */
  readonly refusal: string | null;
  readonly refusalCode: ErrorCode;
  readonly isRestoring: boolean;
}

export function encodePledgeRequest({
  round,
  isBinding,
  isFounding,
  resumption,
  isOrder,
}: PledgeRequest): Uint8Array[] {
  const task = [resumption !== undefined, resumption?.backup ?? null, isOrder === true];
  return packFrame(FRAME.pledge, [round, isBinding, isFounding, ...task]);
}

/** Throws ERR_INVALID_ARGUMENT. */
export function decodePledgeRequest(bytes: Uint8Array): PledgeRequest {
  const [round, isBinding, isFounding, resumes, backup, isOrder] = unpackBody(bytes, 'pledge');
  if (!isCount(round) || typeof isBinding !== 'boolean' || !isTextOrNull(backup)) throw malformedFrame('pledge');
  const resumption = resumes === true ? { backup } : undefined;
  return { round, isBinding, isFounding: isFounding === true, resumption, isOrder: isOrder === true };
}

export function encodePledgeAnswer({
  round,
  pledgedTo,
  objection,
  backups,
  delay,
  refusal,
  refusalCode,
  isRestoring,
}: PledgeAnswer): Uint8Array[] {
  return packFrame(FRAME.pledge, [round, pledgedTo, objection, backups, delay, refusal, refusalCode, isRestoring]);
}

/** Throws ERR_INVALID_ARGUMENT. */
export function decodePledgeAnswer(bytes: Uint8Array): PledgeAnswer {
  const [round, pledgedTo, objection, backups, delay, refusal, code, restores] = unpackBody(bytes, 'pledge');
  if (!isCount(round) || !isTextOrNull(pledgedTo) || !isTextOrNull(objection) || !isTextOrNull(backups))
    throw malformedFrame('pledge');
  if (!isTextOrNull(delay) || !isTextOrNull(refusal)) throw malformedFrame('pledge');
  const refusalCode = RESTORE_ERRORS.find((one) => one === code) ?? 'ERR_BOOTSTRAP_CONFLICT';
  return { round, pledgedTo, objection, backups, delay, refusal, refusalCode, isRestoring: restores === true };
}

function isTextOrNull(value: unknown): value is string | null {
  return value === null || typeof value === 'string';
}
