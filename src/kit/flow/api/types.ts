/** Flows and their runs, as programs use them. `kvorum/kit` exports every type of this file. */
import type { Duration, SchemaOutput, StandardSchema } from '../../../client/index.ts';
import type { IsolationOptions } from '../../database/types.ts';
import type { RateLimit } from '../../rate-limit/rate-limit.ts';
import type { StartableFlow, Transaction } from '../../tx/types.ts';
import type { AsJson } from './as-json.ts';
import type { StepChanges } from './step-changes.ts';

export type { AsJson, StepChanges };

/** End of a sleep or wait: a `Date`, a `Temporal.Instant` or a `Temporal.ZonedDateTime`. */
export type Deadline =
  | Date
  | {
      readonly [Symbol.toStringTag]: 'Temporal.Instant' | 'Temporal.ZonedDateTime';
      readonly epochMilliseconds: number;
    };

/**
 * A flow, as `service.execute`, `startRun`, `send` and `tx.start` take it: the result of
 * `service.flow`, or a contract for processes that lack its code.
 *
 * @example
 * export const checkout: Flow<Order, Receipt> = { name: 'checkout', input: Order, version: 1 };
 */
export interface Flow<Input, Output> extends StartableFlow<Input> {
  /** Only for the type of the result. Has no value. */
  readonly output?: Output;
}

/**
 * Options of `service.flow`: its input, schedule, versions and concurrency. `Input` is the input of
 * a start, and `Checked` that of the function.
 */
export interface FlowOptions<Db = unknown, Input = never, Checked = unknown> {
  /**
   * Standard Schema (zod, valibot, arktype) without asynchronous checks. It gets the input as JSON,
   * and the function gets its output as JSON. Default: `input` of the contract.
   *
   * A start with another input fails with ERR_INVALID_ARGUMENT. The instance that owns a run checks
   * the input again before each replay, and holds the run if it does not fit. A run keeps the
   * values that the schema has once added or changed. If the output differs from the input, both
   * count for the 1 MiB of a run.
   */
  readonly input?: StandardSchema | undefined;
  /**
   * Functions that convert the input of an older version directly to that of `version`. They apply
   * when a run begins, unless `earlier` has its version, and when an earlier function continues as
   * new. The run stores the converted input in place of the old one.
   *
   * @example
   * const migrate = { 1: (old: object) => ({ ...old, currency: 'EUR' }) };
   * shop.flow('pay', pay, { version: 2, earlier: { 1: payV1 }, migrate });
   */
  // oxlint-disable-next-line typescript/no-explicit-any -- The type of an old input is often gone.
  readonly migrate?: Readonly<Record<number, (old: any) => Input>> | undefined;
  /**
   * Times at which the service starts a run, as a cron expression of five or six fields. The id of
   * the run contains its time, for example `report@2026-12-20T02:00Z`, and its input is that time
   * as text. If several times were missed, only the latest one gets a run.
   *
   * When daylight saving time skips 2:30, `30 2 * * *` runs at 3:00. When it repeats 2:30, the flow
   * runs only the first time. An interval such as `0 * * * *` skips the missing hour, and runs in
   * both repeated hours. An expression that never fires is reported to `onError`.
   *
   * The sixth field is the second, and comes first. `?` is allowed only as a day, so an expression
   * of AWS, whose sixth field is the year, is refused. A schedule does not catch up on the time in
   * which the service has run without it, unless that was less than 10 minutes.
   */
  readonly cron?: string | undefined;
  /** Time zone of `cron`, for example `Europe/Berlin`. Default `UTC`. */
  readonly timeZone?: string | undefined;
  /**
   * Steps that the code no longer has. Runs that have begun them continue, except that a run is
   * held if such a step has no result, and a step with `added: 'skip'` replaces it. A wait or sleep
   * has a name such as `wait/packed/1` or `sleep/2`. The list does not apply to the functions in
   * `earlier`.
   */
  readonly removed?: readonly string[] | undefined;
  /**
   * Version of the function, default 1. Each run stays with the version that has begun it.
   *
   * A start asks for the version of the flow that it is given, so that an input goes only to the
   * code that it was made for. An instance that has neither that version nor its `migrate`
   * holds the run. A start with a contract without `version` asks for none, and takes the version
   * of the instance that begins the run. After `continueAsNew`, a run takes the higher of its own
   * version and the current one.
   */
  readonly version?: number | undefined;
  /**
   * Functions of other versions, as long as they have open runs. If a version had the option
   * `input`, give it as `{ work, input }`, because its queued runs need that schema's defaults.
   *
   * @example
   * orders.flow('checkout', checkout, { version: 2, earlier: { 1: checkoutV1 } });
   */
  readonly earlier?: Readonly<Record<number, FlowFunction<never, unknown, Db> | EarlierVersion<Db>>> | undefined;
  /** Has no effect: a bug always holds its run. */
  readonly onBug?: 'hold' | undefined;
  /** Has no effect: every flow stops a run that could repeat or lose an effect. */
  readonly strict?: true | 'exact' | undefined;
  /**
   * Largest number of runs that an instance executes at once, in each cell. Runs that sleep, wait
   * or back off do not count. If you omit the option, the limit is 1,000, and a run whose attempt
   * has lasted for more than a minute does not count either. For a limit over all instances, pass
   * `{ total }`.
   */
  readonly concurrency?: number | ConcurrencyLimits | undefined;
  /**
   * Returns the priority of a run, a whole number from -1,000 to 1,000. Each instance gives its
   * next free slot to its waiting run with the highest priority. Runs of the same priority keep
   * their order. Default 0.
   *
   * @example
   * shop.flow('pay', pay, { input: Payout, priority: ({ isUrgent }) => (isUrgent ? 1 : 0) });
   */
  readonly priority?: ((input: Checked) => number) | undefined;
  /**
   * Returns up to 8 tags, by which `service.runs` finds a run. Name and value may have 255 bytes
   * together. A tag that is null or undefined is left out, and any other value becomes text.
   *
   * The instance that owns a run calls `tags` and `priority` just after the start, and again before
   * each replay. If one of them throws, the run is held. For a run with an earlier function, they
   * get the converted input. If that fails, the run keeps its tags, and has priority 0.
   *
   * @example
   * shop.flow('pay', pay, { input: Payout, tags: ({ seller }) => ({ seller }) });
   */
  readonly tags?: ((input: Checked) => Readonly<Record<string, TagValue | null | undefined>>) | undefined;
}

