/** Compares what endpoints report about themselves, and words the refusals. */
import { KvorumError } from '../../errors.ts';
import type { ClusterInfo } from '../transport/api.ts';
import { CELLS_FEATURE_LEVEL, type CellRecord } from './cell-record.ts';

/** Answer of one endpoint. */
export interface EndpointReport {
  readonly endpoint: string;
  readonly clusterId: string;
  readonly featureLevel: number;
  /** Leader and members, as the node knows them. */
  readonly cluster: ClusterInfo;
  /** Null: the cluster is no cell. */
  readonly record: CellRecord | null;
}

export interface CellReport extends EndpointReport {
  readonly record: CellRecord;
}

export function refusal(endpoint: string, reason: string): KvorumError {
  return new KvorumError('ERR_CONFIG', `${endpoint} ${reason}`, { details: { endpoint } });
}

export function checkVersion({ endpoint, featureLevel }: EndpointReport): void {
  if (featureLevel >= CELLS_FEATURE_LEVEL) return;
  throw refusal(
    endpoint,
    `has an older version: its cluster has feature level ${featureLevel}, and cells need ${CELLS_FEATURE_LEVEL}. ` +
      'Upgrade all its members, then run `kvorum upgrade --finish`',
  );
}

/** Throws unless the endpoint belongs to a cell. */
export function checkIsCell(report: EndpointReport): asserts report is CellReport {
  checkVersion(report);
  if (report.record !== null) return;
  throw refusal(report.endpoint, 'is no cell: check the address, or run `kvorum cells init` with all cells');
}

/** Throws unless all endpoints that were given for one cell belong to one cluster. */
export function checkOneCluster([first, ...others]: readonly EndpointReport[]): void {
  const other = others.find(({ clusterId }) => clusterId !== first!.clusterId);
  if (other !== undefined) throw mixedClusters(other, first!);
}

export function mixedClusters(report: EndpointReport, other: EndpointReport): KvorumError {
  if (isSameCell(report.record, other.record)) return secondCopy(report, other);
  return refusal(
    report.endpoint,
    `(${placeOf(report)}) and ${other.endpoint} (${placeOf(other)}) are different clusters, but given as one cell: ` +
      'separate the endpoints of a cell by "," and cells by ";"',
  );
}

/** Throws if two cells, with one report each, are the same cluster or copies of one cell. */
export function checkDistinct(reports: readonly EndpointReport[]): void {
  for (const [at, report] of reports.entries()) {
    for (const other of reports.slice(0, at)) {
      if (other.clusterId === report.clusterId) {
        const reason = `and ${other.endpoint} are the same cluster, but given as two cells`;
        throw refusal(report.endpoint, `${reason}: separate the endpoints of a cell by "," and cells by ";"`);
      }
      if (isSameCell(report.record, other.record)) throw secondCopy(report, other);
    }
  }
}

/** Throws unless all cells belong to one set. Returns a cell of the set. */
export function checkOneSet(reports: readonly CellReport[]): CellReport {
  const usual = usualCell(reports)!;
  for (const report of reports) checkSameSet(report, usual);
  return usual;
}

/** Returns a cell of the set that has the most reports, so that messages blame the other cells. */
export function usualCell(reports: readonly EndpointReport[]): CellReport | null {
  const cells = reports.filter((report): report is CellReport => report.record !== null);
  const sizeOf = ({ record }: CellReport): number => cells.filter((each) => each.record.set === record.set).length;
  return cells.toSorted((a, b) => sizeOf(b) - sizeOf(a))[0] ?? null;
}

export function checkSameSet({ endpoint, record }: CellReport, other: CellReport): void {
  if (record.set === other.record.set && record.count === other.record.count) return;
  throw refusal(
    endpoint,
    `belongs to another set of cells: ${record.set}, while ${other.endpoint} belongs to ${other.record.set}`,
  );
}

/** Throws unless `given` is the number of cells in the set. `reports`: the cells that answered. */
export function checkComplete(reports: readonly CellReport[], given: number): void {
  const { endpoint, record } = reports[0]!;
  if (given === record.count) return;
  const unseen = Array.from({ length: record.count }, (_, index) => index).filter(
    (index) => !reports.some((report) => report.record.index === index),
  );
  const advice =
    given > record.count
      ? 'the number of cells cannot change'
      : `add the endpoints of ${reports.length === given ? `cell ${unseen.join(', ')}` : 'the missing cells'}`;
  const count = given === 1 ? '1 cell was' : `${given} cells were`;
  throw refusal(endpoint, `is cell ${record.index} of ${record.count}, but ${count} given: ${advice}`);
}

function secondCopy(report: EndpointReport, other: EndpointReport): KvorumError {
  return refusal(
    report.endpoint,
    `and ${other.endpoint} are two copies of cell ${report.record!.index}, as after a restore ` +
      `(clusters ${report.clusterId} and ${other.clusterId}): stop one copy, and remove its endpoints`,
  );
}

function isSameCell(a: CellRecord | null, b: CellRecord | null): boolean {
  return a !== null && b !== null && a.set === b.set && a.index === b.index;
}

function placeOf({ record, clusterId }: EndpointReport): string {
  return record === null ? `cluster ${clusterId}` : `cell ${record.index} of set ${record.set}`;
}
