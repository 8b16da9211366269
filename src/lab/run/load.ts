/**
 * Clients of the load. Each mostly uses one node, whatever its state, with one operation at a time
 * and a bounded rate. After an operation without an answer the client continues under a new name,
 * like Jepsen's processes, because the old operation is still open.
 */
import { setMaxListeners } from 'node:events';
import { setTimeout as delay } from 'node:timers/promises';

import { HistoryFile } from './history-file.ts';
import { KeyPool } from './key-pool.ts';
import { Timeline } from './timeline.ts';
import type { Operation } from '../../checker/index.ts';
import {
  targetOf,
  type ActingWorkload,
  type CallDetails,
  type Chance,
  type Invocation,
  type LabNode,
  type Outcome,
  type Scene,
  type Workload,
} from '../types.ts';
import { Random } from '../../testing/random.ts';

const HOME_SHARE = 0.9;
const DEFAULT_KEYS_AT_ONCE = 5;
const FINAL_WIDTH = 16;
const FINAL_RETRY_MS = 100;

export interface LoadOptions {
  readonly workloads: readonly (Workload | ActingWorkload)[];
  readonly nodes: readonly LabNode[];
  /** Number of clients of each workload. */
  readonly clients: number;
  /** Operations a second, of all workloads together. */
  readonly rate: number;
  readonly seed: number;
  /** File for the history of a workload. */
  readonly fileOf: (workload: { readonly name: string }) => string;
  /** Called when an answer broke the contract: the run is over. */
  readonly failed: (error: unknown) => void;
}

interface RunningOf<W> {
  readonly workload: W;
  readonly keys: KeyPool;
  readonly history: HistoryFile;
  readonly endings: Record<Outcome['type'], number>;
  nextClient: number;
}

type Running = RunningOf<Workload> | RunningOf<ActingWorkload>;

export interface WorkloadRecord {
  readonly workload: Workload | ActingWorkload;
  readonly history: HistoryFile;
  readonly endings: Readonly<Record<Outcome['type'], number>>;
}

export class Load {
  readonly timeline = new Timeline();
  /** `performance.now()` at time 0 of the histories. */
  readonly startedAt = performance.now();
  readonly #options: LoadOptions;
  readonly #running: readonly Running[];
  readonly #chance: Random;
  readonly #stopping = new AbortController();
  /** Aborts calls under way, but only if the run has failed. */
  readonly #giveUp = new AbortController();
  #clients: Promise<unknown> = Promise.resolve();

