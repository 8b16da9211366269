/** ServiceClients runs a user's function in each client, and records the operations. */
import { setImmediate as nextTurn, setTimeout as delay } from 'node:timers/promises';

import { showDuration } from '../../base/duration-text.ts';
import { MODELS, type Model, type Operation } from '../../checker/index.ts';
import { OK } from '../../checker/model.ts';
import { actionText } from '../../checker/words.ts';
import { KvorumError, messageOf } from '../../errors.ts';
import { Random } from '../../testing/random.ts';
import type { LabOperation, LabClient, LabRunOptions } from '../lab-api.ts';
import { Inconclusive, type ActingWorkload, type Scene } from '../types.ts';
import { holdsWithin, unlessAborted } from '../until.ts';
import { failureText, isAssertion } from './assertions.ts';
import type { Tally } from './evidence.ts';
import { currentOperation, type OperationContext } from './service.ts';

/** Keeps the checker's work small if there are no faults that change the key. */
const MAX_OPERATIONS_PER_KEY = 1000;
/** Longest wait for the first call of each client with a new key. */
const NEW_KEY_MS = 1000;
const REST_POLL_MS = 25;
/** For a run without a model. */
const NO_MODEL: Model = { name: 'none', byKey: true, refuse: () => null, check: () => OK };

export interface ClientPlan {
  readonly options: LabRunOptions;
  readonly act: (client: LabClient) => Promise<unknown>;
  readonly timeoutMs: number;
  readonly clients: number;
  /** The clients wait while this is false. */
  readonly mayAct: () => boolean;
  /** Returns a key that no earlier run of the lab has used. */
  readonly nextKey: () => string;
}

export interface FailedAssertion {
  readonly op: string;
  readonly text: string;
  /** `performance.now()` at the call, and at the failure. */
  readonly from: number;
  readonly to: number;
}

export class ServiceClients implements ActingWorkload {
  readonly name = 'service';
  readonly about = 'operations of the test';
  readonly operationsPerKey = MAX_OPERATIONS_PER_KEY;
  readonly model: Model;
  readonly init: unknown;
  /** Operations that have ended. */
  readonly operations: Operation[] = [];
  /** Operations under way, as if they never got an answer. */
  readonly pending = new Set<Operation>();
  /** For each client, `performance.now()` at the call of its last successful operation. */
  readonly #succeededAt = new Map<number, number>();
  readonly count: number;
  /** Results by the name of the operation. */
  readonly tallies = new Map<string, Tally>();
  /** Failed assertions that the run has not taken out yet. */
  readonly assertions: FailedAssertion[] = [];
  lastError: string | null = null;
  readonly #perform: (client: LabClient) => Promise<unknown>;
  /** Only true counts. The promise of an async function would turn every error into a refusal. */
  readonly #isRefusal: (error: unknown) => unknown;
  readonly #timeoutMs: number;
  readonly #nextKey: () => string;
  #key: string;
  #keySince = 0;
  /** Keys that the function has read, oldest first. */
  readonly #usedKeys = new Set<string>();
  /** For each client, the keys of its next calls. A key stays until its call has ended. */
  #visits: string[][] = [];
  /** Number of calls of the function under way. */
  #acting = 0;
  #isResting = false;
  readonly #mayAct: () => boolean;

  constructor({ options, act, timeoutMs, clients, mayAct, nextKey }: ClientPlan) {
    const { model = NO_MODEL, init, isRefusal = () => false } = options;
    this.count = clients;
    this.#mayAct = mayAct;
    this.model = typeof model === 'string' ? MODELS[model] : model;
    this.init = init;
    this.#perform = act;
    this.#isRefusal = isRefusal;
    this.#timeoutMs = timeoutMs;
    this.#nextKey = nextKey;
    this.#key = nextKey();
  }

