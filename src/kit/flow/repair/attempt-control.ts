/** AttemptControl lets a repair hasten or end the attempts of one step or undo. */
import type { Shard } from '../../../client/index.ts';
import type { StepScope } from '../../calls/step-scope.ts';
import type { KitEnvironment } from '../../types.ts';
import type { AttemptResult } from '../run/attempts.ts';
import type { RunAttemptOptions } from '../run/run-types.ts';
import type { ReceivedRequest } from './repair-inbox.ts';

/**
 * Time for which `settle` waits for the attempt that is under way. Three times the default time
 * limit of `httpClient`. A function that takes longer may never end.
 */
const PATIENCE_MS = 30_000;

/** Time after which an attempt counts as long. A retry cannot hasten it. */
const LONG_ATTEMPT_MS = 2000;

export interface ControlledRun {
  readonly mayBeRestored: boolean;
  readonly shard: Pick<Shard, 'signal'>;
  /** Stores that an open step waits for another run. */
  traceStep(name: string): Promise<unknown>;
}

export class AttemptControl implements StepScope {
  readonly name: string;
  readonly purpose: RunAttemptOptions['purpose'];
  readonly isTransaction: boolean;
  readonly mayBeRestored: boolean;
  /** Idempotency key of the attempts. Null before the first attempt. */
  key: string | null = null;
  /** No further attempt begins. */
  isEnded = false;
  /** The run has gone on without the end of the last attempt. */
  isAbandoned = false;
  /** Request that takes effect unless the attempt that is under way succeeds. */
  settle: ReceivedRequest | null = null;
  readonly #environment: KitEnvironment;
  readonly #run: ControlledRun;
  /** Made when it is needed, since few steps wait for anything. */
  #cancel: AbortController | null = null;
  /** Start of the attempt that is under way. Null during a pause. */
  #attemptAt: number | null = null;
  #skipsPause = false;
  #wake: (() => void) | null = null;
  /** Null until the first attempt has been called. */
  #resolve: ((result: AttemptResult | null) => void) | null = null;
  #cancelTimer: (() => void) | null = null;

  constructor(environment: KitEnvironment, name: string, { purpose, fields }: RunAttemptOptions, run: ControlledRun) {
    this.#run = run;
    this.mayBeRestored = run.mayBeRestored;
    this.#environment = environment;
    this.name = name;
    this.purpose = purpose;
    this.isTransaction = fields.type === 'tx';
  }

  /** The step may now wait for days, and a deploy, crash or cancel may come meanwhile. */
  beforeChild(): Promise<unknown> {
    return this.#run.traceStep(this.name);
  }

  get childSignal(): AbortSignal {
    return (this.#cancel ??= new AbortController()).signal;
  }

  /** A repetition has to learn what its step has done, so it waits for its lock or permit. */
  get cancelSignal(): AbortSignal {
    return (this.purpose === 'step' ? (this.#cancel ??= new AbortController()) : new AbortController()).signal;
  }

  /** The run is cancelled. Ends what the step only waits for. An undo waits on. */
  endWaits(error: Error): void {
    if (this.purpose !== 'undo') (this.#cancel ??= new AbortController()).abort(error);
  }

  /**
   * A lost shard is taken again only when its steps have ended, and `call` may need that shard. So
   * the run leaves this attempt behind, as it would in another process. The function gets no error:
   * its `catch` would take the error for a failure of the call.
   */
  waitsFor(call: Promise<unknown>): void {
    const { signal } = this.#run.shard;
    const leave = (): void => this.#abandon(null);
    if (signal.aborted) return leave();
    const end = (): void => signal.removeEventListener('abort', leave);
    signal.addEventListener('abort', leave);
    call.then(end, end);
  }

  attemptBegins(): void {
    this.#attemptAt = this.#environment.now();
  }

  /** Duration of the attempt that is under way, if it is long. Otherwise null. */
  get longAttemptMs(): number | null {
    const ms = this.#attemptAt === null ? 0 : this.#environment.now() - this.#attemptAt;
    return ms < LONG_ATTEMPT_MS ? null : ms;
  }

  /** Resolves after `delayMs`, when `stop` aborts, or with a repair. */
  pause(delayMs: number, stop: AbortSignal): Promise<void> {
    const isSkipped = this.#skipsPause || this.isEnded || stop.aborted;
    this.#skipsPause = false;
    this.#attemptAt = null;
    if (isSkipped) return Promise.resolve();
    return new Promise((resolve) => {
      const wake = (): void => {
        cancel();
        stop.removeEventListener('abort', wake);
        this.#wake = null;
        resolve();
      };
      const cancel = this.#environment.after(delayMs, wake);
      stop.addEventListener('abort', wake);
      this.#wake = wake;
    });
  }

  /** Ends the present pause, or else the next one. */
  retry(): void {
    this.#skipsPause = this.#wake === null;
    this.#wake?.();
  }

  end(): void {
    this.isEnded = true;
    this.#wake?.();
  }

  /** Ends the attempts for `settle`. A transaction is never abandoned: it has its row locked. */
  endFor(request: ReceivedRequest): void {
    this.settle = request;
    this.end();
    if (this.isTransaction) return;
    const failure = { error: new Error('the last attempt has not ended'), isSettled: false, isAborted: false };
    const giveUp = (): void => {
      if (this.#resolve !== null) this.#abandon(failure);
    };
    this.#cancelTimer = this.#environment.after(PATIENCE_MS, giveUp, true);
  }

  /**
   * Resolves like `attempts`, with a failure if `settle` has waited too long for them, or with null
   * if the run has left them behind.
   */
  watch(attempts: Promise<AttemptResult | null>, onLateSuccess: () => void): Promise<AttemptResult | null> {
    const { promise, resolve, reject } = Promise.withResolvers<AttemptResult | null>();
    this.#resolve = resolve;
    if (this.isAbandoned) resolve(null);
    attempts.then((result) => {
      if (this.isAbandoned && this.settle !== null && result !== null && 'result' in result) onLateSuccess();
      resolve(result);
    }, reject);
    return promise;
  }

  #abandon(result: AttemptResult | null): void {
    this.isAbandoned = true;
    this.#resolve?.(result);
  }

  close(): void {
    this.#cancelTimer?.();
  }
}
