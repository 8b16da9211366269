/** Messages by which members exchange their vitals. */
import { FRAME, malformedFrame, packFrame, unpackBody } from '../peers/frame-kinds.ts';

/** First version of the protocol with these messages. */
export const VITALS_PROTOCOL = 4;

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
    };

const [ASK, REPORT] = [0, 1];

export function encodeVitals(message: VitalsMessage): Uint8Array[] {
  if (message.type === 'ask') return packFrame(FRAME.vitals, [ASK, message.sentMs]);
  return packFrame(FRAME.vitals, [REPORT, message.sentMs, message.wallMs, message.text]);
}

/** Throws ERR_INVALID_ARGUMENT for a malformed message. */
export function decodeVitals(bytes: Uint8Array): VitalsMessage {
  const [kind, sentMs, wallMs, text] = unpackBody(bytes, 'vitals');
  if (kind === ASK && isTime(sentMs)) return { type: 'ask', sentMs };
  if (kind === REPORT && (sentMs === null || isTime(sentMs)) && isTime(wallMs) && typeof text === 'string')
    return { type: 'report', sentMs, wallMs, text };
  throw malformedFrame('vitals');
}

function isTime(value: unknown): value is number {
  return Number.isFinite(value);
}
