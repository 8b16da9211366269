/** `kvorum cells init` and `kvorum cells forget`: write and remove the records of cells. */
import { isTransient } from '../../src/base/retry.ts';
import { checkOneCluster } from '../../src/client/cells/cell-checks.ts';
import { formatCells } from '../../src/client/cells/cell-tools.ts';
import { CELL_KEY } from '../../src/client/cells/cell-record.ts';
import { withEndpoint } from '../../src/client/cells/endpoint-report.ts';
import { initCells } from '../../src/client/cells/init-cells.ts';
import { connect, KvorumError, type Cells, type Client } from '../../src/client/index.ts';
import type { CellList } from './cells-option.ts';
import { printable, printAnswer, table } from '../output/output.ts';
import { cellOptionsOf, survey, type CellValues, type SurveyedCell } from './cells-client.ts';

/** Numbers of cells among which the kit can divide its shards. */
const KIT_COUNTS = new Set([1, 2, 4, 8, 16]);

export async function init(list: CellList, values: CellValues, replaceLost: boolean): Promise<void> {
  const surveyed = await survey(list, values);
  const answering = answeringEndpoints(surveyed);
  const written: number[] = [];
  const warnings = surveyed.flatMap(({ failures }) => failures.map(({ message }) => message));
  const { id, order } = await withClients(answering, surveyed, values, async (clients) => {
    const onWritten = ({ index }: { readonly index: number }): void => void written.push(index);
    const cells = await initCells(clients, { endpoints: answering, replaceLost, onWritten });
    for (const index of written.toSorted((a, b) => a - b)) warnings.push(...(await warningOfKeys(cells, index)));
    return { id: cells.id, order: cells.all.map((client) => clients.indexOf(client)) };
  });
  const cells = order.map((at, index) => ({ index, endpoints: list[at]!, created: written.includes(index) }));
  const rows = cells.map(({ index, endpoints, created }) => [
    `${index}`,
    endpoints.join(','),
    created ? 'new' : 'unchanged',
  ]);
  await printAnswer(
    values,
    { set: id, count: cells.length, cells },
    `set ${id} of ${cells.length} ${cells.length === 1 ? 'cell' : 'cells'}\n\n` +
      `${table(['CELL', 'ENDPOINTS', 'RECORD'], rows)}\n` +
      `export KVORUM_CELLS='${formatCells(cells.map(({ endpoints }) => endpoints))}'\n`,
  );
  if (!KIT_COUNTS.has(cells.length))
    warnings.push(`kvorum/kit needs 1, 2, 4, 8 or 16 cells, and refuses ${cells.length}`);
  for (const warning of warnings) console.error(`kvorum: warning: ${warning}`);
}

/** Throws unless each cell is one cluster that answers. */
export function answeringEndpoints(surveyed: readonly SurveyedCell[]): string[][] {
  for (const { reports, failures } of surveyed) {
    const failure = failures.find((error) => reports.length === 0 || !isTransient(error));
    if (failure !== undefined) throw failure;
    checkOneCluster(reports);
  }
  // An endpoint that has not answered may belong to another cluster.
  return surveyed.map(({ reports }) => reports.map(({ endpoint }) => endpoint));
}

/** Returns a warning if a new cell has keys beside its record. */
async function warningOfKeys(cells: Cells, index: number): Promise<string[]> {
  try {
    const count = (await cells.all[index]!.count()) - 1;
    if (count === 0) return [];
    const keys = count === 1 ? '1 key' : `${count} keys`;
    return [
      `${cells.describe(index)} has ${keys} already. Keys do not move to the cell of their name: see docs/operate/cells.md`,
    ];
  } catch (error) {
    // The set is complete, so the command must not fail.
    if (!KvorumError.is(error)) throw error;
    return [`cannot tell whether ${cells.describe(index)} is empty: ${error.message}`];
  }
}

export async function forget(list: CellList, values: CellValues): Promise<void> {
  const surveyed = await survey(list, values);
  for (const { reports } of surveyed) checkOneCluster(reports);
  const answering = surveyed.map(({ reports, failures }) => {
    // An endpoint with an invalid record has no report.
    const invalid = failures.filter(({ code }) => code === 'ERR_CONFIG').map(({ details }) => details['endpoint']);
    const [endpoint] = [...reports.map((report) => report.endpoint), ...invalid];
    if (typeof endpoint !== 'string') throw failures[0]!;
    return [endpoint];
  });
  const cells: { endpoint: string; record: string | null }[] = [];
  await withClients(answering, surveyed, values, async (clients) => {
    for (const [at, client] of clients.entries()) {
      const endpoint = answering[at]![0]!;
      cells.push({ endpoint, record: await removeRecord(client, endpoint) });
    }
  });
  const lines = cells.map(
    ({ endpoint, record }) => `${endpoint}: ${record === null ? 'is no cell' : `removed ${printable(record)}`}\n`,
  );
  await printAnswer(values, { cells }, lines.join(''));
}

/** Returns the removed record; null if there was none. */
async function removeRecord(client: Client, endpoint: string): Promise<string | null> {
  try {
    const entry = await client.get(CELL_KEY);
    if (entry === null) return null;
    // Nodes refuse every other form of this delete.
    await client.delete(CELL_KEY, { condition: entry.modRevision, prev: true });
    return entry.value;
  } catch (error) {
    throw withEndpoint(endpoint, error);
  }
}

export async function withClients<T>(
  list: CellList,
  surveyed: readonly SurveyedCell[],
  values: CellValues,
  use: (clients: readonly Client[]) => Promise<T>,
): Promise<T> {
  const options = cellOptionsOf(values);
  const clients = list.map((endpoints, at) =>
    connect(endpoints, { ...options, token: surveyed[at]!.connection.token }),
  );
  try {
    return await use(clients);
  } finally {
    await Promise.all(clients.map((client) => client.close()));
  }
}
