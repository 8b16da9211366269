/**
 * SimNode is one node of a simulated cluster: the whole node that ships, with a process, a disk and
 * a network address that tests can make fail.
 */
import { KvorumError } from '../errors.ts';
import type { Agent } from '../node/agent/agent.ts';
import type { Node } from '../node/node.ts';
import { openNode } from '../node/create-node.ts';
import type { NodePlatform } from '../node/joined-node.ts';
import type { KvorumNode, NodeOptions } from '../api/kvorum-node.ts';
import {
  MemoryDisk,
  openMemoryStore,
  type CrashOptions,
  type MemoryDiskOptions,
} from '../storage/memory/memory-store.ts';
import { createRaft } from '../raft/raft.ts';
import type { MemoryNetwork } from '../transport/memory-transport.ts';
import type { Random } from './random.ts';
import { seededKey } from './seeded-key.ts';
import type { VirtualProcess, VirtualTime } from './virtual-time.ts';

export interface SimNodeSpec {
  readonly name: string;
  /** Default 0. */
  readonly cell?: number | undefined;
  readonly time: VirtualTime;
  readonly network: MemoryNetwork;
  readonly random: Random;
  readonly options: NodeOptions;
  /** Speed of its clock. Default 1. */
  readonly clockRate?: number | undefined;
  /** Returns the duration of its next disk write in milliseconds. */
  readonly writeMs: () => number;
  /** Observes the platform, or replaces a part of it. Default: the platform is unchanged. */
  readonly platform?: ((node: SimNode, platform: NodePlatform) => NodePlatform) | undefined;
  /** Called when its process has ended for any reason. */
  readonly ended?: ((node: SimNode) => void) | undefined;
}

/** Time after which a lost message is sent again. It doubles each time, as in TCP. */
const RESEND_MS = 200;

/** State of a simulated node. */
export type SimNodeState =
  /** It has no process. */
  | 'down'
  /** Its process runs and waits for the cluster. */
  | 'starting'
  /** It has joined its cluster. */
  | 'running'
  /** It stopped itself, or could not start; `failure` has the reason. */
  | 'failed';

/** A node of a simulated cluster, from `cluster.node`. It can crash and start again. */
export class SimNode {
  readonly name: string;
  readonly address: string;
  /** Index of its cell; 0 in a cluster without cells. */
  readonly cell: number;
  /** Its disk, which is replaced after a crash. */
  disk: MemoryDisk;
  state: SimNodeState = 'down';
  /** Why it stopped itself or could not start, since its last start. */
  failure: Error | null = null;
  /** Number of starts. */
  starts = 0;
  /** Options for its next start. */
  options: NodeOptions;
  /**
   * Returns the milliseconds that the next message between this node and a client takes. Default 0.
   * `Infinity` loses the message, which is sent again later. While all are lost, clients get
   * neither an answer nor an error, as from a host that has vanished.
   */
  clientDelayMs: () => number = () => 0;
  readonly #spec: SimNodeSpec;
  #process: VirtualProcess | null = null;
  #node: Node | Agent | null = null;
  /** Set while the process closes. It resolves if the process ends in another way. */
  #closing: PromiseWithResolvers<void> | null = null;
  #wallJumpMs = 0;
  /** Reject functions of open calls, which a crash ends. */
  readonly #calls = new Set<(error: Error) => void>();

  constructor(spec: SimNodeSpec) {
    this.#spec = spec;
    this.name = spec.name;
    this.cell = spec.cell ?? 0;
    this.options = spec.options;
    this.address = `${spec.name}:1`;
    this.disk = this.#newDisk();
  }

  get paused(): boolean {
    return this.#process?.paused ?? false;
  }

  /** True while it has a process, even a paused one. */
  get alive(): boolean {
    return this.state === 'starting' || this.state === 'running';
  }

