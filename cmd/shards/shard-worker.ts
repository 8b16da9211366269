/**
 * Worker process of `kvorum shards run`. It reads `acquire SHARD TOKEN` and `drain SHARD TOKEN`
 * from its standard input, and prints `released SHARD TOKEN` when it has finished with a shard.
 *
 * Invariant: a worker that may still work on a shard that it has lost is stopped. If the lease
 * cannot be renewed, the worker is dead before it expires.
 */
import type { Readable, Writable } from 'node:stream';

import type { Shard } from '../../src/client/index.ts';
import type { ShardOwnership } from '../../src/api/shards.ts';
import type { ExitCode } from '../exit.ts';
import type { StopOptions } from '../hold/stop-deadline.ts';
import { ProcessTree } from '../process/process-tree.ts';
import { ReleaseLines, type Sifted } from './release-lines.ts';

export interface WorkerOptions {
  readonly command: readonly string[];
  readonly environment: Readonly<Record<string, string | undefined>>;
  /** From the end of standard input to SIGTERM, and from there to SIGKILL. */
  readonly killAfterMs: number;
  /** Time from the death of this process, which ends the worker's input, to SIGKILL. */
  readonly graceMs?: number;
  /** Watches the deadline of the current lease. Returns a function that ends the watch. */
  readonly watchLease?: (actions: Pick<StopOptions, 'stop' | 'kill'>) => () => void;
  /** Receives the output of the worker, except for releases. */
  readonly output: Writable;
  /** Reports what went wrong, as one sentence. */
  readonly report: (message: string) => void;
}

/** The parts of a shard that a worker needs. */
export type WorkerShard = Pick<Shard, 'number' | 'token' | 'signal' | 'release'>;

interface Work {
  readonly shard: WorkerShard;
  /** Resolves when the worker has released the shard, or has exited. */
  readonly ended: PromiseWithResolvers<void>;
}

/** Lines that the worker has not read: more than for all shards of the largest space. */
const MAX_UNREAD_BYTES = 4 * 1024 * 1024;
/**
 * A worker that exits closes its pipes first. A worker that still runs after this time has closed
 * them on purpose.
 */
const EXIT_GRACE_MS = 1000;

export class ShardWorker {
  /** Exit code of the worker, or 128 + n if signal n ended it. */
  readonly exited: Promise<ExitCode>;
  /** Resolves when all output has been passed on. Later than `exited`. */
  readonly flushed: Promise<void>;
  readonly #options: WorkerOptions;
  readonly #tree: ProcessTree;
  readonly #stdin: Writable;
  /** By shard number. */
  readonly #works = new Map<number, Work>();
  readonly #timers = new Set<NodeJS.Timeout>();
  /** Set while the worker has shards. */
  #unwatch: (() => void) | undefined;
  #hasExited = false;
  #isStopping = false;
  #hasLost = false;

