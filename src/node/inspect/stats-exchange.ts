/**
 * Exchange of load between members. A node asks the others while somebody reads its `stats`. Each
 * asked member reports once a second, and stops ten seconds after the last request. So a cluster
 * that nobody looks at sends nothing.
 */
import type { NodeId } from '../../raft/types.ts';
import type { Messenger, Question } from '../peers/messenger.ts';
import type { Environment } from '../platform/env.ts';
import { isReachable, type ReportedStatus } from './member-status.ts';
import { createSeries, type NodeStats } from './node-stats.ts';
import { decodeStats, encodeStats, type StatsMessage } from './stats-frames.ts';

export interface StatsExchangeOptions {
  readonly env: Pick<Environment, 'now' | 'wallTime'>;
  readonly own: NodeStats;
  readonly messenger: Messenger;
  /** Null if this node leads, or knows no leader. */
  otherLeader(): NodeId | null;
  /** Milliseconds since the epoch; null if this node does not lead. */
  leadsSinceMs(): number | null;
  appliedIndex(): number;
  status(): ReportedStatus;
}

/** A request for reports holds for this time after the last one. */
const REPORT_FOR_MS = 10_000;
/** Interval of requests, and of measurements of the round trip. */
const ASK_EVERY_MS = 4000;
/** A member that has not reported for this time has no current values. */
const FRESH_MS = 5000;
/** Longest wait of the first reader for the reports of the others. */
const FIRST_REPORTS_MS = 250;
/** A second that ends later than this after the last one is not the next one. */
const MAX_STEP_MS = 2500;

type Report = Extract<StatsMessage, { type: 'report' }>;

/** Load of another member. */
export interface Reported extends ReturnType<typeof createSeries> {
  readonly startedMs: number;
  readonly appliedIndex: number;
  readonly roundTripMs: number | null;
  readonly leaderSinceMs: number | null;
  readonly status: ReportedStatus;
  readonly isFresh: boolean;
}

interface StoredReport extends Omit<Reported, 'isFresh'> {
  readonly atMs: number;
  /** Reports were lost, so the series have to be asked for again. */
  readonly hasGap: boolean;
}

export class StatsExchange {
  readonly startedMs: number;
  readonly #options: StatsExchangeOptions;
  readonly #reports = new Map<NodeId, StoredReport>();
  /** Members that this node reports to, and until when. */
  readonly #readers = new Map<NodeId, number>();
  #readUntil = Number.NEGATIVE_INFINITY;
  #askedAt = Number.NEGATIVE_INFINITY;
  #pingedAt = Number.NEGATIVE_INFINITY;
  /** Round trip to `#measured`. */
  #roundTripMs: number | null = null;
  #measured: NodeId | null = null;
  /** Wait of the first readers. */
  #firstReports: Question | null = null;

  constructor(options: StatsExchangeOptions) {
    this.#options = options;
    this.startedMs = Math.round(options.env.wallTime());
  }

  get roundTripMs(): number | null {
    return this.#measured === this.#options.otherLeader() ? this.#roundTripMs : null;
  }