/** Value of a tag. It is stored as text, so 42 equals '42'. */
export type TagValue = string | number | boolean;

/** Option `concurrency` of a flow. */
export interface ConcurrencyLimits {
  /**
   * Largest number of runs that all instances together execute at once, in each cell. A run keeps
   * its place as long as one of its attempts is under way, even if that only waits. An attempt that
   * ignores its `signal` counts for up to a minute after its `timeout`, but not after its instance
   * has lost its shards. While instances have different totals, the lowest applies.
   */
  readonly total?: number | undefined;
  /** Largest number for each instance. Default: `total`. */
  readonly perInstance?: number | undefined;
}

/** An earlier function of a flow, with the schema of its input. */
export interface EarlierVersion<Db = unknown> {
  readonly work: FlowFunction<never, unknown, Db>;
  readonly input: StandardSchema;
}

/**
 * Function of a flow. It runs again from its start after a crash. It gets its input as JSON, so
 * `service.flow` refuses a function that expects a `Date`: see `AsJson`.
 */
export type FlowFunction<Input, Output, Db = unknown> = (run: Run<Input, Db>, input: Input) => Output | Promise<Output>;

/** Options of `service.send`. */
export interface SendOptions {
  /**
   * Idempotency key, for example the id of a webhook. The run gets one message of this name for
   * each key. A string and `{ key }` mean the same. Undefined: each call is a message of its own.
   *
   * A run remembers the keys of all its messages. After `continueAsNew`, it remembers only the last
   * 1,000 of them.
   */
  readonly once?: string | { readonly key: string } | undefined;
}

/** Options of `service.execute`. */
export interface ExecuteOptions {
  /** Ends the wait for the result. The run continues. */
  readonly signal?: AbortSignal | undefined;
}

/** Arguments after the id of a run. The input may be omitted if the flow accepts `undefined`. */
export type RunArguments<Input, Options> = undefined extends Input
  ? [input?: Input, options?: Options]
  : [input: Input, options?: Options];

