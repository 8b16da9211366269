/**
 * Stage of a scenario: a simulated cluster, a shard space, and instances of a service. All rules
 * for owners are checked while the scenario runs. One seed decides everything.
 */
import type { Replica } from '../../../src/node/replica/replica.ts';
import { shardOfKey } from '../../../src/base/key-hash.ts';
import type { Space } from '../../../src/shard/space.ts';
import { Random } from '../../../src/testing/random.ts';
import { SimCluster } from '../../../src/testing/sim-cluster.ts';
import type { SimNode } from '../../../src/testing/sim-node.ts';
import { GuardedTable } from '../shards/guarded-table.ts';
import { OrderService, QUIET, type OrderServiceOptions } from '../shards/order-service.ts';
import { OwnershipCheck } from '../shards/ownership-check.ts';
import { RoutedCalls } from '../shards/routed-calls.ts';
import { ServiceNetwork } from '../shards/service-network.ts';
import { ServiceProcess, type ServiceProcessOptions } from '../shards/service-process.ts';

export const SPACE = 'orders';

export interface Scenario {
  readonly name: string;
  /** Events of the scenario. */
  readonly situation: string;
  /** Expected outcome. `play` throws if it is not met. */
  readonly expectation: string;
  /** Number of shards. Default 64. */
  readonly shards?: number;
  /** Returns its observations in one line. */
  play(story: Story): Promise<string>;
}

/** Start of an ownership: the first call of `onAcquire`. */
export interface Start {
  readonly shard: number;
  readonly token: number;
  readonly instance: string;
  /** Virtual milliseconds. */
  readonly at: number;
}

interface InstanceOptions extends Partial<Pick<OrderServiceOptions, 'habits' | 'acquired'>> {
  readonly clockRate?: number;
  readonly ttl?: number;
  readonly drainTimeout?: number;
  readonly version?: string;
}

const LIMIT_MS = 120_000;

export class Story {
  readonly cluster: SimCluster;
  readonly random: Random;
  readonly shards: number;
  readonly table: GuardedTable;
  readonly check: OwnershipCheck;
  readonly calls: RoutedCalls;
  /** Process of a caller, or of a person at the command line. */
  readonly operator: ServiceProcess;
  /** All starts of ownerships so far. */
  readonly starts: Start[] = [];
  readonly marks = new Map<string, number>();
  readonly #replicas = new Map<SimNode, Replica>();
  #violation: Error | null = null;
  #processes = 0;

  private constructor(seed: number, shards: number) {
    this.random = new Random(seed);
    this.shards = shards;
    this.cluster = new SimCluster({
      seed,
      platform: (node, platform) => ({
        ...platform,
        joined: ({ replica }) => void this.#replicas.set(node, replica),
      }),
    });
    const told = {
      violated: (error: Error): void => {
        this.#violation ??= error;
      },
      hit: (what: string): void => void this.marks.set(what, (this.marks.get(what) ?? 0) + 1),
    };
    this.table = new GuardedTable(told.violated);
    this.check = new OwnershipCheck({
      ...told,
      began: ({ number, token }, { name }) =>
        this.starts.push({ shard: number, token, instance: name, at: this.cluster.now }),
    });
    this.calls = new RoutedCalls({ network: new ServiceNetwork(), space: SPACE, ...told });
    this.operator = this.process('operator');
  }

  /** Runs a scenario. Rejects if an expectation is not met. */
  static async play({ name, shards = 64, play }: Scenario, seed: number): Promise<string> {
    const story = new Story(seed, shards);
    try {
      await story.cluster.start();
      await story.run(story.operator.client.shards(SPACE).create({ shards }));
      const seen = await play(story);
      story.#rethrow();
      return seen;
    } catch (error) {
      const reason = error instanceof Error ? error.message : String(error);
      throw new Error(`${name}, seed ${seed}, ${Math.round(story.cluster.now)} ms: ${reason}`, { cause: error });
    } finally {
      story.cluster.close();
    }
  }

  // Time. Each of these rejects with the first broken rule.

