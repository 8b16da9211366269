/**
 * Frames that forward proposals to the leader and return their results, on the transport's `client`
 * channel. The commands of one event-loop turn share a frame, and so do their results.
 *
 * `bootEpoch` is that of the asking process. After a restart the epoch differs, and late answers
 * are dropped.
 */
import { isCount } from '../../base/count.ts';
import { bytesHead, listHead, pack } from '../../base/msgpack.ts';
import { KvorumError } from '../../errors.ts';
import { decodeResult, encodeResult } from '../../machine/result.ts';
import type { CommandResult } from '../../machine/types.ts';
import { GROUP } from '../../raft/types.ts';
import { decodeError, FRAME, malformedFrame, packFrame, unpackBody } from '../peers/frame-kinds.ts';

export interface ProposeFrame {
  readonly bootEpoch: number;
  readonly request: number;
  /** Time that the asking node still waits, in milliseconds. */
  readonly timeoutMs: number;
  readonly commands: readonly Uint8Array[];
  /** Positions of the commands that are traced, with their `traceparent`. */
  readonly traces?: readonly (readonly [number, string])[];
}

/**
 * `retry`: the asked node does not lead, and the command will never be committed from there. So the
 * asking node may send it elsewhere.
 */
export interface Answer {
  readonly error: KvorumError | null;
  readonly result: CommandResult | null;
  readonly retry: boolean;
}

export interface ResultFrame {
  readonly bootEpoch: number;
  readonly request: number;
  /**
   * Position of the command that the first answer belongs to. One request can be answered in
   * several frames.
   */
  readonly first: number;
  readonly answers: readonly Answer[];
}

/**
 * Approximate size of the answers in one frame. With previous values, an answer is as large as a
 * value.
 */
const ANSWER_FRAME_BYTES = 1024 * 1024;

/** Size from which a command is a part of its frame, because a copy costs more than the part. */
const OWN_PART_BYTES = 4 * 1024;

/** The parts may be the commands themselves, which must not change until the frame is sent. */
export function encodePropose(propose: ProposeFrame): Uint8Array[] {
  const { bootEpoch, request, timeoutMs, commands, traces = [] } = propose;
  const before = [GROUP, bootEpoch, request, Math.max(0, Math.ceil(timeoutMs))];
  const after = traces.length === 0 ? [] : [traces];
  if (commands.every(({ length }) => length < OWN_PART_BYTES)) {
    return packFrame(FRAME.propose, [...before, commands, ...after]);
  }
  return [
    Uint8Array.of(FRAME.propose),
    listHead(before.length + 1 + after.length),
    ...before.map((field) => pack(field)),
    listHead(commands.length),
    ...commands.flatMap((command) => [bytesHead(command.length), command]),
    ...after.map((field) => pack(field)),
  ];
}

export function decodePropose(bytes: Uint8Array): ProposeFrame {
  const [group, bootEpoch, request, timeoutMs, commands, traces] = unpackBody(bytes, 'propose');
  if (group !== GROUP || !isCount(bootEpoch) || !isCount(request) || !isCount(timeoutMs) || !Array.isArray(commands)) {
    throw malformedFrame('propose');
  }
  for (const command of commands) if (!(command instanceof Uint8Array)) throw malformedFrame('propose');
  const frame = { bootEpoch, request, timeoutMs, commands: commands as Uint8Array[] };
  if (traces === undefined) return frame;
  if (!Array.isArray(traces) || !traces.every(isTrace)) throw malformedFrame('propose');
  return { ...frame, traces };
}

function isTrace(value: unknown): value is readonly [number, string] {
  return Array.isArray(value) && isCount(value[0]) && typeof value[1] === 'string';
}

/** Encodes answers as one frame, or as several of a bounded size. */
export function encodeAnswers({ bootEpoch, request, first, answers }: ResultFrame): EncodedAnswers[] {
  const frames: EncodedAnswers[] = [];
  let from = 0;
  let bytes = 0;
  const encoded = answers.map(encodeAnswer);
  const close = (to: number): void => {
    const body = [GROUP, bootEpoch, request, first + from, encoded.slice(from, to)];
    frames.push({ first: first + from, count: to - from, parts: packFrame(FRAME.proposeResult, body) });
    from = to;
    bytes = 0;
  };
  for (let at = 0; at < encoded.length; at++) {
    const answer = encoded[at];
    const size = answer instanceof Uint8Array ? answer.length : 0;
    if (bytes + size > ANSWER_FRAME_BYTES && at > from) close(at);
    bytes += size;
  }
  close(encoded.length);
  return frames;
}

export interface EncodedAnswers {
  readonly first: number;
  readonly count: number;
  readonly parts: Uint8Array[];
}

