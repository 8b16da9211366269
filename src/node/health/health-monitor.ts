/**
 * HealthMonitor judges the cluster on a member, for `GET /v1/findings` and `kvorum_finding`.
 *
 * It asks the other members for their vitals only when somebody reads the findings, so a cluster
 * that nobody looks at sends nothing.
 */
import { Gauge, type Registry } from 'prom-client';
import type { Finding } from '../../api/findings.ts';
import type { Logger } from '../../api/kvorum-node.ts';
import type { NodeId } from '../../raft/types.ts';
import type { LastBackup } from '../backup/last-backup.ts';
import type { Messenger, Question } from '../peers/messenger.ts';
import type { Environment } from '../platform/env.ts';
import type { MemberPart } from '../types/member-part.ts';
import { judge } from './judge.ts';
import { Metrics } from './metrics-text.ts';
import {
  findingOf,
  judgementsOf,
  membersOf,
  names,
  unreachedOf,
  warn,
  type ClusterView,
  type Judgement,
} from './problems.ts';
import { decodeVitals, encodeVitals, type VitalsMessage } from './vitals-frames.ts';
import { readVitals, type MemberVitals, type Vital } from './vitals.ts';

/** Longest wait for the other members. One may need half of it to read its free space. */
const WAIT_MS = 1000;
/** Age up to which vitals are used. A scrape uses those that the scrape before it has asked for. */
const FRESH_MS = 150_000;
/** A longer round trip says too little about the clock of a peer. */
const MAX_ROUND_TRIP_MS = 500;

export interface HealthMonitorOptions {
  readonly id: NodeId;
  readonly name: string;
  readonly logger: Logger;
  readonly env: Pick<Environment, 'now' | 'wallTime'>;
  readonly registry: Registry;
  readonly lastBackup: LastBackup;
  /** Voters and learners, this member among them. */
  readonly members: () => readonly { readonly id: NodeId; readonly name: string }[];
  readonly cluster: () => ClusterView;
  readonly messenger: Messenger;
}

/** The last question to the other members, which all readers of that moment share. */
interface Round {
  readonly sentMs: number;
  readonly question: Question;
}

export class HealthMonitor implements MemberPart {
  readonly #options: HealthMonitorOptions;
  readonly #reports = new Map<NodeId, Omit<MemberVitals, 'name'> & { readonly atMs: number }>();
  #round: Round | null = null;
  #isStopped = false;

  constructor(options: HealthMonitorOptions) {
    this.#options = options;
  }

