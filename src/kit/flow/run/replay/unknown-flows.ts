/**
 * UnknownFlows holds the due runs of a shard whose flows this version does not declare. They stay
 * as they are. An owner that knows the flow removes the reason, and continues them.
 */
import { isTransient } from '../../../../base/retry.ts';
import { modRevision } from '../../../../client/index.ts';
import { KvorumError } from '../../../../errors.ts';
import { ownedShard } from '../../../cells/cell-shard.ts';
import { floorOf } from '../../../read-floor.ts';
import { Journal } from '../../stored/journal.ts';
import { LabelKeeper } from '../labels/label-keeper.ts';
import { PROBLEM_FLOW } from '../labels/problem-hook.ts';
import type { ActiveRun } from '../run-gauges.ts';
import type { RunOwner } from '../run-types.ts';
import { REPLAY_MS } from './replay.ts';

interface UnknownRun extends ActiveRun {
  /** The record of the run has the reason. */
  isStuck: boolean;
  readonly id: string;
  /** Time from which the hold is a problem for `onProblem`. Infinity once that is stored. */
  alertAt: number;
  isDue: boolean;
}

/** A rolling deploy holds runs briefly. Shorter than the interval of the scans, which add runs. */
const QUIET_MS = 270_000;

export class UnknownFlows {
  readonly #owner: RunOwner;
  readonly #flows: ReadonlyMap<string, unknown>;
  /** By the key of the run. */
  readonly #runs = new Map<string, UnknownRun>();
  #isDue = false;

  constructor(owner: RunOwner, flows: ReadonlyMap<string, unknown>) {
    this.#owner = owner;
    this.#flows = flows;
  }

  *runs(): Iterable<ActiveRun> {
    for (const run of this.#runs.values()) if (!this.#flows.has(run.flow)) yield run;
  }

  /** A timer of a run is due. `since`: milliseconds since 1970. */
  add(flow: string, id: string, since: number): void {
    const { keys, environment } = this.#owner.context;
    const key = keys.run(flow, id);
    const now = environment.now();
    const run = this.#runs.getOrInsert(key, {
      flow,
      id,
      progressAt: since,
      isStuck: false,
      alertAt: now + QUIET_MS,
      isDue: true,
    });
    run.isDue = !run.isStuck || now >= run.alertAt;
    if (!run.isDue || this.#isDue) return;
    this.#isDue = true;
    // The program may declare the flow just after its start.
    environment.after(REPLAY_MS, () => void this.#holdAll(), true);
  }

  /** Never rejects. After an error, the next scan of the timers adds the runs again. */
  async #holdAll(): Promise<void> {
    const { context, stopping, shard } = this.#owner;
    try {
      for (const [key, run] of this.#runs) {
        if (stopping.aborted) return;
        if (run.isDue) await this.#hold(key, run);
      }
    } catch (error) {
      const isExpected = stopping.aborted || (KvorumError.is(error) && isTransient(error));
      if (!isExpected) context.report(error, { part: `shard ${shard.number}: unknown flows` });
    } finally {
      this.#isDue = false;
    }
  }

  async #hold(key: string, run: UnknownRun): Promise<void> {
    const { context, shard, stopping: signal } = this.#owner;
    const entry = await context.client.get(key, { signal });
    const { journal } = await Journal.read(context.client, key);
    if (entry === null || journal === null || this.#flows.has(run.flow)) {
      this.#runs.delete(key);
      return;
    }
    const remedy =
      run.flow === PROBLEM_FLOW
        ? 'Deploy a version that calls onProblem. An empty handler drops the open calls'
        : 'Deploy a version that declares it';
    const problem = `the instance that owns the run does not know the flow ${run.flow}. ${remedy}`;
    journal.stop({ kind: 'mismatch', problem });
    const labels = new LabelKeeper(this.#owner, { flow: run.flow, id: run.id }, journal, undefined);
    labels.isQuiet = context.environment.now() < run.alertAt;
    labels.update();
    const then = journal.write().operations;
    const guards = [ownedShard(shard), modRevision(key).is(entry.modRevision)];
    const commit = then.length === 0 ? null : context.client.txn({ if: guards, then }, { signal });
    if (commit !== null && !(await floorOf(shard).track(commit)).succeeded) return;
    [run.isStuck, run.isDue] = [true, false];
    if (!labels.isQuiet) run.alertAt = Infinity;
  }
}