  /** Called several times a second. */
  tick(): void {
    const { env, own } = this.#options;
    const now = env.now();
    const ended = own.tick(now);
    const isRead = now < this.#readUntil;
    if (!isRead && this.#readers.size === 0) return;
    if (now - this.#pingedAt >= ASK_EVERY_MS) this.#ping(now);
    if (ended === null) return;
    if (isRead && now - this.#askedAt >= ASK_EVERY_MS) this.#ask(now);
    for (const [reader, until] of this.#readers) {
      if (now < until) this.#report(reader, { ...ended, all: null });
      else this.#readers.delete(reader);
    }
  }

  /** Keeps the other members reporting. The first reader waits a moment for their reports. */
  async read(): Promise<void> {
    const { env, messenger } = this.#options;
    const now = env.now();
    const isFirst = now >= this.#readUntil;
    this.#readUntil = now + REPORT_FOR_MS;
    if (isFirst) {
      // Reports since the last reader are missing, so the series begin anew.
      this.#reports.clear();
      this.#ping(now);
      this.#askedAt = now;
      this.#firstReports = messenger.askMembers(encodeStats({ type: 'ask', all: true }), FIRST_REPORTS_MS);
    }
    await this.#firstReports?.ended;
  }

  of(id: NodeId): Reported | null {
    const stored = this.#reports.get(id);
    if (stored === undefined) return null;
    return { ...stored, isFresh: this.#options.env.now() - stored.atMs < FRESH_MS };
  }

  /**
   * Returns whether two other members are linked; null until one of them reports with the members
   * of log index `index`. If neither is linked to this node, they count as linked.
   */
  areLinked(a: NodeId, b: NodeId, index: number): boolean | null {
    const tellers = [a, b].filter((id) => this.#options.messenger.isLinked(id));
    const verdicts = tellers.flatMap((id) => {
      const report = this.of(id);
      if (report === null || !report.isFresh || report.appliedIndex < index) return [];
      return [!report.status.unhealthy.has(id === a ? b : a)];
    });
    return tellers.length === 0 || (verdicts.length === 0 ? null : verdicts.includes(true));
  }

  /** Returns whether another member can reach `id`; null until that member reports. */
  reaches(member: NodeId, id: NodeId): boolean | null {
    const report = this.of(member);
    return report?.isFresh === true ? isReachable(report.status, id) : null;
  }

  /** Throws for a malformed frame. */
  frame(from: NodeId, bytes: Uint8Array): void {
    const message = decodeStats(bytes);
    const { env } = this.#options;
    const now = env.now();
    switch (message.type) {
      case 'ask':
        this.#readers.set(from, now + REPORT_FOR_MS);
        if (message.all) this.#report(from, { second: null, minute: null, all: this.#series() });
        break;
      case 'report':
        this.#take(from, message, now);
        break;
      case 'ping':
        this.#send(from, { type: 'pong', sentMs: message.sentMs });
        break;
      case 'pong':
        if (from !== this.#options.otherLeader()) break;
        this.#measured = from;
        this.#roundTripMs = Math.round((now - message.sentMs) * 100) / 100;
    }
  }

  close(): void {
    this.#firstReports?.end();
  }

  #series(): Report['all'] {
    const { own } = this.#options;
    return { seconds: own.seconds.rows(), minutes: own.minutes.rows(), minutesEndMs: own.minutes.endMs };
  }

  /** Renews the requests for reports. */
  #ask(now: number): void {
    this.#askedAt = now;
    for (const id of this.#options.messenger.others()) {
      const stored = this.#reports.get(id);
      this.#send(id, { type: 'ask', all: stored === undefined || stored.hasGap });
    }
  }

  #ping(now: number): void {
    this.#pingedAt = now;
    const leader = this.#options.otherLeader();
    if (leader !== null) this.#send(leader, { type: 'ping', sentMs: now });
  }

  #report(to: NodeId, rows: Pick<Report, 'second' | 'minute' | 'all'>): void {
    const options = this.#options;
    this.#send(to, {
      type: 'report',
      endMs: options.own.seconds.endMs,
      startedMs: this.startedMs,
      appliedIndex: options.appliedIndex(),
      roundTripMs: this.roundTripMs,
      leaderSinceMs: options.leadsSinceMs(),
      status: options.status(),
      ...rows,
    });
  }

  #take(from: NodeId, report: Report, atMs: number): void {
    const { endMs, startedMs, appliedIndex, roundTripMs, leaderSinceMs, second, minute, all, status } = report;
    const before = this.#reports.get(from);
    // A report without the series until now is of no use alone: they were asked for, and will come.
    if (before === undefined && all === null) return;
    const series = all === null && before !== undefined ? before : createSeries();
    const { seconds, minutes } = series;
    const hasGap = all === null && (before?.hasGap === true || endMs - seconds.endMs > MAX_STEP_MS);
    for (const row of all?.seconds ?? []) seconds.push(row, endMs);
    for (const row of all?.minutes ?? []) minutes.push(row, all?.minutesEndMs ?? endMs);
    if (second !== null) seconds.push(second, endMs);
    if (minute !== null) minutes.push(minute, endMs);
    const reported = { startedMs, appliedIndex, roundTripMs, leaderSinceMs, status };
    this.#reports.set(from, { seconds, minutes, ...reported, atMs, hasGap });
    const { messenger } = this.#options;
    const isComplete = messenger.others().every((id) => this.#reports.has(id) || !messenger.isLinked(id));
    if (isComplete) this.#firstReports?.end();
  }

  #send(to: NodeId, message: StatsMessage): void {
    this.#options.messenger.send(to, encodeStats(message));
  }
}
