/** Worker processes of the order service: how many there are, and what is done to them. */
import path from 'node:path';

import type { Chance } from '../../../../src/lab/types.ts';
import { shuffled } from '../choices.ts';
import { WorkerProcess, type WorkerSettings } from './worker-process.ts';

/**
 * A start takes a second of a processor. More of them would keep the nodes of the cluster from
 * working.
 */
const STARTS_AT_ONCE = 3;
const JOIN_TIMEOUT_MS = 120_000;
/** An instance closes within its drain timeout, or its TTL if the cluster cannot be reached. */
const STOP_TIMEOUT_MS = 60_000;

export interface FleetOptions {
  readonly size: number;
  readonly chance: Chance;
  /** For logs and records. */
  readonly directory: string;
  readonly settings: Pick<WorkerSettings, 'nodes' | 'sqliteFile' | 'postgresUrl' | 'defects'>;
}

export class Fleet {
  /** All workers that were ever started. */
  readonly workers: WorkerProcess[] = [];
  readonly #options: FleetOptions;
  #version = 1;
  #instances = 0;

  constructor(options: FleetOptions) {
    this.#options = options;
  }

  get size(): number {
    return this.#options.size;
  }

  /** Workers that serve, and to which nothing is done now. */
  get healthy(): readonly WorkerProcess[] {
    return this.workers.filter(({ isHealthy }) => isHealthy);
  }

  /** Some workers, but never more than half of the fleet. */
  pick(most: number): readonly WorkerProcess[] {
    const { chance } = this.#options;
    const { healthy } = this;
    const spare = healthy.length - Math.ceil(this.size / 2);
    return shuffled(chance, healthy).slice(0, Math.max(0, Math.min(spare, chance.between(1, most))));
  }

  /**
   * Starts workers with the current version, and waits until they have joined. `instances`: their
   * names, if they return.
   */
  async start(count: number, instances: readonly string[] = []): Promise<void> {
    for (let at = 0; at < count; at += STARTS_AT_ONCE) {
      const batch = Array.from({ length: Math.min(STARTS_AT_ONCE, count - at) }, (_, index) =>
        this.#startOne(instances[at + index] ?? `orders-${++this.#instances}`),
      );
      await Promise.all(batch.map(async (worker) => await worker.joined(JOIN_TIMEOUT_MS)));
    }
  }

  /** Starts as many workers as the fleet lacks. */
  async refill(instances: readonly string[] = []): Promise<void> {
    await this.start(Math.max(0, this.size - this.#living.length), instances);
  }

  async stop(workers: readonly WorkerProcess[]): Promise<void> {
    await Promise.all(workers.map(async (worker) => await worker.stop(STOP_TIMEOUT_MS)));
  }

  /** Replaces all workers by ones with a new version, some at a time. The new ones start first. */
  async update(batch: number): Promise<void> {
    this.#version++;
    const old = this.healthy;
    for (let at = 0; at < old.length; at += batch) {
      const replaced = old.slice(at, at + batch).filter(({ isHealthy }) => isHealthy);
      await this.start(replaced.length);
      await this.stop(replaced.filter(({ isHealthy }) => isHealthy));
    }
  }

  /** Gives the fleet its size and one version. */
  async restore(): Promise<void> {
    await this.stop(this.healthy.filter(({ version }) => version !== this.#versionName));
    await this.refill();
    await this.stop(this.healthy.slice(this.size));
  }

  async killAll(): Promise<void> {
    await Promise.all(this.#living.map(async (worker) => await worker.kill()));
  }

  get #living(): readonly WorkerProcess[] {
    return this.workers.filter(({ isLiving }) => isLiving);
  }

  get #versionName(): string {
    return `1.${this.#version}`;
  }

  #startOne(instance: string): WorkerProcess {
    const { directory, settings } = this.#options;
    const worker = `worker-${this.workers.length + 1}`;
    const guardFile = path.join(directory, `${worker}.guards`);
    const started = new WorkerProcess(
      { ...settings, worker, instance, version: this.#versionName, guardFile },
      path.join(directory, `${worker}.log`),
    );
    this.workers.push(started);
    return started;
  }
}