  async advance(ms: number): Promise<void> {
    await this.cluster.advance(ms);
    this.#rethrow();
  }

  async run<T>(promise: Promise<T>): Promise<T> {
    const result = await this.cluster.run(promise, LIMIT_MS);
    this.#rethrow();
    return result;
  }

  async until(condition: () => boolean, what: string, limitMs = LIMIT_MS): Promise<void> {
    await this.cluster.until(() => this.#violation !== null || condition(), what, limitMs);
    this.#rethrow();
  }

  #rethrow(): void {
    if (this.#violation !== null) throw this.#violation;
  }

  demand(condition: boolean, what: string): void {
    if (!condition) throw new Error(what);
  }

  // Processes.

  process(name: string, options: Pick<ServiceProcessOptions, 'clockRate'> = {}): ServiceProcess {
    const random = this.random.fork();
    return new ServiceProcess({ name, cluster: this.cluster, random, ...options });
  }

  /** Starts an instance that answers calls at its address, and waits until it has joined. */
  async instance(name: string, options: InstanceOptions = {}): Promise<OrderService> {
    const joining = this.join(name, options);
    await this.run(joining.joined);
    return joining.service;
  }

  /** As `instance`, without waiting. */
  join(
    name: string,
    options: InstanceOptions = {},
  ): { readonly service: OrderService; readonly joined: Promise<unknown> } {
    const { clockRate = 1, habits = QUIET, acquired, ttl = 2000, drainTimeout = 2000, version } = options;
    const service = new OrderService({
      process: this.process(name, { clockRate }),
      space: SPACE,
      habits,
      table: this.table,
      check: this.check,
      random: this.random.fork(),
      ...(acquired !== undefined && { acquired }),
    });
    const address = `10.0.0.${++this.#processes}:80`;
    this.calls.serve(service, address);
    return {
      service,
      joined: service.join({ address, ttl, drainTimeout, ...(version !== undefined && { version }) }),
    };
  }

  // Decisions of the cluster.

  /** Shard space as the leader has it. Throws while there is no leader. */
  get space(): Space {
    const { leader } = this.cluster;
    const replica = leader === null ? undefined : this.#replicas.get(leader);
    const space = replica?.machine.coordinator.shards.table.get(SPACE);
    if (space === undefined) throw new Error('there is no leader');
    return space;
  }

  get hasLeader(): boolean {
    return this.cluster.leader !== null;
  }

  /** Name of the instance that owns the shard; null: it has no owner. */
  ownerOf(shard: number): string | null {
    const { instances, shards } = this.space;
    return instances.get(shards[shard]?.owner ?? 0)?.name ?? null;
  }

  /** Number of shards of each instance, in the order of the joins. */
  loads(): readonly number[] {
    return [...this.space.instances.keys()].map(
      (lease) => this.space.shards.filter(({ owner }) => owner === lease).length,
    );
  }

  /** Every shard has an owner that works on it, and no shard is draining. */
  isSettled(...services: readonly OrderService[]): boolean {
    if (!this.hasLeader) return false;
    const working = services.reduce((sum, { instance }) => sum + (instance?.owned.length ?? 0), 0);
    return (
      working === this.shards && this.space.shards.every(({ owner, drainVersion }) => owner !== 0 && drainVersion === 0)
    );
  }

  async settled(...services: readonly OrderService[]): Promise<void> {
    await this.until(() => this.isSettled(...services), 'every shard has an owner');
  }

  /** First start of an ownership of the shard after `token`. */
  nextStart(shard: number, token: number): Start | undefined {
    return this.starts.find((start) => start.shard === shard && start.token > token);
  }

  /** A key of the shard. */
  keyOf(shard: number): string {
    for (let i = 0; ; i++) if (shardOfKey(`order ${i}`, this.shards) === shard) return `order ${i}`;
  }
}

/** A shard that the service works on. */
export function firstShard({
  instance,
  process,
}: OrderService): NonNullable<OrderService['instance']>['owned'][number] {
  const shard = instance?.owned[0];
  if (shard === undefined) throw new Error(`${process.name} owns nothing`);
  return shard;
}
