/** Messages by which members exchange their vitals. */
import { FRAME, malformedFrame, packFrame, unpackBody } from '../peers/frame-kinds.ts';

export type VitalsMessage =
  /** `sentMs`: monotonic time of the asking member. */
  | { readonly type: 'ask'; readonly sentMs: number }
  | {
      readonly type: 'report';
      /** That of the question; null if there was none. */
      readonly sentMs: number | null;
      /** Time of the reporting member, milliseconds since the epoch. */
      readonly wallMs: number;
      /** Samples in the text format of Prometheus. */
      readonly text: string;
      /** See `MemberVitals`. */
      readonly unreached: readonly string[];
    };

const [ASK, REPORT] = [0, 1];

export function encodeVitals(message: VitalsMessage): Uint8Array[] {
  if (message.type === 'ask') return packFrame(FRAME.vitals, [ASK, message.sentMs]);
  return packFrame(FRAME.vitals, [REPORT, message.sentMs, message.wallMs, message.text, message.unreached]);
}

/** Throws ERR_INVALID_ARGUMENT for a malformed message. */
export function decodeVitals(bytes: Uint8Array): VitalsMessage {
  const [kind, sentMs, wallMs, text, unreached] = unpackBody(bytes, 'vitals');
  if (kind === ASK && isTime(sentMs)) return { type: 'ask', sentMs };
  const isReport = kind === REPORT && isNames(unreached);
  if (isReport && (sentMs === null || isTime(sentMs)) && isTime(wallMs) && typeof text === 'string')
    return { type: 'report', sentMs, wallMs, text, unreached };
  throw malformedFrame('vitals');
}

function isNames(value: unknown): value is string[] {
  return Array.isArray(value) && value.every((name) => typeof name === 'string');
}

function isTime(value: unknown): value is number {
  return Number.isFinite(value);
}
