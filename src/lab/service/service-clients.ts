/** ServiceClients runs a user's function in each client, and records the operations. */
import { setImmediate as nextTurn } from 'node:timers/promises';

import { showDuration } from '../../base/duration-text.ts';
import { MODELS, type Model, type Operation } from '../../checker/index.ts';
import { OK } from '../../checker/model.ts';
import { actionText } from '../../checker/words.ts';
import { KvorumError, messageOf } from '../../errors.ts';
import { Random } from '../../testing/random.ts';
import type { LabOperation, LabClient, LabRunOptions } from '../lab-api.ts';
import type { ActingWorkload, Scene } from '../types.ts';
import { unlessAborted } from '../until.ts';
import { currentOperation, type OperationContext } from './service.ts';

/** Keeps the checker's work small if there are no faults that change the key. */
const MAX_OPERATIONS_PER_KEY = 1000;
/** For a run that has only a `check`. */
const NO_MODEL: Model = { name: 'none', byKey: true, refuse: () => null, check: () => OK };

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
  readonly succeededAt = new Map<number, number>();
  lastError: string | null = null;
  readonly #perform: (client: LabClient) => Promise<unknown>;
  /** Only true counts. The promise of an async function would turn every error into a refusal. */
  readonly #isRefusal: (error: unknown) => unknown;
  readonly #timeoutMs: number;
  readonly #nextKey: () => string;
  #key: string;
  #keySince = 0;

  constructor(
    { model = NO_MODEL, init, isRefusal = () => false }: LabRunOptions,
    act: (client: LabClient) => Promise<unknown>,
    timeoutMs: number,
    nextKey: () => string,
  ) {
    this.model = typeof model === 'string' ? MODELS[model] : model;
    this.init = init;
    this.#perform = act;
    this.#isRefusal = isRefusal;
    this.#timeoutMs = timeoutMs;
    this.#nextKey = nextKey;
    this.#key = nextKey();
  }

  changeKey(): void {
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
      if (this.operations.length - this.#keySince >= MAX_OPERATIONS_PER_KEY) this.changeKey();
      await unlessAborted(this.#perform({ index, key: this.#key, random, record }), scene.giveUp);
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
      this.succeededAt.set(index, calledAt);
    } catch (error) {
      const { cause } = Object(error) as { readonly cause?: unknown };
      failure = cause === undefined ? messageOf(error) : `${messageOf(error)}: ${messageOf(cause)}`;
      this.lastError = failure;
      operation = !signal.aborted && this.#isRefusal(error) === true ? { ...begun, fail: true } : begun;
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
    scene.record(operation, failure);
  }

  #validate(operation: Operation): void {
    const isText = typeof operation.op === 'string' && typeof operation.key === 'string';
    const refusal = isText ? this.model.refuse(operation) : 'op and key must be strings';
    if (refusal === null) return;
    const message = `the operation ${actionText(operation)} does not fit the model ${this.model.name}: ${refusal}`;
    throw new KvorumError('ERR_INVALID_ARGUMENT', message);
  }
}
