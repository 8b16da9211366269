/**
 * Process of a service beside a simulated cluster, with its own event loop, clock and connections.
 * Independently of all nodes it can pause, die, lose its connection and see its clock jump.
 */
import type { ClientEnvironment } from '../../../src/base/environment.ts';
import { createClient, type Client } from '../../../src/client/client.ts';
import { text } from '../../../src/client/codec.ts';
import type { Random } from '../../../src/testing/random.ts';
import type { SimCluster } from '../../../src/testing/sim-cluster.ts';
import type { VirtualProcess } from '../../../src/testing/virtual-time.ts';
import { ProcessTransport } from './process-transport.ts';

export interface ServiceProcessOptions {
  readonly name: string;
  readonly cluster: SimCluster;
  readonly random: Random;
  /** Speed of the monotonic clock. Default 1. */
  readonly clockRate?: number;
  /** Time of a message to a node, or back. Default: 0.2 to 1.2 ms. */
  readonly delayMs?: () => number;
  /**
   * TTL of the client session, which a process that dies leaves behind. Default: that of the
   * client.
   */
  readonly sessionTtlMs?: number;
}

export class ServiceProcess {
  readonly name: string;
  readonly client: Client;
  /** Node from which the last stream of the shard map was opened. */
  mapSource: string | null = null;
  readonly #time: SimCluster['time'];
  readonly #process: VirtualProcess;
  readonly #delayMs: () => number;
  #clockJumpMs = 0;
  #isCut = false;
  /** Messages that wait for the connection. */
  #held: (() => void)[] = [];
  /** Called when the process dies: its sockets close. */
  readonly #sockets = new Set<() => void>();
  /** Code that the pause has interrupted. */
  readonly #onResume: (() => void)[] = [];

  constructor(options: ServiceProcessOptions) {
    const { name, cluster, random, clockRate = 1, delayMs = () => 0.2 + random.float(), sessionTtlMs } = options;
    this.name = name;
    this.#time = cluster.time;
    this.#process = cluster.time.process(() => random.float(), { rate: clockRate });
    this.#delayMs = delayMs;
    const environment: ClientEnvironment = {
      now: () => this.now(),
      random: () => random.float(),
      after: (ms, task) => this.after(ms, task),
    };
    const transports = cluster.nodes.map((_, place) => new ProcessTransport(this, cluster, place));
    this.client = createClient(transports, text, {
      environment,
      ...(sessionTtlMs !== undefined && { sessionTtl: sessionTtlMs }),
    });
  }

  get isAlive(): boolean {
    return !this.#process.stopped;
  }

  get isPaused(): boolean {
    return this.#process.paused;
  }

  /** The monotonic clock. */
  now(): number {
    return this.#process.now() + this.#clockJumpMs;
  }

  after(ms: number, task: () => void): () => void {
    return this.#process.after(ms, task);
  }

  sleep(ms: number): Promise<void> {
    return new Promise((resolve) => void this.after(ms, resolve));
  }

  /** Runs an external event: now, or after the pause. Never in a dead process. */
  enter(action: () => void): void {
    this.#process.enter(action, { apart: true });
  }

  /** Continues after each pause with synchronous code, before any timer or message. */
  onResume(action: () => void): void {
    this.#onResume.push(action);
  }

  // Faults.

  pause(): void {
    this.#process.pause();
  }

  resume(): void {
    if (!this.isAlive || !this.isPaused) return;
    for (const action of this.#onResume) action();
    this.#process.resume();
  }

  /** The process dies at once, in the middle of any step. */
  kill(): void {
    this.#process.stop();
    for (const close of Array.from(this.#sockets)) close();
    this.#sockets.clear();
  }

  /**
   * The monotonic clock moves forward, as on a virtual machine that was migrated. Timers do not
   * notice.
   */
  jumpClock(ms: number): void {
    this.#clockJumpMs += ms;
  }

  /** Messages from and to nodes wait until `reconnect`, as those of a TCP connection do. */
  cutOff(): void {
    this.#isCut = true;
  }

  reconnect(): void {
    this.#isCut = false;
    const held = this.#held;
    this.#held = [];
    for (const go of held) this.#time.schedule(this.#delayMs(), go);
  }

  // Connections.

  /**
   * Sends a request to a node and waits for the answer. The request takes effect even if the
   * process dies meanwhile, and the answer waits until a paused process continues.
   */
  requestNode<T>(action: () => Promise<T>): Promise<T> {
    return this.#request(action, () => this.#crossToNodes());
  }

  /** As `requestNode`, but for a service that `cutOff` does not cut off, such as a database. */
  request<T>(action: () => T | Promise<T>): Promise<T> {
    return this.#request(action, () => this.#cross());
  }

  /** Returns a function that removes the socket. */
  keepSocket(close: () => void): () => void {
    this.#sockets.add(close);
    return () => void this.#sockets.delete(close);
  }

  #cross(): Promise<void> {
    return new Promise((resolve) => void this.#time.schedule(this.#delayMs(), resolve));
  }

  #crossToNodes(): Promise<void> {
    return new Promise((resolve) => {
      const arrive = (): void => {
        if (this.#isCut) this.#held.push(arrive);
        else resolve();
      };
      this.#time.schedule(this.#delayMs(), arrive);
    });
  }

  #request<T>(action: () => T | Promise<T>, cross: () => Promise<void>): Promise<T> {
    return new Promise((resolve) => {
      const carry = async (): Promise<void> => {
        await cross();
        const answer = (async () => action())();
        await Promise.allSettled([answer]);
        await cross();
        this.enter(() => resolve(answer));
      };
      void carry();
    });
  }
}