/** One attempt of a step or of its undo. */
export interface StepAttempt {
  /**
   * Idempotency key of the step, which `httpClient` sends automatically. It is the same in each
   * attempt, even if a message arrives between two attempts. A key of more than 255 characters is
   * shortened.
   *
   * Its form is `SERVICE/FLOW/ID/RUN/STEP`. RUN is a hash that differs if the same id runs again,
   * also after `continueAsNew`. A crash does not change the key.
   *
   * RUN also covers the messages that the flow has received before the step. That matters only if
   * a restore loses both the step and such a message, and no copy in a database has them. If the
   * message is then sent again with the same `once`, the step gets its old key. Any other message
   * gives it a new key, and the provider executes the request again. So send the message of a
   * webhook with `once`.
   */
  readonly key: string;
  /**
   * The key as a UUID of 36 characters, for a provider that limits the length, such as Adyen or
   * Square. It is a hash of `key`, and equally unique. Do not switch between the two while a run
   * may repeat the step, because the provider would execute the request again.
   */
  readonly shortKey: string;
  /**
   * Number of this attempt, from 1, as the option `attempts` counts them. The count may begin again
   * after a crash or a deploy, and in the repetition before an undo. So 1 does not show that the
   * step has had no effect, and a payment must send the same request in each attempt.
   */
  readonly attempt: number;
  /** Aborts when another instance may continue the run, and at the `timeout` of the step. */
  readonly signal: AbortSignal;
}

/** Argument of the function of a step. */
export interface StepContext extends StepAttempt {
  /**
   * Aborts when the run is cancelled. Give it to a call that only waits, such as that for a lock,
   * and never to a call with an effect. You need not pass it to `execute` or to a rate limit, whose
   * waits end automatically.
   */
  readonly cancelSignal: AbortSignal;
}

/** Argument of an undo. */
export interface UndoAttempt<T = unknown> extends StepAttempt {
  /**
   * Result of the step, even if the step succeeded only after the run had failed. Undefined if no
   * attempt of the step has succeeded, and none can succeed any more.
   *
   * The result may come from the repetition of the step before its undo. The function of the flow
   * has then never seen it, so use this field rather than a variable of the flow.
   */
  readonly result: T | undefined;
}

/**
 * Options of `run.step`.
 *
 * A step is guarded if it has an `undo`, is `irreversible`, uses its key, or was left open by a
 * lost owner. Unless it is refused, each error leaves the outcome of such a step unknown. The flow
 * then gets no error, and no undo runs. The step is repeated as far as that is known to be safe, by
 * default for 23 hours if it uses its key. After that, the run waits for an operator.
 */
export interface StepOptions<T = unknown> extends StepChanges {
  /**
   * Reverses the step if the run fails, also if the step was refused. It must therefore succeed
   * even if the step had no effect. A failing undo is repeated for up to 23 hours if it uses its
   * own key. Otherwise it needs `undoRetryFor`, or waits for an operator after its first error.
   */
  readonly undo?: ((attempt: UndoAttempt<T>) => unknown) | undefined;
  /**
   * Time from its first attempt for which the undo may be repeated, even if it uses no key. Set it
   * if a repetition is harmless, or to the time for which the provider remembers keys.
   */
  readonly undoRetryFor?: Duration | undefined;
  /**
   * The step has an effect that nothing reverses, such as a payout. Once it has taken effect, the
   * run is past a point of no return. If the flow then throws or is cancelled, the run is held
   * before any undo. It is also held if the flow does not catch the error of a step that has used
   * up its attempts, so that `retry` can continue there.
   */
  readonly irreversible?: boolean | undefined;
  /**
   * The flow can do without this step, and a repetition is harmless, as for a mail. The step has no
   * guard, so the flow gets its last error even if it may have taken effect. Excludes `undo` and
   * `irreversible`.
   */
  readonly optional?: boolean | undefined;
  /**
   * Largest number of attempts. Default 10, and no limit with `retryFor`. The count may begin again
   * with a new owner. An attempt does not count if it fails because a circuit breaker is open, the
   * database is unavailable, or it has waited too long in the queue of an `httpClient` or
   * `rateLimit`.
   *
   * With 1, a guarded step and its undo are executed at most once, even after a crash. A greater
   * number does not end a step that uses its key while its outcome is unknown. A step that has an
   * undo or `irreversible`, and does not use its key, has one attempt by default, and each of its
   * failures counts, also at earlier owners.
   */
  readonly attempts?: number | undefined;
  /**
   * Time limit of each attempt, also of the undo. The attempt then fails with ERR_TIMEOUT, its
   * `signal` aborts, and its outcome is unknown. Default: none.
   *
   * The limit includes the waits of `httpClient`, `execute` and the calls of `run` inside the
   * attempt, which throw ERR_TIMEOUT after it. For `run.tx`, use a limit of the database, such as
   * `statement_timeout`.
   */
  readonly timeout?: Duration | undefined;
  /**
   * Longest back-off between two attempts, also of the undo. Each back-off is random, up to a bound
   * that doubles from 200 ms. Default '1m'.
   */
  readonly maxPause?: Duration | undefined;
  /**
   * Each attempt, also of the undo, begins with a permit of this limit. The wait for the permit is
   * no attempt, has no time limit, and does not count towards `timeout` or `retryFor`. The run
   * keeps its place of `concurrency` meanwhile. A step that has only waited has had no effect, so a
   * crash leaves no unknown outcome, and a cancel needs no undo. The step makes one more commit.
   */
  readonly rateLimit?: RateLimit | undefined;
  /**
   * Time after which the step gives up: its next failure reaches the flow. The time in which no
   * instance has the run does not count. Default: only `attempts` ends the retries.
   *
   * If the outcome of a guarded step is unknown, the step is repeated until this time has passed
   * since its start, with or without a key and including any downtime. The run then waits for an
   * operator. So keep the time below that for which the provider remembers idempotency keys.
   *
   * Once the time is over, even a failure that does not count as an attempt ends the step, for
   * example that of an open circuit breaker. The time is measured on monotonic clocks, and a crash
   * can lose up to about 10 minutes of the measured time. So the step may give up later, but never
   * earlier.
   *
   * @example
   * await run.step('charge', charge, { timeout: '30s', retryFor: '6h', undo: refund });
   */
  readonly retryFor?: Duration | undefined;
}

