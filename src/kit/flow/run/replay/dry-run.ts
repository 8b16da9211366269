/**
 * DryRun replays an exported run against the function of its flow. It executes no step and no undo,
 * ends no wait, and writes nothing.
 */
import { runInContext } from '../../../calls/call-context.ts';
import { ownCopy } from '../../../own-copy.ts';
import type { KitEnvironment } from '../../../types.ts';
import type { ExportedRun, JournalEntry } from '../../records.ts';
import { messageOf } from '../../stored-error.ts';
import { forever, otherType, valueOf } from '../call-results.ts';
import { RunHandle } from '../run-handle.ts';
import type { CalledRun, DeclaredFlow, DeclaredStep, WaitRequest } from '../run-types.ts';
import { missingUndo } from '../end/undo.ts';
import { Replay } from './replay.ts';

export class DryRun implements CalledRun {
  readonly id: string;
  readonly signal: AbortSignal = new AbortController().signal;
  isSignalUsed = false;
  readonly #flow: DeclaredFlow;
  readonly #run: ExportedRun;
  readonly #entries: ReadonlyMap<string, JournalEntry>;
  readonly #environment: KitEnvironment;
  readonly #replay: Replay;
  readonly #steps = new Map<string, DeclaredStep>();
  readonly #verdict = Promise.withResolvers<string | null>();
  /** Null until the function has ended. */
  #outcome: { readonly error?: unknown } | null = null;
  #isContinued = false;
  /** A step with `added: 'run'`, for which the function has got undefined. */
  #omitted: string | null = null;
  /** First step that the journal does not have, and that the code does not declare as added. */
  #newStep: string | null = null;
  /** Entries without a result that the function has not asked for. */
  readonly #unfinished: Set<string>;
  #isCheckDue = false;

  constructor(flow: DeclaredFlow, run: ExportedRun, environment: KitEnvironment) {
    this.id = run.id;
    this.#flow = flow;
    this.#run = run;
    this.#entries = new Map(Object.entries(run.entries));
    const unfinished = [...this.#entries].filter(([, { order, isOptional }]) => order === undefined && !isOptional);
    this.#unfinished = new Set(unfinished.map(([name]) => name));
    this.#environment = environment;
    this.#replay = new Replay(
      { entries: this.#entries, decisions: run.decisions },
      { removed: flow.removed, environment, onStill: () => this.#check() },
    );
  }

  /** Resolves with the reason why the run would be held, stuck or failed. Null if it fits. */
  async verdict(): Promise<string | null> {
    const handle = new RunHandle(this, forever);
    const call = async (): Promise<unknown> => this.#flow.work(handle, ownCopy(this.#run.record.input));
    void runInContext({}, call).then(
      () => this.#end({}),
      (error: unknown) => this.#end(this.#isContinued ? {} : { error }),
    );
    this.#check();
    const reason = await this.#verdict.promise;
    this.#replay.stop();
    return reason;
  }

  async perform(given: string, type: 'step' | 'tx', step: DeclaredStep): Promise<unknown> {
    const [name, added] = this.#replay.identify(given, step);
    if (!this.#replay.claim(name, given)) {
      this.#check();
      return forever();
    }
    const stored = this.#begin(name);
    this.#steps.set(name, step);
    if (stored?.order !== undefined) {
      if (stored.type !== type) this.#verdict.resolve(otherType(name, type, stored.type));
      return await this.#result(name, stored);
    }
    if (stored === undefined && added === undefined) this.#newStep ??= given;
    if (this.#replay.isComplete) return forever();
    if (this.#hasFailed) return added === undefined ? forever() : undefined;
    if (this.#outcome !== null && !this.#replay.hasBegun(name)) return forever();
    if (await this.#replay.beforeStep(name, added)) return this.#moved();
    if (this.#replay.isComplete) return forever();
    this.#omitted ??= given;
    return this.#moved();
  }

  async wait(name: string, { type }: WaitRequest): Promise<unknown> {
    const stored = this.#begin(name);
    if (stored?.order !== undefined) return (await this.#result(name, stored)) ?? null;
    if (type === 'message' || this.#replay.isComplete || this.#hasFailed) return forever();
    // The function may ask for the rest after the sleep.
    return (await this.#replay.beforeStep(name, stored === undefined ? 'skip' : 'run')) ? this.#moved() : forever();
  }

  used(): void {
    // No wait takes a message.
  }

  continueWith(): void {
    this.#isContinued = true;
  }

  get #hasFailed(): boolean {
    return this.#run.record.failure !== undefined;
  }

  #begin(name: string): JournalEntry | undefined {
    this.#replay.begin(name);
    this.#unfinished.delete(name);
    this.#check();
    return this.#entries.get(name);
  }

  async #result(name: string, entry: JournalEntry): Promise<unknown> {
    await this.#replay.order.turn(name);
    this.#moved();
    return valueOf(name, entry);
  }

  #moved(): undefined {
    this.#replay.moved();
    this.#check();
    return undefined;
  }

  #end(outcome: { readonly error?: unknown }): void {
    this.#outcome = outcome;
    this.#check();
  }

  #check(): void {
    if (this.#isCheckDue) return;
    this.#isCheckDue = true;
    this.#environment.after(0, () => {
      this.#isCheckDue = false;
      if (this.#replay.order.quiet()) return;
      const state = this.#replay.advance(false);
      if (typeof state === 'object') this.#verdict.resolve(state.held);
      else if (this.#replay.isComplete && state === 'free') this.#verdict.resolve(this.#finalReason());
      else if (this.#replay.isStill) this.#checkEnd();
    });
  }

  /** A skipped step lets the replay move again. */
  #checkEnd(): void {
    this.#environment.after(0, () => {
      if (this.#replay.isStill) this.#verdict.resolve(this.#finalReason());
    });
  }

  #finalReason(): string | null {
    const [unused] = this.#replay.unused;
    const hasThrown = this.#outcome !== null && 'error' in this.#outcome;
    if (hasThrown && unused !== undefined && this.#omitted !== null) {
      return `the replay cannot be checked without the result of ${this.#omitted}: ${messageOf(this.#outcome?.error)}`;
    }
    const noUndo = missingUndo(this.#entries, this.#steps);
    if (this.#hasFailed || (hasThrown && noUndo !== null)) return noUndo;
    const [older] = this.#replay.olderUnused;
    if (hasThrown) {
      const reached = unused ?? older ?? [...this.#unfinished].map(decodeURIComponent)[0];
      if (reached === undefined) return null;
      return `the run would fail before the code asks for ${reached}: ${messageOf(this.#outcome?.error)}`;
    }
    if (this.#outcome !== null) return null;
    if (unused !== undefined) {
      return `the code waits, and has not asked for ${unused}, which the run has begun. The next new step would be held`;
    }
    if (older === undefined || this.#newStep === null) return null;
    return (
      `the run would execute ${this.#newStep}, and the code has not asked for ${older}. An older version has stored ` +
      `${older}, so the run is not held. Declare was, or removed: ['${older}'], also if another step calls ${older}`
    );
  }
}
