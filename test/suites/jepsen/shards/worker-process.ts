/** Parent's side of a worker of the order service (worker.ts). */
import type { ChildProcess } from 'node:child_process';
import { once } from 'node:events';
import path from 'node:path';

import { startBoundChild } from '../../../support/processes/bound-child.ts';
import { nowUs, type Ownership } from './records.ts';
import { readGuardLog } from './guard-log.ts';

export const SPACE = 'orders';

/**
 * Bugs of a worker that the checks must find. `no-fence`: its transactions do not check the fence.
 * `no-guard`: it goes on although `guard()` throws.
 */
export const DEFECTS = ['no-fence', 'no-guard'] as const;
export type WorkerDefect = (typeof DEFECTS)[number];

export interface WorkerSettings {
  /** Name of the process. */
  readonly worker: string;
  /** Name of the instance: a worker that is started again keeps it. */
  readonly instance: string;
  readonly version: string;
  readonly nodes: readonly string[];
  readonly sqliteFile: string;
  /** Null without PostgreSQL. */
  readonly postgresUrl: string | null;
  readonly guardFile: string;
  readonly defects: readonly WorkerDefect[];
}

export type FromWorker =
  | { readonly type: 'joined'; readonly address: string }
  /** The worker has claimed the fence of the shard, and writes to its orders. */
  | { readonly type: 'claimed'; readonly shard: number; readonly token: number }
  | { readonly type: 'released'; readonly shard: number }
  /** The fence has refused a write. */
  | { readonly type: 'refused' }
  | { readonly type: 'problem'; readonly what: string };

const FILE = path.join(import.meta.dirname, 'worker.ts');

export class WorkerProcess {
  readonly name: string;
  readonly instance: string;
  readonly version: string;
  /** HOST:PORT, null before the worker has joined. */
  address: string | null = null;
  /** Times at which the worker was killed or paused. */
  readonly crashesUs: number[] = [];
  /** Writes that the fence has refused. */
  refused = 0;
  /** Token of each shard that the worker has claimed and not released. */
  readonly tokens = new Map<number, number>();
  readonly problems: string[] = [];
  readonly #settings: WorkerSettings;
  readonly #child: ChildProcess;
  readonly #joined = Promise.withResolvers<void>();
  readonly #exited: Promise<unknown>;
  #hasExited = false;
  #isPaused = false;
  /** Signal that should end the worker. */
  #ending: 'SIGKILL' | 'SIGTERM' | null = null;

  constructor(settings: WorkerSettings, logFile: string) {
    this.name = settings.worker;
    this.instance = settings.instance;
    this.version = settings.version;
    this.#settings = settings;
    this.#child = startBoundChild(FILE, [JSON.stringify(settings)], {
      logFile,
      env: {
        NODE_COMPILE_CACHE: process.env['NODE_COMPILE_CACHE'] ?? path.join(path.dirname(logFile), 'compile-cache'),
      },
    });
    this.#child.on('message', (message) => this.#receive(message as FromWorker));
    this.#joined.promise.catch(() => undefined);
    this.#exited = once(this.#child, 'exit').then(([code, signal]) => {
      this.#hasExited = true;
      this.#joined.reject(new Error(`${this.name} has ended`));
      const isExpected = this.#ending !== null && (signal === 'SIGKILL' || code === 0);
      if (!isExpected) this.problems.push(`${this.name} ended by itself: ${String(signal ?? `code ${code}`)}`);
    });
  }

  /** Runs, and was not told to end. */
  get isLiving(): boolean {
    return this.#ending === null && !this.#hasExited;
  }

  /** Has joined, and nothing is done to it now. */
  get isHealthy(): boolean {
    return this.isLiving && this.address !== null && !this.#isPaused;
  }

  /** Resolves when the worker has joined. */
  async joined(timeoutMs: number): Promise<void> {
    const timer = setTimeout(() => {
      this.#joined.reject(new Error(`${this.name} has not joined within ${timeoutMs} ms`));
    }, timeoutMs);
    await this.#joined.promise.finally(() => clearTimeout(timer));
  }

  async kill(): Promise<void> {
    this.#ending = 'SIGKILL';
    this.crashesUs.push(nowUs());
    this.#child.kill('SIGKILL');
    await this.#exited;
  }

  /** The worker hands over its shards and ends. */
  async stop(timeoutMs: number): Promise<void> {
    this.#ending = 'SIGTERM';
    this.#child.kill('SIGTERM');
    const timer = setTimeout(() => {
      this.problems.push(`${this.name} did not end within ${timeoutMs} ms of SIGTERM`);
      this.#child.kill('SIGKILL');
    }, timeoutMs);
    await this.#exited;
    clearTimeout(timer);
  }

  pause(): void {
    this.#isPaused = true;
    this.crashesUs.push(nowUs());
    this.#child.kill('SIGSTOP');
  }

  resume(): void {
    this.#isPaused = false;
    this.#child.kill('SIGCONT');
  }

  ownerships(): Ownership[] {
    return readGuardLog(this.name, this.#settings.guardFile);
  }

  #receive(message: FromWorker): void {
    switch (message.type) {
      case 'joined':
        this.address = message.address;
        this.#joined.resolve();
        return;
      case 'claimed':
        this.tokens.set(message.shard, message.token);
        return;
      case 'released':
        this.tokens.delete(message.shard);
        return;
      case 'refused':
        this.refused++;
        return;
      case 'problem':
        this.problems.push(message.what);
    }
  }
}
