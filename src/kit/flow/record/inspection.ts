/** Counts and exports the unfinished runs of a service. */
import type { Client } from '../../../client/index.ts';
import { inParallel } from '../../in-parallel.ts';
import { checkPart } from '../../keys.ts';
import { RunScan } from './run-scan.ts';
import type { RunName, RunRecord } from '../stored/records.ts';
import type { ExportedRun } from '../stored/run-export.ts';
import { Journal } from '../stored/journal.ts';

/** Journals that an export has in memory. Each may have 1 MiB. */
const EXPORT_BATCH = 64;

export interface VersionCount {
  readonly flow: string;
  /** Option `version` of the flow. A run that has not begun counts as version 1. */
  readonly version: number;
  readonly runs: number;
}

/**
 * Counts the unfinished runs of each flow by version. `clients`: of the cluster, or of each cell.
 */
export async function countVersions(
  clients: readonly Client[],
  service: string,
  only?: string,
): Promise<VersionCount[]> {
  const counts = new Map<string, VersionCount>();
  for (const client of clients) {
    await inParallel(await namesOf(client, service, only), async ([key, { flow }]) => {
      const entry = await client.get(key);
      if (entry === null) return;
      const { flowVersion: version = 1 } = JSON.parse(entry.value) as RunRecord;
      const name = `${version} ${flow}`;
      counts.set(name, { flow, version, runs: (counts.get(name)?.runs ?? 0) + 1 });
    });
  }
  return [...counts.values()].toSorted((a, b) =>
    a.flow === b.flow ? a.version - b.version : a.flow < b.flow ? -1 : 1,
  );
}

/**
 * Reads the journals of all unfinished runs, as the parts of the JSON text of a `RunsExport`.
 * `clients`: of the cluster, or of each cell.
 */
export async function* exportRuns(clients: Client | readonly Client[], service: string): AsyncGenerator<string> {
  const all: (readonly [client: Client, key: string, name: RunName])[] = [];
  for (const client of [clients].flat()) {
    for (const [key, name] of await namesOf(client, service)) all.push([client, key, name]);
  }
  yield `{"format":1,"service":${JSON.stringify(service)},"runs":[`;
  let separator = '\n';
  for (let i = 0; i < all.length; i += EXPORT_BATCH) {
    const runs = await inParallel(
      all.slice(i, i + EXPORT_BATCH),
      async ([client, key, name]): Promise<ExportedRun | null> => {
        const { journal } = await Journal.read(client, key);
        if (journal === null) return null;
        await journal.readOutcomes(client);
        const { record, entries, decisions, outcomes } = journal;
        const exported = { ...name, record, entries: Object.fromEntries(entries), decisions };
        return outcomes.size === 0 ? exported : { ...exported, outcomes: Object.fromEntries(outcomes) };
      },
    );
    for (const run of runs.filter((each) => each !== null)) {
      yield separator + JSON.stringify(run);
      separator = ',\n';
    }
  }
  yield '\n]}\n';
}

async function namesOf(client: Client, service: string, flow?: string): Promise<[key: string, name: RunName][]> {
  const names: [string, RunName][] = [];
  await new RunScan(client, checkPart('service', service), flow).names((key, name) => names.push([key, name]));
  return names;
}
