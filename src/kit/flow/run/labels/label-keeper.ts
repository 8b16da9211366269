/**
 * LabelKeeper keeps the labels of a loaded run, and its keys in the index, in line with its
 * journal. Its changes are pending writes of the journal, so they need no commit of their own.
 */
import { del, put, type Operation } from '../../../../client/index.ts';
import { withInnermostCause } from '../../../calls/error-text.ts';
import type { Journal } from '../../stored/journal.ts';
import type { FinishedRun, RunName } from '../../stored/records.ts';
import type { RunTags } from '../../stored/run-description.ts';
import { indexKeys, labelChanges, labelWrites, type RunLabels } from '../../stored/run-labels.ts';
import type { RunOwner } from '../run-types.ts';
import { PROBLEM_FLOW, problemKey, startOfCall } from './problem-hook.ts';

type LabelOwner = Pick<RunOwner, 'context' | 'hasProblemHook'>;

/** Part of the last commit of a run. */
export interface EndLabels {
  /** Keys of the index that stay as long as the result. */
  readonly indexed: readonly string[];
  readonly operations: readonly Operation[];
}

export class LabelKeeper {
  /** The run may only wait for the end of a rolling deploy, which is no reason for an alert. */
  isQuiet = false;
  readonly #owner: LabelOwner;
  readonly #name: RunName;
  readonly #journal: Journal;
  readonly #tags: RunTags | undefined;
  /** A restore has lost the progress, or there has been none. */
  readonly #lacksProgress: boolean;
  #progress: unknown;
  /** Keys of the index that the cluster may have. A pending deletion is lost at the end. */
  readonly #indexed: Set<string>;

  /** `tags`: see `RunTraits`. */
  constructor(owner: LabelOwner, name: RunName, journal: Journal, tags: RunTags | undefined) {
    this.#owner = owner;
    this.#name = name;
    this.#journal = journal;
    const { labels } = journal;
    this.#tags = tags ?? labels?.tags;
    this.#progress = labels?.progress;
    this.#lacksProgress = this.#progress === undefined;
    this.#indexed = new Set(labels === null ? [] : indexKeys(owner.context.keys, name, labels));
    // QueueReader may write these after the read of the journal.
    if (tags !== undefined) this.#noteKeys({ at: journal.record.at ?? 0, tags });
  }

  /** Fields for the record of the end. */
  get ofEnd(): Pick<FinishedRun, 'tags' | 'progress'> {
    const [tags, progress] = [this.#tags, this.#progress];
    return { ...(tags !== undefined && { tags }), ...(progress !== undefined && { progress }) };
  }

  /** A replay repeats old reports, which must not replace a newer value. */
  setProgress(value: unknown, isReplayed: boolean): void {
    if (!isReplayed || this.#lacksProgress) this.#progress = value;
  }

  /** Called before each commit of the journal. */
  update(): void {
    const journal = this.#journal;
    const { record, labels } = journal;
    if (labels === null && (this.#tags ?? record.stuck) === undefined && this.#progress === undefined) return;
    const next = this.#labelsAt(record.at ?? 0, journal.halt?.state, this.#announceStop());
    const changes = labelChanges(this.#owner.context.keys, this.#name, labels, next);
    this.#noteKeys(next);
    journal.labels = next;
    journal.put(changes);
  }

  /** Returns the operations that move the labels to the next round, which begins at this time. */
  nextRound(at: number): readonly Operation[] {
    if (this.#journal.labels === null && this.#tags === undefined && this.#progress === undefined) return [];
    // All keys are written, because the end of the round drops the pending writes of the journal.
    const writes = labelWrites(this.#owner.context.keys, this.#name, this.#labelsAt(at));
    return [...this.deletions([...writes.keys()]), ...operationsOf(writes)];
  }

  end({ run, started = 0, tags = {}, error, isCancelled }: FinishedRun): EndLabels {
    const hasFailed = error !== undefined && isCancelled !== true;
    const { context } = this.#owner;
    const indexed = indexKeys(context.keys, this.#name, { at: started, tags, state: hasFailed ? 'failed' : undefined });
    const operations = this.deletions(indexed);
    if (!hasFailed || !this.#hasHook) return { indexed, operations };
    const problem = { ...this.#name, state: 'failed', reason: withInnermostCause(error), error, tags } as const;
    const start = startOfCall(context, { ...problem, key: problemKey(context.service, problem, run) });
    return { indexed, operations: [...operations, ...operationsOf(start)] };
  }

  /** Returns the operations that delete the other keys of the run in the index. */
  deletions(kept: readonly string[]): Operation[] {
    return [...this.#indexed].filter((key) => !kept.includes(key)).map((key) => del(key));
  }

  #noteKeys(labels: RunLabels): void {
    for (const key of indexKeys(this.#owner.context.keys, this.#name, labels)) this.#indexed.add(key);
  }

  #labelsAt(at: number, state?: RunLabels['state'], problem?: string): RunLabels {
    return { at, tags: this.#tags, state, progress: this.#progress, problem };
  }

  /** The failure of a call would cause the next call. */
  get #hasHook(): boolean {
    return this.#owner.hasProblemHook && this.#name.flow !== PROBLEM_FLOW;
  }

  /**
   * Starts the call for a new stop, and returns the key of the last stop that has had one. A stop
   * is the same for the same step, or else until the run gets a result, even if the message of its
   * error changes. But if Kvorum stops repeating a step, and waits for an operator, that is a new
   * problem.
   */
  #announceStop(): string | undefined {
    const { halt, record, labels, lastOrder } = this.#journal;
    if (halt === null || this.isQuiet || !this.#hasHook) return labels?.problem;
    const { context } = this.#owner;
    const problem = { ...this.#name, ...halt, error: record.failure ?? null, tags: this.#tags ?? {} };
    const { kind, step, of, obstacle } = halt.stop as Partial<Record<'kind' | 'step' | 'of' | 'obstacle', string>>;
    const [repeating, waiting] = [false, true].map((isWaiting) =>
      problemKey(context.service, problem, [record.run, kind, step ?? lastOrder, of, isWaiting]),
    );
    // The retry of an operator repeats the step for a moment.
    const key = obstacle !== undefined || labels?.problem === waiting ? waiting! : repeating!;
    if (key !== labels?.problem) this.#journal.put(startOfCall(context, { ...problem, key }));
    return key;
  }
}

/** `changes`: key → value, or null for a deletion. */
export function operationsOf(changes: Iterable<readonly [string, string | null]>): Operation[] {
  return Array.from(changes, ([key, value]) => (value === null ? del(key) : put(key, value)));
}
