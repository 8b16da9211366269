/**
 * Phases of the `events` case, the same for Kvorum and BullMQ: events from many publishers until
 * the throughput is steady, events at a fixed rate, then many publishers again.
 */
import { setTimeout as sleep } from 'node:timers/promises';
import hdr from 'hdr-histogram-js';
import type { LoadResult } from './result.ts';
import { warmUp } from './warm-up.ts';

export interface EventPhases {
  /** Publishers, each with one event in flight. */
  readonly clients: number;
  readonly seconds: number;
  readonly warmupSeconds: number;
}

/** An operation is an event that was published and processed. The latencies are at `RATE`. */
export interface EventResult extends LoadResult {
  /** CPU time of the service for an event, in microseconds. */
  readonly serviceCpuUs: number;
}

export interface BenchEvent {
  readonly order: string;
  readonly total: number;
  readonly buyer: string;
  /** Time at which the publisher began. */
  readonly sentAt: number;
}

const RATE = 200;
const RATE_SECONDS = 5;
/**
 * Time at this rate before its latency counts. Kvorum still deletes the events of the phase before.
 */
const QUIET_SECONDS = 10;
/** Events that are published and not processed, at most. */
const MAX_WAITING = 5000;
const TIMEOUT_MS = 60_000;

const histogram = hdr.build({ highestTrackableValue: 60_000_000, numberOfSignificantValueDigits: 3 });
let isMeasured = false;
let handled = 0;

/** Called by the handler of the service. */
export function onEvent({ sentAt }: BenchEvent): void {
  handled++;
  if (isMeasured) histogram.recordValue(Math.max(1, Math.round((performance.now() - sentAt) * 1000)));
}

/** Measures a service. `publish` resolves when the event is stored. */
export async function measureEvents(
  { clients, seconds, warmupSeconds }: EventPhases,
  publish: (event: BenchEvent) => Promise<unknown>,
): Promise<EventResult> {
  const started = Date.now();
  let sent = 0;
  const send = async (): Promise<void> => {
    const event = { order: `${started}-${sent++}`, total: 100, buyer: 'a'.repeat(100), sentAt: performance.now() };
    await publish(event);
  };
  const waitFor = async (waiting: number): Promise<void> => {
    const deadline = Date.now() + TIMEOUT_MS;
    while (sent - handled > waiting) {
      if (Date.now() > deadline) throw new Error(`${sent - handled} events are not processed after a minute`);
      await sleep(1);
    }
  };
  const repeat = async (isOver: () => boolean): Promise<void> => {
    const loop = async (): Promise<void> => {
      while (!isOver()) {
        await send();
        await waitFor(MAX_WAITING);
      }
    };
    await Promise.all(Array.from({ length: clients }, loop));
    await waitFor(0);
  };

  let isWarm = false;
  const warming = repeat(() => isWarm);
  await warmUp(warmupSeconds, () => handled);
  isWarm = true;
  await warming;

  const publishSteadily = async (duration: number): Promise<void> => {
    const first = performance.now();
    const sending: Promise<void>[] = [];
    for (let i = 0; i < RATE * duration; i++) {
      const pauseMs = first + (i * 1000) / RATE - performance.now();
      if (pauseMs > 0) await sleep(pauseMs);
      sending.push(send());
    }
    await Promise.all(sending);
    await waitFor(0);
  };
  await publishSteadily(QUIET_SECONDS);
  isMeasured = true;
  await publishSteadily(Math.min(RATE_SECONDS, seconds));
  isMeasured = false;

  const before = { handled, cpu: process.cpuUsage(), time: performance.now() };
  console.log(JSON.stringify({ event: 'measuring' }));
  await repeat(() => performance.now() - before.time >= seconds * 1000);
  const elapsed = (performance.now() - before.time) / 1000;
  const cpu = process.cpuUsage(before.cpu);
  const ops = handled - before.handled;
  const at = (percentile: number): number => histogram.getValueAtPercentile(percentile) / 1000;
  return {
    ops,
    seconds: elapsed,
    perSecond: ops / elapsed,
    errors: {},
    p50Ms: at(50),
    p99Ms: at(99),
    p999Ms: at(99.9),
    serviceCpuUs: (cpu.user + cpu.system) / ops,
  };
}
