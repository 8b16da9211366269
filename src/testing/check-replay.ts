/** Finds the runs in progress that a new version of a service would hold. */
import { readFile } from 'node:fs/promises';

import { legacyHookDecode } from '@exodus/bytes/encoding-lite.js';

import { KvorumError } from '../errors.ts';
import type { ExportedRun, RunsExport } from '../kit/flow/stored/run-export.ts';
import type { DeclaredFlow } from '../kit/flow/run/run-types.ts';
import type { SimProcessMain } from './processes/sim-process.ts';
import { simCluster } from './sim-cluster.ts';

/** A run that would not continue. */
export interface HeldRun {
  readonly flow: string;
  readonly id: string;
  readonly reason: string;
}

/** Virtual time for all replays, which run together. Each skipped step takes 10 s. */
const LIMIT_MS = 3 * 3_600_000;

/**
 * Replays the runs of `kvorum kit export` against the flows that `main` declares, and returns the
 * runs that would be held or stuck, or whose sleep has another duration.
 *
 * `main` runs on a simulated cluster, as with `startProcess`. No step, undo or schedule is
 * executed; the code between the steps is. The database is empty, and a step with `added: 'run'`
 * returns undefined.
 *
 * @example
 * assert.deepEqual(await checkReplay(startOrders, 'runs.json'), []);
 */
export async function checkReplay(main: SimProcessMain<unknown>, file: string | URL): Promise<readonly HeldRun[]> {
  const { service, runs } = parseExport(await readFile(file), String(file));
  const { DryRuns } = await import('../kit/flow/run/replay/dry-run.ts');
  const flows = new Map<string, DeclaredFlow>();
  const services = new Set<string>();
  const takeFlow = (owner: string, taken: object): void => {
    const flow = taken as DeclaredFlow;
    services.add(owner);
    if (owner === service) flows.set(flow.name, flow);
  };
  const cluster = await simCluster({ nodes: 1 });
  try {
    const app = await cluster.startProcess(
      async (options, network) => {
        const environment = { ...options.environment!, takeFlow };
        await main({ ...options, environment }, network);
        return environment;
      },
      { db: cluster.database() },
    );
    // The export of a mistyped service has no runs, and would pass.
    if (runs.length === 0 && services.size > 0 && !services.has(service)) {
      const message = `${String(file)} is an export of ${service}, but the code has the flows of ${[...services].join(', ')}`;
      throw new KvorumError('ERR_INVALID_ARGUMENT', message, { details: { option: 'file' } });
    }
    const replayed = app.call((environment) => {
      // The code between the steps reads the real clock.
      const dryRuns = new DryRuns(service, { ...environment, wallNow: () => Date.now() });
      return Promise.all(
        runs.map(async (run) => {
          const flow = flows.get(run.flow);
          const unknown = `the code does not declare the flow ${run.flow} of ${service}`;
          const reason = flow === undefined ? unknown : await dryRuns.verdict(flow, run);
          return reason === null ? [] : [{ flow: run.flow, id: run.id, reason }];
        }),
      );
    });
    return (await cluster.run(replayed, LIMIT_MS)).flat();
  } finally {
    cluster.close();
  }
}

function parseExport(bytes: Uint8Array, file: string): RunsExport {
  const incomplete = (cause?: unknown): KvorumError =>
    new KvorumError('ERR_INVALID_ARGUMENT', `${file} is not a complete output of kvorum kit export`, {
      cause,
      details: { option: 'file' },
    });
  let parsed: Partial<RunsExport> | null;
  try {
    parsed = JSON.parse(legacyHookDecode(bytes)) as Partial<RunsExport> | null;
  } catch (error) {
    throw incomplete(error);
  }
  if (parsed?.format !== 1 || typeof parsed.service !== 'string' || !Array.isArray(parsed.runs)) throw incomplete();
  if (!parsed.runs.every(isRun)) throw incomplete();
  return parsed as RunsExport;
}

function isRun(run: Partial<ExportedRun> | null): boolean {
  const hasParts = [run?.record, run?.entries, run?.decisions].every(
    (part) => typeof part === 'object' && part !== null,
  );
  return hasParts && typeof run?.flow === 'string' && typeof run.id === 'string';
}
