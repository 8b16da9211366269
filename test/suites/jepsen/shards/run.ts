/**
 * A run of the order service: its workers and callers work while faults happen. Then its records
 * are checked.
 */
import path from 'node:path';

import type { Client } from '../../../../src/client/index.ts';
import { Random } from '../../../../src/testing/random.ts';
import { kill, restart } from '../nemeses/processes.ts';
import type { Stage } from '../scenarios/stage.ts';
import { CallersProcess } from './callers-process.ts';
import {
  replaceWorkers,
  injectFaults,
  killWorkers,
  pauseWorkers,
  restartWorkers,
  updateWorkers,
  type FaultKind,
} from './faults.ts';
import { Fleet } from './fleet.ts';
import { checkRun, type RunRecords } from './check-run.ts';
import { Lateness } from './lateness.ts';
import { MapHistory } from './map-history.ts';
import { isInSqlite } from './order-store.ts';
import { createPostgresOrders, readPostgresOrders } from './postgres-orders.ts';
import { nowUs, type CallRecord } from './records.ts';
import { createSqliteOrders, readSqliteOrders } from './sqlite-orders.ts';
import { SPACE, type WorkerDefect } from './worker-process.ts';

export const SHARDS = 256;
/** Four for each shard on average. */
const ORDERS = 4 * SHARDS;
const CALLS_PER_SECOND = 30;
/** Shards whose owners were lost repeatedly wait for up to a minute. Balancing comes after that. */
const SETTLE_TIMEOUT_MS = 180_000;
const TERM_EVERY_MS = 500;
/**
 * Between two crashes. With more of them, most shards lose three owners within a minute each, and
 * wait.
 */
const MAX_BETWEEN_CRASHES_MS = 20_000;
const MAX_BETWEEN_MS = 3000;

export interface ShardRunOptions {
  readonly workers: number;
  readonly seconds: number;
  readonly defects: readonly WorkerDefect[];
  /** Null without PostgreSQL. */
  readonly postgresUrl: string | null;
}

export class ShardRun {
  readonly #stage: Stage;
  readonly #client: Client;
  readonly #options: ShardRunOptions;
  readonly #sqliteFile: string;
  readonly #nodes: readonly string[];
  readonly #fleet: Fleet;
  readonly #history: MapHistory;
  readonly #lateness = new Lateness();
  /**
   * Times at which a new term was seen: a new leader counts the TTL of each lease from the start.
   */
  readonly #termsUs: number[] = [];
  readonly #termTimer: NodeJS.Timeout;
  #callers: CallersProcess | null = null;

