/**
 * Replays an exported run with the code of a live run, so that the two cannot differ. The run has
 * an owner that writes nothing, and steps that execute nothing.
 */
import { sleep } from '../../../../base/environment.ts';
import type { Shard } from '../../../../client/index.ts';
import { KvorumError, messageOf } from '../../../../errors.ts';
import { KitMetrics } from '../../../health/metrics.ts';
import { ServiceKeys } from '../../../keys.ts';
import type { KitContext, KitEnvironment } from '../../../types.ts';
import type { ExportedRun } from '../../stored/run-export.ts';
import { inputVersionOf, type RunRecord } from '../../stored/records.ts';
import { KeptIds } from '../../loops/kept-ids.ts';
import { ShardEnds } from '../../copies/shard-ends.ts';
import { RepairInbox } from '../../repair/repair-inbox.ts';
import { ResultLease } from '../../record/result-lease.ts';
import { blockedStep } from '../../stop/run-stop.ts';
import type { ChildOptions, Flow, FlowFunction, Run, StepChanges } from '../../api/types.ts';
import { Overruns } from '../attempts/attempt-timeout.ts';
import { forever } from '../calls/call-results.ts';
import { FailingSteps } from '../attempts/failing-steps.ts';
import { isStopOfAttempts } from '../../stop/run-stop.ts';
import { Journal } from '../../stored/journal.ts';
import { KeptAttempts } from '../attempts/kept-attempts.ts';
import { LiveRun } from '../live-run.ts';
import { ResidentRun } from '../resident-run.ts';
import { NO_DELIVERIES, type DeclaredFlow, type RunOwner } from '../run-types.ts';
import { StallWatch } from '../attempts/stall-watch.ts';
import { currentInput } from './flow-input.ts';

/** Interval at which a replay is looked at. */
const LOOK_MS = 1000;

export class DryRuns {
  readonly #owner: RunOwner;

  constructor(service: string, environment: KitEnvironment) {
    const context: KitContext = {
      service,
      environment: { ...environment, onDoubt: () => undefined },
      database: null,
      instance: null,
      keys: new ServiceKeys(service),
      metrics: new KitMetrics(),
      get client(): never {
        throw new KvorumError('ERR_INVARIANT', 'a dry run has no cluster');
      },
      report: () => undefined,
    };
    const { signal } = new AbortController();
    const nothing = (): void => undefined;
    const done = (): Promise<boolean> => Promise.resolve(true);
    const actions = { guard: nothing, release: nothing, countWork: nothing };
    const shard: Shard = { ...actions, signal, draining: signal, space: service, number: 0, token: 0 };
    this.#owner = {
      context,
      shard,
      transaction: (work) => Promise.resolve(work(undefined as never)),
      history: null,
      ends: new ShardEnds(context, 0),
      keptIds: new KeptIds(context, shard),
      version: undefined,
      failingSteps: new FailingSteps(context, new Map()),
      stalls: new StallWatch(environment),
      kept: new KeptAttempts(environment),
      overruns: new Overruns(environment),
      repairs: new RepairInbox(context, new ResultLease(context), done),
      capacity: { room: () => Promise.resolve(0), take: nothing },
      stopping: signal,
      isAwaited: () => true,
      isFirst: () => true,
      distrust: nothing,
      recover: () => Promise.resolve(0),
      load: (_, read) => read(),
      write: done,
      withRoom: done,
      finish: done,
      delete: done,
      hasProblemHook: false,
      isLoop: () => false,
      guardsOf: () => [],
      removeTimers: done,
      restart: nothing,
      takeBacklog: () => null,
      scans: 0,
      deliveredUntil: NO_DELIVERIES,
      afterDeliveries: nothing,
      wakeAt: nothing,
      resume: nothing,
      tryTakeSlot: () => true,
      keepPlace: nothing,
      idle: nothing,
      pin: nothing,
      busy: nothing,
      reload: (run) => run.leave(),
    };
  }

  /**
   * Resolves with the reason why the run would be held or stuck, or needs a look. Null if it fits.
   */
  async verdict(flow: DeclaredFlow, exported: ExportedRun): Promise<string | null> {
    const { context } = this.#owner;
    const steps = new DrySteps(() => run.replay.isComplete);
    const journal = Journal.of(context.keys.run(flow.name, exported.id), exported);
    // No child ends here, and a failed run looks for its undos only after its children.
    for (const [name, entry] of journal.entries) {
      // No wait ends here, so the replay has to pass an open wait with `added`, too. But the
      // run is held if its code needs a wait that was open at the end of the journal.
      const isInPlace = entry.waitsForReplay === true;
      if (entry.isAwaited === true && !isInPlace) journal.set(name, { ...entry, isAwaited: false });
      if (entry.children === undefined || journal.record.failure === undefined) continue;
      journal.set(name, { ...entry, children: { succeeded: entry.children.count, ...entry.children } });
    }
    const owner = this.#owner;
    const loaded = {
      journal,
      revision: 0,
      messagesRead: { revision: 0, scans: 0 },
      deliveredUntil: NO_DELIVERIES,
      isFirst: true,
      mayBeRestored: false,
      recorded: null,
    };
    const run: LiveRun = new LiveRun(owner, new ResidentRun(owner, steps.flowOf(flow), exported.id, []), loaded);
    run.begin(loaded);
    const isReplaying = (): boolean => {
      const { phase } = run.machine;
      // An added step that waits for an operator does not end here. Nor does an added wait.
      if (blockedStep(journal.halt?.stop) !== null && run.hasOpenStep) return false;
      if (phase === 'replaying') return !run.replay.isComplete && !run.hasOpenWait;
      return phase === 'draining' && !run.hasOpenStep && !run.hasOpenChildren;
    };
    do await sleep(context.environment, LOOK_MS);
    while (isReplaying());
    run.leave();
    // A step that was under way during the export looks like one whose owner has crashed.
    const { halt } = journal;
    if (halt !== null && !isStopOfAttempts(halt.stop)) return steps.explain(halt.reason, run.replay.hasThrown);
    const problem = inputProblem(flow, exported.record);
    if (problem !== null) return problem;
    const [older] = [...run.replay.positions.olderUnasked].map(decodeURIComponent);
    if (older === undefined || steps.next === null || exported.entries[encodeURIComponent(steps.next)]) return null;
    return (
      `the run would execute ${steps.next}, and the code has not asked for ${older}. An older version has stored ` +
      `${older}, so the run is not held. Declare was, or removed: ['${older}'], also if another step calls ${older}`
    );
  }
}

