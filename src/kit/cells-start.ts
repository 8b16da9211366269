/**
 * CellsStart starts a service in all of its cells. The first start with a topic needs every cell:
 * each may have work of one cluster, and a new subscriber must exist in each before `start`
 * resolves. A later start needs one cell, and joins the others when they answer.
 */
import { Backoff } from '../base/backoff.ts';
import { pause, within } from '../base/environment.ts';
import { isTransient } from '../base/retry.ts';
import { json } from '../client/index.ts';
import { KvorumError } from '../errors.ts';
import type { OpenClients } from './service-connection.ts';
import type { Settings } from './setting/settings.ts';
import type { KitContext, KitErrorContext } from './types.ts';
import { moveAtStart } from './start-move/start-move.ts';
import { checkDatabaseLayout } from './cells/database-layout.ts';
import { checkNotMoved } from './cells/moved-mark.ts';
import { readSettingCopies } from './cells/setting-copies.ts';
import type { ServiceTopics } from './cells/topic-layout.ts';

/** Time for which the start waits for further cells after the first answer. */
const ANSWER_MS = 1000;

type Repeat = <T>(step: () => Promise<T>) => Promise<T>;

export interface CellsStartOptions {
  readonly contexts: readonly KitContext[];
  readonly topics: ServiceTopics;
  readonly settings: Settings;
  readonly version: string | undefined;
  /** Whether the service closes. The start then ends at the first outage. */
  readonly isClosing: () => boolean;
  /** Reports an error that concerns no single cell. */
  readonly report: (error: unknown, context: KitErrorContext) => void;
  readonly openPrevious: () => OpenClients | null;
  /** Starts the parts of a cell. It calls each step through `repeat`. */
  readonly startCell: (index: number, repeat: Repeat) => Promise<void>;
}

interface CellState {
  /** Value of `ServiceKeys.startedWith`. Null until the cell has answered. */
  startedWith: readonly string[] | null;
  /** A step has failed because the cell does not answer. */
  isAway: boolean;
  hasStarted: boolean;
  /** Settles when no step of the cell runs any more. Never rejects. */
  running: Promise<void>;
}

export class CellsStart {
  readonly #options: CellsStartOptions;
  readonly #home: KitContext;
  readonly #states: readonly CellState[];
  readonly #aborted = new AbortController();
  /** Entries that `ServiceKeys.startedWith` needs for this version of the service. */
  readonly #needed: readonly string[];
  #changed = Promise.withResolvers<void>();
  /** First error that ends the start. */
  #failure: { readonly error: unknown } | null = null;
  #mayJoin = false;
  #hasSettings = false;
  /** `run` has resolved, so no caller gets further errors. */
  #isInBackground = false;