  constructor(stage: Stage, client: Client, options: ShardRunOptions) {
    const { workers, defects, postgresUrl } = options;
    this.#stage = stage;
    this.#client = client;
    this.#options = options;
    this.#sqliteFile = path.join(stage.out, 'orders.sqlite');
    this.#nodes = stage.lab.nodes.map(({ url }) => url);
    this.#fleet = new Fleet({
      size: workers,
      chance: this.#newChance(),
      directory: stage.out,
      settings: { nodes: this.#nodes, sqliteFile: this.#sqliteFile, postgresUrl, defects },
    });
    this.#history = new MapHistory(client, SPACE);
    let term = 0;
    this.#termTimer = setInterval(() => {
      void stage.term().then((newest) => {
        if (newest > term && term > 0) this.#termsUs.push(nowUs());
        term = Math.max(term, newest);
      });
    }, TERM_EVERY_MS);
  }

  async play(): Promise<void> {
    const { seconds } = this.#options;
    await this.#createOrders();
    await this.#fleet.start(this.#options.workers);
    const claimed = (): number => this.#fleet.workers.reduce((sum, { tokens }) => sum + tokens.size, 0);
    await this.#stage.until(() => this.#isEven() && claimed() === SHARDS, 'all shards are claimed', SETTLE_TIMEOUT_MS);
    const file = path.join(this.#stage.out, 'calls.jsonl');
    this.#callers = new CallersProcess(
      { nodes: this.#nodes, orders: ORDERS, callsPerSecond: CALLS_PER_SECOND, file },
      path.join(this.#stage.out, 'callers.log'),
    );
    await this.#injectFaults(seconds * 1000);
    await this.#fleet.restore();
    await this.#stage.whole();
    await this.#settle();
    const calls = await this.#callers.stop();
    await this.#fleet.stop(this.#fleet.healthy);
    await this.#history.stop();
    checkRun(this.#stage, await this.#records(calls), { isDefective: this.#options.defects.length > 0 });
  }

  async close(): Promise<void> {
    clearInterval(this.#termTimer);
    this.#lateness.stop();
    this.#callers?.kill();
    await this.#fleet.killAll();
    await this.#history.stop().catch(() => undefined);
  }

  async #createOrders(): Promise<void> {
    const space = this.#client.shards(SPACE);
    await space.create({ shards: SHARDS });
    const names = Array.from({ length: ORDERS }, (_, index) => String(index));
    const shards = await Promise.all(names.map(async (name) => await space.shardOf(name)));
    const { postgresUrl } = this.#options;
    const orders = names.map((name, index): [string, number] => [name, shards[index] ?? 0]);
    const isSqlite = ([, shard]: [string, number]): boolean => postgresUrl === null || isInSqlite(shard);
    createSqliteOrders(this.#sqliteFile, orders.filter(isSqlite));
    if (postgresUrl !== null)
      await createPostgresOrders(
        postgresUrl,
        orders.filter((order) => !isSqlite(order)),
      );
  }

  async #injectFaults(durationMs: number): Promise<void> {
    const stage = this.#stage;
    const fleet = this.#fleet;
    const pause = pauseWorkers(fleet, this.#history, stage);
    const crashes = [pause, killWorkers(fleet)];
    const changes = [restartWorkers(fleet), replaceWorkers(fleet), updateWorkers(fleet)];
    const nodes = [kill, restart].map((nemesis): FaultKind => ({
      name: `${nemesis.name} nodes`,
      inject: () => nemesis.inject(stage.lab),
    }));
    const play = async (kinds: readonly FaultKind[], maxBetweenMs: number): Promise<void> =>
      await injectFaults(stage, kinds, {
        chance: this.#newChance(),
        durationMs,
        maxBetweenMs: Math.min(maxBetweenMs, durationMs / 5),
      });
    // Only a paused worker shows the defects.
    if (this.#options.defects.length > 0) await play([pause], MAX_BETWEEN_MS);
    else {
      await Promise.all([
        play(crashes, MAX_BETWEEN_CRASHES_MS),
        play(changes, MAX_BETWEEN_MS),
        play(nodes, MAX_BETWEEN_MS),
      ]);
    }
  }

  /** All shards are owned, and evenly divided. */
  #isEven(): boolean {
    const { map } = this.#history;
    if (map === null || map.instances.length !== this.#options.workers) return false;
    const counts = map.instances.map(({ lease }) => map.owners.filter((owner) => owner.lease === lease).length);
    const isStable = map.owners.every(({ lease, draining }) => lease !== null && !draining);
    return isStable && Math.max(...counts) - Math.min(...counts) <= 1;
  }

  async #settle(): Promise<void> {
    const startedAt = performance.now();
    const isSettled = await this.#stage.comes(() => this.#isEven(), SETTLE_TIMEOUT_MS);
    const elapsed = `${((performance.now() - startedAt) / 1000).toFixed(1)} s`;
    this.#stage.must(isSettled, `all ${SHARDS} shards are owned and evenly divided, ${elapsed} after the last fault`);
  }

  async #records(calls: readonly CallRecord[]): Promise<RunRecords> {
    const { postgresUrl } = this.#options;
    const { workers } = this.#fleet;
    const stored = [readSqliteOrders(this.#sqliteFile)];
    if (postgresUrl !== null) stored.push(await readPostgresOrders(postgresUrl));
    return {
      workers,
      calls,
      stored,
      ownerships: workers.flatMap((worker) => worker.ownerships()),
      history: this.#history,
      termsUs: this.#termsUs,
      lateness: this.#lateness,
    };
  }

  #newChance(): Random {
    return new Random(this.#stage.chance.between(1, 2 ** 31));
  }
}
