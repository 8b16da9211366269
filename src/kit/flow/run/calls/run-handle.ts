/**
 * RunHandle is the object that the function of a flow gets. It validates arguments. A mistake in
 * them holds the run, because a function that got the error would fail and undo its steps.
 */
import { durationMs } from '../../../../base/duration-option.ts';
import { reasonOf } from '../../../../base/environment.ts';
import type { Duration, StandardSchema } from '../../../../client/index.ts';
import { invalidArgument, invalidOption } from '../../../../errors.ts';
import { currentContext } from '../../../calls/call-context.ts';
import { currentStep, mistake } from '../../../calls/attempt-calls.ts';
import { checkIsolation } from '../../../database/open-transaction.ts';
import { nameOfFlow, versionOfFlow } from '../../../flow-name.ts';
import { checkPart } from '../../../keys.ts';
import { checkOptions, type OptionNames } from '../../../options.ts';
import { RateLimit } from '../../../rate-limit/rate-limit.ts';
import type { Transaction } from '../../../tx/types.ts';
import { RunInvariantError } from '../run-invariants.ts';
import type { DeclaredStep, WaitCall, WaitRequest } from '../run-types.ts';
import { transactionStep, type TransactionScope } from '../steps/transaction-step.ts';
import type { RepeatRules } from '../steps/step-rules.ts';
import type { RunSteps } from '../steps/run-steps.ts';
import type { WaitCalls } from '../waits/wait-calls.ts';
import type { ChildCalls } from './child-calls.ts';
import type { RunCalls } from './run-calls.ts';
import { forever } from './call-results.ts';
import { allowLateAwait } from './late-awaits.ts';
import { Misuse } from './misuse.ts';
import { CallPromise } from './call-promise.ts';
import { limitOf } from '../waits/wait-limit.ts';
import { checkChildren, type ChildCall } from '../../children/child-call.ts';
import { asJson } from '../../stored/records.ts';
import { checkProgress } from '../labels/run-traits.ts';
import { isStandard } from '../../../schema/event-schema.ts';
import type {
  AsJson,
  ChildOptions,
  Deadline,
  Flow,
  Run,
  SleepOptions,
  StepChanges,
  StepContext,
  StepOptions,
  TxStepOptions,
  UndoAttempt,
  WaitOptions,
} from '../../api/types.ts';

type WaitForOptions = WaitOptions<Duration | Deadline> & { readonly schema?: StandardSchema | undefined };

/** Longest `timeout` and `maxPause`. A timer of Node ends after 24.8 days at the latest. */
const MAX_TIMER_MS = 24 * 86_400_000;
const TX_OPTIONS: OptionNames<TxStepOptions> = {
  was: true,
  added: true,
  undo: true,
  isolation: true,
  attempts: true,
  retryFor: true,
};
const STEP_OPTIONS: OptionNames<StepOptions> = {
  was: true,
  added: true,
  undo: true,
  irreversible: true,
  optional: true,
  attempts: true,
  timeout: true,
  maxPause: true,
  retryFor: true,
  undoRetryFor: true,
  rateLimit: true,
};
const CHILD_OPTIONS: OptionNames<Omit<ChildOptions, 'was'>> = { added: true, undo: true, undoRetryFor: true };
const CHILDREN_OPTIONS: OptionNames<ChildOptions> = { ...CHILD_OPTIONS, was: true };
const SLEEP_OPTIONS: OptionNames<SleepOptions> = { name: true, was: true, added: true };
const WAIT_OPTIONS: OptionNames<WaitForOptions> = { ...SLEEP_OPTIONS, timeout: true, schema: true };

/** The parts of a run that answer its function. */
export interface CalledParts {
  readonly run: {
    readonly service: string;
    readonly id: string;
    /** Present time of the cluster. Unlike `run.now()`, it differs in each replay. */
    now(): number;
    /** Returns the signal of the shard, and notes that the function has read it. */
    useSignal(): AbortSignal;
    /** Makes the run stuck, because the kit's own code has failed. */
    haltFor(error: unknown): Promise<void>;
    /** Holds the run, because its function has misused this object. */
    foundMistake(error: unknown): void;
    report(error: unknown): void;
    setProgress(value: unknown): void;
  };
  readonly calls: Pick<RunCalls, 'clock' | 'continueWith'>;
  readonly steps: Pick<RunSteps, 'perform'>;
  readonly waits: WaitCalls;
  readonly children: ChildCalls;
}

