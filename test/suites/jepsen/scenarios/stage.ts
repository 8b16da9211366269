/**
 * Stage of a scenario: a lab with its clients, and the checks. After the scenario the stage heals
 * all faults, waits until the cluster is healthy, reads every key, compares the replicas, and
 * checks every history.
 */
import path from 'node:path';
import { setTimeout as delay } from 'node:timers/promises';

import { check } from '../../../../src/checker/index.ts';
import { until } from '../../../../src/lab/until.ts';
import { outOf } from '../faults/equipment.ts';
import { metricOf } from '../faults/metric.ts';
import { WrongUnderFault } from '../faults/starting.ts';
import { compareReplicas, findInLogs, waitUntilWhole } from '../final-checks.ts';
import { callNode } from '../http-client.ts';
import { KvClient } from '../kv-client.ts';
import type { RunningLab } from '../lab.ts';
import { Load } from '../../../../src/lab/run/load.ts';
import { between, others } from '../../../../src/lab/faults/cut.ts';
import type { Chance, LabNode } from '../../../../src/lab/types.ts';
import { ContractError, RevisionLog } from '../revision-log.ts';
import { chooseWorkloads } from '../workloads.ts';
import { Recorder } from './recorder.ts';

const READ_TIMEOUT_MS = 60_000;
const CHECK_TIMEOUT_MS = 120_000;
const TRANSFER_DEADLINE_MS = 5000;
/** Keys that clients delete, or that end with a lease. */
const FLEETING = ['delete/', 'leases/', 'watch/', 'fleeting/'];

export interface LoadSize {
  /** Operations a second. Default 120. */
  readonly rate?: number;
  /** Number of clients of each workload. Default 6. */
  readonly clients?: number;
  /** Default register and append. */
  readonly workloads?: readonly string[];
}

export interface StageOptions {
  /** Directory for histories and other records. */
  readonly out: string;
  readonly seed: number;
  /** Length of a scenario without a fixed length; null: its default. */
  readonly seconds: number | null;
  /** Seeded defects that the scenario must find. */
  readonly defects: readonly string[];
}

export class Stage {
  readonly lab: RunningLab;
  readonly out: string;
  readonly seconds: number | null;
  readonly defects: readonly string[];
  readonly chance: Chance;
  readonly client: KvClient;
  readonly recorder: Recorder;
  /** Broken promises. */
  readonly violations: string[] = [];
  /** Events that had to happen, and did not. */
  readonly voids: string[] = [];
  readonly #revisionLog = new RevisionLog();
  readonly #seed: number;
  #load: Load | null = null;

