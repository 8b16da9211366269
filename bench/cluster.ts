/** Cluster of servers under test. Kvorum and etcd are measured by the same methods. */
import { join } from 'node:path';
import type { ProcessCluster } from '../src/lab/processes/process-cluster.ts';
import { diskMiB, residentMiB, totalCpuSeconds, writesOf, type Writes } from './machine.ts';
import { loopback, membersAt, type Member } from './members.ts';
import type { LoadResult } from './result.ts';
import { until } from './process-sandbox.ts';
import type { Shape, ShapeResult } from './shape-table.ts';

export const NODES = 3;
const START_TIMEOUT_MS = 60_000;
const ASK_TIMEOUT_MS = 1000;

/** Way to use Kvorum: HTTP, `kvorum://`, etcd's API, or a node in the process of the user. */
export type Via = 'http' | 'stream' | 'etcd' | 'embedded';

export interface Messages {
  readonly frames: number;
  readonly syncs: number;
}

export interface LoadRequest {
  readonly op: 'put' | 'get';
  readonly clients: number;
  readonly seconds: number;
  readonly warmupSeconds: number;
  readonly stale: boolean;
  readonly rate: number | null;
  /** Called after the warm-up. */
  readonly measuring: () => void;
}

export interface LockRequest {
  /** `own`: each worker has its own lock. `same`: all workers share one. */
  readonly mode: 'own' | 'same';
  readonly workers: number;
  readonly seconds: number;
  readonly warmupSeconds: number;
  readonly measuring: () => void;
}

export abstract class Cluster {
  abstract readonly kind: 'kvorum' | 'etcd';
  protected readonly processes: ProcessCluster;
  protected readonly members: readonly Member[];

  protected constructor(processes: ProcessCluster, members: readonly Member[]) {
    this.processes = processes;
    this.members = members;
  }

  /** Returns the members of a new cluster, with free ports. */
  protected static async membersFor({ directory, ports }: ProcessCluster, size = NODES): Promise<Member[]> {
    return membersAt(directory, loopback(await ports.take(2 * size)));
  }

  /** Adds a process for each member. `commandOf` returns its whole command line. */
  protected addMembers(commandOf: (member: Member, node: number) => readonly string[]): void {
    for (const [node, member] of this.members.entries()) {
      const program = { command: commandOf(member, node), isReady: () => this.read(node, null), hasOwnGroup: true };
      this.processes.add({ ...member, args: [], program });
    }
  }

  /** Starts one more server, as a learner. Returns its HOST:PORT for clients. */
  async startLearner(): Promise<string> {
    const [member] = await Cluster.membersFor(this.processes, 1);
    const learner = { ...member!, name: 'learner', dataDir: join(this.processes.directory, 'learner') };
    const program = { command: await this.admit(learner), isReady: () => Promise.resolve(true), hasOwnGroup: true };
    this.processes.add({ ...learner, args: [], program }).start();
    return learner.http;
  }

  /** Prepares the cluster for a learner, and returns its whole command line. */
  protected abstract admit(learner: Member): Promise<readonly string[]>;
  /**
   * Sends a linearizable read to a node. True if it answers, and returns the value of a given key.
   */
  abstract read(node: number, key: string | null): Promise<boolean>;
  /** Returns the leader, null if no node knows one. */
  abstract leader(): Promise<number | null>;
  /**
   * Writes keys 0 … count-1 with 256 bytes each, as fast as possible. `which` selects the names of
   * the keys.
   */
  abstract fill(which: 'load' | 'bulk', count: number): Promise<{ seconds: number }>;
  abstract load(request: LoadRequest): Promise<LoadResult>;
  /** Sends the work of a shape once. */
  abstract runShape(shape: Shape): Promise<ShapeResult>;
  /** Runs workers that lock and unlock. */
  abstract lock(request: LockRequest): Promise<LoadResult>;
  /**
   * Kills the leader with SIGKILL. Returns the milliseconds until a survivor acknowledges a write.
   */
  abstract failover(): Promise<{ killed: number; ms: number }>;

