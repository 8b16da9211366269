/** Flows of a service: declares them, starts their runs, and runs them on the owned shards. */
import { within } from '../../base/environment.ts';
import type { Shard } from '../../client/index.ts';
import { invalidArgument, invalidOption, KvorumError } from '../../errors.ts';
import { Bulkhead } from '../../base/bulkhead.ts';
import { declaredFlow } from '../flow-name.ts';
import { lossText } from '../../base/stored-json.ts';
import { currentStep, mistake } from '../calls/attempt-calls.ts';
import { traceOfStart } from '../calls/spans.ts';
import { checkPart, shardOf } from '../keys.ts';
import { instancesOf, unlessForbidden } from '../names/known-names.ts';
import { checkOptions } from '../options.ts';
import type { RunTransaction } from '../tx/types.ts';
import type { KitContext, ServicePart, ShardWork } from '../types.ts';
import { Restores } from './copies/restores.ts';
import { DOUBT_CAUSES } from './record/doubts.ts';
import { checkFlow } from './flow-options.ts';
import { runSchedule, type ScheduledFlow } from './schedules/flow-schedule.ts';
import type { DeclaredFlow } from './run/run-types.ts';
import { JournalMemory, MAX_JOURNAL_BYTES } from './shard/journal-memory.ts';
import { QUEUED_MESSAGE } from './stored/loop-messages.ts';
import { clientsOf, readQueuedRun } from './loops/queued-runs.ts';
import { readRun } from './record/read-run.ts';
import type { RunDescription } from './stored/run-description.ts';
import type { RunHistory } from './record/run-history.ts';
import { findRun, idOfMessage, sendMessage, startRun, type FoundRun, type RunStart } from './requests/requests.ts';
import { followCancel, reportForgotten } from './repair/child-cancel.ts';
import { ResultLease } from './record/result-lease.ts';
import { ResultWaits } from './requests/result-waits.ts';
import { storeCaller } from './run/end/run-caller.ts';
import { RunCapacity } from './requests/run-capacity.ts';
import { RunQueue } from './run/run-queue.ts';
import { Overruns } from './run/attempts/attempt-timeout.ts';
import { FailingSteps } from './run/attempts/failing-steps.ts';
import { KeptAttempts } from './run/attempts/kept-attempts.ts';
import { registerRunGauges } from './run/run-gauges.ts';
import { StallWatch } from './run/attempts/stall-watch.ts';
import { Deliveries, type EventBacklog } from './run/waits/deliveries.ts';
import { checkSameInput } from './requests/same-input.ts';
import { parseSchedule } from './schedules/schedule.ts';
import { QueueReader } from './shard/queue-reader.ts';
import { ShardRuns } from './shard/shard-runs.ts';
import { restoredError } from './stored/stored-error.ts';
import { TimerWatch } from './shard/timer-watch.ts';
import { WriteBatcher } from './shard/write-batcher.ts';
import { RetiredSchedules } from './schedules/retired-schedules.ts';
import { asJson, type FinishedRun } from './stored/records.ts';
import type { ExecuteOptions, Flow, FlowFunction, FlowOptions } from './api/types.ts';

/** Longest time for which `add` of `oneAtATime` waits for the cell of its queue marker. */
const MARKER_WAIT_MS = 1000;

/**
 * Number of runs that an instance reads at the same time. After an outage, many are due at once,
 * and each may have 1 MiB.
 */
const MAX_LOADS = 64;
/** Share of the memory for journals that runs may take while they only wait: 64 MiB. */
const IDLE_SHARE = 1 / 4;