  constructor(lab: RunningLab, { out, seed, seconds, defects }: StageOptions) {
    this.lab = lab;
    this.out = out;
    this.seconds = seconds;
    this.defects = defects;
    this.chance = lab.chance;
    this.client = new KvClient(this.#revisionLog);
    this.recorder = new Recorder(this.client, lab.signal);
    this.#seed = seed;
  }

  say(text: string): void {
    this.lab.log(text);
  }

  /** Records a violation if the condition does not hold. `what` describes the condition. */
  must(holds: boolean, what: string): void {
    this.say(`${holds ? 'held' : 'BROKEN'}: ${what}`);
    if (!holds) this.violations.push(`this did not hold: ${what}`);
  }

  /** Records a void result if the event did not happen: without it the scenario proves nothing. */
  needs(happened: boolean, what: string): void {
    if (happened) return;
    this.say(`missing: ${what}`);
    this.voids.push(`this did not happen: ${what}`);
  }

  /** Starts clients that run until the end, through all faults. Once per scenario. */
  startLoad({ rate = 120, clients = 6, workloads = ['register', 'append'] }: LoadSize = {}): void {
    this.#load = new Load({
      workloads: chooseWorkloads(this.client, workloads),
      nodes: this.lab.nodes,
      clients,
      rate,
      seed: this.#seed,
      fileOf: ({ name }) => path.join(this.out, `history-${name}.jsonl`),
      failed: (error) => this.failed(error),
    });
    this.#load.start();
  }

  /** Number of acknowledged writes, of the load and of the recorder. */
  get acknowledged(): number {
    return this.#revisionLog.acknowledgedCount;
  }

  /** Resolves after so many more acknowledged writes. */
  async acknowledgedMore(count: number, timeoutMs = 30_000): Promise<void> {
    const enough = this.acknowledged + count;
    await this.until(() => this.acknowledged >= enough, `${count} more acknowledged writes`, timeoutMs);
  }

  async until<T>(condition: () => T | Promise<T>, what: string, timeoutMs = 30_000): Promise<NonNullable<T>> {
    return await until(condition, { timeoutMs, what, pollMs: 20, explain: () => this.lab.logTails() });
  }

  /** Whether the condition became true within the time. */
  async comes(condition: () => boolean | Promise<boolean>, timeoutMs: number): Promise<boolean> {
    try {
      await until(condition, { timeoutMs, what: 'a condition', pollMs: 20 });
      return true;
    } catch {
      return false;
    }
  }

  async pause(ms: number): Promise<void> {
    await delay(ms, undefined, { signal: this.lab.signal });
  }

  async leader(): Promise<LabNode> {
    return await this.lab.agreedLeader();
  }

  /** Waits for another leader that a majority of the nodes reports. */
  async leaderOtherThan(node: LabNode, timeoutMs = 15_000): Promise<LabNode> {
    const found = async (): Promise<LabNode | null> => {
      const leader = await this.lab.leader();
      return leader === null || leader.name === node.name ? null : leader;
    };
    return await this.until(found, `another leader than ${node.name}`, timeoutMs);
  }

  /** Transfers leadership until this node leads. */
  async transferTo(node: LabNode, timeoutMs = 30_000): Promise<void> {
    const body = JSON.stringify({ to: node.name });
    const path = '/v1/cluster/transfer-leadership?timeout=3s';
    const headers = { 'content-type': 'application/json' };
    await this.until(
      async () => {
        if ((await this.lab.leader())?.name === node.name) return true;
        await callNode(node.url, { method: 'POST', path, body, headers, deadlineMs: TRANSFER_DEADLINE_MS });
        return (await this.lab.leader())?.name === node.name;
      },
      `${node.name} leads`,
      timeoutMs,
    );
  }

  followers(leader: LabNode): LabNode[] {
    return this.lab.nodes.filter((node) => node.name !== leader.name && node.alive);
  }

  /** Highest term that any node reports. */
  async term(): Promise<number> {
    const views = await this.lab.views();
    return Math.max(0, ...views.map(({ term }) => term));
  }

  /** Cuts all links between the node and the others, in both directions. */
  async isolate(node: LabNode): Promise<void> {
    await this.blockAll(between([node], others(this.lab, node)));
  }

  async blockAll(links: readonly (readonly [LabNode, LabNode])[]): Promise<void> {
    await Promise.all(links.map(async ([from, to]) => await this.lab.network.block(from, to)));
  }

  async heal(): Promise<void> {
    await this.lab.network.healAll();
  }

  /** Waits until every node serves and follows one leader. */
  async whole(): Promise<void> {
    await waitUntilWhole(this.lab);
  }

  /** Value from the node's /metrics; null if there is none. */
  async metric(node: LabNode, name: string): Promise<number | null> {
    return await metricOf(node, name);
  }

  /** Records an error that ends the scenario, according to its kind. */
  failed(error: unknown): void {
    if (error instanceof ContractError || error instanceof WrongUnderFault) this.violations.push(error.message);
    else this.voids.push(error instanceof Error ? (error.stack ?? error.message) : String(error));
  }

  /** Heals all faults, waits, reads, compares and checks. */
  async check(): Promise<void> {
    await this.heal();
    outOf(this.lab).clear();
    try {
      await this.whole();
    } catch (error) {
      this.violations.push(`the cluster did not recover: ${(error as Error).message}`);
    }
    try {
      if (this.violations.length === 0) await this.#load?.stop();
      else await this.#load?.abandon();
      if (this.violations.length === 0) {
        await this.#load?.readAll(READ_TIMEOUT_MS);
        const mayBeDeleted = (key: string): boolean => FLEETING.some((prefix) => key.startsWith(prefix));
        const replicas = await compareReplicas(this.lab, this.client, this.#revisionLog, mayBeDeleted);
        this.violations.push(...replicas.problems);
        const count = this.lab.nodes.length;
        this.say(`${replicas.entries} entries at revision ${replicas.revision}, the same on all ${count} nodes`);
      }
    } catch (error) {
      this.failed(error);
    } finally {
      await this.#load?.close();
    }
    this.violations.push(...findInLogs(this.lab));
    for (const { node, how, expected, lastWords } of this.lab.ownEnds) {
      if (!expected) this.violations.push(`${node} ended by itself: ${how}\n${lastWords}`);
    }
    this.#checkHistories();
    this.say(`${this.acknowledged} acknowledged writes`);
  }

  #checkHistories(): void {
    for (const { workload, history } of this.#load?.records() ?? []) {
      const startedAt = performance.now();
      const figures = workload.figures?.(history.operations);
      if (figures !== undefined) this.say(`${workload.name}: ${figures}`);
      const expired = (): boolean => performance.now() - startedAt > CHECK_TIMEOUT_MS;
      const { verdict, reason } = check(history.operations, { model: workload.model, budget: { expired } });
      this.say(`${workload.name}: ${history.operations.length} operations, ${verdict}`);
      this.#judged(workload.name, verdict, reason);
    }
    const own = this.recorder.check();
    if (this.recorder.operations.length > 0) {
      this.say(`of the story: ${this.recorder.operations.length} operations, ${own?.verdict ?? 'ok'}`);
    }
    if (own !== null) this.#judged('of the story', own.verdict, own.reason);
  }

  #judged(name: string, verdict: 'ok' | 'bad' | 'unknown', reason: string | null): void {
    if (verdict === 'bad') this.violations.push(`${name}: ${reason}`);
    if (verdict === 'unknown') this.voids.push(`${name}: the check came to no end: ${reason}`);
  }
}