  async findings(): Promise<readonly Finding[]> {
    await this.#ask();
    return (await this.#judge()).map(findingOf);
  }

  /** Tells the other members at once, because this member may be the next to fail. */
  async confirmBackup(): Promise<void> {
    this.#options.lastBackup.confirm();
    await this.#report(this.#linked(), null);
  }

  /** Asks the other members. For one that is too busy to answer, its last report counts. */
  async isAnotherBackingUp(): Promise<boolean> {
    await this.#ask();
    const freshMs = this.#options.env.now() - FRESH_MS;
    return [...this.#reports.values()].some(
      ({ atMs, metrics }) => atMs >= freshMs && metrics?.max('kvorum_backup_running') === 1,
    );
  }

  /** Registers `kvorum_finding`. A member reports its own problems, and those of the cluster. */
  register(): void {
    const { name, registry } = this.#options;
    const gauge: Gauge = new Gauge({
      name: 'kvorum_finding',
      help:
        'Problem of this member or its cluster: 1 for a warning, 2 for a failure. `alert`: the rule that fires if ' +
        'it lasts; `subject`: what it concerns, if an alert can have several.',
      labelNames: ['alert', 'subject'],
      registers: [registry],
      collect: async () => {
        // A scrape waits for no peer.
        void this.#ask();
        const judgements = await this.#judge();
        gauge.reset();
        for (const { alert, level, node = name, subjects = [''] } of judgements) {
          if (alert === undefined || node !== name) continue;
          for (const subject of subjects) gauge.set({ alert, subject }, level === 'fail' ? 2 : 1);
        }
      },
    });
  }

  async #judge(): Promise<readonly Judgement[]> {
    const { env, id: ownId, members, registry } = this.#options;
    const own = { metrics: new Metrics<Vital>(await readVitals(registry)), clockOffset: 0, atMs: env.now() };
    const cluster = this.#options.cluster();
    const gone = new Set(cluster.members.flatMap(({ name, isGone }) => (isGone === true ? [name] : [])));
    const others = members().flatMap(({ id, name }) => {
      const report = id === ownId || gone.has(name) ? undefined : this.#reports.get(id);
      return report === undefined || env.now() - report.atMs > FRESH_MS ? [] : [{ ...report, name }];
    });
    const self = { ...own, name: this.#options.name, unreached: unreachedOf(cluster) };
    const nodes = [self, ...others].toSorted((a, b) => (a.name < b.name ? -1 : 1));
    // The check `voters` names the voters that are down.
    const silent = membersOf(cluster).filter(
      ({ name, role, health }) =>
        nodes.every((node) => node.name !== name) && (role !== 'voter' || health !== 'unreachable'),
    );
    const help = 'a member that is slow sends no report: run `kvorum doctor`';
    return [
      ...judge({
        cluster,
        nodes,
        nowMs: env.wallTime(),
        manual: (section, page) => `see "${section}" in docs/${page}`,
      }),
      ...judgementsOf('answers', silent.length === 0 ? null : [warn(`${names(silent)}: not checked`, help)]),
    ];
  }

  /** Resolves when all linked members have reported, or after `WAIT_MS`. */
  #ask(): Promise<void> {
    if (this.#isStopped) return Promise.resolve();
    if (this.#round?.question.isOpen !== true) {
      const { env, messenger } = this.#options;
      const sentMs = env.now();
      this.#round = { sentMs, question: messenger.askMembers(encodeVitals({ type: 'ask', sentMs }), WAIT_MS) };
    }
    return this.#round.question.ended;
  }

  #linked(): NodeId[] {
    const { messenger } = this.#options;
    return this.#isStopped ? [] : messenger.others().filter((id) => messenger.isLinked(id));
  }

  async #report(to: readonly NodeId[], sentMs: number | null): Promise<void> {
    const { cluster, env, registry } = this.#options;
    const text = await readVitals(registry);
    this.#send(to, { type: 'report', sentMs, wallMs: env.wallTime(), text, unreached: unreachedOf(cluster()) });
  }

  #send(to: readonly NodeId[], message: VitalsMessage): void {
    const parts = encodeVitals(message);
    // A member may have left, or this node may have stopped, while the vitals were read.
    const linked = this.#linked();
    for (const id of to) if (linked.includes(id)) this.#options.messenger.send(id, parts);
  }

  /** Throws for a malformed frame. */
  frame(from: NodeId, bytes: Uint8Array): void {
    const message = decodeVitals(bytes);
    if (!this.#linked().includes(from)) return;
    if (message.type === 'report') this.#take(from, message);
    else {
      const { logger, name: node } = this.#options;
      this.#report([from], message.sentMs).catch((err: unknown) => {
        logger.warn({ node, err }, 'reading the vitals failed');
      });
    }
  }

  #take(from: NodeId, { sentMs, wallMs, text, unreached }: Extract<VitalsMessage, { type: 'report' }>): void {
    const { env, lastBackup } = this.#options;
    const metrics = new Metrics<Vital>(text);
    const atMs = env.now();
    const tripMs = sentMs === null ? Infinity : atMs - sentMs;
    const clockOffset = tripMs > MAX_ROUND_TRIP_MS ? null : (wallMs - env.wallTime() + tripMs / 2) / 1000;
    this.#reports.set(from, { metrics, clockOffset, unreached, atMs });
    lastBackup.learn((metrics.max('kvorum_last_backup_seconds') ?? 0) * 1000, wallMs);
    if (sentMs === this.#round?.sentMs) this.#round.question.answered(from);
  }

  peerDown(id: NodeId): void {
    this.#reports.delete(id);
    this.#round?.question.answered(id);
  }

  /** Ends the wait of readers. */
  stop(): void {
    this.#isStopped = true;
    this.#round?.question.end();
  }
}