export class Flows implements ServicePart {
  readonly #context: KitContext;
  readonly #transaction: RunTransaction | null;
  readonly #flows = new Map<string, DeclaredFlow>();
  readonly #schedules: ScheduledFlow[] = [];
  /** The service has started. Flows may still be declared. */
  #isStarted = false;
  #isJoining = false;
  /** The service declares no flow, but an earlier version has left runs. */
  #hasLeftRuns = false;
  /** Runs of the owned shards, by shard. */
  readonly #shards = new Map<number, ShardRuns>();
  /** Schedules that run, by the runs of their shard. */
  readonly #running = new Map<ShardRuns, Promise<void>[]>();
  readonly #timers: TimerWatch;
  readonly #results: ResultWaits;
  readonly #resultLease: ResultLease;
  readonly #writes: WriteBatcher;
  readonly #loads = new Bulkhead('runs', MAX_LOADS, Infinity);
  readonly #memory: JournalMemory;
  readonly #queue: RunQueue;
  readonly #queueReader: QueueReader;
  readonly #failingSteps: FailingSteps;
  readonly #stalls: StallWatch;
  readonly #kept: KeptAttempts;
  readonly #overruns: Overruns;
  readonly #capacity: RunCapacity;
  readonly #history: RunHistory | null;
  readonly #restores: Restores;
  readonly #retired: RetiredSchedules;
  readonly #deliveries: Deliveries;
  #version: string | undefined;

  /** `transaction` runs the transactions of `run.tx`. Null for a service without a database. */
  constructor(
    context: KitContext,
    transaction: RunTransaction | null,
    maxJournalBytes = MAX_JOURNAL_BYTES,
    capacity: RunCapacity = new RunCapacity(context),
    history: RunHistory | null = null,
    backlog: EventBacklog | null = null,
  ) {
    this.#deliveries = new Deliveries(context, backlog);
    this.#history = history;
    this.#context = context;
    this.#transaction = transaction;
    this.#capacity = capacity;
    this.#memory = new JournalMemory(context.environment, maxJournalBytes);
    this.#queue = new RunQueue(context, context.environment.maxIdleBytes ?? maxJournalBytes * IDLE_SHARE);
    this.#queueReader = new QueueReader(context);
    this.#timers = new TimerWatch(context, this.#shards);
    this.#results = new ResultWaits(context);
    this.#resultLease = new ResultLease(context);
    this.#restores = new Restores(context, history, this.#resultLease);
    this.#retired = new RetiredSchedules(context, (flow) =>
      this.#schedules.some(({ name }) => name === flow) ? undefined : this.#shards.get(shardOf(flow))?.shard,
    );
    this.#writes = new WriteBatcher(context, history?.copies);
    this.#failingSteps = new FailingSteps(context, this.#flows);
    this.#stalls = new StallWatch(context.environment);
    this.#kept = new KeptAttempts(context.environment);
    this.#overruns = new Overruns(context.environment);
    registerRunGauges(context, this.#flows, () => this.#shards.values(), history ?? undefined);
  }