  /**
   * The node in the process. Throws if there is no process. Unlike a client, it returns values that
   * are views of its own memory: do not write to them.
   */
  get node(): KvorumNode {
    if (this.#node === null || !this.alive) throw new KvorumError('ERR_CLOSED', `${this.name} is not running`);
    return this.#node;
  }

  /**
   * Starts its process on its disk. Resolves when the node has joined its cluster, has failed, or
   * has crashed meanwhile; see `state`.
   */
  async start(): Promise<void> {
    if (this.alive) throw new Error(`${this.name} is already running`);
    const process = this.#spec.time.process(
      () => this.#spec.random.float(),
      this.#spec.clockRate === undefined ? {} : { rate: this.#spec.clockRate },
    );
    process.jump(this.#wallJumpMs);
    this.#process = process;
    this.state = 'starting';
    this.failure = null;
    this.starts++;
    const failed = (error: unknown): void => {
      if (this.#process === process) this.#failed(error instanceof Error ? error : new Error(String(error)));
    };
    try {
      const node = await openNode(this.options, this.#platform(process));
      if (process.stopped) return;
      this.#node = node;
      void node.failed.then((error) => {
        // As `kvorum start` does, a process that closes goes on with that.
        if (this.#process === process && this.#closing !== null) this.failure = error;
        else failed(error);
      });
      // A node with `voters` may fail while it waits, and its timers end with its process.
      await (this.options.voters === undefined ? node.join() : Promise.race([node.join(), node.failed]));
      if (!process.stopped && this.state === 'starting') this.state = 'running';
    } catch (error) {
      failed(error);
    }
  }

  /**
   * Kills the process at once, in the middle of any work. `options` determine the data that the
   * disk keeps.
   */
  crash(options: CrashOptions = {}): void {
    if (!this.alive) return;
    this.#end('down', options);
    this.#endCalls(new KvorumError('ERR_CLOSED', `${this.name} crashed`, { outcome: 'unknown' }));
  }

  /**
   * Transfers leadership and stops, as on SIGTERM. Resolves when the process has ended, also by a
   * crash meanwhile.
   */
  async close(): Promise<void> {
    const process = this.#process;
    if (process === null) return;
    this.#closing ??= Promise.withResolvers();
    try {
      await Promise.race([this.#node?.close(), this.#closing.promise]);
    } catch (error) {
      if (this.#process === process) this.#failed(error instanceof Error ? error : new Error(String(error)));
      throw error;
    }
    if (this.#process !== process) return;
    if (this.failure !== null) return this.#failed(this.failure);
    process.stop();
    this.#process = null;
    this.#node = null;
    this.#closing = null;
    this.state = 'down';
    this.#spec.ended?.(this);
    this.#endCalls(new KvorumError('ERR_CLOSED', `${this.name} was closed`, { outcome: 'unknown' }));
  }

  /** Pauses its process: everything that happens to it waits until `resume`. */
  pause(): void {
    this.#process?.pause();
  }

  /** Continues its process after `pause`. */
  resume(): void {
    this.#process?.resume();
  }

  /** Sets its wall clock forward, or back with a negative number, now and for all later starts. */
  jumpClock(ms: number): void {
    this.#wallJumpMs += ms;
    this.#process?.jump(ms);
  }

  /** Empties its data directory. Only while there is no process. */
  wipe(): void {
    if (this.alive) throw new Error(`${this.name} is running`);
    this.disk = this.#newDisk();
  }

  /**
   * Replaces its data directory with a copy of another node's, which may be running. Only while
   * this node has no process.
   */
  copyFrom(other: Pick<SimNode, 'disk'>): void {
    if (this.alive) throw new Error(`${this.name} is running`);
    this.disk = other.disk.copy(this.#diskOptions());
  }

  /**
   * Runs a client's call on this node, as over a connection. A paused node handles it when it
   * resumes. If the node crashes, the call rejects with ERR_CLOSED, outcome unknown.
   */
  call<T>(action: (node: KvorumNode) => Promise<T>): Promise<T> {
    return new Promise<T>((resolve, reject) => {
      const answer = (value: T): void => this.#transmit(() => resolve(value));
      const refuse = (error: Error): void => this.#transmit(() => reject(error));
      this.#transmit(() => this.#serve(action, answer, refuse));
    });
  }

  #serve<T>(
    action: (node: KvorumNode) => Promise<T>,
    answer: (value: T) => void,
    refuse: (error: Error) => void,
  ): void {
    const process = this.#process;
    if (process === null || !this.alive) return refuse(new KvorumError('ERR_CLOSED', `${this.name} is not running`));
    const end = (): void => void this.#calls.delete(refuse);
    this.#calls.add(refuse);
    const begin = (): void => {
      if (this.#node === null) {
        end();
        return refuse(new KvorumError('ERR_NO_LEADER', `${this.name} is starting`));
      }
      try {
        action(this.#node).finally(end).then(answer, refuse);
      } catch (error) {
        end();
        refuse(error as Error);
      }
    };
    // The call has its own connection, so it may be read before data that peers sent earlier.
    process.enter(begin, { apart: true });
  }

  /** Delivers a message between this node and a client. */
  #transmit(deliver: () => void, resendMs = RESEND_MS): void {
    const delayMs = this.clientDelayMs();
    if (delayMs === 0) deliver();
    else if (delayMs < Infinity) this.#spec.time.schedule(delayMs, deliver);
    else this.#spec.time.schedule(resendMs, () => this.#transmit(deliver, 2 * resendMs));
  }

  #platform(process: VirtualProcess): NodePlatform {
    const { network, random } = this.#spec;
    const platform: NodePlatform = {
      env: process,
      pid: this.starts,
      openStore: ({ outlivesState }) => openMemoryStore({ disk: this.disk, outlivesState }),
      replaceStore: async (former, _, build) => {
        const store = await openMemoryStore({ disk: this.#newDisk() });
        await build(store);
        await store.close();
        await former.close();
        if (!process.stopped) this.disk = store.disk;
      },
      createTransport: async ({ listen, credential, wallTime, handlers }) =>
        network.createTransport({ address: listen, credential, wallTime, handlers, process }),
      createKey: () => Promise.resolve(seededKey(random.bytes(32))),
      createCore: createRaft,
    };
    return this.#spec.platform?.(this, platform) ?? platform;
  }

  /**
   * Handles a node that stopped itself: its process ends, but its machine keeps running and loses
   * no data.
   */
  #failed(error: Error): void {
    this.failure = error;
    this.#end('failed', { keepUnsynced: Infinity });
    this.#endCalls(new KvorumError('ERR_CLOSED', `${this.name} stopped: ${error.message}`, { outcome: 'unknown' }));
  }

  #end(state: 'down' | 'failed', options: CrashOptions): void {
    this.#process?.stop();
    this.#process = null;
    this.#node = null;
    this.#closing?.resolve();
    this.#closing = null;
    this.state = state;
    this.#spec.network.crash(this.address);
    this.disk = this.disk.crash(options);
    this.#spec.ended?.(this);
  }

  #endCalls(error: Error): void {
    for (const reject of Array.from(this.#calls)) reject(error);
    this.#calls.clear();
  }

  #newDisk(): MemoryDisk {
    return new MemoryDisk(this.#diskOptions());
  }

  #diskOptions(): MemoryDiskOptions {
    const { time, writeMs } = this.#spec;
    return {
      // Every third node has data format 2, whose log is in LevelDB.
      hasLogFiles: this.name.charCodeAt(this.name.length - 1) % 3 !== 0,
      schedule: (task) => void this.#process?.schedule(writeMs(), task),
      now: () => time.now,
    };
  }
}
