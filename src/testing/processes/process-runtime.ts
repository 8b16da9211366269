/**
 * ProcessRuntime is one process with services, from its start to its end: its clock, and its client
 * of the cluster. Everything that it waits for arrives as an event. So it can be paused between two
 * events, and nothing of it continues after its end.
 */
import { transportRequestOf } from './transport-request.ts';
import { Cells } from '../../client/cells/cells.ts';
import { createClient, type Client } from '../../client/client.ts';
import { text } from '../../client/codec.ts';
import type { ClientTransport } from '../../client/transport/api.ts';
import type { Random } from '../random.ts';
import type { SimNode } from '../sim-node.ts';
import { SimTransport } from '../sim-transport.ts';
import type { VirtualProcess, VirtualTime } from '../virtual-time.ts';
import { ProcessClock } from './process-clock.ts';

/** `Cells.id` of simulated cells. */
export const SIM_CELLS_ID = 'simulated';

/** Part of a simulated cluster that its processes use. */
export interface ProcessSurroundings {
  readonly time: VirtualTime;
  readonly random: Random;
  readonly nodes: readonly SimNode[];
}

export interface RuntimeHooks {
  /**
   * Called before each event that reaches the process: an answer, a call, the end of a timer. May
   * pause or end the process.
   */
  readonly onArrival?: (() => void) | undefined;
  /** Called before each request leaves the process. May end the process, and so the request. */
  readonly onDeparture?: (() => void) | undefined;
  /** Called when a request to the cluster leaves, with the fields of `TransportRequest`. */
  readonly onRequest?: ((method: string, request: unknown) => void) | undefined;
  /** Changes or observes the connections to the nodes. */
  readonly connect?: ((transport: ClientTransport) => ClientTransport) | undefined;
}

interface Closable {
  close(): void;
}

export class ProcessRuntime {
  readonly clock: ProcessClock;
  /** Client of the cluster, or of its cell 0. */
  readonly client: Client;
  /** Option `cluster` for the services of the process. */
  readonly cluster: Client | Cells;
  readonly #time: VirtualTime;
  readonly #process: VirtualProcess;
  readonly #hooks: RuntimeHooks;
  /** Streams of the cluster that the process reads. */
  readonly #streams = new Set<Closable>();
  /** Messages from and to the cluster while there is no connection. Null while there is one. */
  #undelivered: (() => void)[] | null = null;
  readonly #ends = new Set<() => void>();

  constructor({ time, random, nodes }: ProcessSurroundings, hooks: RuntimeHooks = {}) {
    const own = random.fork();
    this.#time = time;
    this.#process = time.process(() => own.float());
    this.#hooks = hooks;
    this.clock = new ProcessClock(this.#process, (task) => this.#handle(task));
    const cells = [...new Set(nodes.map(({ cell }) => cell))].toSorted((one, other) => one - other);
    const clients = cells.map((index) => {
      const ofCell = nodes.filter(({ cell }) => cell === index);
      const transports = ofCell.map((node) => {
        const transport = new SimTransport(node);
        return this.#connected(hooks.connect?.(transport) ?? transport);
      });
      return createClient(transports, text, { environment: this.clock.environment });
    });
    this.client = clients[0]!;
    this.cluster = clients.length === 1 ? this.client : new Cells(SIM_CELLS_ID, clients);
  }

  get hasEnded(): boolean {
    return this.#process.stopped;
  }

  /** Runs a task that reaches the process: now, at the end of a pause, or never after its end. */
  arrive(task: () => void): void {
    this.#process.enter(() => this.#handle(task));
  }

  /**
   * Lets a request leave the process, in an event of its own: the process may end between two
   * requests that it sends at once.
   */
  depart(task: () => void): void {
    this.#time.schedule(0, () => {
      if (!this.hasEnded) this.#hooks.onDeparture?.();
      if (!this.hasEnded) task();
    });
  }

  /**
   * Settles like the answer, in an event of its own. Never settles if the process has ended before.
   */
  receive<T>(answer: Promise<T>): Promise<T> {
    return new Promise((resolve, reject) => {
      const arrive = (task: () => void): void => void this.#time.schedule(0, () => this.arrive(task));
      answer.then(
        (value) => arrive(() => resolve(value)),
        (error: Error) => arrive(() => reject(error)),
      );
    });
  }

  /** Calls `task` when the process ends. Returns a function that cancels this. */
  onEnd(task: () => void): () => void {
    this.#ends.add(task);
    return () => void this.#ends.delete(task);
  }

  pause(): void {
    this.#process.pause();
  }

  resume(): void {
    this.#process.resume();
  }

  /** Holds all messages from and to the cluster back until `reconnect`. */
  disconnect(): void {
    this.#undelivered ??= [];
  }

  reconnect(): void {
    const messages = this.#undelivered ?? [];
    this.#undelivered = null;
    for (const deliver of messages) this.#time.schedule(0, deliver);
  }

  /** Ends the process at once. Functions that wait for something never continue. */
  end(): void {
    if (this.hasEnded) return;
    this.#process.stop();
    this.#undelivered = null;
    for (const stream of this.#streams) stream.close();
    this.#streams.clear();
    for (const task of this.#ends) task();
  }

  #handle(task: () => void): void {
    this.#time.letCallbacksRun();
    this.#hooks.onArrival?.();
    if (this.#process.paused) this.#process.enter(task);
    else if (!this.hasEnded) task();
  }

  #deliver(message: () => void): void {
    if (this.#undelivered === null) message();
    else this.#undelivered.push(message);
  }

  /** Returns the object with methods whose calls and results are messages. */
  #connected<T extends object>(target: T): T {
    return new Proxy(target, {
      get: (_, name) => {
        const member: unknown = Reflect.get(target, name, target);
        if (typeof member !== 'function') return member;
        return (...args: unknown[]): unknown => {
          if (name === 'close') {
            this.#streams.delete(target as Closable);
            return Reflect.apply(member, target, args);
          }
          const delivered = new Promise<void>((resolve) => {
            this.depart(() => {
              const { method, request } = transportRequestOf(String(name), args);
              this.#hooks.onRequest?.(method, request);
              this.#deliver(resolve);
            });
          });
          return this.receive(this.#answer(delivered.then(() => Reflect.apply(member, target, args) as unknown)));
        };
      },
    });
  }

  /** Settles when the connection has delivered the answer. */
  async #answer(sent: Promise<unknown>): Promise<unknown> {
    try {
      const value = await sent;
      if (!isStream(value)) return value;
      this.#opened(value);
      return this.#connected(value);
    } finally {
      if (this.#undelivered !== null) await new Promise<void>((resolve) => this.#deliver(resolve));
    }
  }

  #opened(stream: Closable): void {
    if (this.hasEnded) stream.close();
    else this.#streams.add(stream);
  }
}

function isStream(value: unknown): value is Closable & { next(): Promise<unknown> } {
  return typeof value === 'object' && value !== null && 'next' in value && 'close' in value;
}
