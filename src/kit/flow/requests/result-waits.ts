/** Callers that wait for the results of runs. They share one watch. */
import { pause } from '../../../base/environment.ts';
import type { Entry } from '../../../client/index.ts';
import { KvorumError } from '../../../errors.ts';
import { inBackground } from '../../background-context.ts';
import { followPrefix, type PrefixWatch } from '../../follow-prefix.ts';
import { parseRecord } from '../../text-client.ts';
import type { KitContext } from '../../types.ts';
import type { FinishedRun } from '../stored/records.ts';

/** Run whose result a caller waits for. */
export interface AwaitedRun {
  readonly flow: string;
  readonly id: string;
}

interface Caller {
  readonly run: AwaitedRun;
  /** The cluster has confirmed that the run exists. */
  isStarted: boolean;
  /** `revision`: that at which the result was written. */
  readonly resolve: (result: FinishedRun, revision: number) => void;
  readonly reject: (error: Error) => void;
}

/** State of a run at a revision. `result` is null if the run has not finished. */
export interface StartedRun {
  readonly result: FinishedRun | null;
  readonly revision: number;
}

/** Interval of the search for lost runs, of which no watch tells. */
const CHECK_MS = 3000;
/** Runs that a process reads at a time. A restore loses many runs, so a few of them show it. */
const MAX_READS = 16;

const decoder = new TextDecoder();

export class ResultWaits {
  readonly #context: KitContext;
  readonly #ended = new AbortController();
  /** By the key of the result. The next reads are for the first ones. */
  readonly #waiting = new Map<string, Set<Caller>>();
  readonly #watch: PrefixWatch;
  #checking: Promise<void> | null = null;

  constructor(context: KitContext) {
    this.#context = context;
    this.#watch = followPrefix(context, {
      prefix: context.keys.allResults,
      part: 'watch of results',
      onPut: (entry) => this.#deliver(entry.key, entry),
      onGap: () => this.#readAll(),
    });
  }

  /**
   * Calls `start`, and waits for the result unless that has found one.
   * Rejects with the reason of the signal, with ERR_CLOSED, or with ERR_NOT_FOUND if the cluster
   * has lost the run.
   */
  async wait(run: AwaitedRun, start: () => Promise<StartedRun>, signal?: AbortSignal): Promise<FinishedRun> {
    signal?.throwIfAborted();
    const { promise, resolve, reject } = Promise.withResolvers<FinishedRun>();
    const onAbort = (): void => reject(signal!.reason as Error);
    const onClose = (): void =>
      reject(new KvorumError('ERR_CLOSED', 'the service was closed: the run continues', { outcome: 'unknown' }));
    const key = this.#context.keys.finished(run.flow, run.id);
    // The watch may still deliver the result that a restart has replaced.
    const early: (readonly [result: FinishedRun, revision: number])[] = [];
    let startedAt = 0;
    const offer: Caller['resolve'] = (result, revision) => {
      if (!caller.isStarted) early.push([result, revision]);
      else if (revision > startedAt) resolve(result);
    };
    const caller: Caller = { run, isStarted: false, resolve: offer, reject };
    const callers = this.#waiting.getOrInsert(key, new Set()).add(caller);
    signal?.addEventListener('abort', onAbort, { once: true });
    this.#ended.signal.addEventListener('abort', onClose, { once: true });
    try {
      await Promise.race([this.#watch.ready(), promise]);
      this.#checking ??= inBackground(() => this.#findLostRuns());
      const { result, revision } = await start();
      caller.isStarted = true;
      startedAt = revision;
      for (const each of early) offer(...each);
      return result ?? (await promise);
    } finally {
      callers.delete(caller);
      if (callers.size === 0) this.#waiting.delete(key);
      signal?.removeEventListener('abort', onAbort);
      this.#ended.signal.removeEventListener('abort', onClose);
      // The caller gets the error of `start`.
      promise.catch(() => undefined);
    }
  }

  isAwaited(key: string): boolean {
    return this.#waiting.has(key);
  }

  async stop(): Promise<void> {
    this.#ended.abort();
    await Promise.all([this.#watch.stop(), this.#checking]);
  }

  /** Delivers the results that were written before the watch started again. */
  async #readAll(): Promise<void> {
    for (const key of this.#waiting.keys()) {
      const entry = await this.#context.client.get(key);
      if (entry !== null) this.#deliver(key, entry);
    }
  }

  async #findLostRuns(): Promise<void> {
    const { signal } = this.#ended;
    for (;;) {
      await pause(this.#context.environment, CHECK_MS, signal);
      if (signal.aborted) return;
      // The next read follows soon, and the watch reports an outage.
      await this.#read(signal).catch(() => undefined);
    }
  }

  /** Reads some of the runs, in turn. Continues after a lost run: a restore loses many. */
  async #read(signal: AbortSignal): Promise<void> {
    for (let left = this.#waiting.size; left > 0; left -= MAX_READS) {
      const next = [...this.#waiting].slice(0, MAX_READS);
      for (const [key, callers] of next) {
        // To the end of the queue.
        this.#waiting.delete(key);
        this.#waiting.set(key, callers);
      }
      const areLost = await Promise.all(next.map(([key, callers]) => this.#check(key, callers, signal)));
      if (!areLost.includes(true)) return;
    }
  }

  /** Ends the waits for a run that has finished or is lost. Resolves with true if it is lost. */
  async #check(key: string, callers: ReadonlySet<Caller>, signal: AbortSignal): Promise<boolean> {
    const { client, keys } = this.#context;
    // Before the reads: the run of another caller may start after them.
    const started = [...callers].filter(({ isStarted }) => isStarted);
    if (started[0] === undefined) return false;
    const { flow, id } = started[0].run;
    const start = keys.run(flow, id);
    const exists = async (): Promise<boolean> =>
      (await client.keys({ start, end: `${start}\0`, signal })).entries.length > 0;
    if (await exists()) return false;
    // After the run itself: one commit deletes the run and stores its result.
    const entry = await client.get(key, { signal });
    if (entry === null) {
      // One commit of a restart deletes the result and stores the run.
      if (await exists()) return false;
      for (const { reject } of started) reject(lostRun(flow, id));
      return true;
    }
    this.#deliver(key, entry);
    return false;
  }

  #deliver(key: string, { value, modRevision }: Entry<Uint8Array | string>): void {
    // Each caller gets a result of its own.
    for (const { resolve } of this.#waiting.get(key) ?? [])
      resolve(parseRecord(typeof value === 'string' ? value : decoder.decode(value)) as FinishedRun, modRevision);
  }
}

/** The run does not start again by itself: it may have finished, and its messages are gone. */
function lostRun(flow: string, id: string): KvorumError {
  const message =
    `the cluster has neither the run ${id} of ${flow} nor its result any more, for example after a restore. ` +
    'Its steps may have taken effect: check them before you start the run again';
  return new KvorumError('ERR_NOT_FOUND', message, { outcome: 'unknown' });
}
