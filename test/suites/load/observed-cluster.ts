/** ObservedCluster is three members of the built program, with pause probes and an observer. */
import type { ChildProcess } from 'node:child_process';
import { readFileSync } from 'node:fs';
import path from 'node:path';
import { pathToFileURL } from 'node:url';

import { Cluster, type NodeProcess } from '../../support/processes/node-cluster.ts';
import { until } from '../../../src/lab/until.ts';
import { startBoundChild } from '../../support/processes/bound-child.ts';
import { builtProgram } from './built-program.ts';
import type { Memory, Observation, ObserverOrder, ObserverSpec } from './observer.ts';
import { STOPPED_MEMBER, type MemberIndex } from './steps.ts';

/** Ends a wait without an end. It says nothing about speed. */
export const PATIENCE_MS = 120_000;
export const LOCK_TTL_MS = 5000;
const KILL_BYTES = 3 * 2 ** 30;

export interface ClusterSpec {
  readonly budgetBytes: number;
  /** Further arguments of each member. */
  readonly args?: readonly string[];
}

export interface Pause {
  readonly fromMs: number;
  readonly wallMs: number;
  /** CPU time of the main thread, which other work on the machine does not lengthen. */
  readonly cpuMs: number;
}

export interface Problem {
  readonly text: string;
  readonly atMs: number;
}

export class ObservedCluster {
  /** The leader is the first member. */
  readonly members: readonly [NodeProcess, NodeProcess, NodeProcess];
  /** Ends of members, changes of leader or term, and lost locks. */
  readonly problems: Problem[] = [];
  readonly peaks = new Map<string, Memory>();
  /** Longest time without a confirmed renewal, for each lock. */
  readonly renewalGapsMs = new Map<string, number>();
  readonly #cluster: Cluster;
  readonly #observer: ChildProcess;
  readonly #ready = Promise.withResolvers<void>();
  /** Resolves when a process has ended by itself, so that the run cannot continue. */
  readonly #broken = Promise.withResolvers<void>();
  /** Times in which the follower loaded its data. Its event loop serves nobody then. */
  readonly #starts: { readonly fromMs: number; toMs: number }[] = [];
  #stopping: NodeProcess | null = null;
  #stoppedAtIndex = 0;
  #isFinished = false;
  #isOver = false;

