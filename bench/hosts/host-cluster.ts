/** Three members of Kvorum or etcd with defaults, each on a host of its own, and their load. */
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import type { ProcessCluster } from '../../src/lab/processes/process-cluster.ts';
import { etcdArguments, kvorumArguments, membersAt } from '../members.ts';
import { until, type ProcessSandbox } from '../process-sandbox.ts';
import type { Program } from '../program.ts';
import type { Figures } from '../result.ts';
import type { ShapeResult } from '../shape-table.ts';
import type { Call } from './calls.ts';
import { addressOf, CALLER, MEMBERS, Network, OBSERVER } from './network.ts';
import type { Question } from './observer.ts';
import type { ServiceLoadOptions, ServiceResult } from './service-load.ts';

/** Paths of the programs of a run. */
export interface Programs {
  readonly router: string;
  readonly slowDisk: string;
  readonly kvorum: string;
  readonly etcd: string;
  /** Folder of the load programs for etcd's API. */
  readonly load: string;
}

export interface Setup {
  readonly roundTripMs: number;
  /** Time that each sync takes longer. Without it, `setDiskDelay` has no effect. */
  readonly diskMs?: number;
}

export interface Roles {
  readonly leader: number;
  readonly followers: readonly [number, number];
}

export interface SteadyLoad {
  readonly op: 'put' | 'get';
  readonly perSecond: number;
  readonly valueBytes?: number;
  /** Members that get the calls in turn. */
  readonly at: readonly number[];
}

/** Ends a load, and returns its result when the last call has ended. */
export type Finish<Result> = () => Promise<Result>;

interface Status {
  readonly header: { readonly member_id: string };
  readonly leader?: string;
  readonly raftTerm?: string;
}

const START_TIMEOUT_MS = 60_000;
const READ_TIMEOUT_MS = 180_000;
const POLL_MS = 100;
const WARM_UP_MS = 3000;
/** Time for which a starved member runs between its pauses. */
const TURN_MS = 20;

const clientAddress = (member: number): string => `${addressOf(member)}:7101`;
const peerAddress = (member: number): string => `${addressOf(member)}:7201`;

export class HostCluster {
  readonly network: Network;
  readonly #sandbox: ProcessSandbox;
  readonly #programs: Programs;
  readonly #kind: 'kvorum' | 'etcd';
  readonly #processes: ProcessCluster;
  readonly #observer: Program;