/** Options of `run.tx`. */
export interface TxStepOptions<T = unknown, Db = unknown> extends StepChanges, IsolationOptions {
  /** Largest number of attempts, as for a step. Default 10, and no limit with `retryFor`. */
  readonly attempts?: number | undefined;
  /**
   * Time after which the next failure of the transaction reaches the flow. While the database is
   * unavailable, the transaction is repeated beyond that time, because it may be committed.
   */
  readonly retryFor?: Duration | undefined;
  /**
   * Reverses the transaction if the run fails. It is a transaction, too, and takes effect exactly
   * once. It is not called if the transaction was rolled back, or if the database has lost it.
   */
  readonly undo?: ((tx: Transaction<Db>, step: { readonly result: T }) => unknown) | undefined;
}

/** One child of `run.children`. The input may be omitted if the flow accepts `undefined`. */
export type ChildRun<Input> = { readonly id: string } & (undefined extends Input
  ? { readonly input?: Input }
  : { readonly input: Input });

/** Argument of the undo of a child run. Each child has an idempotency key of its own. */
export interface ChildUndoAttempt<T = unknown> extends StepAttempt {
  /** Id of the child. */
  readonly id: string;
  /** Result of the child, even if the child finished only after the parent had failed. */
  readonly result: T;
}

/** Options of `run.child` and `run.children`. */
export interface ChildOptions<T = unknown> extends StepChanges {
  /**
   * Reverses a child that has succeeded, if the parent fails. It is repeated like that of a step.
   * It is not called for a child that fails or is cancelled, even if that child was in its last
   * step, so the steps of the child need undos too. The undos of a parent begin when all its
   * children have ended.
   */
  readonly undo?: ((attempt: ChildUndoAttempt<T>) => unknown) | undefined;
  /** See `StepOptions`. */
  readonly undoRetryFor?: Duration | undefined;
}

/** Options of `run.sleep`. */
export interface SleepOptions extends StepChanges {
  /**
   * Identifies the sleep or wait in the journal, in place of a number: `sleep/NAME`, or
   * `wait/MESSAGE/NAME`. A name is used once in a run. A sleep with `added` needs a name.
   */
  readonly name?: string | undefined;
}

/** Options of `run.waitFor`. */
export interface WaitOptions<Timeout extends Duration | Deadline = Duration> extends SleepOptions {
  /** Duration or date after which the wait returns null, as for `sleep`. Default: none. */
  readonly timeout?: Timeout | undefined;
}

/**
 * A run of a flow. Results, data and errors are stored as JSON: a `Date` becomes text. The function
 * gets copies. JSON cannot store values such as a `Set`. If a result contains one, the flow gets an
 * error when it uses that value.
 *
 * After a crash or a handoff, the function of the flow runs again from its start, and gets the
 * stored results. So the code between the steps must make the same decisions each time: random
 * numbers, settings and queries belong in steps, and the time comes from `now`. A run whose code
 * does not fit its journal is held. So is a run whose function throws a TypeError, ReferenceError,
 * RangeError or SyntaxError, or misuses this object, for example with an invalid duration.
 */
