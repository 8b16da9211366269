/**
 * UnknownFlows holds the due runs of a shard whose flows this version does not declare. They stay
 * as they are. An owner that knows the flow removes the reason, and continues them.
 */
import { isTransient } from '../../../../base/retry.ts';
import { modRevision, put } from '../../../../client/index.ts';
import { KvorumError } from '../../../../errors.ts';
import { ownedShard } from '../../../cells/cell-shard.ts';
import type { RunRecord } from '../../stored/records.ts';
import { stopFields } from '../../stop/stored-stop.ts';
import type { ActiveRun } from '../run-gauges.ts';
import type { RunOwner } from '../run-types.ts';
import { REPLAY_MS } from './replay.ts';

interface UnknownRun extends ActiveRun {
  /** The record of the run has the reason. */
  isStuck: boolean;
}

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
    const run = this.#runs.getOrInsert(key, { flow, progressAt: since, isStuck: false });
    if (run.isStuck || this.#isDue) return;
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
        if (!run.isStuck) await this.#hold(key, run);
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
    if (entry === null || this.#flows.has(run.flow)) {
      this.#runs.delete(key);
      return;
    }
    const problem = `the instance that owns the run does not know the flow ${run.flow}. Deploy a version that declares it`;
    const value = JSON.stringify({
      ...(JSON.parse(entry.value) as RunRecord),
      ...stopFields({ kind: 'mismatch', problem }),
    } satisfies RunRecord);
    const guards = [ownedShard(shard), modRevision(key).is(entry.modRevision)];
    run.isStuck =
      value === entry.value ||
      (await context.client.txn({ if: guards, then: [put(key, value)] }, { signal })).succeeded;
  }
}