  /** Returns the key that `fill('bulk')` has written for a number. */
  bulkKey(number: number): string {
    return `key${String(number).padStart(8, '0')}`;
  }

  async start(): Promise<void> {
    await this.processes.startAll();
  }

  startNode(node: number): void {
    this.processes.nodes[node]?.start();
  }

  /**
   * Waits until every node answers a linearizable read. Returns the milliseconds until the first
   * and the last answer.
   */
  async healthy(key: string | null = null): Promise<{ firstMs: number; allMs: number }> {
    const began = performance.now();
    let firstMs = Number.POSITIVE_INFINITY;
    await Promise.all(
      this.processes.nodes.map(async (server, node) => {
        await until(`${this.kind} node ${node + 1} healthy`, START_TIMEOUT_MS, async () => {
          if (!server.alive) throw new Error(`${this.kind} node ${node + 1} ended: ${server.logTail()}`);
          return (await this.read(node, key)) ? true : null;
        });
        firstMs = Math.min(firstMs, performance.now() - began);
      }),
    );
    return { firstMs, allMs: performance.now() - began };
  }

  /** Returns HOST:PORT of each server, for clients. */
  clientAddresses(): string[] {
    return this.members.map(({ http }) => http);
  }

  pids(): number[] {
    return this.processes.nodes.map(({ pid }) => pid);
  }

  async killAll(): Promise<void> {
    await this.processes.killAll();
  }

  async killNode(node: number): Promise<void> {
    await this.processes.nodes[node]?.kill();
  }

  /** Ends the servers and removes their data. */
  async remove(): Promise<void> {
    await this.processes.destroy();
  }

  cpuSeconds(): number | null {
    return totalCpuSeconds(this.pids());
  }

  /** Returns the write calls of all nodes, and their bytes. */
  writes(): Writes | null {
    return this.pids().reduce<Writes | null>(
      (sum, pid) => {
        const writes = writesOf(pid);
        return sum === null || writes === null
          ? null
          : { calls: sum.calls + writes.calls, bytes: sum.bytes + writes.bytes };
      },
      { calls: 0, bytes: 0 },
    );
  }

  /**
   * Returns the frames between the nodes and the synced writes of their logs so far; null if the
   * system does not count them.
   */
  messages(): Promise<Messages | null> {
    return Promise.resolve(null);
  }

  /** Returns the number of committed log entries; null if the system is not asked for it. */
  entries(): Promise<number | null> {
    return Promise.resolve(null);
  }

  /** Returns the memory of each node. */
  residentMiB(which: 'VmRSS' | 'VmHWM' | 'RssAnon'): (number | null)[] {
    return this.pids().map((pid) => residentMiB(pid, which));
  }

  /** Returns the disk space of each node. */
  diskMiB(): number[] {
    return this.members.map(({ dataDir }) => diskMiB(dataDir));
  }
}

/**
 * Returns the JSON of an answer with status 200, else null. A starting server may answer anything.
 */
export async function askJson(url: string, body?: object): Promise<unknown> {
  try {
    const response = await fetch(url, {
      signal: AbortSignal.timeout(ASK_TIMEOUT_MS),
      ...(body === undefined ? {} : { method: 'POST', body: JSON.stringify(body) }),
    });
    const text = await response.text();
    return response.status === 200 ? JSON.parse(text) : null;
  } catch {
    return null;
  }
}

/** Returns the body of an answer with status 200 or 404, else null. */
export async function askBytes(url: string): Promise<Buffer | null> {
  try {
    const response = await fetch(url, { signal: AbortSignal.timeout(ASK_TIMEOUT_MS) });
    const bytes = Buffer.from(await response.arrayBuffer());
    return response.status === 200 || response.status === 404 ? bytes : null;
  } catch {
    return null;
  }
}
