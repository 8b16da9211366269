/** Frames between `kvorum found` and the instances that wait for a cluster. */
import { isCount } from '../../../base/count.ts';
import type { NodeId } from '../../../raft/types.ts';
import { FRAME, malformedFrame, packFrame, unpackBody } from '../../peers/frame-kinds.ts';

export interface PledgeRequest {
  /** Grows whenever `isBinding` changes, so that a late frame changes nothing. */
  readonly round: number;
  /** True asks for the pledge. False only looks, and gives back an earlier pledge. */
  readonly isBinding: boolean;
}

export interface PledgeAnswer {
  readonly round: number;
  /** The founder that has the pledge of this instance. */
  readonly pledgedTo: NodeId | null;
  /** Why the instance cannot take part yet. */
  readonly objection: string | null;
  /** Place with backups, which forbid an empty cluster. */
  readonly backups: string | null;
}

export function encodePledgeRequest({ round, isBinding }: PledgeRequest): Uint8Array[] {
  return packFrame(FRAME.pledge, [round, isBinding]);
}

/** Throws ERR_INVALID_ARGUMENT. */
export function decodePledgeRequest(bytes: Uint8Array): PledgeRequest {
  const [round, isBinding] = unpackBody(bytes, 'pledge');
  if (!isCount(round) || typeof isBinding !== 'boolean') throw malformedFrame('pledge');
  return { round, isBinding };
}

export function encodePledgeAnswer({ round, pledgedTo, objection, backups }: PledgeAnswer): Uint8Array[] {
  return packFrame(FRAME.pledge, [round, pledgedTo, objection, backups]);
}

/** Throws ERR_INVALID_ARGUMENT. */
export function decodePledgeAnswer(bytes: Uint8Array): PledgeAnswer {
  const [round, pledgedTo, objection, backups] = unpackBody(bytes, 'pledge');
  if (!isCount(round) || !isTextOrNull(pledgedTo) || !isTextOrNull(objection) || !isTextOrNull(backups))
    throw malformedFrame('pledge');
  return { round, pledgedTo, objection, backups };
}

function isTextOrNull(value: unknown): value is string | null {
  return value === null || typeof value === 'string';
}
