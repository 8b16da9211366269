/** Writes runs directly in their stored format, which is far faster than executing them. */
import { put, type Client } from '../src/client/index.ts';
import type { Database } from '../src/kit/index.ts';
import { insertRuns } from '../src/kit/flow/record/runs-table.ts';
import { RUN_FORMAT, type FinishedRun, type RunName, type RunRecord } from '../src/kit/flow/stored/records.ts';
import type { RunTags } from '../src/kit/flow/stored/run-description.ts';
import { indexKeys, LABELS_PART, type RunLabels } from '../src/kit/flow/stored/run-labels.ts';
import { inParallel } from '../src/kit/in-parallel.ts';
import { ServiceKeys } from '../src/kit/keys.ts';

export interface SeededRun extends RunName {
  readonly state: 'waiting' | 'finished' | 'failed';
  readonly startedAt: number;
  readonly tags?: RunTags | undefined;
}

const STEPS = ['reserve', 'transfer', 'mail'];
const INPUT = { amount: 1290, currency: 'EUR' };

/** The runs have no timers, so no instance continues them. */
export async function seedCluster(client: Client, service: string, runs: readonly SeededRun[]): Promise<void> {
  const keys = new ServiceKeys(service);
  const puts = runs.flatMap((run) => {
    const { flow, id, state, startedAt: at, tags } = run;
    const labels: RunLabels = { at, tags, ...(state === 'failed' && { state }) };
    const index = indexKeys(keys, run, labels).map((key) => put(key, ''));
    if (state !== 'waiting') return [...index, put(keys.finished(flow, id), JSON.stringify(endOf(run)))];
    const parts = {
      '': { run: id, format: RUN_FORMAT, input: INPUT, at } satisfies RunRecord,
      ...(tags && { [LABELS_PART]: labels }),
      ...Object.fromEntries(
        STEPS.map((name, i) => [`s/${name}`, { type: 'step', order: i + 1, at, end: at, result: { id } }]),
      ),
      's/wait%2Fpaid%2F1': { type: 'message', at },
    };
    return [
      ...index,
      ...Object.entries(parts).map(([part, value]) => put(keys.run(flow, id) + part, JSON.stringify(value))),
    ];
  });
  await inParallel(inGroups(puts, 128), (then) => client.txn({ then }));
}

/** Stores the ended runs. A later start of an id gets another row. */
export async function seedDatabase(database: Database, service: string, runs: readonly SeededRun[]): Promise<void> {
  const rows = runs
    .filter(({ state }) => state !== 'waiting')
    .map((run) => ({ flow: run.flow, id: run.id, revision: run.startedAt, token: 1, record: endOf(run) }));
  for (const group of inGroups(rows, 500)) await insertRuns(database, service, group);
}

function endOf({ id, state, startedAt, tags }: SeededRun): FinishedRun {
  return {
    run: id,
    started: startedAt,
    at: startedAt + 30,
    input: INPUT,
    steps: STEPS.map((name, i) => [name, 10 * i, 10, { id }]),
    ...(state === 'failed' ? { error: { name: 'Error', message: 'declined' } } : { result: { id } }),
    ...(tags && { tags }),
  };
}

function inGroups<T>(items: readonly T[], size: number): T[][] {
  return Array.from({ length: Math.ceil(items.length / size) }, (_, i) => items.slice(i * size, (i + 1) * size));
}
