/** `kvorum shards run SPACE -- COMMAND …`: the parent of a worker process that works on shards. */
import { setTimeout as delay } from 'node:timers/promises';

import {
  DEFAULT_INSTANCE_TTL_MS,
  MAX_SHARD_DURATION_MS,
  MAX_TTL_MS,
  MAX_WEIGHT,
  MIN_TTL_MS,
} from '../../src/api/limits.ts';
import type { Client, Shard, ShardInstance, ShardJoinOptions, ShardSpace } from '../../src/client/index.ts';
import type { InstanceHandle } from '../../src/client/shards/instance.ts';
import type { FailureRecord } from '../../src/client/shards/failure-record.ts';
import { showDuration } from '../../src/base/duration-text.ts';
import { KvorumError } from '../../src/errors.ts';
import { CHECK_OPTIONS, checkOf } from '../parsing/check-options.ts';
import { withClient } from '../requests/cluster-client.ts';
import type { CommandDeclaration } from '../command.ts';
import { CLIENT_OPTIONS } from '../requests/connection.ts';
import { EXIT, exitCodeOf, reportError, UsageError, type ExitCode } from '../exit.ts';
import { option, type Options, type Values } from '../parsing/options.ts';
import { duration, flag, integer, text } from '../parsing/parse.ts';
import { withoutSecrets } from '../commands/secret.ts';
import { COMMAND_NOT_FOUND, COMMAND_NOT_STARTED } from '../process/process-tree.ts';
import { ShardWorker } from './shard-worker.ts';
import { shardCount } from './shards-options.ts';
import type { WatchDeadline } from '../hold/stop-deadline.ts';
import { exitCodeOfSignal, Signals } from '../process/signals.ts';

const OPTIONS = {
  address: option({
    flags: '--address <address>',
    description: 'address under which callers reach the instance, such as 10.0.0.7:8080',
    parse: text,
    fallback: undefined,
    callOnly: true,
  }),
  instance: option({
    flags: '--instance <name>',
    description: 'name of the instance (default: a random one)',
    parse: text,
    fallback: undefined,
    callOnly: true,
  }),
  appVersion: option({
    flags: '--app-version <text>',
    description: 'application version, for example a commit hash: controls the order of assignment in a rolling update',
    parse: text,
    fallback: undefined,
    callOnly: true,
  }),
  weight: option({
    flags: '--weight <n>',
    description: 'share of the shards, relative to the other instances: 1 to 1000',
    parse: integer(1, MAX_WEIGHT),
    fallback: 1,
    shown: '1',
    callOnly: true,
  }),
  ttl: option({
    flags: '--ttl <duration>',
    description: 'if this process is killed or cut off, its shards get other owners after this time: 1s to 24h',
    parse: duration(MIN_TTL_MS, MAX_TTL_MS),
    fallback: DEFAULT_INSTANCE_TTL_MS,
    shown: '5s',
    callOnly: true,
  }),
  drainTimeout: option({
    flags: '--drain-timeout <duration>',
    description: 'longest time in which the worker releases a shard (default: that of the space)',
    parse: duration(0, MAX_SHARD_DURATION_MS),
    fallback: undefined,
    callOnly: true,
  }),
  shards: option({
    flags: '--shards <n>',
    description: 'number of shards if the space does not exist yet: a power of two from 16 to 16384 (default: 256)',
    parse: shardCount,
    fallback: undefined,
    callOnly: true,
  }),
  ...CHECK_OPTIONS,
  restart: option({
    flags: '--restart',
    description: 'start the worker again whenever it has ended, with back-off; on trial if it keeps failing',
    parse: flag,
    fallback: false,
    callOnly: true,
  }),
  killAfter: option({
    flags: '--kill-after <duration>',
    description: 'time that the worker has to exit when it should: before SIGTERM, and again before SIGKILL',
    parse: duration(0, 3_600_000),
    fallback: 5000,
    shown: '5s',
    callOnly: true,
  }),
  ...CLIENT_OPTIONS,
} satisfies Options;

type RunValues = Values<typeof OPTIONS>;

