/**
 * Sends the work of a shape through Kvorum's client, as `etcd-load/shape` does through etcd's.
 * `node bench/shape-load.ts '{"control":…}'` runs each `Shape` that is posted to its control
 * address. The process lasts for all runs, so that the warm-up also compiles the client's code.
 */
import { randomBytes } from 'node:crypto';
import { setTimeout as sleep } from 'node:timers/promises';
import { bytes, connect, get, modRevision, put, type Client } from '../src/client/index.ts';
import { messageOf } from '../src/errors.ts';
import { serveControl } from './control-server.ts';
import type { Shape, ShapeResult } from './shape-table.ts';

export interface ShapeLoadOptions {
  /** Endpoints for `connect`. */
  readonly endpoints: readonly string[];
  readonly secret: string;
  /** HOST:PORT of the control address. */
  readonly control: string;
}

/** Makes the call with number `n`. */
type Call = (n: number) => Promise<unknown>;

/** Successive puts take their values from this many offsets in one random buffer. */
const VALUE_OFFSETS = 4096;
/** Gets step through the keys by this prime, so that successive gets read distant keys. */
const KEY_STRIDE = 7919;
/** Largest page of a list that a node returns. */
const PAGE_KEYS = 1000;

/** Collects the latencies and failures of a run. */
class Recorder {
  readonly #latenciesMs: number[] = [];
  #failed = 0;
  #firstError: string | null = null;

  get hasFailed(): boolean {
    return this.#failed > 0;
  }

  fail(error: unknown): void {
    this.#failed++;
    this.#firstError ??= messageOf(error);
  }

  async record(startMs: number, call: Promise<unknown>): Promise<void> {
    try {
      await call;
    } catch (error) {
      this.fail(error);
    }
    this.#latenciesMs.push(performance.now() - startMs);
  }

  result(): ShapeResult {
    const sorted = this.#latenciesMs.toSorted((a, b) => a - b);
    const percentile = (percent: number): number => sorted[Math.floor((sorted.length * percent) / 100)] ?? Number.NaN;
    return { failed: this.#failed, firstError: this.#firstError, p50Ms: percentile(50), p99Ms: percentile(99) };
  }
}

export async function runShape(client: Client<Uint8Array>, shape: Shape): Promise<ShapeResult> {
  const recorder = new Recorder();
  const watches = Array.from({ length: shape.watchers ?? 0 }, () => client.watch({ prefix: shape.prefix, prev: true }));
  for (const watch of watches) await watch.ready();
  const watchers = watches.map((watch) =>
    readEvents(watch, shape.calls).catch((error: unknown) => recorder.fail(error)),
  );

  const call = callOf(client, shape);
  if (shape.rate === undefined) await closedLoop(shape.calls, shape.callers ?? 1, call, recorder);
  else await openLoop(shape.calls, shape.rate, call, recorder);

  // The watchers would wait forever for the event of a failed put.
  if (recorder.hasFailed) for (const watch of watches) await watch.close();
  await Promise.all(watchers);
  return recorder.result();
}

function callOf(client: Client<Uint8Array>, { op, prefix, keys, valueBytes, limit = keys }: Shape): Call {
  const keyOf = (n: number): string => prefix + String(n % keys).padStart(6, '0');
  const pool = randomBytes(valueBytes + VALUE_OFFSETS);
  const valueOf = (n: number): Uint8Array => pool.subarray(n % VALUE_OFFSETS, (n % VALUE_OFFSETS) + valueBytes);
  const listed = Math.min(limit, keys);
  const calls: Record<Shape['op'], Call> = {
    put: (n) => client.put(keyOf(n), valueOf(n)),
    update: (n) => {
      const key = keyOf(n);
      // The condition always holds.
      const condition = modRevision(key).lessThan(Number.MAX_SAFE_INTEGER);
      return client.txn({ if: [condition], then: [put(key, valueOf(0))], else: [get(key)] });
    },
    lease: async (n) => {
      const lease = await client.lease({ ttl: '60s' });
      try {
        await client.put(keyOf(n), valueOf(0), { lease });
      } finally {
        await lease.close();
      }
    },
    get: async (n) => expectKeys((await client.get(keyOf(n * KEY_STRIDE))) === null ? 0 : 1, 1),
    list: async () => expectKeys(await readPages(client, prefix, listed), listed),
    count: async () => expectKeys(await client.count({ prefix }), keys),
  };
  return calls[op];
}

function expectKeys(got: number, expected: number): void {
  if (got !== expected) throw new Error(`read ${got} keys instead of ${expected}`);
}

/** Reads up to `limit` entries, in as few pages as possible. Returns their number. */
async function readPages(client: Client<Uint8Array>, prefix: string, limit: number): Promise<number> {
  let entries = 0;
  let cursor: string | undefined;
  do {
    const page = await client.list({ prefix, cursor, limit: Math.min(PAGE_KEYS, limit - entries) });
    entries += page.entries.length;
    cursor = page.nextCursor ?? undefined;
  } while (cursor !== undefined && entries < limit);
  return entries;
}

async function readEvents(
  watch: AsyncIterable<{ readonly events: readonly unknown[] }>,
  expected: number,
): Promise<void> {
  let events = 0;
  for await (const batch of watch) {
    events += batch.events.length;
    if (events >= expected) break;
  }
  if (events !== expected) throw new Error(`a watcher got ${events} events instead of ${expected}`);
}

/** Runs callers that each send the next call after the last answer. */
async function closedLoop(calls: number, callers: number, call: Call, recorder: Recorder): Promise<void> {
  let last = 0;
  const caller = async (): Promise<void> => {
    while (last < calls) await recorder.record(performance.now(), call(++last));
  };
  await Promise.all(Array.from({ length: callers }, caller));
}

/** Sends calls at random times. The latency counts from the time at which a call is due. */
async function openLoop(calls: number, rate: number, call: Call, recorder: Recorder): Promise<void> {
  const running: Promise<void>[] = [];
  let dueMs = performance.now();
  for (let n = 0; n < calls; n++) {
    dueMs -= (Math.log(1 - Math.random()) / rate) * 1000;
    // A timer may fire up to a millisecond early.
    while (performance.now() < dueMs) await sleep(Math.max(1, dueMs - performance.now()));
    running.push(recorder.record(dueMs, call(n)));
  }
  await Promise.all(running);
}

if (import.meta.main) {
  const { endpoints, secret, control } = JSON.parse(process.argv[2] ?? '') as ShapeLoadOptions;
  const client = connect(endpoints, { secret, preferLeader: true }).with(bytes);
  serveControl(control, { '/shape': (shape) => runShape(client, shape as Shape) });
}