  declare<Input, Output>(
    name: string,
    work: FlowFunction<Input, Output>,
    options: FlowOptions = {},
  ): Flow<Input, Output> {
    const { cron, timeZone = 'UTC' } = options;
    const flow = checkFlow(name, work, options);
    if (this.#flows.has(name)) throw new KvorumError('ERR_INVALID_ARGUMENT', `the flow ${name} was declared before`);
    const { service, environment } = this.#context;
    if (environment.takeFlow !== undefined) {
      environment.takeFlow(service, flow);
      return declaredFlow(flow, service) as Flow<Input, Output>;
    }
    if (cron !== undefined) {
      const scheduled = { name, schedule: parseSchedule(cron, timeZone), text: `${cron} ${timeZone}` };
      if (!scheduled.schedule.hasTimes) {
        // Not thrown: services switch a schedule off in this way, and must go on starting.
        const error = invalidOption('cron', `${JSON.stringify(cron)} never fires: correct it, or leave it out`);
        this.#context.report(error, { part: `schedule of ${name}` });
      }
      this.#schedules.push(scheduled);
      const runs = this.#shards.get(shardOf(name));
      if (runs !== undefined) this.#follow(scheduled, runs);
    }
    // Prometheus sees an increase only from a value that it knows.
    const { doubts, runs, steps } = this.#context.metrics;
    for (const counter of [runs, steps]) {
      for (const result of ['completed', 'failed']) counter.inc({ flow: name, result }, 0);
    }
    for (const cause of DOUBT_CAUSES) doubts.inc({ flow: name, cause }, 0);
    this.#flows.set(name, flow);
    if (this.#isStarted) this.#joinLate();
    return declaredFlow(flow, service) as Flow<Input, Output>;
  }

  /** The owned shards have left out the runs of a flow that was declared after the start. */
  #joinLate(): void {
    if (this.#isJoining) return;
    this.#isJoining = true;
    // Once for all flows that are declared now.
    this.#context.environment.after(0, () => {
      this.#isJoining = false;
      if (this.#shards.size > 0) this.#retired.lookLater();
      for (const runs of this.#shards.values()) void runs.scan();
    });
  }

  /** Starts the runs of a schedule as long as this instance owns its shard. */
  #follow(scheduled: ScheduledFlow, runs: ShardRuns): void {
    this.#running
      .get(runs)
      ?.push(runSchedule(this.#context, runs.shard, scheduled, runs.history !== null, runs.stopping));
  }

  /** `startVersion`: version of the flow that the caller knows. */
  async execute(
    flow: string,
    id: string,
    given: unknown,
    options: ExecuteOptions = {},
    startVersion?: number,
  ): Promise<unknown> {
    checkOptions('execute', options, { signal: true });
    // Throws before the start: the watch of results would wait for it.
    void this.#context.client;
    const key = this.#context.keys.finished(checkPart('flow', flow), checkPart('id', id));
    const run = { flow, id };
    // Before the first await: the caller may change its object.
    const input = asJson('input', given);
    const asked = { ...run, input, startVersion };
    const step = currentStep();
    if (step?.caller.flow === flow && this.#flows.get(flow)?.total !== undefined) {
      const message = `a step of ${flow} keeps its place in concurrency.total, so it cannot wait for a run of that flow: use run.child`;
      throw mistake(invalidArgument('flow', message));
    }
    let isSent = false;
    let isNew = false;
    const start = async (): Promise<FoundRun> => {
      await step?.beforeChild();
      isSent = true;
      const found = await this.#start({ ...asked, isAwaited: true, caller: step?.caller });
      isNew ||= found.isNew;
      if (!found.isNew && found.result === null) await storeCaller(this.#context, run, true);
      if (found.result === null) child?.started();
      return found;
    };
    const timeout = step?.timeoutSignal;
    const ends = timeout && options.signal ? AbortSignal.any([timeout, options.signal]) : (timeout ?? options.signal);
    const child = followCancel(this.#context, run, ends);
    const signal = child?.signal ?? ends;
    const waiting = this.#results.wait(run, start, signal);
    step?.waitsFor(waiting);
    const resume = async (): Promise<FinishedRun> => {
      await Promise.allSettled([waiting]);
      child?.end();
      timeout?.throwIfAborted();
      return await waiting;
    };
    const wait = step === null ? waiting : resume();
    const finished = await wait.catch((reason: unknown) => {
      // The run may continue, and its record names this instance as the caller.
      const mayRun = isSent && (signal?.aborted === true || (KvorumError.is(reason) && reason.outcome === 'unknown'));
      if (mayRun && !this.#results.isAwaited(key)) void storeCaller(this.#context, run, false);
      throw reason;
    });
    // The cluster may have forgotten the id, so that the result is that of kit_runs.
    checkSameInput(asked, finished);
    const { error, result, isCancelled, isResultDeleted, lost: [part] = [] } = finished;
    if (isNew && isCancelled === true && step?.hadChild === true) reportForgotten(this.#context, step.caller, run);
    if (error !== undefined) throw restoredError(error);
    if (isResultDeleted === true) {
      const message = `the run ${id} of ${flow} has completed, but its result was deleted after keepRuns`;
      throw new KvorumError('ERR_NOT_FOUND', message, { outcome: 'unknown' });
    }
    if (part === undefined) return result;
    const message = `the run has completed, but its result cannot be stored as JSON: ${lossText(part)}`;
    throw new KvorumError('ERR_INVALID_ARGUMENT', message, { outcome: 'unknown' });
  }

  async startRun(flow: string, id: string, input: unknown, startVersion?: number): Promise<void> {
    await this.#start({ flow, id, input: asJson('input', input), startVersion });
  }

  async send(flow: string, id: string, message: string, data: unknown, once?: string): Promise<void> {
    const context = this.#context;
    const sending = sendMessage(context, { flow, id, message, data }, idOfMessage(message, once));
    if (message !== QUEUED_MESSAGE) return await sending;
    // The loop has accepted the run already, and the cell of its marker may be down.
    const ended = sending.catch((error: unknown) => context.report(error, { part: `flow ${flow}`, key: id }));
    await (context.cell === undefined ? ended : within(context.environment, MARKER_WAIT_MS, ended));
  }

  /** Resolves with null if neither the cluster nor the database has the run. */
  async describe(flow: string, id: string): Promise<RunDescription | null> {
    const { client, service } = this.#context;
    const run =
      (await readRun(client, { service, flow, id })) ??
      (await this.#history?.find({ flow, id })) ??
      (await readQueuedRun(clientsOf(this.#context), { service, flow, id }));
    if (run?.state !== 'running' || run.reason !== null || this.#context.instance !== null) return run;
    // Only a producer can see a service without any instance.
    const count = await unlessForbidden(instancesOf(client, service).then((instances) => instances?.length ?? 0));
    return count === 0 ? { ...run, reason: `no instance of ${service} is running` } : run;
  }

  /** Like `startRun`. Rejects with ERR_OVERLOADED if there are too many unfinished runs. */
  async #start(start: RunStart): Promise<FoundRun> {
    if (await this.#capacity.tryTake()) {
      let isNew = false;
      try {
        const trace = traceOfStart(this.#context.tracer, start.flow, start.id);
        const run = await startRun(this.#context, { ...start, ...trace });
        ({ isNew } = run);
        return run;
      } finally {
        if (!isNew) this.#capacity.take(-1);
      }
    }
    const found = await findRun(this.#context, start);
    if (found === null) throw this.#capacity.refusal();
    checkSameInput(start, found.record);
    return found;
  }

  async start(version?: string): Promise<void> {
    this.#version = version;
    this.#isStarted = true;
    if (this.#flows.values().some(({ tags }) => tags !== undefined)) await this.#history?.checkTagTable();
    const { client, keys } = this.#context;
    // Before the first shard: a timer that is written after the shard was read arrives here. Also
    // without flows, so that a run that another process starts is held with a reason.
    await this.#timers.start();
    if (this.#flows.size === 0) {
      this.#hasLeftRuns = (await client.keys({ prefix: keys.allRuns, limit: 1 })).entries.length > 0;
    }
  }

  get hasFlows(): boolean {
    return this.#flows.size > 0;
  }

  get #mayHaveRuns(): boolean {
    return this.hasFlows || this.#hasLeftRuns || this.#timers.mayHaveTimers;
  }

  async acquire(shard: Shard): Promise<ShardWork> {
    const runs = new ShardRuns({
      context: this.#context,
      shard,
      flows: this.#flows,
      transaction: this.#transaction,
      resultLease: this.#resultLease,
      capacity: this.#capacity,
      deliveries: this.#deliveries,
      writes: this.#writes,
      loads: this.#loads,
      memory: this.#memory,
      queue: this.#queue,
      queueReader: this.#queueReader,
      timerReader: this.#timers.reader,
      stalls: this.#stalls,
      kept: this.#kept,
      overruns: this.#overruns,
      history: this.#history,
      restores: this.#restores,
      version: this.#version,
      failingSteps: this.#failingSteps,
      isAwaited: (key) => this.#results.isAwaited(key),
    });
    this.#shards.set(shard.number, runs);
    this.#timers.addShard(shard.number);
    const stop = async (): Promise<void> => {
      if (this.#shards.get(shard.number) === runs) this.#shards.delete(shard.number);
      const schedules = this.#running.get(runs) ?? [];
      this.#running.delete(runs);
      await Promise.all([runs.stop(), ...schedules]);
    };
    try {
      await runs.start(this.#mayHaveRuns);
    } catch (error) {
      await stop();
      throw error;
    }
    this.#running.set(runs, []);
    if (this.hasFlows) this.#retired.lookLater();
    for (const flow of this.#schedules) if (shardOf(flow.name) === shard.number) this.#follow(flow, runs);
    return { stop };
  }

  async stop(): Promise<void> {
    this.#kept.clear();
    this.#deliveries.stop();
    this.#restores.stop();
    this.#retired.stop();
    await Promise.all([this.#timers.stop(), this.#results.stop(), this.#queue.stop()]);
  }
}
