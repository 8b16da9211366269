/** Final expectations of a test with a lab under load: equal replicas and consistent histories. */
import { expect } from 'vitest';

import { check } from '../../src/checker/index.ts';
import { compareReplicas, findInLogs, waitUntilWhole } from '../suites/jepsen/final-checks.ts';
import type { KvClient } from '../suites/jepsen/kv-client.ts';
import type { RunningLab } from '../suites/jepsen/lab.ts';
import type { Load } from '../../src/lab/run/load.ts';
import type { RevisionLog } from '../suites/jepsen/revision-log.ts';
import { report } from '../support/processes/report.ts';

const FINAL_READ_TIMEOUT_MS = 30_000;

export interface LabUnderLoad {
  /** Name and seed of the run, for reports. */
  readonly title: string;
  readonly lab: RunningLab;
  readonly load: Load;
  readonly client: KvClient;
  readonly revisionLog: RevisionLog;
  /** Errors that the load has reported. */
  readonly failures: readonly unknown[];
}

/** Ends the load, and checks the histories of all its clients. */
export async function expectWholeHistory(run: LabUnderLoad): Promise<void> {
  const { title, lab, load, client, revisionLog, failures } = run;
  await waitUntilWhole(lab);
  await load.stop();
  await load.readAll(FINAL_READ_TIMEOUT_MS);
  const replicas = await compareReplicas(lab, client, revisionLog, () => false);
  await load.close();
  expect(failures).toEqual([]);
  expect(replicas.problems).toEqual([]);
  expect(lab.ownEnds).toEqual([]);
  expect(findInLogs(lab)).toEqual([]);
  for (const { workload, history } of load.records()) {
    const { verdict, reason } = check(history.operations, { model: workload.model });
    expect(verdict, `${title}, ${workload.name}: ${reason}`).toBe('ok');
  }
  const { timeline } = load;
  report(`${title}: ${timeline.total('ok')} ok, ${timeline.total('unknown')} without an answer`);
}