/**
 * Checks the input of a run that stays with an earlier function, as a sample of the state with
 * which it may continue as new.
 */
function inputProblem(flow: DeclaredFlow, record: RunRecord): string | null {
  const from = record.flowVersion ?? (inputVersionOf(record) || 1);
  const mayContinue = flow.migrate.has(from) || record.origin !== undefined;
  if (!mayContinue || from >= flow.version || !flow.earlier.has(from)) return null;
  try {
    currentInput(flow, record, from);
    return null;
  } catch (error) {
    return `the run could not continue as new with version ${flow.version}: ${messageOf(error)}`;
  }
}

/** DrySteps gives the function of a flow a handle whose steps and undos have no effect. */
class DrySteps {
  /** First step that would begin after the replay, and that is not declared as added. */
  next: string | null = null;
  /** First step with `added: 'run'` for which the function has got undefined. */
  #omitted: string | null = null;
  readonly #isComplete: () => boolean;

  constructor(isComplete: () => boolean) {
    this.#isComplete = isComplete;
  }

  flowOf(flow: DeclaredFlow): DeclaredFlow {
    const dry =
      (work: FlowFunction<unknown, unknown>): FlowFunction<unknown, unknown> =>
      (run, input) =>
        work(this.#handleOf(run), input);
    const earlier = new Map([...flow.earlier].map(([version, each]) => [version, { ...each, work: dry(each.work) }]));
    return { ...flow, work: dry(flow.work), earlier };
  }

  explain(reason: string, hasThrown: boolean): string {
    if (this.#omitted === null || !hasThrown) return reason;
    return `the replay cannot be checked without the result of ${this.#omitted}: ${reason}`;
  }

  #handleOf(run: Run): Run {
    const step =
      (method: 'step' | 'tx') =>
      (name: string, _: unknown, options: StepChanges & { readonly undo?: unknown } = {}): Promise<unknown> =>
        run[method as 'step'](name, () => this.#perform(name, options), {
          ...options,
          undo: options.undo ? forever : undefined,
          // A step of a dry run never ends, and takes no permit.
          ...(method === 'step' && { timeout: undefined, rateLimit: undefined }),
        });
    // The replay has to come past an added wait, to check the rest.
    const passing = (options: StepChanges = {}): StepChanges =>
      options.added === 'run' ? { ...options, added: 'skip' } : options;
    const dry = (options: ChildOptions = {}): ChildOptions => ({ ...passing(options), undo: options.undo && forever });
    return {
      id: run.id,
      signal: run.signal,
      get acceptedAt() {
        return run.acceptedAt;
      },
      now: () => run.now(),
      report: (progress) => run.report(progress),
      step: step('step'),
      tx: step('tx'),
      child: (flow: Flow<unknown, unknown>, id: string, input: unknown, options?: ChildOptions) =>
        run.child(flow, id, input, dry(options)),
      children: (name: string, flow: Flow<unknown, unknown>, list: [], options?: ChildOptions) =>
        run.children(name, flow, list, dry(options)),
      waitFor: (message: string, options?: StepChanges) => run.waitFor(message, passing(options)),
      sleep: (duration, options) => run.sleep(duration, passing(options)),
      continueAsNew: (state) => run.continueAsNew(state),
    } as Run;
  }

  #perform(name: string, { added }: StepChanges): Promise<never> | undefined {
    if (!this.#isComplete()) return void (this.#omitted ??= name);
    if (added === undefined) this.next ??= name;
    return forever();
  }
}
