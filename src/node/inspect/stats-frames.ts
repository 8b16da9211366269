/** Messages by which members exchange their load. */
import { isCount } from '../../base/count.ts';
import { FRAME, malformedFrame, packFrame, unpackBody } from '../peers/frame-kinds.ts';
import type { RequestRate } from '../../api/request-rates.ts';
import type { ReportedStatus } from './member-status.ts';
import { WIDTH, type Row } from './series.ts';

const MAX_ROWS = 1000;

export interface MemberSeries {
  readonly seconds: readonly Row[];
  readonly minutes: readonly Row[];
  /** End of the last minute, milliseconds since the epoch. */
  readonly minutesEndMs: number;
}

export type StatsMessage =
  /** Asks for the load of the next ten seconds. `all`: also for the series until now. */
  | { readonly type: 'ask'; readonly all: boolean }
  | {
      readonly type: 'report';
      readonly endMs: number;
      readonly startedMs: number;
      readonly appliedIndex: number;
      readonly roundTripMs: number | null;
      /** Set by the leader only. */
      readonly leaderSinceMs: number | null;
      readonly second: Row | null;
      readonly minute: Row | null;
      readonly all: MemberSeries | null;
      readonly status: ReportedStatus;
    }
  /** Measures the round trip. The receiver returns `sentMs` in a `pong`. */
  | { readonly type: 'ping' | 'pong'; readonly sentMs: number };

const TYPES = ['ask', 'report', 'ping', 'pong'] as const;

export function encodeStats(message: StatsMessage): Uint8Array[] {
  const type = TYPES.indexOf(message.type);
  if (message.type === 'ask') return packFrame(FRAME.stats, [type, message.all]);
  if (message.type !== 'report') return packFrame(FRAME.stats, [type, message.sentMs]);
  const { endMs, startedMs, appliedIndex, roundTripMs, leaderSinceMs, second, minute, all } = message;
  const series = all === null ? null : [all.seconds, all.minutes, all.minutesEndMs];
  const status = encodeStatus(message.status);
  const fields = [endMs, startedMs, appliedIndex, roundTripMs, leaderSinceMs, second, minute, series, status];
  return packFrame(FRAME.stats, [type, ...fields]);
}

/** Throws ERR_INVALID_ARGUMENT for a malformed message. */
export function decodeStats(bytes: Uint8Array): StatsMessage {
  const [kind, ...fields] = unpackBody(bytes, 'stats');
  const type = TYPES[kind as number];
  if (type === undefined) throw malformedFrame('stats');
  switch (type) {
    case 'ask':
      return { type, all: fields[0] === true };
    case 'ping':
    case 'pong':
      return { type, sentMs: numberOf(fields[0]) };
    case 'report': {
      const [endMs, startedMs, appliedIndex, roundTripMs, leaderSinceMs, second, minute, all, status] = fields;
      if (!isCount(appliedIndex)) throw malformedFrame('stats');
      return {
        type,
        endMs: numberOf(endMs),
        startedMs: numberOf(startedMs),
        appliedIndex,
        roundTripMs: roundTripMs === null ? null : numberOf(roundTripMs),
        leaderSinceMs: leaderSinceMs === null ? null : numberOf(leaderSinceMs),
        second: second === null ? null : rowOf(second),
        minute: minute === null ? null : rowOf(minute),
        all: all === null ? null : seriesOf(all),
        status: statusOf(status),
      };
    }
  }
}

const HEALTH = ['suspect', 'unreachable'] as const;

function encodeStatus({ leader, term, disk, queues, unhealthy, requests, stillLinked }: ReportedStatus): unknown[] {
  const space = disk === null ? null : [disk.freeBytes, disk.sizeBytes];
  const others = [...unhealthy].map(([id, health]) => [id, HEALTH.indexOf(health)]);
  const rates = requests.map(({ principal, rate }) => [principal, rate]);
  return [leader, term, space, [queues.writes, queues.reads, queues.entries], others, rates, stillLinked];
}

function statusOf(value: unknown): ReportedStatus {
  const [leader, term, disk, queues, others, requests, stillLinked] = listOf(value);
  if (leader !== null && typeof leader !== 'string') throw malformedFrame('stats');
  const [writes, reads, entries] = listOf(queues);
  const unhealthy = new Map<string, (typeof HEALTH)[number]>();
  for (const other of listOf(others)) {
    const [id, health] = listOf(other);
    const known = HEALTH[health as number];
    if (typeof id !== 'string' || known === undefined) throw malformedFrame('stats');
    unhealthy.set(id, known);
  }
  return {
    leader,
    term: numberOf(term),
    disk: disk === null ? null : { freeBytes: numberOf(listOf(disk)[0]), sizeBytes: numberOf(listOf(disk)[1]) },
    queues: { writes: numberOf(writes), reads: numberOf(reads), entries: numberOf(entries) },
    unhealthy,
    requests: listOf(requests).map(rateOf),
    stillLinked: listOf(stillLinked).map(idOf),
  };
}

function idOf(value: unknown): string {
  if (typeof value !== 'string') throw malformedFrame('stats');
  return value;
}

function rateOf(value: unknown): RequestRate {
  const [principal, rate] = listOf(value);
  if (typeof principal !== 'string') throw malformedFrame('stats');
  return { principal, rate: numberOf(rate) };
}

function listOf(value: unknown): readonly unknown[] {
  if (!Array.isArray(value)) throw malformedFrame('stats');
  return value as unknown[];
}

function numberOf(value: unknown): number {
  if (typeof value !== 'number') throw malformedFrame('stats');
  return value;
}

function rowOf(value: unknown): Row {
  if (!Array.isArray(value) || value.length < WIDTH) throw malformedFrame('stats');
  // A newer member may send more columns.
  return (value as unknown[]).slice(0, WIDTH).map(numberOf);
}

function seriesOf(value: unknown): MemberSeries {
  if (!Array.isArray(value)) throw malformedFrame('stats');
  const [seconds, minutes] = (value as unknown[]).slice(0, 2).map((rows) => {
    if (!Array.isArray(rows) || rows.length > MAX_ROWS) throw malformedFrame('stats');
    return (rows as unknown[]).map(rowOf);
  });
  if (seconds === undefined || minutes === undefined) throw malformedFrame('stats');
  return { seconds, minutes, minutesEndMs: numberOf((value as unknown[])[2]) };
}