export const run: CommandDeclaration<typeof OPTIONS> = {
  name: 'run',
  summary: 'run a worker process that works on shards',
  description:
    'Join a shard space, and run a worker process that works on the shards of this instance.\n' +
    'The worker reads "acquire SHARD TOKEN" and "drain SHARD TOKEN" from its standard input, a line each. When it has ' +
    'finished with a shard, it prints "released SHARD TOKEN". Its other output is passed on. It exits when its standard ' +
    'input ends.\n' +
    'It sees the space in KVORUM_SPACE, the name of the instance in KVORUM_INSTANCE, its address in KVORUM_ADDRESS, and ' +
    'the lease in KVORUM_LEASE.\n' +
    "Exit code: the worker's own (128+n when signal n ended it); 70 when it lost a shard that it had not released: then " +
    'it was stopped.',
  args: [['<SPACE>', 'name of the shard space']],
  options: OPTIONS,
  examples: [
    ['kvorum shards run orders --address 10.0.0.7:8080 -- ./worker', ''],
    ['kvorum shards run orders --restart --drain-timeout 1m -- ./worker', 'slow to finish, and started again'],
  ],
  notes:
    'When the worker exits, other instances get its shards at once. SIGTERM and Ctrl-C first drain all\n' +
    'shards, then end the worker; a second one kills it.\n' +
    'The worker has a process group of its own, and gets no secret of the cluster. Processes that it has started get\n' +
    'the same signals, and are killed when it exits. It is stopped if it closes its standard input or output, ' +
    'or does not read.\n' +
    '\n' +
    'If the health check keeps failing, the instance withdraws. The worker runs on, but KVORUM_LEASE is no ' +
    'longer valid.\n' +
    'With --restart, the back-off is 1 s to 30 s. If the worker fails twice in a row, each time within a minute, the\n' +
    'instance withdraws too. If the space has other instances, the next worker is then on trial with three ' +
    'shards. When\n' +
    'it has run for 10 s and its check passes, they drain, and it starts again with a new lease for its whole share.',
  takesCommand: true,
  endsAtOnce: true,
  run: async ({ args: [space], values, command }) => {
    if (space === undefined) throw new UsageError('SPACE is missing');
    if (command.length === 0) {
      throw new UsageError(
        'the worker is missing: write its command after --, as in `kvorum shards run orders -- ./worker`',
      );
    }
    const { checkName } = await import('../parsing/keys.ts');
    checkName(space);
    if (values.instance !== undefined) checkName(values.instance);
    const { watchRealDeadline } = await import('../hold/stop-deadline.ts');
    const signals = new Signals();
    try {
      return await withClient(values, (client) =>
        new Supervisor(client, space, values, command, signals, watchRealDeadline).run(),
      );
    } finally {
      signals.close();
    }
  },
};

const MIN_PAUSE_MS = 1000;
const MAX_PAUSE_MS = 30_000;
/** A worker that ran for this long starts again after the shortest pause. */
const STEADY_MS = 60_000;
/** Early failures in a row after which the next worker begins on trial. */
const FAILURES_FOR_TRIAL = 2;
/** Time for which a worker on trial must run with its shards. */
const TRIAL_MS = 10_000;
/** Interval at which a trial looks at a failing check again. */
const TRIAL_LOOK_MS = 1000;
/** One Ctrl-C often arrives twice. */
const DUPLICATE_WINDOW_MS = 1000;
/**
 * Output that the worker had written before it exited. A process that it has left behind may keep
 * the pipe open.
 */
const FLUSH_MS = 500;

/** How a worker has ended. `hasPassed`: it was stopped at the end of its trial. */
interface WorkerEnd {
  readonly code: ExitCode;
  readonly hasPassed: boolean;
}

/**
 * Runs one worker after the other, each as a new instance under the same name. A worker that keeps
 * failing is withdrawn, and returns on trial. The worker knows its lease, so it starts once more
 * after the trial.
 */
class Supervisor {
  readonly #client: Client;
  readonly #space: ShardSpace;
  readonly #values: RunValues;
  readonly #command: readonly string[];
  readonly #signals: Signals;
  readonly #watchDeadline: WatchDeadline;
  /** Aborts when a signal has asked for the end. */
  readonly #end = new AbortController();
  #name: string | undefined;
  #lease = '';
  #record: FailureRecord | null = null;

  constructor(
    client: Client,
    space: string,
    values: RunValues,
    command: readonly string[],
    signals: Signals,
    watchDeadline: WatchDeadline,
  ) {
    this.#watchDeadline = watchDeadline;
    this.#client = client;
    this.#space = client.shards(space);
    this.#values = values;
    this.#command = command;
    this.#signals = signals;
    this.#name = values.instance;
    // The worker goes on if its standard output or standard error has no reader any more.
    for (const stream of [process.stdout, process.stderr]) {
      stream.removeAllListeners('error');
      stream.on('error', () => undefined);
    }
  }