  constructor(options: CellsStartOptions) {
    const { contexts, topics } = options;
    this.#options = options;
    this.#home = contexts[0]!;
    this.#states = contexts.map(() => ({
      startedWith: null,
      isAway: false,
      hasStarted: false,
      running: Promise.resolve(),
    }));
    this.#needed = [
      'service',
      ...topics.published.map((topic) => `publishes ${topic}`),
      ...topics.subscribed.map((topic) => `subscribes ${topic}`),
    ];
  }

  /** Resolves when the service has joined the cells that it needs, and all that answer. */
  async run(): Promise<void> {
    const { contexts, openPrevious, topics } = this.#options;
    const states = this.#states;
    for (const [index, state] of states.entries()) {
      state.running = this.#runCell(index).catch((error: unknown) => this.#fail(error));
    }
    const isComplete = ({ startedWith }: CellState): boolean =>
      this.#needed.every((entry) => startedWith?.includes(entry));
    const haveAnswered = (): boolean => states.every(({ startedWith }) => startedWith !== null);
    await this.#until(() => states.some(isComplete) || haveAnswered());
    await this.#home.database?.createTables();
    const isFirst = !states.some(isComplete);
    if (isFirst || !(await checkDatabaseLayout(this.#home))) {
      await this.#until(haveAnswered);
      const isMoved = states.some(({ startedWith }) => startedWith!.length > 0);
      const previous = openPrevious();
      try {
        await this.#repeat(null, () => moveAtStart({ contexts, topics, previous: previous?.clients ?? null, isMoved }));
      } finally {
        await previous?.close();
      }
    }
    await within(this.#home.environment, ANSWER_MS, this.#until(haveAnswered));
    this.#mayJoin = true;
    this.#notify();
    const isSettled = ({ startedWith, isAway, hasStarted }: CellState): boolean =>
      hasStarted || (!isFirst && (isAway || startedWith === null));
    await this.#until(() => states.every(isSettled) && states.some(({ hasStarted }) => hasStarted));
    const incomplete = [...states.keys()].filter((index) => states[index]!.hasStarted && !isComplete(states[index]!));
    await Promise.all(incomplete.map((index) => this.#noteStart(index)));
    this.#isInBackground = true;
  }

  /** Begins no further step. `run` rejects, unless it has resolved. */
  abort(): void {
    this.#fail(
      new KvorumError('ERR_CLOSED', `the service ${JSON.stringify(this.#home.service)} was closed during its start`),
    );
  }

  /** Resolves when no step of a cell runs any more, after `abort`. */
  ended(index: number): Promise<void> {
    return this.#states[index]!.running;
  }

  async #runCell(index: number): Promise<void> {
    const { contexts, settings, version, startCell } = this.#options;
    const context = contexts[index]!;
    const state = this.#states[index]!;
    const repeat: Repeat = (step) => this.#repeat(index, step);
    state.startedWith = await repeat(() => readStartedWith(context, this.#aborted.signal));
    state.isAway = false;
    this.#notify();
    await this.#until(() => this.#mayJoin);
    if (index === 0) await repeat(() => settings.start(version));
    else await this.#waitForSettings(context, repeat);
    this.#hasSettings = true;
    this.#notify();
    await startCell(index, repeat);
    state.hasStarted = true;
    this.#notify();
  }

  /** No flow or handler runs before the settings are known, from the home cell or from copies. */
  async #waitForSettings(context: KitContext, repeat: Repeat): Promise<void> {
    const home = this.#states[0]!;
    await this.#until(() => this.#hasSettings || home.startedWith === null || home.isAway);
    if (this.#hasSettings) return;
    const copies = await repeat(() => readSettingCopies(context));
    if (!this.#options.settings.useCopies(copies)) await this.#until(() => this.#hasSettings);
  }

  /** A lost update only makes a later start wait for all cells. */
  async #noteStart(index: number): Promise<void> {
    const context = this.#options.contexts[index]!;
    const entries = [...new Set([...this.#states[index]!.startedWith!, ...this.#needed, cellEntry(context)])];
    try {
      await context.client.with(json()).put(context.keys.startedWith, entries);
    } catch (error) {
      // A full store must not keep the instance from starting: only instances can end runs.
      context.report(error, { part: 'start' });
    }
  }

  /**
   * Repeats a step while its cell does not answer, and in the background after any error. `index`
   * is null for a step that needs all cells.
   */
  async #repeat<T>(index: number | null, step: () => Promise<T>): Promise<T> {
    const { environment } = this.#home;
    const reporter = index === null ? this.#options : this.#options.contexts[index]!;
    const { signal } = this.#aborted;
    const backoff = new Backoff(environment);
    let reported = '';
    for (;;) {
      signal.throwIfAborted();
      try {
        return await step();
      } catch (error) {
        const isOutage = KvorumError.is(error) && isTransient(error);
        if (signal.aborted || this.#options.isClosing() || (!isOutage && !this.#isInBackground)) throw error;
        if (isOutage || String(error) !== reported) reporter.report(error, { part: 'start' });
        reported = String(error);
        if (index !== null) this.#states[index]!.isAway = true;
        this.#notify();
      }
      await pause(environment, backoff.next(), signal);
    }
  }

  /** Resolves when the condition holds. Rejects with the error that has ended the start. */
  async #until(condition: () => boolean): Promise<void> {
    for (;;) {
      if (this.#failure !== null) throw this.#failure.error;
      if (condition()) return;
      await this.#changed.promise;
    }
  }

  #fail(error: unknown): void {
    this.#failure ??= { error };
    this.#aborted.abort(this.#failure.error);
    this.#notify();
  }

  #notify(): void {
    this.#changed.resolve();
    this.#changed = Promise.withResolvers();
  }
}

function cellEntry({ cell }: KitContext): string {
  return `cell ${cell!.index}`;
}

/**
 * Rejects with ERR_CONFIG if the service is closed in the cell, or if the cluster has the shards of
 * another cell, as after a new `init`.
 */
async function readStartedWith(context: KitContext, signal: AbortSignal): Promise<readonly string[]> {
  const { client, keys, service } = context;
  await checkNotMoved(context, { signal });
  const entries = (await client.with(json<string[]>()).get(keys.startedWith, { signal }))?.value ?? [];
  const own = cellEntry(context);
  const stored = entries.find((entry) => entry.startsWith('cell ')) ?? own;
  if (stored === own) return entries;
  const message =
    `${service} cannot start: ${own} has the data that ${service} stored in ${stored}. ` +
    'Run `kvorum cells forget` for all cells, and then `kvorum cells init` with the clusters in their first order';
  throw new KvorumError('ERR_CONFIG', message, { details: { option: 'cluster' } });
}
