/**
 * Phases of the `flows` case, the same for Kvorum and DBOS: many runs until the throughput is
 * steady, one run alone, then many runs again.
 */
import hdr from 'hdr-histogram-js';
import type { LoadResult } from './result.ts';
import { warmUp } from './warm-up.ts';

export interface FlowPhases {
  /** Runs at the same time. */
  readonly clients: number;
  readonly seconds: number;
  readonly warmupSeconds: number;
}

export interface FlowResult extends LoadResult {
  /** CPU time of the service for a step, in microseconds. */
  readonly serviceCpuUs: number;
}

/** Runs a step with this name, and resolves when the flow may continue. */
export type RunStep = (name: string, work: () => Promise<number>) => Promise<unknown>;

/** Steps of a run: enough that its start and end hardly count. */
const STEPS = 20;
const ALONE_SECONDS = 5;

const histogram = hdr.build({ highestTrackableValue: 60_000_000, numberOfSignificantValueDigits: 3 });

/** Function of the flow. The time between two steps is that in which the first one was stored. */
export async function runSteps(step: RunStep, isMeasured: boolean): Promise<void> {
  let before: number | null = null;
  for (let i = 0; i < STEPS; i++) {
    await step(`step-${i}`, () => {
      const now = performance.now();
      if (isMeasured && before !== null) histogram.recordValue(Math.max(1, Math.round((now - before) * 1000)));
      before = now;
      return Promise.resolve(i);
    });
  }
}

/** Measures a service. `execute` executes a run to its end. */
export async function measureFlows(
  { clients, seconds, warmupSeconds }: FlowPhases,
  execute: (id: string, isMeasured: boolean) => Promise<unknown>,
): Promise<FlowResult> {
  const started = Date.now();
  let runs = 0;
  let steps = 0;
  const repeat = async (count: number, isOver: () => boolean, isMeasured = false): Promise<void> => {
    const loop = async (): Promise<void> => {
      while (!isOver()) {
        await execute(`${started}-${runs++}`, isMeasured);
        steps += STEPS;
      }
    };
    await Promise.all(Array.from({ length: count }, loop));
  };
  const after = (time: number): (() => boolean) => {
    const end = performance.now() + time * 1000;
    return () => performance.now() >= end;
  };

  let isWarm = false;
  const warming = repeat(clients, () => isWarm);
  await warmUp(warmupSeconds, () => steps);
  isWarm = true;
  await warming;
  await repeat(1, after(Math.min(ALONE_SECONDS, seconds)), true);

  steps = 0;
  const before = { cpu: process.cpuUsage(), time: performance.now() };
  console.log(JSON.stringify({ event: 'measuring' }));
  await repeat(clients, after(seconds));
  const elapsed = (performance.now() - before.time) / 1000;
  const cpu = process.cpuUsage(before.cpu);
  const at = (percentile: number): number => histogram.getValueAtPercentile(percentile) / 1000;
  return {
    ops: steps,
    seconds: elapsed,
    perSecond: steps / elapsed,
    errors: {},
    p50Ms: at(50),
    p99Ms: at(99),
    p999Ms: at(99.9),
    serviceCpuUs: (cpu.user + cpu.system) / steps,
  };
}