  constructor(options: LoadOptions) {
    this.#options = options;
    // Each client waits on these signals.
    setMaxListeners(0, this.#stopping.signal, this.#giveUp.signal);
    this.#chance = new Random(options.seed);
    this.#running = options.workloads.map((workload): Running => ({
      workload: workload as never,
      keys: new KeyPool(workload.name, workload.operationsPerKey, workload.keysAtOnce ?? DEFAULT_KEYS_AT_ONCE),
      history: new HistoryFile(options.fileOf(workload)),
      endings: { ok: 0, fail: 0, unknown: 0 },
      nextClient: 1,
    }));
  }

  /**
   * Milliseconds since the load was created: the clock of the histories, which use microseconds,
   * and of the report.
   */
  nowMs(): number {
    return performance.now() - this.startedAt;
  }

  start(): void {
    const lives = this.#running.map((running) => {
      if (isActing(running)) return this.#act(running);
      running.workload.open?.(this.#options.nodes);
      return Array.from({ length: this.#options.clients }, async (_, index) => {
        await this.#client(running, index, this.#chance.fork());
      });
    });
    this.#clients = Promise.all(lives.flat());
  }

  /** Resolves when every operation has its answer, or has reached its deadline. */
  async stop(): Promise<void> {
    this.#stopping.abort();
    await this.#clients;
  }

  /** Stops without waiting for answers. */
  async abandon(): Promise<void> {
    this.#giveUp.abort();
    await this.stop();
  }

  /** Reads every key once, and retries until it is answered. Rejects after the given time. */
  async readAll(timeoutMs: number): Promise<void> {
    const deadline = performance.now() + timeoutMs;
    const all = this.#running
      .filter((running): running is RunningOf<Workload> => !isActing(running))
      .flatMap((running) => running.keys.names().map((key) => ({ running, key })));
    const chance = this.#chance.fork();
    const iterator = all.values();
    const reader = async (): Promise<void> => {
      for (const { running, key } of iterator) await this.#finalRead(running, key, chance, deadline);
    };
    await Promise.all(Array.from({ length: FINAL_WIDTH }, reader));
  }

  records(): WorkloadRecord[] {
    return this.#running.map(({ workload, history, endings }) => ({ workload, history, endings }));
  }

  /**
   * Records the operations that are still open, because a history without them looks wrong. Closes
   * the resources of the workloads, too.
   */
  async close(): Promise<void> {
    await this.abandon();
    for (const { history } of this.#running) history.close();
    await Promise.all(this.#running.map(async ({ workload }) => await workload.close?.()));
  }

  #act(running: RunningOf<ActingWorkload>): Promise<void>[] {
    const { clients } = this.#options;
    const opened = running.workload.open?.(this.#sceneOf(running, this.#chance.fork())) ?? Promise.resolve();
    return Array.from({ length: clients }, async (_, index) => {
      const scene = this.#sceneOf(running, this.#chance.fork());
      try {
        await opened;
        await running.workload.act(scene, index);
      } catch (error) {
        if (!this.#giveUp.signal.aborted) this.#fail(error);
      }
    });
  }

  #sceneOf(running: Running, chance: Random): Scene {
    const { nodes, clients } = this.#options;
    const everyMs = this.#everyMs();
    let dueMs = performance.now() + chance.float() * everyMs;
    return {
      nodes,
      chance,
      clients,
      stopping: this.#stopping.signal,
      giveUp: this.#giveUp.signal,
      nowUs: () => Math.floor(this.nowMs() * 1000),
      pace: async () => {
        await this.#waitUntil(dueMs);
        dueMs = Math.max(dueMs, performance.now()) + everyMs * (0.5 + chance.float());
        return !this.#stopping.signal.aborted;
      },
      takeKey: () => running.keys.take(chance),
      newClient: () => running.nextClient++,
      record: (operation, error, details) => this.#add(running, operation, error, details),
    };
  }

  /** Mean time between two operations of a client. */
  #everyMs(): number {
    const { clients, rate } = this.#options;
    return (1000 * clients * this.#running.length) / rate;
  }

  /** Ends earlier if the load stops. */
  async #waitUntil(dueMs: number): Promise<void> {
    const waitMs = dueMs - performance.now();
    if (waitMs > 0) await delay(waitMs, undefined, { signal: this.#stopping.signal }).catch(() => undefined);
  }

  #fail(error: unknown): void {
    this.#stopping.abort();
    this.#options.failed(error);
  }

  async #client(running: RunningOf<Workload>, index: number, chance: Chance): Promise<void> {
    const { nodes } = this.#options;
    const everyMs = this.#everyMs();
    const home = nodes[index % nodes.length];
    let client = running.nextClient++;
    let dueMs = performance.now() + chance.float() * everyMs;
    for (;;) {
      await this.#waitUntil(dueMs);
      if (this.#stopping.signal.aborted) return;
      // Operations that were missed during a long answer are skipped, because making up for them
      // would be a burst.
      dueMs = Math.max(dueMs, performance.now()) + everyMs * (0.5 + chance.float());
      const target = home !== undefined && chance.chance(HOME_SHARE) ? home : chance.pick(nodes);
      const key = running.keys.take(chance);
      const invocation = running.workload.next(chance, client, key.name);
      const outcome = await this.#perform(running, client, invocation, target);
      if (outcome === null) return;
      if (outcome.type === 'unknown') {
        key.unknown++;
        client = running.nextClient++;
      }
    }
  }

  async #finalRead(running: RunningOf<Workload>, key: string, chance: Chance, deadline: number): Promise<void> {
    const invocation = running.workload.final(key);
    for (;;) {
      const target = chance.pick(this.#options.nodes);
      // A new client for each attempt, because the final reads run in parallel.
      const outcome = await this.#perform(running, running.nextClient++, invocation, target);
      if (outcome === null || outcome.type === 'ok') return;
      if (performance.now() > deadline) throw new Error(`${key} could not be read in the end: ${outcome.error}`);
      await delay(FINAL_RETRY_MS);
    }
  }

  /** Returns null if the operation has failed the run. */
  async #perform(
    running: RunningOf<Workload>,
    client: number,
    invocation: Invocation,
    target: LabNode,
  ): Promise<Outcome | null> {
    const callMs = this.nowMs();
    let outcome: Outcome;
    try {
      outcome = await running.workload.perform(invocation, target, this.#giveUp.signal);
    } catch (error) {
      this.#record(running, client, invocation, target, callMs, { type: 'unknown', error: 'against the contract' });
      this.#fail(error);
      return null;
    }
    this.#record(running, client, invocation, target, callMs, outcome);
    return outcome;
  }

  #record(
    running: Running,
    client: number,
    invocation: Invocation,
    target: LabNode,
    callMs: number,
    outcome: Outcome,
  ): void {
    const operation: Operation = {
      client,
      op: invocation.op,
      key: invocation.key,
      input: invocation.input,
      output: outcome.type === 'ok' ? outcome.output : null,
      call: Math.floor(callMs * 1000),
      return: outcome.type === 'ok' ? Math.ceil(this.nowMs() * 1000) : null,
      ...(outcome.type === 'fail' ? { fail: true } : {}),
    };
    this.#add(running, operation, outcome.type === 'ok' ? undefined : outcome.error, {
      target: targetOf(outcome, target),
    });
  }

  #add(running: Running, operation: Operation, error?: string, details: CallDetails = {}): void {
    const { ending = endingOf(operation), target = null, isTimed = true } = details;
    const [startMs, endMs] = [operation.call / 1000, this.nowMs()];
    running.endings[ending]++;
    const latencyMs = isTimed ? (operation.return === null ? endMs : operation.return / 1000) - startMs : null;
    this.timeline.add({ startMs, endMs, latencyMs, ending, target });
    if (error !== undefined) this.timeline.countError(error);
    running.history.add(operation);
  }
}

function endingOf({ fail, return: returned }: Operation): Outcome['type'] {
  if (fail === true) return 'fail';
  return returned === null ? 'unknown' : 'ok';
}

function isActing(running: Running): running is RunningOf<ActingWorkload> {
  return 'act' in running.workload;
}