export class RunHandle implements Run {
  readonly id: string;
  readonly #parts: CalledParts;
  /** Null without a database. */
  readonly #transaction: TransactionScope | null;
  /** Steps and waits. */
  readonly #promises: CallPromise<unknown>[] = [];

  constructor(parts: CalledParts, transaction: TransactionScope | null) {
    this.id = parts.run.id;
    this.#parts = parts;
    this.#transaction = transaction;
  }

  get signal(): AbortSignal {
    return this.#parts.run.useSignal();
  }

  get acceptedAt(): number {
    return this.#parts.calls.clock.acceptedAt(this.#parts.run.now());
  }

  /** Steps and waits whose outcome the flow does not use so far. */
  get ignored(): readonly CallPromise<unknown>[] {
    return this.#promises.filter(({ isObserved }) => !isObserved);
  }

  step<T>(
    name: string,
    work: (attempt: StepContext) => T | Promise<T>,
    options: StepOptions<AsJson<T>> = {},
  ): Promise<AsJson<T>> {
    return this.#observed((isAwaited) => {
      checkOptions('step', options, STEP_OPTIONS);
      const { undo, irreversible = false, optional = false } = options;
      checkPart('name of a step', name);
      if (typeof work !== 'function') throw invalidArgument('work', `the step ${name} needs a function`);
      if (undo !== undefined && typeof undo !== 'function')
        throw invalidOption('undo', `of ${name} must be a function`);
      if (typeof irreversible !== 'boolean' || (irreversible && undo !== undefined)) {
        throw invalidOption('irreversible', `of the step ${name} must be true or false, and excludes an undo`);
      }
      const isDeclared = irreversible || undo !== undefined;
      if (typeof optional !== 'boolean' || (optional && isDeclared)) {
        throw invalidOption(
          'optional',
          `of the step ${name} must be true or false, and excludes undo and irreversible`,
        );
      }
      const step: DeclaredStep = {
        ...changesOf(name, options),
        ...retriesOf(name, isDeclared ? 'declared' : optional ? 'none' : 'possible', options),
        work,
        undo: undo && ((attempt) => undo(attempt as UndoAttempt<AsJson<T>>)),
        undoRetryForMs: retryTimeOf('undoRetryFor', options.undoRetryFor),
        isIrreversible: irreversible,
      };
      return this.#parts.steps.perform(name, 'step', step, isAwaited);
    });
  }

  tx<T>(
    name: string,
    work: (tx: Transaction) => T | Promise<T>,
    options: TxStepOptions<AsJson<T>> = {},
  ): Promise<AsJson<T>> {
    return this.#observed((isAwaited) => {
      checkOptions('run.tx', options, TX_OPTIONS);
      checkIsolation(options);
      checkPart('name of a step', name);
      if (typeof work !== 'function') throw invalidArgument('work', `the transaction ${name} needs a function`);
      const { undo } = options;
      if (undo !== undefined && typeof undo !== 'function')
        throw invalidOption('undo', `of ${name} must be a function`);
      const transaction = this.#transaction;
      if (transaction === null)
        throw invalidArgument('db', 'run.tx needs a service with a database: set the option db');
      const step: DeclaredStep = {
        ...changesOf(name, options),
        ...transactionStep(transaction, work, options as TxStepOptions),
        ...retriesOf(name, 'none', options),
      };
      return this.#parts.steps.perform(name, 'tx', step, isAwaited);
    });
  }

  child<T>(
    flow: Flow<unknown, T>,
    id: string,
    input?: unknown,
    options: Omit<ChildOptions<AsJson<T>>, 'was'> = {},
  ): Promise<AsJson<T>> {
    return this.#observed((isAwaited) => {
      checkOptions('run.child', options, CHILD_OPTIONS);
      const name = `child/${nameOfFlow(flow, this.#parts.run.service)}/${checkPart('id', id)}`;
      const children = [{ id, input: asJson('input', input) }];
      return this.#startChildren(flow, { name, children, isSingle: true }, options, isAwaited);
    });
  }

  children<T>(
    name: string,
    flow: Flow<unknown, T>,
    list: unknown,
    options: ChildOptions<AsJson<T>> = {},
  ): Promise<PromiseSettledResult<AsJson<T>>[]> {
    return this.#observed((isAwaited) => {
      checkOptions('run.children', options, CHILDREN_OPTIONS);
      checkPart('name of the children', name);
      nameOfFlow(flow, this.#parts.run.service);
      const call = { name, children: checkChildren(name, list), isSingle: false };
      return this.#startChildren(flow, call, options, isAwaited);
    });
  }

  #startChildren<T>(
    flow: Flow<unknown, unknown>,
    given: Pick<ChildCall, 'name' | 'children' | 'isSingle'>,
    options: ChildOptions<T>,
    isAwaited: () => boolean,
  ): Promise<unknown> {
    const call = { ...given, flow: flow.name, version: versionOfFlow(flow), schema: flow.input };
    const { name } = call;
    const { undo } = options as ChildOptions;
    if (undo !== undefined && typeof undo !== 'function') throw invalidOption('undo', `of ${name} must be a function`);
    if (currentContext().idempotencyKey !== undefined) {
      throw invalidArgument(
        'run',
        `cannot start ${name} inside of a step or undo: call it in the function of the flow`,
      );
    }
    const undoRetryForMs = retryTimeOf('undoRetryFor', options.undoRetryFor);
    return this.#parts.children.child({ ...call, ...changesOf(name, options), undo, undoRetryForMs }, isAwaited);
  }

  waitFor(message: string, options: WaitForOptions = {}): Promise<{ readonly data: never } | null> {
    return this.#wait(() => {
      checkOptions('waitFor', options, WAIT_OPTIONS);
      const { timeout, schema } = options;
      if (schema !== undefined && !isStandard(schema)) {
        throw invalidOption('schema', `of the message ${message} must be a Standard Schema, such as z.object({ … })`);
      }
      checkPart('message', message);
      const limit = timeout === undefined ? null : limitOf('timeout', timeout, this.#parts.run.now());
      return {
        ...identityOf('wait', options),
        type: 'message',
        message,
        timeoutMs: limit && limit.ms,
        from: limit && limit.from,
        isTimeoutNumber: typeof limit?.duration === 'number',
        schema: schema ?? null,
        duration: undefined,
      };
    });
  }

  sleep(until: Duration | Deadline, options: SleepOptions = {}): Promise<void> {
    return this.#wait(() => {
      checkOptions('sleep', options, SLEEP_OPTIONS);
      const identity = identityOf('sleep', options);
      if (identity.added !== undefined && identity.name === undefined) {
        throw invalidArgument('name', 'a sleep with the option added needs the option name');
      }
      const { duration, ms, overdueMs, from } = limitOf('duration', until, this.#parts.run.now());
      return {
        ...identity,
        type: 'sleep',
        message: null,
        timeoutMs: ms,
        from,
        isTimeoutNumber: false,
        schema: null,
        duration,
        overdueMs,
      };
    });
  }

  /** `validate` returns the request of the wait, or throws. */
  #wait<T>(validate: () => WaitRequest): Promise<T> {
    let onUse: (() => void) | null = null;
    const promise: CallPromise<T> = this.#observed<T>(() => {
      const call: WaitCall = { request: validate(), name: '' };
      onUse = () => this.#parts.waits.used(call.name, promise);
      return this.#parts.waits.wait(call);
    });
    promise.onUse = onUse;
    return promise;
  }

  /** Not an async function: each further turn of the event queue counts in a simulation. */
  #observed<T>(call: (isAwaited: () => boolean) => Promise<unknown>): CallPromise<T> {
    const step = currentStep();
    let outcome: Promise<unknown>;
    if (step?.timeoutSignal?.aborted === true) outcome = Promise.reject(reasonOf(step.timeoutSignal));
    else {
      try {
        outcome = call(() => promise.isObserved);
        step?.waitsFor(outcome);
      } catch (thrown) {
        const error = thrown as Error;
        outcome = this.#isHeldFor(error) ? forever() : Promise.reject(error);
      }
    }
    const promise: CallPromise<T> = new CallPromise<T>((resolve, reject) => {
      const settle = (give: () => void): void => {
        if (step?.timeoutSignal?.aborted === true) reject(reasonOf(step.timeoutSignal));
        else give();
      };
      outcome.then(
        (result) => settle(() => resolve(result as T)),
        (error: Error) => {
          // The promise stays pending: a rejection would look like a failed step, and start undos.
          if (error instanceof RunInvariantError) return void this.#parts.run.haltFor(error);
          if (error instanceof Misuse && this.#isHeldFor(error)) return;
          // The step has the timeout as its own failure.
          if (error !== step?.timeoutSignal?.reason) promise.fails(error);
          // The function may never await the error, so it is reported.
          allowLateAwait(error, () => this.#parts.run.report(error));
          settle(() => reject(error));
        },
      );
    });
    this.#promises.push(promise);
    return promise;
  }

  /** Returns false inside a step, which gets the error, and whose guard then holds the run. */
  #isHeldFor(error: Error): boolean {
    if (currentStep() !== null) mistake(error);
    else this.#parts.run.foundMistake(error);
    return currentStep() === null;
  }

  report(progress: unknown): Promise<void> {
    try {
      this.#parts.run.setProgress(checkProgress(progress));
      return Promise.resolve();
    } catch (thrown) {
      const error = thrown as Error;
      // A step goes on, because its effect may be under way, and its end then holds the run.
      return this.#isHeldFor(error) ? forever() : Promise.resolve();
    }
  }

  now(): number {
    const now = this.#parts.run.now();
    // A replay does not repeat a step, so a step may read the present time.
    return currentContext().idempotencyKey === undefined ? this.#parts.calls.clock.read(now) : now;
  }

  continueAsNew(state: unknown): never {
    try {
      this.#parts.calls.continueWith(asJson('state', state));
    } catch (error) {
      this.#isHeldFor(error as Error);
      throw error;
    }
    // Ends the function. If the function catches the error, the run continues as new all the same.
    throw new Error('the run continues as new');
  }
}