  /** Returns how many clients have not succeeded with an operation called after `since`. */
  countWithoutSuccess(since: number): number {
    return this.count - [...this.#succeededAt.values()].filter((at) => at >= since).length;
  }

  /** Lets each client use each of the last keys once more, as far as the time allows. */
  async revisit({ keys, timeoutMs }: { keys: number; timeoutMs: number }, signal: AbortSignal): Promise<void> {
    const earlier = [...this.#usedKeys].filter((key) => key !== this.#key).slice(-keys);
    await this.#visit(earlier.reverse(), timeoutMs, signal);
  }

  /** Resolves when the clients have left the old key, and the service has data of the new one. */
  async moveToNewKey(signal: AbortSignal): Promise<void> {
    this.#changeKey();
    // A fault must not hit a holder of the old key, for which no successor would come.
    const old = [...this.pending];
    await this.#visit([this.#key], NEW_KEY_MS, signal);
    await holdsWithin(this.#timeoutMs, signal, () => !old.some((operation) => this.pending.has(operation)));
  }

  /** Does the work while no call of the function is under way. */
  async atRest<T>(work: () => Promise<T>, signal: AbortSignal): Promise<T> {
    this.#isResting = true;
    try {
      // An operation without an answer takes the whole `timeout`.
      const timeoutMs = 2 * this.#timeoutMs;
      if (await holdsWithin(timeoutMs, signal, () => this.#acting + this.pending.size === 0)) return await work();
      throw new Inconclusive(
        `the function of the clients did not return within ${showDuration(timeoutMs)}, so the invariant could not run`,
      );
    } finally {
      this.#isResting = false;
    }
  }

  async #visit(keys: readonly string[], timeoutMs: number, signal: AbortSignal): Promise<void> {
    this.#visits = Array.from({ length: this.count }, () => [...keys]);
    await holdsWithin(timeoutMs, signal, () => this.#visits.every(({ length }) => length === 0));
    this.#visits = [];
  }

  #changeKey(): void {
    this.#key = this.#nextKey();
    this.#keySince = this.operations.length;
  }

  async act(scene: Scene, index: number): Promise<void> {
    const random = new Random(scene.chance.between(1, 2 ** 31));
    // Names of clients without an open operation. Parallel operations each need their own.
    const idle: number[] = [];
    const record = async <T>(
      invocation: LabOperation,
      perform: (signal: AbortSignal) => Promise<T>,
    ): Promise<T | undefined> => {
      const client = idle.pop() ?? scene.newClient();
      const operation = await this.#record(scene, index, client, invocation, perform);
      if (operation.return === null) return undefined;
      idle.push(client);
      return operation.output as T;
    };
    while (await scene.pace()) {
      while ((this.#isResting || !this.#mayAct()) && !scene.stopping.aborted) await delay(REST_POLL_MS);
      if (scene.stopping.aborted) return;
      if (this.operations.length - this.#keySince >= MAX_OPERATIONS_PER_KEY) this.#changeKey();
      const [visits, used] = [this.#visits[index], this.#usedKeys];
      const key = visits?.[0] ?? this.#key;
      const client = {
        index,
        random,
        record,
        get key(): string {
          used.add(key);
          return key;
        },
      };
      this.#acting++;
      await unlessAborted(this.#perform(client), scene.giveUp);
      this.#acting--;
      visits?.shift();
      // A function that never waits must not stop the timers of the lab.
      await nextTurn();
    }
  }

  async #record(
    scene: Scene,
    index: number,
    client: number,
    { op, key = '', input = null }: LabOperation,
    perform: (signal: AbortSignal) => Promise<unknown>,
  ): Promise<Operation> {
    scene.giveUp.throwIfAborted();
    const calledAt = performance.now();
    const begun: Operation = { client, op, key, input, output: null, call: scene.nowUs(), return: null };
    this.#validate(begun);
    const controller = new AbortController();
    const { signal } = controller;
    const context: OperationContext = { client: index, signal, instance: null };
    const late = (): void => controller.abort(new Error(`no answer within ${showDuration(this.#timeoutMs)}`));
    const timer = setTimeout(late, this.#timeoutMs);
    const giveUp = (): void => {
      this.#add(scene, { ...begun, instance: context.instance }, 'no answer before the end of the run');
      controller.abort(scene.giveUp.reason);
    };
    scene.giveUp.addEventListener('abort', giveUp);
    this.pending.add(begun);
    let operation: Operation;
    let failure: string | undefined;
    try {
      const output = await unlessAborted(currentOperation.run(context, perform, signal), signal);
      operation = { ...begun, output: output ?? null, return: scene.nowUs() };
      this.#succeededAt.set(index, calledAt);
    } catch (error) {
      const { cause } = Object(error) as { readonly cause?: unknown };
      failure = cause === undefined ? messageOf(error) : `${messageOf(error)}: ${messageOf(cause)}`;
      this.lastError = failure;
      operation = !signal.aborted && this.#isRefusal(error) === true ? { ...begun, fail: true } : begun;
      // An assertion that the test itself declares a refusal is an expected result.
      if (isAssertion(error) && operation.fail !== true) {
        this.#tallyOf(op).assertions++;
        this.assertions.push({ op, text: failureText(error), from: calledAt, to: performance.now() });
      }
    } finally {
      clearTimeout(timer);
      scene.giveUp.removeEventListener('abort', giveUp);
      this.pending.delete(begun);
    }
    // `giveUp` has recorded the operation as unanswered, and the history may be closed.
    scene.giveUp.throwIfAborted();
    this.#validate(operation);
    this.#add(scene, { ...operation, instance: context.instance }, failure);
    return operation;
  }

  #add(scene: Scene, operation: Operation & { readonly instance: string | null }, failure?: string): void {
    this.operations.push(operation);
    scene.record(operation, failure, { target: operation.instance });
    const tally = this.#tallyOf(operation.op);
    tally[operation.return !== null ? 'succeeded' : operation.fail === true ? 'refused' : 'unknown']++;
    tally.lastError = failure ?? tally.lastError;
  }

  #tallyOf(op: string): Tally {
    return this.tallies.getOrInsertComputed(op, () => ({
      succeeded: 0,
      refused: 0,
      unknown: 0,
      assertions: 0,
      lastError: null,
    }));
  }

  #validate(operation: Operation): void {
    const isText = typeof operation.op === 'string' && typeof operation.key === 'string';
    const refusal = isText ? this.model.refuse(operation) : 'op and key must be strings';
    if (refusal === null) return;
    const message = `the operation ${actionText(operation)} does not fit the model ${this.model.name}: ${refusal}`;
    throw new KvorumError('ERR_INVALID_ARGUMENT', message);
  }
}
