/**
 * Steady load of the services: keys that are read, written and replaced under a condition, and
 * counters. Each call is in a history for the checker. If a write fails, or takes longer than a
 * failover may take, the current step fails.
 */
import path from 'node:path';

import { put, value as valueOf, type Client, type KvorumError } from '../../../src/client/index.ts';
import { check, type ModelName, type Operation } from '../../../src/checker/index.ts';
import { Load } from '../../../src/lab/run/load.ts';
import type { ActingWorkload, Chance, Scene } from '../../../src/lab/types.ts';
import type { Service } from './services.ts';

/** Operations a second, of all services together. */
const RATE = 100;
const CLIENTS = 6;
const CHECK_STEPS = 50_000_000;

export interface StepFigures {
  readonly operations: number;
  readonly slowestWriteMs: number;
  /** Writes that failed or were too slow. */
  readonly problems: readonly string[];
}

type Call = Pick<Operation, 'op' | 'key' | 'input'>;

/** Generator of the operations on one data type, with the model that checks them. */
interface Kind {
  readonly name: string;
  readonly model: ModelName;
  next(chance: Chance, key: string): Call;
  perform(client: Client, call: Call): Promise<unknown>;
}

export class SteadyLoad {
  readonly #services: readonly Service[];
  readonly #limitMs: number;
  readonly #load: Load;
  readonly #errors: unknown[] = [];
  #figures = { operations: 0, slowestWriteMs: 0, problems: [] as string[] };

  constructor(options: {
    readonly services: readonly Service[];
    readonly seed: number;
    /** Longest time that a write may take. */
    readonly limitMs: number;
    /** Gets the histories. */
    readonly directory: string;
  }) {
    this.#services = options.services;
    this.#limitMs = options.limitMs;
    this.#load = new Load({
      workloads: [keys(), totals()].map((kind) => this.#workload(kind)),
      nodes: [],
      clients: CLIENTS,
      rate: RATE,
      seed: options.seed,
      fileOf: ({ name }) => path.join(options.directory, `history-${name}.jsonl`),
      failed: (error) => this.#errors.push(error),
    });
  }

  start(): void {
    this.#load.start();
  }

  /** Figures since the last call. */
  take(): StepFigures {
    const figures = this.#figures;
    this.#figures = { operations: 0, slowestWriteMs: 0, problems: [] };
    return { ...figures, problems: [...figures.problems, ...this.#errors.splice(0).map(String)] };
  }

  /** Operations since the last call of `take`. */
  get operations(): number {
    return this.#figures.operations;
  }

  async stop(): Promise<void> {
    await this.#load.stop();
    await this.#load.close();
  }

  /** Names of all counters that were in use. */
  counters(): string[] {
    const totals = this.#load.records().find(({ workload }) => workload.name === 'totals');
    return [...new Set(totals?.history.operations.map(({ key }) => key ?? ''))];
  }

  /** Reasons why the histories cannot be those of a linearizable store. */
  violations(): string[] {
    return this.#load.records().flatMap(({ workload, history }) => {
      const { model } = workload;
      const { verdict, reason } = check(history.operations, { model, budget: { maxSteps: CHECK_STEPS } });
      return verdict === 'ok' ? [] : [`${workload.name}: ${verdict}: ${reason}`];
    });
  }

  #workload(kind: Kind): ActingWorkload {
    return {
      name: kind.name,
      about: kind.name,
      model: kind.model,
      operationsPerKey: 200,
      act: async (scene, actor) => {
        const service = this.#services[actor % this.#services.length];
        if (service === undefined) throw new Error('there is no service');
        let client = scene.newClient();
        while (await scene.pace()) {
          const call = kind.next(scene.chance, scene.takeKey().name);
          if (!(await this.#perform(scene, kind, service, client, call))) client = scene.newClient();
        }
      },
    };
  }

  /** False if the outcome is unknown. */
  async #perform(scene: Scene, kind: Kind, service: Service, client: number, call: Call): Promise<boolean> {
    const operation = { ...call, client, call: scene.nowUs() };
    let output: unknown;
    let error: unknown = null;
    try {
      output = await service.call(async (connected) => await kind.perform(connected, call));
    } catch (thrown) {
      error = thrown;
    }
    const endUs = scene.nowUs() + 1;
    this.#measure(service, call, (endUs - operation.call) / 1000, error);
    if (error === null) {
      scene.record({ ...operation, output, return: endUs });
      return true;
    }
    const isWithoutEffect = (error as Partial<KvorumError>).outcome === 'none' || call.op === 'get';
    const { code = 'an error' } = error as Partial<KvorumError>;
    scene.record({ ...operation, output: null, return: null, ...(isWithoutEffect && { fail: true }) }, code);
    return isWithoutEffect;
  }

  #measure(service: Service, { op, key }: Call, tookMs: number, error: unknown): void {
    const figures = this.#figures;
    figures.operations++;
    const what = `${op} ${key} by ${service.name}`;
    if (error !== null)
      figures.problems.push(`${what} failed after ${tookMs.toFixed(0)} ms: ${(error as Error).message}`);
    if (op === 'get') return;
    figures.slowestWriteMs = Math.max(figures.slowestWriteMs, tookMs);
    if (error === null && tookMs > this.#limitMs) figures.problems.push(`${what} took ${tookMs.toFixed(0)} ms`);
  }
}

/** Writes each value once, so that the checker finds a write that was applied twice. */
function keys(): Kind {
  /** Values that were seen last. They may be outdated. */
  const seen = new Map<string, string>();
  let values = 0;
  return {
    name: 'keys',
    model: 'register',
    next: (chance, key) => {
      const draw = chance.float();
      if (draw < 0.3) return { op: 'get', key, input: null };
      const value = `v${++values}`;
      const before = seen.get(key);
      if (draw < 0.7 || before === undefined) return { op: 'put', key, input: value };
      return { op: 'cas', key, input: [before, value] };
    },
    perform: async (client, { op, key, input }) => {
      if (op === 'get') {
        const entry = await client.get(key);
        if (entry !== null) seen.set(key, entry.value);
        return entry?.value ?? null;
      }
      if (op === 'put') {
        await client.put(key, String(input));
        seen.set(key, String(input));
        return null;
      }
      const [before, after] = input as readonly [string, string];
      const { succeeded } = await client.txn({ if: [valueOf(key).is(before)], then: [put(key, after)] });
      if (succeeded) seen.set(key, after);
      return succeeded;
    },
  };
}

/** An addition that was applied twice, or lost, gives a wrong sum. */
function totals(): Kind {
  return {
    name: 'totals',
    model: 'counter',
    next: (chance, key) => ({ op: 'add', key, input: chance.between(1, 9) }),
    perform: async (client, { key, input }) => await client.counter(key).add(Number(input)),
  };
}
