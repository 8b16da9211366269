/**
 * Runs the load programs for etcd's API, which are written in Go and use the client of etcd. The
 * source of each program, in `etcd-load/`, describes its arguments and its line of JSON.
 */
import { join } from 'node:path';
import { askJson, type LoadRequest, type LockRequest } from './cluster.ts';
import type { LoadProgram } from './etcd-tools.ts';
import type { LoadResult } from './result.ts';
import type { ProcessSandbox } from './process-sandbox.ts';
import type { Shape, ShapeResult } from './shape-table.ts';
import { warmUpInRuns } from './warm-up.ts';

/** Of 3, 6, 16 and 64 connections for 64 clients, 6 gave the most puts. Gets did not differ. */
const MAX_CONNECTIONS = 6;
/** Range of the keys of the `lock` program: the prefix `/lock/`. */
const LOCK_KEYS = { key: btoa('/lock/'), range_end: btoa('/lock0') };

export class EtcdLoad {
  readonly #sandbox: ProcessSandbox;
  readonly #programs: string;
  readonly #endpoints: string;

  /** `programs`: their folder. `addresses`: HOST:PORT of each server. */
  constructor(sandbox: ProcessSandbox, programs: string, addresses: readonly string[]) {
    this.#sandbox = sandbox;
    this.#programs = programs;
    this.#endpoints = addresses.join(',');
  }

  async load(request: LoadRequest): Promise<LoadResult> {
    if (request.rate !== null) throw new Error("etcd's load program has a closed loop only");
    const op = request.op === 'get' && request.stale ? 'sget' : request.op;
    const run = async (seconds: number): Promise<LoadResult> => {
      const connections = Math.min(request.clients, MAX_CONNECTIONS);
      const result = JSON.parse(
        await this.run('kv', [op, this.#endpoints, String(connections), String(request.clients), String(seconds)]),
      ) as { perSecond: number; p50Ms: number; p99Ms: number; p999Ms: number };
      return { ...result, seconds, ops: Math.round(result.perSecond * seconds), errors: {} };
    };
    await warmUpInRuns(request.warmupSeconds, async (seconds) => (await run(seconds)).perSecond);
    request.measuring();
    return await run(request.seconds);
  }

  async runShape(shape: Shape): Promise<ShapeResult> {
    return JSON.parse(await this.run('shape', [this.#endpoints, JSON.stringify(shape)])) as ShapeResult;
  }

  async lock({ mode, workers, seconds, warmupSeconds, measuring }: LockRequest): Promise<LoadResult> {
    const run = async (time: number): Promise<LoadResult> => {
      await this.#freeLocks();
      const args = [mode, this.#endpoints, String(workers), String(time)];
      const { perSecond, p50Ms, p99Ms } = JSON.parse(await this.run('lock', args)) as LoadResult;
      // The program reports no other figures.
      return {
        ops: Math.round(perSecond * time),
        seconds: time,
        perSecond,
        p50Ms,
        p99Ms,
        p999Ms: Number.NaN,
        errors: {},
      };
    };
    await warmUpInRuns(warmupSeconds, async (time) => (await run(time)).perSecond);
    measuring();
    return await run(seconds);
  }

  /**
   * A run ends while workers wait for a lock, and their keys stay until their leases expire. These
   * keys would block the workers of the next run.
   */
  async #freeLocks(): Promise<void> {
    const [endpoint] = this.#endpoints.split(',');
    const answer = await askJson(`http://${endpoint}/v3/kv/deleterange`, LOCK_KEYS);
    if (answer === null) throw new Error(`${endpoint} did not delete the locks of the last run`);
  }

  async run(program: LoadProgram, args: readonly string[]): Promise<string> {
    return await this.#sandbox.run(join(this.#programs, program), args);
  }
}
