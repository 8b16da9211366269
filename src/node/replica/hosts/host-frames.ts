/** Frames with which voters measure their round trips, and tell each other their times. */
import { SICKNESSES, type Sickness } from '../../../api/sicknesses.ts';
import { isCount } from '../../../base/count.ts';
import type { NodeId } from '../../../raft/types.ts';
import { FRAME, malformedFrame, packFrame, unpackBody } from '../../peers/frame-kinds.ts';
import type { LastHandover } from './handover-limiter.ts';
import type { HostReport } from './leader-choice.ts';
import type { Spread } from './worst-times.ts';

export type HostMessage =
  /** `asksAll`: the sender has noticed something, so the receiver must send probes too. */
  | { readonly type: 'probe'; readonly sentMs: number; readonly asksAll: boolean }
  /** `delayMs`: see `HostMeter.delayMs`. */
  | { readonly type: 'echo'; readonly sentMs: number; readonly delayMs: number }
  | {
      readonly type: 'report';
      readonly report: HostReport;
      readonly sickness: Sickness | null;
      readonly handover: LastHandover | null;
    }
  /** An operator has made the receiver the leader of `term`. */
  | { readonly type: 'chosen'; readonly term: number };

const TYPES = ['probe', 'echo', 'report', 'chosen'] as const;

export function encodeHostMessage(message: HostMessage): Uint8Array[] {
  return packFrame(FRAME.hosts, [TYPES.indexOf(message.type), ...fieldsOf(message)]);
}

function fieldsOf(message: HostMessage): unknown[] {
  if (message.type === 'probe') return [message.sentMs, message.asksAll];
  if (message.type === 'echo') return [message.sentMs, message.delayMs];
  if (message.type === 'chosen') return [message.term];
  const { report, sickness, handover } = message;
  return [
    ...[report.disk, report.pause, report.load].map(pairOf),
    Array.from(report.links, ([id, spread]) => [id, spread === null ? null : pairOf(spread)]),
    sickness,
    handover === null ? null : [handover.term, handover.doublings, handover.ageMs],
  ];
}

function pairOf({ low, high }: Spread): number[] {
  return [low, high];
}

/** Throws ERR_INVALID_ARGUMENT. */
export function decodeHostMessage(bytes: Uint8Array): HostMessage {
  const [code, ...fields] = unpackBody(bytes, 'hosts');
  const type = TYPES[count(code)];
  if (type === undefined) throw malformedFrame('hosts');
  if (type === 'probe') return { type, sentMs: time(fields[0]), asksAll: fields[1] === true };
  if (type === 'echo') return { type, sentMs: time(fields[0]), delayMs: time(fields[1]) };
  if (type === 'chosen') return { type, term: count(fields[0]) };
  const [disk, pause, load, links, sickness, handover] = fields;
  return {
    type,
    report: {
      disk: spreadOf(disk),
      pause: spreadOf(pause),
      load: spreadOf(load),
      links: new Map(list(links).map(linkOf)),
    },
    sickness: typeof sickness === 'string' && Object.hasOwn(SICKNESSES, sickness) ? (sickness as Sickness) : null,
    handover: handover === null ? null : handoverOf(list(handover)),
  };
}

function linkOf(value: unknown): [NodeId, Spread | null] {
  const [id, spread] = list(value);
  if (typeof id !== 'string') throw malformedFrame('hosts');
  return [id, spread === null ? null : spreadOf(spread)];
}

function handoverOf([term, doublings, ageMs]: readonly unknown[]): LastHandover {
  return { term: count(term), doublings: count(doublings), ageMs: time(ageMs) };
}

function spreadOf(value: unknown): Spread {
  const [low, high] = list(value);
  return { low: time(low), high: time(high) };
}

function list(value: unknown): readonly unknown[] {
  if (Array.isArray(value)) return value;
  throw malformedFrame('hosts');
}

function count(value: unknown): number {
  if (isCount(value)) return value;
  throw malformedFrame('hosts');
}

function time(value: unknown): number {
  if (typeof value === 'number' && value >= 0) return value;
  throw malformedFrame('hosts');
}