function encodeAnswer(answer: Answer): Uint8Array | unknown[] | null {
  if (answer.retry) return null;
  if (answer.error !== null) {
    const { code, message, outcome, details } = answer.error;
    return [code, message, outcome, details];
  }
  return answer.result === null ? new Uint8Array(0) : encodeResult(answer.result);
}

export function decodeAnswers(bytes: Uint8Array): ResultFrame {
  const [group, bootEpoch, request, first, answers] = unpackBody(bytes, 'result');
  if (group !== GROUP || !isCount(bootEpoch) || !isCount(request) || !isCount(first) || !Array.isArray(answers)) {
    throw malformedFrame('result');
  }
  return { bootEpoch, request, first, answers: (answers as unknown[]).map(decodeAnswer) };
}

function decodeAnswer(answer: unknown): Answer {
  if (answer === null) return { error: null, result: null, retry: true };
  if (answer instanceof Uint8Array) {
    return { error: null, result: answer.length === 0 ? null : resultOf(answer), retry: false };
  }
  if (!Array.isArray(answer)) throw malformedFrame('result');
  return { error: decodeError(answer), result: null, retry: false };
}

/** A malformed result from a peer is an error of the peer, and no broken invariant of this node. */
function resultOf(bytes: Uint8Array): CommandResult {
  try {
    return decodeResult(bytes);
  } catch (error) {
    if (KvorumError.is(error, 'ERR_INVARIANT')) throw malformedFrame('result');
    throw error;
  }
}

/** Tells a follower where its commands are in the log, so that it can answer from its own apply. */
export interface PlacesFrame {
  readonly bootEpoch: number;
  readonly request: number;
  readonly term: number;
  readonly places: readonly Place[];
}

/** The position of a command in its request, and the index of its entry. */
export type Place = readonly [position: number, index: number];

export function encodePlaces({ bootEpoch, request, term, places }: PlacesFrame): Uint8Array[] {
  return packFrame(FRAME.places, [GROUP, bootEpoch, request, term, places]);
}

export function decodePlaces(bytes: Uint8Array): PlacesFrame {
  const [group, bootEpoch, request, term, places] = unpackBody(bytes, 'places');
  if (group !== GROUP || !isCount(bootEpoch) || !isCount(request) || !isCount(term)) throw malformedFrame('places');
  if (!Array.isArray(places) || !places.every(isPlace)) throw malformedFrame('places');
  return { bootEpoch, request, term, places };
}

function isPlace(value: unknown): value is Place {
  return Array.isArray(value) && isCount(value[0]) && isCount(value[1]);
}

export interface TransferFrame {
  readonly bootEpoch: number;
  readonly request: number;
  /** Member to lead. Null: the most up-to-date one. */
  readonly to: string | null;
}

export function encodeTransfer(transfer: TransferFrame): Uint8Array[] {
  return packFrame(FRAME.transfer, [GROUP, transfer.bootEpoch, transfer.request, transfer.to]);
}

export function decodeTransfer(bytes: Uint8Array): TransferFrame {
  const [group, bootEpoch, request, to] = unpackBody(bytes, 'transfer');
  if (group !== GROUP || !isCount(bootEpoch) || !isCount(request)) throw malformedFrame('transfer');
  if (to !== null && typeof to !== 'string') throw malformedFrame('transfer');
  return { bootEpoch, request, to };
}

export interface TransferResultFrame {
  readonly bootEpoch: number;
  readonly request: number;
  readonly error: KvorumError | null;
}

export function encodeTransferResult(result: TransferResultFrame): Uint8Array[] {
  const { error } = result;
  return packFrame(FRAME.transferResult, [
    GROUP,
    result.bootEpoch,
    result.request,
    error === null ? null : [error.code, error.message, error.outcome, error.details],
  ]);
}

export function decodeTransferResult(bytes: Uint8Array): TransferResultFrame {
  const [group, bootEpoch, request, error] = unpackBody(bytes, 'transfer result');
  if (group !== GROUP || !isCount(bootEpoch) || !isCount(request)) throw malformedFrame('transfer result');
  return { bootEpoch, request, error: Array.isArray(error) ? decodeError(error) : null };
}

/**
 * Notice from the leader: last index on its own disk. Followers report theirs with each
 * acknowledgement.
 */
export interface StoredFrame {
  readonly index: number;
}

export function encodeStored(stored: StoredFrame): Uint8Array[] {
  return packFrame(FRAME.stored, [GROUP, stored.index]);
}

export function decodeStored(bytes: Uint8Array): StoredFrame {
  const [group, index] = unpackBody(bytes, 'stored');
  if (group !== GROUP || !isCount(index)) throw malformedFrame('stored');
  return { index };
}
