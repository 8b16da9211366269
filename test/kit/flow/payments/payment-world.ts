/** A service with default options and one order, a bank that follows a script, and an operator. */
import { onTestFinished } from 'vitest';

import * as currentKit from '../../../../src/kit/index.ts';
import type { Flow, FlowOptions, HttpClient, Run, RunDescription, Service } from '../../../../src/kit/index.ts';
import { readRun, repairRun, type Repair } from '../../../../src/kit/tools.ts';
import { simCluster, type SimCluster, type SimProcess } from '../../../../src/testing/index.ts';
import { kitEnvironment } from '../../sim.ts';
import { WorldDatabase } from '../generated/world-database.ts';

/**
 * How the bank treats a request. With a status it books nothing. `lost` books, and answers 504.
 * `hangs` books, and never answers.
 */
export type Answer = 'ok' | 'lost' | 'hangs' | number | (() => Response);

export interface Tools {
  readonly shop: Service;
  readonly bank: HttpClient;
  /** Returns a function that posts through `httpClient`, and so uses the key of its step. */
  readonly post: (path: string) => () => Promise<unknown>;
  /** Like `post`, with a client that the kit cannot see. It sends a key only if it is given one. */
  readonly sdk: (path: string, key?: string) => Promise<unknown>;
}

export type Code = (run: Run, tools: Tools, input: unknown) => unknown;

export interface Deploy {
  readonly flow?: FlowOptions;
  /** Function of the flow `part`. */
  readonly child?: Code;
  readonly kit?: typeof currentKit;
}

const SLICE_SECONDS = 5;

export const ORDER = { service: 'shop', flow: 'order', id: '1' };
export const PART: Flow<unknown, unknown> = { name: 'part' };

export class PaymentWorld {
  readonly cluster: SimCluster;
  /** Path → answers to its next requests. The last one stays. Default: `ok`. */
  readonly script: Record<string, Answer[]>;
  /** Paths of all requests, and of those that the bank has booked: once for each key. */
  readonly requests: string[] = [];
  readonly bookings: string[] = [];
  readonly keys = new Set<string>();
  app!: SimProcess<{ readonly shop: Service; readonly flow: Flow<unknown, unknown> }>;
  readonly database: WorldDatabase;

  private constructor(cluster: SimCluster, script: Record<string, Answer[]>) {
    this.cluster = cluster;
    this.script = script;
    this.database = new WorldDatabase(cluster);
    cluster.serve('bank.example', (request) => this.#answer(request));
  }

  /** Starts the order, and lets a second pass. The cluster ends with the test. */
  static async start(code: Code, script: Record<string, Answer[]> = {}, deploy: Deploy = {}): Promise<PaymentWorld> {
    const cluster = await simCluster({ seed: 1, nodes: 1 });
    onTestFinished(() => cluster.close());
    const world = new PaymentWorld(cluster, script);
    await world.up(code, deploy);
    await world.app.run(({ shop, flow }) => shop.startRun(flow, ORDER.id, null));
    await cluster.advance('1s');
    return world;
  }

  #answer(request: Request): Response | Promise<Response> {
    const path = new URL(request.url).pathname.slice(1);
    const answers = this.script[path] ?? ['ok'];
    const answer = answers.length > 1 ? answers.shift()! : answers[0]!;
    this.requests.push(path);
    if (typeof answer === 'number') return new Response(null, { status: answer });
    if (typeof answer === 'function') return answer();
    const key = request.headers.get('idempotency-key');
    if (request.method !== 'GET' && (key === null || !this.keys.has(key))) this.bookings.push(path);
    if (key !== null) this.keys.add(key);
    if (answer === 'hangs') return new Promise(() => undefined);
    return answer === 'lost' ? new Response(null, { status: 504 }) : Response.json(`${path} is booked`);
  }

  async up(code: Code, { flow: flowOptions, child, kit = currentKit }: Deploy = {}): Promise<void> {
    this.app = await this.cluster.startProcess(
      async (options, network) => {
        const environment = { ...options.environment!, onDoubt: () => undefined };
        const db = this.database.linked(options.db!, { delayMs: 0 }, environment);
        const shop = kit.service('shop', { ...options, db, environment });
        const bank = shop.httpClient('bank', { url: 'https://bank.example' });
        const tools: Tools = {
          shop,
          bank,
          post: (path) => async () => (await bank.post(`/${path}`)).body,
          sdk: async (path, key) => {
            const request = { method: 'POST', headers: key === undefined ? {} : { 'idempotency-key': key } };
            const response = await network.fetch(`https://bank.example/${path}`, request);
            const { ok, status, headers } = response;
            if (!ok) throw Object.assign(new Error(`status ${status}`), { status, headers });
            return await response.json();
          },
        };
        const flow = shop.flow('order', (run, input: unknown) => code(run, tools, input), flowOptions);
        if (child !== undefined) shop.flow(PART, (run, input) => child(run, tools, input));
        await shop.start();
        return { shop, flow };
      },
      { db: this.database.file },
    );
    await this.cluster.advance('3s');
  }

  /** Stops the instance in order, and starts one with this code. */
  async deploy(code: Code, deploy?: Deploy): Promise<void> {
    await this.app.run(({ shop }) => shop.close());
    this.app.crash();
    await this.up(code, deploy);
  }

  /** Kills the instance, and starts it again after `downtime`. */
  async crash(downtime?: `${number}${'m' | 'h' | 'd'}`): Promise<void> {
    this.app.crash();
    if (downtime !== undefined) await this.cluster.jumpClocks(downtime);
    await this.cluster.run(this.app.start());
    await this.cluster.advance('15s');
  }

  async order(run = ORDER): Promise<RunDescription> {
    return (await this.cluster.run(readRun(this.cluster.client(), run)))!;
  }

  /** Resolves with the order after this time, or as soon as it has ended or `isEnough`. */
  async after(time: `${number}${'s' | 'm'}`, isEnough?: (order: RunDescription) => boolean): Promise<RunDescription> {
    for (let left = Number.parseInt(time, 10) * (time.endsWith('m') ? 60 : 1); ; left -= SLICE_SECONDS) {
      await this.cluster.advance(`${Math.min(left, SLICE_SECONDS)}s`);
      const order = await this.order();
      if (left <= SLICE_SECONDS || order.endedAt !== null || isEnough?.(order) === true) return order;
    }
  }

  /** Makes a repair as the command line does, and resolves with the order 2 s later. */
  async repair(repair: Repair, run = ORDER): Promise<RunDescription> {
    const settings = { author: 'ada', environment: kitEnvironment(this.cluster) };
    await this.cluster.run(repairRun(this.cluster.client(), run, repair, settings));
    return await this.after('2s');
  }

  settle(step: string, decision: { result?: unknown; withoutEffect?: true } = {}): Promise<RunDescription> {
    return this.repair({ action: 'settle', step, note: 'asked the bank', ...decision });
  }

  async send(message: string): Promise<void> {
    await this.app.run(({ shop, flow }) => shop.send(flow, ORDER.id, message));
  }

  count(path: string): number {
    return this.requests.filter((each) => each === path).length;
  }
}
