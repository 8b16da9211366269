/**
 * Makes clusters the cells of a set. No transaction spans clusters, so the first record decides:
 * it lists all clusters, and every later or concurrent `init` only completes that list. Records are
 * written in the order of the cluster ids, so two runs compete for the same first record.
 */
import { REAL_ENVIRONMENT } from '../../base/environment.ts';
import { randomId } from '../../base/random-id.ts';
import { KvorumError } from '../../errors.ts';
import type { Client } from '../client.ts';
import type { ReadOptions } from '../options.ts';
import { checkComplete, checkDistinct, checkIsCell, checkOneSet, checkVersion, refusal } from './cell-checks.ts';
import type { CellReport, EndpointReport } from './cell-checks.ts';
import { checkCellCount } from './cell-list.ts';
import { CELL_KEY, type CellRecord } from './cell-record.ts';
import { Cells } from './cells.ts';
import { reportOf, withEndpoint } from './endpoint-report.ts';

export interface InitCellsOptions {
  /** Endpoints of each client, for messages. */
  readonly endpoints?: readonly (readonly string[])[] | undefined;
  /** Source of the set's id. Default: `Math.random`. */
  readonly random?: (() => number) | undefined;
  /** Lets a cluster that is no cell take the place of a lost cell. Default false. */
  readonly replaceLost?: boolean | undefined;
  /** Called for each record that this run has written. */
  readonly onWritten?: ((record: CellRecord) => void) | undefined;
}

/**
 * Makes the clusters of `clients` the cells of one set, numbered in this order. Resolves with the
 * cells, which own the clients. A repetition, in any order, completes the set or changes nothing.
 * Rejects with ERR_CONFIG, which names the endpoint.
 */
export async function initCells(clients: readonly Client[], options: InitCellsOptions = {}): Promise<Cells> {
  const { endpoints = [], random = () => REAL_ENVIRONMENT.random(), replaceLost = false } = options;
  checkCellCount(clients.length, 'the list');
  const ask = (at: number): Promise<EndpointReport> =>
    reportOfClient(endpoints[at]?.[0] ?? `client ${at}`, clients[at]!);
  const reports = await Promise.all(clients.map((_, at) => ask(at)));
  const newSet = randomId({ random });
  for (;;) {
    const [next] = missingRecords(reports, newSet, replaceLost);
    if (next === undefined) break;
    const { at, record } = next;
    try {
      await clients[at]!.put(CELL_KEY, JSON.stringify(record), {
        condition: 'absent',
        contentType: 'application/json',
      });
      reports[at] = { ...reports[at]!, record };
      options.onWritten?.(record);
    } catch (error) {
      if (!KvorumError.is(error, 'ERR_CAS_FAILED')) throw withEndpoint(reports[at]!.endpoint, error);
      reports[at] = await ask(at);
      checkIsCell(reports[at]);
    }
  }
  const order = clients.map((_, index) => reports.findIndex(({ record }) => record!.index === index));
  return new Cells(
    reports[0]!.record!.set,
    order.map((at) => clients[at]!),
    (index) => endpoints[order[index]!] ?? [],
  );
}

/** Returns the records to write, in the order of writing. `at`: position among the reports. */
function missingRecords(
  reports: readonly EndpointReport[],
  newSet: string,
  replaceLost: boolean,
): { readonly at: number; readonly record: CellRecord }[] {
  for (const report of reports) checkVersion(report);
  checkDistinct(reports);
  const cells = reports.filter((report): report is CellReport => report.record !== null);
  const { set, count, clusters } =
    cells.length === 0
      ? { set: newSet, count: reports.length, clusters: reports.map(({ clusterId }) => clusterId) }
      : checkOneSet(cells).record;
  if (cells.length > 0) checkComplete(cells, reports.length);

  const isFree = (index: number): boolean => index >= 0 && !cells.some(({ record }) => record.index === index);
  const empty = reports.filter(({ record }) => record === null);
  const planned = empty.map(({ clusterId }) => clusters.indexOf(clusterId));
  const lost = reports.map((_, index) => index).filter((index) => isFree(index) && !planned.includes(index));
  const placeOf = ({ endpoint }: EndpointReport, index: number): number => {
    if (isFree(index)) return index;
    if (replaceLost) return lost.shift()!;
    throw refusal(
      endpoint,
      `is no cell of set ${set}, which lacks cell ${lost.join(', ')}: check the address, or restore a snapshot of ` +
        'that cell. If its data is lost, `kvorum cells init --replace-lost` puts this cluster in its place',
    );
  };
  return empty
    .map((report, n) => ({ report, index: placeOf(report, planned[n]!) }))
    .toSorted((a, b) => (a.report.clusterId < b.report.clusterId ? -1 : 1))
    .map(({ report, index }) => ({ at: reports.indexOf(report), record: { set, index, count, clusters } }));
}

/** Asks the node that a client calls. `name` stands for its endpoint in messages. */
function reportOfClient(name: string, client: Client, options: ReadOptions = {}): Promise<EndpointReport> {
  return reportOf(name, {
    cluster: () => client.cluster(options),
    record: async (consistency) => (await client.get(CELL_KEY, { ...options, consistency }))?.value ?? null,
  }).catch((error: unknown) => {
    throw withEndpoint(name, error);
  });
}