export interface Run<Input = unknown, Db = unknown> {
  readonly id: string;
  /** Aborts when another instance may continue the run. */
  readonly signal: AbortSignal;
  /**
   * Runs a function and stores its result. A name is used once in a run: in a loop, add the id of
   * the item. Steps may run in parallel. The flow gets the result as JSON, also the first time: a
   * `Date` in it is a string, as `AsJson` says.
   *
   * If the function throws, it is repeated with back-off, but not after a `NonRetryableError`. The
   * last error reaches the flow, which can catch it. The exception is a guarded step with an
   * unknown outcome: see `StepOptions`. A `Retry-After` in a response to `httpClient`
   * prolongs the back-off, up to a day. If a step fails that the flow does not await, the run fails
   * too.
   *
   * @example
   * await run.step('charge', () => payments.post('/charges', order), {
   *   undo: () => payments.post(`/refunds/${order.id}`),
   * });
   */
  step<T>(
    name: string,
    work: (attempt: StepContext) => T | Promise<T>,
    options: StepOptions<AsJson<T>> & { readonly added: 'skip' },
  ): Promise<AsJson<T> | undefined>;
  step<T>(
    name: string,
    work: (attempt: StepContext) => T | Promise<T>,
    options?: StepOptions<AsJson<T>>,
  ): Promise<AsJson<T>>;
  /**
   * Runs a transaction of the service's database as a step. It takes effect exactly once, because
   * its result is committed in the same transaction.
   */
  tx<T>(
    name: string,
    work: (tx: Transaction<Db>) => T | Promise<T>,
    options: TxStepOptions<AsJson<T>, Db> & { readonly added: 'skip' },
  ): Promise<AsJson<T> | undefined>;
  tx<T>(
    name: string,
    work: (tx: Transaction<Db>) => T | Promise<T>,
    options?: TxStepOptions<AsJson<T>, Db>,
  ): Promise<AsJson<T>>;
  /**
   * Starts a run of a flow of this service, and returns its result or throws its error. While the
   * parent waits, it survives crashes and deploys, and need not stay in memory. If the parent fails
   * or is cancelled, the child is cancelled. Throws ERR_CAS_FAILED if the id belongs to another
   * run.
   *
   * If the parent returns or continues as new, its open children run to their end first, and a
   * failed child that it does not await fails the parent. A child that has lost a race therefore
   * keeps running. To cancel it, let the parent throw. If you cancel only the child, this call
   * throws `CancelledError` in the parent. A step or undo cannot start children, and a run uses
   * each id once.
   *
   * @example
   * const parcel = await run.child(shipping, `${run.id}/shipping`, order);
   */
  child<ChildInput, Output>(
    flow: Flow<ChildInput, Output>,
    id: string,
    input: NoInfer<ChildInput>,
    options: Omit<ChildOptions<AsJson<Output>>, 'was'> & { readonly added: 'skip' },
  ): Promise<AsJson<Output> | undefined>;
  child<ChildInput, Output>(
    flow: Flow<ChildInput, Output>,
    id: string,
    ...rest: RunArguments<NoInfer<ChildInput>, Omit<ChildOptions<AsJson<Output>>, 'was'>>
  ): Promise<AsJson<Output>>;
  /**
   * Like `child`, for up to 20,000 children, which count as one step. Returns when all have ended,
   * with their outcomes in the order of the list, as `Promise.allSettled` does. The input and the
   * result of each child may have 4 KiB.
   *
   * A larger input holds the parent before any child starts, and a larger result holds the child.
   * For more children, use `continueAsNew`, or children with children.
   *
   * @example
   * const list = wages.map((wage) => ({ id: `${run.id}/${wage.employee}`, input: wage }));
   * const outcomes = await run.children('pay', payout, list);
   * const failed = list.filter((_, i) => outcomes[i].status === 'rejected');
   */
  children<ChildInput, Output>(
    name: string,
    flow: Flow<ChildInput, Output>,
    children: readonly ChildRun<NoInfer<ChildInput>>[],
    options: ChildOptions<AsJson<Output>> & { readonly added: 'skip' },
  ): Promise<PromiseSettledResult<AsJson<Output>>[] | undefined>;
  children<ChildInput, Output>(
    name: string,
    flow: Flow<ChildInput, Output>,
    children: readonly ChildRun<NoInfer<ChildInput>>[],
    options?: ChildOptions<AsJson<Output>>,
  ): Promise<PromiseSettledResult<AsJson<Output>>[]>;
  /**
   * Waits for a message of `service.send`. Returns null after `timeout`. Messages are kept until
   * the run asks for them, and each is returned once. Pass the promise of `waitFor` directly to
   * `Promise.race`. If you wrap it, for example in an async function, the kit cannot see that the
   * wait has lost the race, and the wait can still take a message. A further wait for that
   * message then holds the run.
   *
   * With a Standard Schema (zod, valibot, arktype), `data` is validated. A message that does not
   * match is consumed, and the wait throws ERR_INVALID_ARGUMENT. Then the run is held, unless the
   * flow catches the error, for example to wait for the next message.
   *
   * @example
   * const schema = z.object({ parcel: z.string() });
   * const packed = await run.waitFor('packed', { timeout: '2d', schema });
   */
  waitFor<S extends StandardSchema>(
    message: string,
    options: WaitOptions<Duration | Deadline> & { readonly schema: S; readonly added: 'skip' },
  ): Promise<{ readonly data: AsJson<SchemaOutput<S>> } | null | undefined>;
  waitFor(
    message: string,
    options: WaitOptions<Duration | Deadline> & { readonly added: 'skip' },
  ): Promise<{ readonly data: unknown } | null | undefined>;
  waitFor<S extends StandardSchema>(
    message: string,
    options: WaitOptions<Duration | Deadline> & { readonly schema: S },
  ): Promise<{ readonly data: AsJson<SchemaOutput<S>> } | null>;
  waitFor(message: string, options?: WaitOptions<Duration | Deadline>): Promise<{ readonly data: unknown } | null>;
  /**
   * Waits for a duration that may be months, or until a `Deadline` or its ISO text. A date without
   * a time, such as `2027-03-01`, means midnight in UTC. The sleep survives crashes and deploys. If
   * the time is in the past, the sleep ends at once. A sleep with a name keeps its stored deadline,
   * even if the argument changes. A replay finds a sleep without a name by its place and its time,
   * and holds the run if the time differs. Despite its type, the promise resolves with null.
   *
   * Prefer a `Date` or a text such as `'30m'` to a number of milliseconds. A number usually counts
   * from the call, like a text. But if the flow has called `now()` since its last `await`, and the
   * number is not a whole number of seconds, Kvorum takes it for `date - run.now()`, and counts it
   * from `now()`. A number of 10^12 or more holds the run, because it is a timestamp.
   */
  sleep(duration: Duration | Deadline, options?: SleepOptions): Promise<void>;
  /**
   * Stores a JSON value of up to 1 KiB as the `progress` of the run, which `service.run`,
   * `service.runs`, the command line and the console show. It is not a step, so you may call it as
   * often as you like, also inside a step. You need not await it: the value is stored with the next
   * commit of the run, or else at once. It stays until the next call, also after `continueAsNew`
   * and the end of the run.
   *
   * @example
   * await run.report({ phase: 'dunning', reminders: 2 });
   */
  report(progress: unknown): Promise<void>;
  /**
   * Returns the time of the cluster in milliseconds since 1970. The value is the same in each
   * replay, because it is the time at which the latest step, wait or child ended. Before the first
   * of these, it is the time at which the function began. Inside of a step or undo, it returns the
   * present time. In `kvorum/testing`, it is virtual.
   *
   * The time stands still between two results, even while the run is held. If a run was queued, its
   * function may begin long after `startRun`: see `acceptedAt`. `now` is not a step, so you may add
   * a call of it to a flow that has open runs.
   *
   * @example
   * const deadline = new Date(run.now() + 3 * 86_400_000);
   * const packed = await run.waitFor('packed', { timeout: deadline });
   */
  now(): number;
  /**
   * Time at which the run was accepted, in milliseconds since 1970: that of `startRun`, or of the
   * transaction with `tx.start`. Unlike `now()`, it does not move if the workers are down or busy.
   * A restart and `continueAsNew` set it again, and a run of `oneAtATime` gets it at its turn.
   *
   * The time comes from the clock of the cluster. If a producer could not read that clock, the run
   * gets the later time at which a worker first sees it.
   *
   * @example
   * await run.sleep(new Date(run.acceptedAt + 15 * 60_000), { name: 'time to pay' });
   */
  readonly acceptedAt: number;
  /**
   * Ends this run, and starts a new one of the same id with `state` as input and an empty journal.
   * Messages that no `waitFor` has returned yet are kept for the new run. The steps so far cannot
   * be undone any more.
   *
   * It throws to end the function. If you catch that error, a later step or wait holds the run.
   */
  continueAsNew(state: Input): never;
}