  private constructor(sandbox: ProcessSandbox, programs: Programs, kind: 'kvorum' | 'etcd', network: Network) {
    this.network = network;
    this.#sandbox = sandbox;
    this.#programs = programs;
    this.#kind = kind;
    this.#processes = sandbox.cluster(kind);
    this.#observer = sandbox.converse(
      ...network.on(OBSERVER, [process.execPath, join(import.meta.dirname, 'observer.ts')]),
    );
  }

  /** Runs `measure` on new hosts. Afterwards it ends all processes of the sandbox. */
  static async use<T>(
    sandbox: ProcessSandbox,
    programs: Programs,
    kind: 'kvorum' | 'etcd',
    measure: (cluster: HostCluster) => Promise<T>,
  ): Promise<T> {
    let cluster: HostCluster | null = null;
    try {
      cluster = new HostCluster(sandbox, programs, kind, await Network.create(sandbox, programs.router));
      const result = await measure(cluster);
      cluster.#checkAlive();
      return result;
    } finally {
      await sandbox.killPrograms();
      if (cluster !== null) await cluster.#processes.destroy();
    }
  }

  /** Starts the members, and warms them up. */
  async start({ roundTripMs, diskMs }: Setup): Promise<Roles> {
    this.network.setLinksBetweenMembers({ roundTripMs });
    for (const member of MEMBERS) this.setDiskDelay(member, diskMs ?? 0);
    this.#addMembers(diskMs !== undefined);
    await this.#processes.startAll();
    await this.runLoad({ op: 'put', perSecond: 200, at: MEMBERS }, WARM_UP_MS);
    return await this.roles();
  }

  #addMembers(hasSlowDisks: boolean): void {
    const { directory, secret } = this.#processes;
    const all = membersAt(directory, [...MEMBERS.map(clientAddress), ...MEMBERS.map(peerAddress)]);
    for (const [at, member] of all.entries()) {
      const disk = hasSlowDisks ? [this.#programs.slowDisk, this.#diskFile(at)] : [];
      const server =
        this.#kind === 'etcd'
          ? [this.#programs.etcd, ...etcdArguments(member, all)]
          : [process.execPath, this.#programs.kvorum, 'start', ...kvorumArguments(member, all)];
      const command = this.network.on(at, [...disk, ...server]).flat();
      const program = { command, isReady: async () => (await this.#read(at)) !== null, hasOwnGroup: true };
      this.#processes.add({ ...member, args: [], env: { KVORUM_SECRET: secret, KVORUM_HTTP_OPEN: 'true' }, program });
    }
  }

  startMember(member: number): void {
    this.#processes.nodes[member]?.start();
  }

  async killMember(member: number): Promise<void> {
    await this.#processes.nodes[member]?.kill();
  }

  setDiskDelay(member: number, ms: number): void {
    writeFileSync(this.#diskFile(member), String(Math.round(ms)));
  }

  /** Stops a member for `pauseMs` after each turn, for as long as it lives. */
  starve(member: number, pauseMs: number): void {
    const server = this.#processes.nodes[member];
    const send = (signal: 'SIGSTOP' | 'SIGCONT'): void => {
      if (server?.alive !== true) return;
      process.kill(server.pid, signal);
      if (signal === 'SIGSTOP') setTimeout(send, pauseMs, 'SIGCONT');
      else setTimeout(send, TURN_MS, 'SIGSTOP');
    };
    send('SIGSTOP');
  }

  async roles(): Promise<Roles> {
    const leader = await until('a leader', START_TIMEOUT_MS, () => this.leaderAmong(MEMBERS), POLL_MS);
    const [follower = 0, other = 0] = MEMBERS.filter((member) => member !== leader);
    return { leader, followers: [follower, other] };
  }

  /** Returns the first of these members that says that it leads. */
  async leaderAmong(members: readonly number[]): Promise<number | null> {
    const all = await this.#ask<Status>(members, 'maintenance/status', {});
    return members[all.findIndex((status) => status !== null && status.leader === status.header.member_id)] ?? null;
  }

  /** Returns the highest term of all members. */
  async term(): Promise<number> {
    const highest = async (): Promise<number | null> => {
      const all = await this.#ask<Status>(MEMBERS, 'maintenance/status', {});
      return Math.max(...all.map((status) => Number(status?.raftTerm ?? 0))) || null;
    };
    return await until('the term', START_TIMEOUT_MS, highest, POLL_MS);
  }

  /** Returns the milliseconds until a member answers a linearizable read. */
  async untilReads(member: number): Promise<number> {
    const began = performance.now();
    await until(`a read at n${member + 1}`, READ_TIMEOUT_MS, () => this.#read(member), POLL_MS);
    return performance.now() - began;
  }

  /** Starts calls of etcd's Go client. */
  async startLoad({ op, perSecond, valueBytes = 256, at }: SteadyLoad): Promise<Finish<Call[]>> {
    const endpoints = at.map(clientAddress).join(',');
    return await this.#startCaller([
      join(this.#programs.load, 'steady'),
      op,
      `${perSecond}`,
      `${valueBytes}`,
      endpoints,
    ]);
  }

  async runLoad(load: SteadyLoad, durationMs: number): Promise<Call[]> {
    const finish = await this.startLoad(load);
    await sleep(durationMs);
    return await finish();
  }

  /** Makes calls one by one at the first member, and returns their medians. */
  async callOneByOne(members: readonly [number, number], samples: number): Promise<Figures> {
    const words = [join(this.#programs.load, 'lone'), ...members.map(clientAddress), `${samples}`];
    const figures = JSON.parse(await this.#sandbox.run(...this.network.on(CALLER, words))) as Figures;
    // etcd has no `transact`, so its figure is that of the same order by its own client.
    if (this.#kind === 'etcd') return { ...figures, transactMs: figures['orderMs']! };
    const program = join(import.meta.dirname, 'lone-order.ts');
    const order = [process.execPath, program, `http://${clientAddress(members[0])}`, `${samples}`];
    return { ...figures, transactMs: Number(await this.#sandbox.run(...this.network.on(CALLER, order))) };
  }

  /** Starts a service with Kvorum's own client, which knows all members. */
  async startService(via: 'http' | 'stream'): Promise<Finish<ServiceResult>> {
    const options: ServiceLoadOptions =
      via === 'http'
        ? { name: via, endpoints: MEMBERS.map((member) => `http://${clientAddress(member)}`) }
        : {
            name: via,
            endpoints: MEMBERS.map((member) => `kvorum://${peerAddress(member)}`),
            secret: this.#processes.secret,
          };
    const program = join(import.meta.dirname, 'service-load.ts');
    return await this.#startCaller([process.execPath, program, JSON.stringify(options)]);
  }

  /** Writes new keys through one member, as fast as possible. */
  async fill(member: number, keys: number, valueBytes: number): Promise<void> {
    const shape = JSON.stringify({ op: 'put', prefix: 'fill/', calls: keys, callers: 16, keys, valueBytes });
    const command = this.network.on(CALLER, [join(this.#programs.load, 'shape'), clientAddress(member), shape]);
    const { failed, firstError } = JSON.parse(await this.#sandbox.run(...command)) as ShapeResult;
    if (failed > 0) throw new Error(`${this.#kind} did not store ${failed} keys: ${firstError}`);
  }

  async #startCaller<Result>(words: readonly string[]): Promise<Finish<Result>> {
    const caller = this.#sandbox.converse(...this.network.on(CALLER, words));
    await caller.ready();
    return async () => {
      caller.endInput();
      return JSON.parse(await caller.readLine()) as Result;
    };
  }

  /** Returns null if the member does not answer a linearizable read. */
  async #read(member: number): Promise<unknown> {
    return (await this.#ask([member], 'kv/range', { key: btoa('x') }))[0];
  }

  /** Both systems serve the JSON gateway of etcd's API. */
  async #ask<Answer>(members: readonly number[], path: string, body: object): Promise<(Answer | null)[]> {
    this.#checkAlive();
    const question: Question = { urls: members.map((member) => `http://${clientAddress(member)}/v3/${path}`), body };
    this.#observer.writeLine(JSON.stringify(question));
    return JSON.parse(await this.#observer.readLine()) as (Answer | null)[];
  }

  #checkAlive(): void {
    const ended = this.#processes.nodes.find((node) => node.lastExit !== null && !node.wasAskedToEnd);
    if (ended !== undefined) throw new Error(`${ended.name} of ${this.#kind} has ended: ${ended.logTail()}`);
  }

  #diskFile(member: number): string {
    return join(this.#processes.directory, `disk-${member + 1}`);
  }
}