  private constructor(cluster: Cluster, leader: NodeProcess, term: number, budgetBytes: number) {
    this.#cluster = cluster;
    const [first, second] = cluster.nodes.filter((node) => node !== leader);
    this.members = [leader, first!, second!];
    const members = this.members.map(({ name, url }) => ({ name, url }));
    const killBytes = Math.max(KILL_BYTES, 1.5 * budgetBytes);
    const spec: ObserverSpec = { members, term, lockTtlMs: LOCK_TTL_MS, killBytes };
    this.#observer = startBoundChild(path.join(import.meta.dirname, 'observer.ts'), [JSON.stringify(spec)])
      .on('message', (observation: Observation) => this.#note(observation))
      .on('error', (error) => this.#break(`the observer failed: ${error.message}`))
      .on('exit', (code, signal) => this.#break(`the observer ended (${code ?? signal})`));
    for (const member of this.members) this.#observe(member);
  }

  static async start({ budgetBytes, args = [] }: ClusterSpec): Promise<ObservedCluster> {
    if (process.platform !== 'linux') throw new RangeError('the load reads /proc, so it needs Linux');
    const entry = builtProgram();
    const cluster = await Cluster.create({ args: ['--memory-budget', String(budgetBytes), ...args] });
    for (const node of cluster.nodes) {
      node.entry = entry;
      node.env['NODE_OPTIONS'] = `--import ${pathToFileURL(path.join(import.meta.dirname, 'pause-probe.mjs')).href}`;
      node.env['PAUSE_PROBE_FILE'] = `${node.dataDir}.pauses`;
      // The container and the units of ops/ set this too.
      node.env['MALLOC_ARENA_MAX'] = '2';
    }
    await cluster.startAll();
    const leader = await cluster.leader();
    return new ObservedCluster(cluster, leader, (await leader.api.cluster()).term, budgetBytes);
  }

  /** Runs the work while the locks are held. A failure of the work becomes one of the problems. */
  async during(work: () => Promise<void>): Promise<void> {
    const whole = async (): Promise<void> => {
      await this.#ready.promise;
      await work();
      this.#order({ type: 'finish' });
      await until(() => this.#isFinished, { what: 'the last renewals and answers on the term' });
    };
    await Promise.race([whole().catch((error: Error) => this.#break(error.message.trim())), this.#broken.promise]);
    this.#isOver = true;
  }

  /** Resolves when the members have applied all that was committed before. */
  async settled(members: readonly MemberIndex[] = [0, 1, 2]): Promise<void> {
    for (const { api, name } of members.map((at) => this.members[at])) {
      await until(async () => this.#isOver || (await api.get('settled')).status === 404, {
        what: `a linearizable read at ${name}`,
        timeoutMs: PATIENCE_MS,
      });
      if (this.#isOver) throw new Error('the run is over');
    }
  }

  async stopFollower(): Promise<void> {
    const follower = this.members[STOPPED_MEMBER];
    this.#stoppedAtIndex = await follower.api.metric('kvorum_raft_last_index');
    this.#stopping = follower;
    await follower.stop();
    const { code, signal } = await follower.exited;
    if (code !== 0) this.#complain(`${follower.name} did not stop cleanly (${code ?? signal})`);
    this.#stopping = null;
  }

  /** Resolves when the follower has caught up, with the source that the leader had for it. */
  async restartFollower(wanted: 'log' | 'snapshot'): Promise<'log' | 'snapshot'> {
    const follower = this.members[STOPPED_MEMBER];
    const isDropped = async (): Promise<boolean> =>
      (await this.members[0].api.metric('kvorum_raft_first_index')) > this.#stoppedAtIndex + 1;
    // A leader drops entries only after their effects are on disk.
    if (wanted === 'snapshot') await until(isDropped, { what: "the compaction of the leader's log", pollMs: 200 });
    const source = (await isDropped()) ? 'snapshot' : 'log';
    if (this.#isOver) throw new Error('the run is over');
    const start = { fromMs: Date.now(), toMs: Infinity };
    this.#starts.push(start);
    follower.start();
    this.#observe(follower);
    await until(async () => await follower.api.call('GET', '/livez'), { what: `the start of ${follower.name}` });
    start.toMs = Date.now();
    await follower.ready(PATIENCE_MS);
    await this.settled([STOPPED_MEMBER]);
    return source;
  }

  /** Pauses of a member that overlap the time. */
  pauses(member: NodeProcess, fromMs: number, toMs = Infinity): Pause[] {
    const starts = member === this.members[STOPPED_MEMBER] ? this.#starts : [];
    const lines = readFileSync(`${member.dataDir}.pauses`, 'utf8').split('\n').slice(0, -1);
    return lines
      .map((line) => JSON.parse(line) as Pause)
      .filter((pause) => pause.fromMs + pause.wallMs > fromMs && pause.fromMs < toMs)
      .filter((pause) => !starts.some((start) => pause.fromMs >= start.fromMs && pause.fromMs < start.toMs));
  }

  logTails(): string {
    return this.members.map((member) => member.logTail(8)).join('\n');
  }

  async destroy(): Promise<void> {
    this.#isOver = true;
    this.#observer.kill('SIGKILL');
    await this.#cluster.destroy();
  }

  #observe(member: NodeProcess): void {
    const { name } = member;
    this.#order({ type: 'process', name, pid: member.pid });
    void member.exited.then(({ code, signal }) => {
      this.#order({ type: 'process', name, pid: null });
      if (this.#stopping !== member) this.#break(`${name} ended (${code ?? signal})`);
    });
  }

  #order(order: ObserverOrder): void {
    if (!this.#isOver) this.#observer.send(order);
  }

  #note(observation: Observation): void {
    if (this.#isOver) return;
    if (observation.type === 'memory') this.peaks.set(observation.name, observation);
    else if (observation.type === 'renewal') this.renewalGapsMs.set(observation.lock, observation.gapMs);
    else if (observation.type === 'problem') this.problems.push(observation);
    else if (observation.type === 'ready') this.#ready.resolve();
    else this.#isFinished = true;
  }

  #complain(text: string): void {
    if (!this.#isOver) this.problems.push({ text, atMs: Date.now() });
  }

  #break(text: string): void {
    this.#complain(text);
    this.#broken.resolve();
  }
}

export function longest(pauses: readonly Pause[], measure: 'wallMs' | 'cpuMs'): Pause {
  return pauses.reduce((a, b) => (b[measure] > a[measure] ? b : a), { fromMs: 0, wallMs: 0, cpuMs: 0 });
}