  constructor(options: WorkerOptions) {
    this.#options = options;
    this.#tree = new ProcessTree({
      command: options.command,
      environment: options.environment,
      stdio: ['pipe', 'pipe', 'inherit'],
      // Ctrl-C in a terminal does not end the worker before its shards have drained.
      hasOwnGroup: true,
      graceMs: options.graceMs,
      report: options.report,
    });
    const { child } = this.#tree;
    this.#stdin = child.stdin as Writable;
    this.#stdin.on('error', () => this.#closedPipe('input'));
    this.flushed = this.#passOutput(child.stdout as Readable);
    this.exited = this.#waitForExit();
  }

  /** The worker was stopped because it had lost a shard or its lease. */
  get hasLost(): boolean {
    return this.#hasLost;
  }

  /** Tells the worker about a new shard. Returns the function that ends the work on it. */
  async acquire(shard: WorkerShard): Promise<() => Promise<void>> {
    if (this.#isStopping || this.#hasExited) {
      // The shard is handed over as soon as the worker has exited.
      await this.exited;
      return () => Promise.resolve();
    }
    const work: Work = { shard, ended: Promise.withResolvers<void>() };
    const isOpen = (): boolean => this.#works.get(shard.number) === work;
    const onLoss = (): void => {
      const { reason } = shard.signal;
      if (isOpen()) this.lose(reason instanceof Error ? reason.message : `shard ${shard.number} was lost`);
    };
    this.#works.set(shard.number, work);
    this.#send('acquire', shard);
    this.#unwatch ??= this.#options.watchLease?.({
      stop: () => this.lose('the lease of the instance could not be renewed in time'),
      kill: () => this.kill('SIGKILL'),
    });
    if (shard.signal.aborted) onLoss();
    else shard.signal.addEventListener('abort', onLoss, { once: true });
    return async () => {
      if (!isOpen()) return;
      this.#send('drain', shard);
      await work.ended.promise;
    };
  }

  /** Stops the worker, because it may still work on something that it has lost. */
  lose(reason: string): void {
    if (this.#hasExited) return;
    this.#hasLost = true;
    this.#tree.setGrace(0);
    this.#stop(reason);
  }

  /** Ends a worker whose shards have drained: closes its standard input, then sends signals. */
  finish(): void {
    if (this.#isStopping) return;
    this.#isStopping = true;
    this.#stdin.end();
    this.#after(this.#options.killAfterMs, () => this.#terminate());
  }

  kill(signal: NodeJS.Signals): void {
    if (!this.#hasExited) this.#tree.signal(signal);
  }

  #send(what: 'acquire' | 'drain', { number, token }: WorkerShard): void {
    if (this.#hasExited || !this.#stdin.writable) return;
    this.#stdin.write(`${what} ${number} ${token}\n`);
    if (this.#stdin.writableLength > MAX_UNREAD_BYTES) this.#stop('the worker does not read its standard input');
  }

  #release({ shard, token }: ShardOwnership): void {
    // The shards of a worker that has exited are handed over anyway.
    if (this.#hasExited) return;
    const work = this.#works.get(shard);
    if (work?.shard.token !== token) {
      this.#options.report(`the worker released shard ${shard} with token ${token}, which it does not own`);
      return;
    }
    this.#works.delete(shard);
    if (this.#works.size === 0) {
      this.#unwatch?.();
      this.#unwatch = undefined;
    }
    work.ended.resolve();
    // A worker may release a shard that does not drain.
    work.shard.release();
  }

  /** Stops a worker that cannot go on. */
  #stop(reason: string): void {
    if (this.#hasExited || this.#isStopping) return;
    this.#isStopping = true;
    this.#options.report(`${reason}: the worker is stopped`);
    this.#stdin.end();
    this.#terminate();
  }

  #terminate(): void {
    this.kill('SIGTERM');
    // A stopped process handles no other signal.
    this.kill('SIGCONT');
    this.#after(this.#options.killAfterMs, () => this.kill('SIGKILL'));
  }

  #closedPipe(name: 'input' | 'output'): void {
    this.#after(EXIT_GRACE_MS, () => this.#stop(`the worker has closed its standard ${name}`));
  }

  #after(delayMs: number, task: () => void): void {
    if (this.#hasExited) return;
    const timer = setTimeout(() => {
      this.#timers.delete(timer);
      task();
    }, delayMs);
    this.#timers.add(timer);
  }

  async #waitForExit(): Promise<ExitCode> {
    const code = await this.#tree.exited;
    this.#hasExited = true;
    this.#unwatch?.();
    for (const timer of this.#timers) clearTimeout(timer);
    // Processes that the worker has left behind might still work on its shards, which are about to
    // get other owners.
    this.#tree.signal('SIGKILL');
    this.#tree.close();
    const works = [...this.#works.values()];
    this.#works.clear();
    for (const { ended } of works) ended.resolve();
    return code;
  }

  /** Resolves when standard output has ended. */
  async #passOutput(stdout: Readable): Promise<void> {
    const { output } = this.#options;
    const lines = new ReleaseLines();
    let isReaderGone = false;
    const pass = ({ output: bytes, released }: Sifted): void => {
      for (const ownership of released) this.#release(ownership);
      if (bytes.length === 0 || isReaderGone || output.write(bytes)) return;
      stdout.pause();
      output.once('drain', () => stdout.resume());
    };
    // The worker goes on without a reader of its output.
    const onError = (): void => {
      isReaderGone = true;
      stdout.resume();
    };
    output.on('error', onError);
    stdout.on('data', (chunk: Buffer) => pass(lines.push(chunk)));
    await new Promise<void>((resolve) => {
      stdout.once('end', () => {
        pass(lines.end());
        this.#closedPipe('output');
      });
      stdout.once('close', resolve);
    });
    output.off('error', onError);
  }
}