/** `due - Date.now()` is negative in each replay after that time. */
function notNegative(duration: Duration): Duration {
  return typeof duration === 'number' && duration < 0 && Number.isFinite(duration) ? 0 : duration;
}

function identityOf(type: 'wait' | 'sleep', { name, was, added }: SleepOptions): Pick<WaitRequest, keyof SleepOptions> {
  if (name !== undefined && /^\d+$|\//u.test(checkPart('name', name))) {
    throw invalidArgument(
      'name',
      `the name of a ${type} must be no number, and have no slash, unlike ${JSON.stringify(name)}`,
    );
  }
  const [form, example] = type === 'wait' ? [/^wait\/.+\/[^/]+$/su, 'wait/packed/1'] : [/^sleep\/[^/]+$/u, 'sleep/1'];
  if (was !== undefined && (typeof was !== 'string' || !form.test(was))) {
    throw invalidOption('was', `of a ${type} must be its earlier name in the journal, such as ${example}`);
  }
  for (const part of was?.split('/') ?? []) if (part !== '') checkPart('was', part);
  if (![undefined, 'run', 'skip'].includes(added)) throw invalidOption('added', `of a ${type} must be 'run' or 'skip'`);
  return { name, was, added };
}

function retriesOf(
  name: string,
  effect: RepeatRules['effect'],
  { attempts, timeout, maxPause, retryFor, rateLimit }: Omit<StepOptions, 'undo'>,
): Pick<DeclaredStep, 'rules' | 'limits'> {
  if (attempts !== undefined && !(attempts >= 1))
    throw invalidOption('attempts', `of the step ${name} must be at least 1`);
  if (rateLimit !== undefined && !(rateLimit instanceof RateLimit))
    throw invalidOption('rateLimit', `of the step ${name} must be what service.rateLimit(…) has returned`);
  const retryForMs = retryTimeOf('retryFor', retryFor);
  const rules = { effect, attempts, retryForMs };
  if (timeout === undefined && maxPause === undefined && retryFor === undefined && rateLimit === undefined)
    return { rules };
  const timerMs = (option: string, value: Duration | undefined): number | undefined => {
    const ms = value === undefined ? undefined : durationMs(option, value);
    if (ms === undefined || (ms >= 1 && ms <= MAX_TIMER_MS)) return ms;
    throw invalidOption(option, `of the step ${name} must be from 1 ms to 24 days, not ${JSON.stringify(value)}`);
  };
  return {
    rules,
    limits: {
      timeoutMs: timerMs('timeout', timeout),
      maxPauseMs: timerMs('maxPause', maxPause),
      retryForMs,
      rateLimit,
    },
  };
}

function retryTimeOf(option: string, value: Duration | undefined): number | undefined {
  return value === undefined ? undefined : durationMs(option, notNegative(value));
}

function changesOf(name: string, { was, added }: StepChanges): StepChanges {
  if (was !== undefined) checkPart('was', was);
  if (![undefined, 'run', 'skip'].includes(added))
    throw invalidOption('added', `of the step ${name} must be 'run' or 'skip'`);
  return { was, added };
}
