/**
 * A process that owns one shard and runs its flows, on a simulated cluster. It can die or pause
 * whenever something arrives: a response, an event or the end of a timer.
 */
import type { Shard, ShardInstance } from '../../../src/client/index.ts';
import type { ClientTransport, Stream } from '../../../src/client/transport/api.ts';
import { Flows } from '../../../src/kit/flow/flows.ts';
import { KitMetrics } from '../../../src/kit/health/metrics.ts';
import { ServiceKeys, SHARDS, shardOf } from '../../../src/kit/keys.ts';
import type { KitContext, ShardWork } from '../../../src/kit/types.ts';
import type { SimCluster } from '../../../src/testing/index.ts';
import { ProcessRuntime } from '../../../src/testing/processes/process-runtime.ts';

const SERVICE = 'orders';

/** Grants the shards of the service. Its processes die without a trace, and it grants again. */
export class ShardGranter {
  readonly #cluster: SimCluster;
  readonly #shards = new Map<number, Shard>();
  #instance: ShardInstance | null = null;

  constructor(cluster: SimCluster) {
    this.#cluster = cluster;
  }

  async join(): Promise<void> {
    const space = this.#cluster.client().shards(SERVICE);
    this.#instance = await this.#cluster.run(
      space.join({ shards: SHARDS, onAcquire: (shard) => void this.#shards.set(shard.number, shard) }),
    );
    await this.#cluster.until(() => this.#shards.size === SHARDS, 'all shards are granted');
  }

  /** The shard as it is granted now. */
  get(number: number): Shard {
    return this.#shards.get(number)!;
  }

  /** Grants the shard with a new token, which excludes its last owner. */
  async grantAgain(number: number): Promise<Shard> {
    const before = this.#shards.get(number)!;
    before.release();
    await this.#cluster.until(() => this.#shards.get(number) !== before, 'the shard is granted again');
    return this.#shards.get(number)!;
  }

  async close(): Promise<void> {
    await this.#cluster.run(this.#instance!.close());
  }
}

export class FlowProcess {
  readonly flows: Flows;
  readonly errors: unknown[] = [];
  /** Number of arrivals so far. */
  arrivals = 0;
  /** Called for each arrival, before it is delivered. */
  onArrival: () => void = () => undefined;
  readonly #cluster: SimCluster;
  readonly #runtime: ProcessRuntime;
  #losses = 0;
  #watchLagMs = 0;
  readonly #delays = new Map<string, number>();
  #work: ShardWork | null = null;
  readonly #lost = new AbortController();

  constructor(cluster: SimCluster, declare: (flows: Flows, process: FlowProcess) => void, maxJournalBytes?: number) {
    this.#cluster = cluster;
    this.#runtime = new ProcessRuntime(cluster, {
      onArrival: () => {
        this.arrivals++;
        this.onArrival();
      },
      connect: (transport) => this.#disturbed(transport),
    });
    const { client, clock } = this.#runtime;
    const { environment } = clock;
    const context: KitContext = {
      service: SERVICE,
      environment,
      client,
      database: null,
      instance: null,
      keys: new ServiceKeys(SERVICE),
      metrics: new KitMetrics(),
      report: (error) => this.errors.push(error),
    };
    this.flows = new Flows(context, null, maxJournalBytes);
    declare(this.flows, this);
  }

  /** Begins to work on the shard. If it is lost, only the cluster refuses the writes. */
  async own(shard: Shard): Promise<void> {
    await this.flows.start();
    this.#work = await this.flows.acquire({
      space: shard.space,
      number: shard.number,
      token: shard.token,
      draining: this.#lost.signal,
      signal: this.#lost.signal,
      guard: () => this.#lost.signal.throwIfAborted(),
      release: () => undefined,
      countWork: () => undefined,
    });
  }

  /** Ends the process in an orderly way. */
  async close(): Promise<void> {
    await this.#work?.stop();
    await this.flows.stop();
  }

  /** The process learns that it has lost the shard. */
  lose(): void {
    this.#lost.abort(new Error('lost'));
  }

  die(): void {
    this.#runtime.end();
  }

  pause(): void {
    this.#runtime.pause();
  }

  resume(): void {
    this.#runtime.resume();
  }

  /** Loses the next responses of the cluster. */
  loseResponses(count: number): void {
    this.#losses = count;
  }

  /** Delays requests that contain the text. If the process dies meanwhile, they are lost. */
  delayRequests(text: string, delayMs: number): void {
    this.#delays.set(text, delayMs);
  }

  /** Delays each batch of the watches. */
  delayWatches(delayMs: number): void {
    this.#watchLagMs = delayMs;
  }

  get isDead(): boolean {
    return this.#runtime.hasEnded;
  }

  /** Calls another system: the request and the response take a millisecond each. */
  call<T>(effect: () => T): Promise<T> {
    const { time } = this.#cluster;
    return new Promise((resolve) => {
      if (this.isDead) return;
      time.schedule(1, () => {
        const response = effect();
        time.schedule(1, () => this.#runtime.arrive(() => resolve(response)));
      });
    });
  }

  /** Returns a connection that loses responses and delays requests. */
  #disturbed(transport: ClientTransport): ClientTransport {
    return new Proxy(transport, {
      get: (_, name) => {
        const value: unknown = Reflect.get(transport, name, transport);
        if (typeof value !== 'function') return value;
        return async (...given: unknown[]): Promise<unknown> => {
          const delayMs = this.#delayOf(given[0]);
          if (delayMs > 0) await this.#delay(delayMs);
          const response: unknown = await Reflect.apply(value, transport, given);
          if (this.#losses === 0) return name === 'watch' ? this.#lagging(response as Stream<unknown>) : response;
          this.#losses--;
          return await new Promise(() => undefined);
        };
      },
    });
  }

  #lagging<T>(stream: Stream<T>): Stream<T> {
    const late = (batch: T | null): Promise<T | null> => this.#delay(this.#watchLagMs).then(() => batch);
    const next = (): Promise<T | null> => (this.#watchLagMs === 0 ? stream.next() : stream.next().then(late));
    return { next, close: () => stream.close() };
  }

  #delayOf(request: unknown): number {
    if (this.#delays.size === 0) return 0;
    const content = contentOf(request);
    return Math.max(0, ...[...this.#delays].map(([text, delayMs]) => (content.includes(text) ? delayMs : 0)));
  }

  #delay(delayMs: number): Promise<void> {
    return new Promise((resolve) => {
      this.#cluster.time.schedule(delayMs, () => {
        if (!this.isDead) resolve();
      });
    });
  }
}

/** Returns the fields of a request as text. */
function contentOf(request: unknown): string {
  const decode = (_: string, value: unknown): unknown =>
    value instanceof Uint8Array ? Buffer.from(value).toString() : value;
  return JSON.stringify(request, decode) ?? '';
}

/** Returns an id that belongs to the shard. */
export function idOfShard(shard: number): string {
  for (let i = 0; ; i++) if (shardOf(`order-${i}`) === shard) return `order-${i}`;
}

/** A bank that makes each charge and refund once for its idempotency key. */
export class Bank {
  /** Idempotency key → amount; refunds are negative. */
  readonly bookings = new Map<string, number>();
  requests = 0;

  book(key: string, amount: number): number {
    this.requests++;
    if (!this.bookings.has(key)) this.bookings.set(key, amount);
    return this.bookings.get(key)!;
  }

  /** Sum of all bookings whose key contains the text. */
  balance(part: string): number {
    return [...this.bookings].reduce((sum, [key, amount]) => (key.includes(part) ? sum + amount : sum), 0);
  }
}
