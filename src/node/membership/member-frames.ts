/**
 * Frames for membership changes on the `client` channel: the request of a node to the leader, and
 * the result. `bootEpoch` is that of the requesting node: a result for an earlier process of it is
 * dropped.
 */
import { isCount } from '../../base/count.ts';
import type { KvorumError } from '../../errors.ts';
import { GROUP, type NodeId } from '../../raft/types.ts';
import { isU64 } from '../../transport/handshake/hello.ts';
import { decodeError, FRAME, malformedFrame, packFrame, unpackBody } from '../peers/frame-kinds.ts';
import type { Newcomer } from './change-plan.ts';
import type { MemberAnswer } from '../../api/members.ts';

export type MemberOperation =
  | { readonly type: 'add'; readonly member: Newcomer }
  | { readonly type: 'promote' | 'demote' | 'remove'; readonly member: string }
  | { readonly type: 'replace'; readonly member: string; readonly by: string }
  /** Raises the feature level of the cluster to the highest that all members support. */
  | { readonly type: 'upgrade' };

/**
 * Result of a membership change. `changed` is false if there was nothing to do, such as no member
 * to remove.
 */
export interface MemberChanged extends MemberAnswer {
  readonly changed: boolean;
  /** After an upgrade: the feature level of the cluster. */
  readonly featureLevel?: number;
}

export interface MemberCallFrame {
  readonly bootEpoch: number;
  readonly request: number;
  /** Milliseconds for which the requesting node still waits. */
  readonly timeoutMs: number;
  readonly operation: MemberOperation;
}

export interface MemberResultFrame {
  readonly bootEpoch: number;
  readonly request: number;
  readonly error: KvorumError | null;
  readonly result: MemberChanged | null;
}

export const MAX_TEXT = 300;

export function encodeMemberCall({ bootEpoch, request, timeoutMs, operation }: MemberCallFrame): Uint8Array[] {
  const wait = Math.max(0, Math.ceil(timeoutMs));
  return packFrame(FRAME.memberCall, [GROUP, bootEpoch, request, wait, ...fieldsOf(operation)]);
}

function fieldsOf(operation: MemberOperation): unknown[] {
  switch (operation.type) {
    case 'add': {
      const { id, name, peerId, address, role, replaces } = operation.member;
      return ['add', id, name, peerId, address, role, replaces];
    }
    case 'replace':
      return ['replace', operation.member, operation.by];
    case 'upgrade':
      return ['upgrade'];
    default:
      return [operation.type, operation.member];
  }
}

/** Throws ERR_INVALID_ARGUMENT. */
export function decodeMemberCall(bytes: Uint8Array): MemberCallFrame {
  const [group, bootEpoch, request, timeoutMs, ...fields] = unpackBody(bytes, 'member call');
  if (group !== GROUP || !isCount(bootEpoch) || !isCount(request) || !isCount(timeoutMs)) {
    throw malformedFrame('member call');
  }
  return { bootEpoch, request, timeoutMs, operation: operationOf(fields) };
}

function operationOf([type, ...fields]: readonly unknown[]): MemberOperation {
  const text = (at: number): string => {
    const value = fields[at];
    if (typeof value !== 'string' || value.length > MAX_TEXT) throw malformedFrame('member call');
    return value;
  };
  switch (type) {
    case 'add': {
      const id: NodeId = text(0);
      const role = text(4);
      if (!isU64(id) || (role !== 'voter' && role !== 'learner')) throw malformedFrame('member call');
      const replaces = fields[5] === null || fields[5] === undefined ? null : text(5);
      return { type, member: { id, name: text(1), peerId: text(2), address: text(3), role, replaces } };
    }
    case 'replace':
      return { type, member: text(0), by: text(1) };
    case 'upgrade':
      return { type };
    case 'promote':
    case 'demote':
    case 'remove':
      return { type, member: text(0) };
    default:
      throw malformedFrame('member call');
  }
}

export function encodeMemberResult({ bootEpoch, request, error, result }: MemberResultFrame): Uint8Array[] {
  return packFrame(FRAME.memberResult, [
    GROUP,
    bootEpoch,
    request,
    error === null ? null : [error.code, error.message, error.outcome, error.details],
    result === null ? null : [result.id, result.name, result.role, result.changed, result.featureLevel ?? null],
  ]);
}

/** Throws ERR_INVALID_ARGUMENT. */
export function decodeMemberResult(bytes: Uint8Array): MemberResultFrame {
  const [group, bootEpoch, request, error, result] = unpackBody(bytes, 'member result');
  if (group !== GROUP || !isCount(bootEpoch) || !isCount(request)) throw malformedFrame('member result');
  if (Array.isArray(error)) return { bootEpoch, request, error: decodeError(error), result: null };
  if (!Array.isArray(result)) throw malformedFrame('member result');
  const [id, name, role, changed, featureLevel] = result as unknown[];
  if (typeof id !== 'string' || typeof name !== 'string' || (role !== 'voter' && role !== 'learner')) {
    throw malformedFrame('member result');
  }
  const level = isCount(featureLevel) ? { featureLevel } : {};
  return { bootEpoch, request, error: null, result: { id, name, role, changed: changed === true, ...level } };
}
