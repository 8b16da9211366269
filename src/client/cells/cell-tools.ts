/** Functions about cells for the kit and the commands. The client does not load this file. */
import type { Client } from '../client.ts';
import type { ReadOptions } from '../options.ts';
import { CELL_KEY, parseCellRecord, type CellRecord } from './cell-record.ts';

/** Reads the record of a cluster; null if the cluster is no cell. */
export async function readCellRecord(client: Client, options: ReadOptions = {}): Promise<CellRecord | null> {
  const entry = await client.get(CELL_KEY, options);
  return entry === null ? null : parseCellRecord(entry.value, 'the cluster');
}

/** Returns the text that `parseCells` reads. */
export function formatCells(cells: readonly (readonly string[])[]): string {
  return cells.map((endpoints) => endpoints.join(',')).join(';');
}