  async run(): Promise<ExitCode> {
    this.#signals.listenToAll();
    let pauseMs = MIN_PAUSE_MS;
    let failures = 0;
    let trialMs: number | null = null;
    for (let isFirst = true; ; isFirst = false) {
      const startedAt = performance.now();
      const { code, hasPassed }: WorkerEnd = await this.#runWorker(isFirst, trialMs);
      const canStart = code !== COMMAND_NOT_FOUND && code !== COMMAND_NOT_STARTED;
      if (!this.#values.restart || !canStart || this.#end.signal.aborted) return code;
      trialMs = null;
      if (hasPassed) continue;
      const isSteady = performance.now() - startedAt >= STEADY_MS;
      if (isSteady) pauseMs = MIN_PAUSE_MS;
      failures = isSteady || code === EXIT.ok || code === EXIT.lost ? 0 : failures + 1;
      this.#report(`the worker ended with exit code ${code}; it starts again in ${showDuration(pauseMs)}`);
      this.#signals.setHandler(() => this.#end.abort());
      const isWithdrawn = failures >= FAILURES_FOR_TRIAL;
      if (isWithdrawn) await this.#withdraw(code).catch((error: unknown) => this.#reportError(error));
      if (!(await this.#pause(pauseMs))) return code;
      pauseMs = Math.min(MAX_PAUSE_MS, pauseMs * 2);
      if (isWithdrawn) trialMs = await this.#trialMs();
    }
  }

  async #withdraw(code: ExitCode): Promise<void> {
    const { FailureRecord } = await import('../../src/client/shards/failure-record.ts');
    this.#record ??= new FailureRecord(this.#client.services, this.#space.name, this.#end.signal);
    const reason = `the worker ended with exit code ${code}`;
    await this.#record.set({ name: this.#name ?? '', lease: this.#lease, state: 'withdrawn', cause: 'exit', reason });
  }

  /** Returns the length of a trial. Null if no other instance is known that serves the shards. */
  async #trialMs(): Promise<number | null> {
    const { TRIAL_VERSION } = await import('../../src/api/shard-failures.ts');
    try {
      const { instances, stabilizationMs } = await this.#space.get({ signal: this.#end.signal });
      const hasPeer = instances.some(({ appVersion, leaving }) => !leaving && appVersion !== TRIAL_VERSION);
      return hasPeer ? stabilizationMs + TRIAL_MS : null;
    } catch (error) {
      this.#reportError(error);
      return null;
    }
  }

  #reportError(error: unknown): void {
    if (!this.#end.signal.aborted) reportError(error, { json: this.#isJson });
  }

  /** Joins, runs a worker, and hands over its shards. `trialMs`: null unless it is on trial. */
  async #runWorker(isFirst: boolean, trialMs: number | null): Promise<WorkerEnd> {
    const { TRIAL_VERSION } = await import('../../src/api/shard-failures.ts');
    if (trialMs === null) this.#record?.remove().catch((error: unknown) => this.#reportError(error));
    const started = Promise.withResolvers<(shard: Shard) => ReturnType<ShardWorker['acquire']>>();
    const instance = await this.#join(isFirst, {
      ...this.#joinOptions(),
      ...(trialMs !== null && { version: TRIAL_VERSION }),
      onAcquire: async (shard) => (await started.promise)(shard),
      onError: (error) => reportError(error, { json: this.#isJson }),
    });
    if (instance === null) return { code: exitCodeOfSignal(this.#signals.endSignal ?? 'SIGTERM'), hasPassed: false };
    this.#name = instance.name;
    const { lease } = instance;
    this.#lease = lease;
    const worker = this.#start(instance);
    started.resolve((shard) => {
      // The worker may have given this lease to others, such as the service registry. With a
      // check, each withdrawal changes the lease, and the worker must go on to be checked.
      const isChecked = checkOf(this.#values) !== undefined;
      if (instance.lease !== lease && !isChecked) worker.lose(`lease ${lease} of the instance was lost`);
      return worker.acquire(shard);
    });
    this.#passSignals(instance, worker);
    let hasPassed = false;
    const pass = (): void => {
      if (instance.isFailing) {
        trial = setTimeout(pass, TRIAL_LOOK_MS);
        return;
      }
      hasPassed = true;
      this.#report('the worker has passed its trial; it starts again for its whole share');
      this.#finish(instance, worker);
    };
    let trial = trialMs === null ? undefined : setTimeout(pass, trialMs);
    const code = await worker.exited;
    clearTimeout(trial);
    await this.#within(
      instance.abandon(),
      'the shards could not be handed over in time; other instances get them later',
    );
    await Promise.race([worker.flushed, delay(FLUSH_MS)]);
    return { code: worker.hasLost ? EXIT.lost : code, hasPassed };
  }

  #joinOptions(): Omit<ShardJoinOptions, 'onAcquire' | 'worker' | 'onError'> {
    const { address, appVersion, weight, ttl, drainTimeout, shards } = this.#values;
    return {
      weight,
      ttl,
      check: checkOf(this.#values),
      signal: this.#end.signal,
      ...(this.#name !== undefined && { instance: this.#name }),
      ...(address !== undefined && { address }),
      ...(appVersion !== undefined && { version: appVersion }),
      ...(drainTimeout !== undefined && { drainTimeout }),
      ...(shards !== undefined && { shards }),
    };
  }

  /**
   * Returns null if a signal has asked for the end. After the first join, waits for a cluster that
   * cannot be reached.
   */
  async #join(isFirst: boolean, options: ShardJoinOptions): Promise<InstanceHandle | null> {
    this.#signals.setHandler(() => this.#end.abort());
    for (;;) {
      try {
        return (await this.#space.join(options)) as InstanceHandle;
      } catch (error) {
        if (this.#end.signal.aborted) return null;
        if (isFirst || exitCodeOf(error) !== EXIT.unavailable) throw error;
        reportError(error, { json: this.#isJson });
        if (!(await this.#pause(MIN_PAUSE_MS))) return null;
      }
    }
  }

  #start(instance: InstanceHandle): ShardWorker {
    const { name, lease } = instance;
    const { address, killAfter, ttl, timeout } = this.#values;
    return new ShardWorker({
      command: this.#command,
      environment: {
        ...withoutSecrets(process.env),
        KVORUM_SPACE: this.#space.name,
        KVORUM_INSTANCE: name,
        KVORUM_LEASE: lease,
        ...(address !== undefined && { KVORUM_ADDRESS: address }),
      },
      killAfterMs: killAfter,
      // With less of its lease left, the worker is being stopped already.
      graceMs: Math.min(killAfter, Math.floor(ttl / 10)),
      watchLease: (actions) => {
        const current = instance.lease;
        const limits = { ttlMs: ttl, delayMs: 0, killAfterMs: killAfter, timeoutMs: timeout };
        return this.#watchDeadline({ remaining: () => instance.remaining(current) }, { ...limits, ...actions });
      },
      output: process.stdout,
      report: (message) => this.#report(message),
    });
  }

  /**
   * The first signal that asks for the end drains all shards and then ends the worker. A later one
   * kills it.
   */
  #passSignals(instance: ShardInstance, worker: ShardWorker): void {
    let askedAt: number | null = null;
    const onSignal = (signal: NodeJS.Signals): void => {
      if (signal === 'SIGUSR1' || signal === 'SIGUSR2') return worker.kill(signal);
      if (askedAt !== null) {
        if (performance.now() - askedAt >= DUPLICATE_WINDOW_MS) worker.kill('SIGKILL');
        return;
      }
      askedAt = performance.now();
      this.#end.abort();
      this.#finish(instance, worker);
    };
    this.#signals.setHandler(onSignal);
    if (this.#signals.endSignal !== null) onSignal(this.#signals.endSignal);
  }

  /** Drains all shards, and then ends the worker. */
  #finish(instance: ShardInstance, worker: ShardWorker): void {
    instance
      .close()
      .catch((error: unknown) => reportError(error, { json: this.#isJson }))
      .finally(() => worker.finish());
  }

  /** Returns false if a signal has asked for the end. */
  async #pause(ms: number): Promise<boolean> {
    try {
      await delay(ms, undefined, { signal: this.#end.signal });
      return true;
    } catch (error) {
      if (this.#end.signal.aborted) return false;
      throw error;
    }
  }

  /** Waits no longer than for any answer of the cluster. */
  async #within(action: Promise<void>, lateMessage: string): Promise<void> {
    const late = delay(this.#values.timeout).then(() => {
      throw new KvorumError('ERR_TIMEOUT', lateMessage, { outcome: 'unknown' });
    });
    try {
      await Promise.race([action, late]);
    } catch (error) {
      reportError(error, { json: this.#isJson });
    }
  }

  get #isJson(): boolean {
    return this.#values.output === 'json';
  }

  #report(message: string): void {
    console.error(`kvorum: ${message}`);
  }
}
