/** The option `--cells` of commands that work on all cells of a set. */
import { MAX_CELLS, parseCells } from '../src/client/cells/cell-list.ts';
import { KvorumError } from '../src/errors.ts';
import { UsageError } from './exit.ts';
import { option, type Options } from './options.ts';
import { endpoints, type Parse } from './parse.ts';

/** Endpoints of each cell. */
export type CellList = readonly (readonly string[])[];

export const cellList: Parse<CellList> = (value, context) => {
  // `kvorum local --cells` takes a number, which would pass as a host name.
  if (/^\d+$/u.test(value)) throw new Error('is a number; this command needs the endpoints of the cells');
  let cells: CellList;
  try {
    cells = parseCells(value);
  } catch (error) {
    if (!KvorumError.is(error, 'ERR_CONFIG')) throw error;
    const form = 'such as "http://10.0.0.1:7101;http://10.0.0.1:7111"; pass it in quotes, or set KVORUM_CELLS';
    throw new Error(`is not a list of 1 to ${MAX_CELLS} cells, ${form}`, { cause: error });
  }
  for (const cell of cells) endpoints(cell.join(','), context);
  return cells;
};

export const CELLS_OPTION = {
  cells: option({
    flags: '--cells <endpoints>',
    description: 'endpoints of all cells: "," between those of a cell, ";" between cells',
    parse: cellList,
    fallback: undefined,
    group: 'Connection:',
  }),
} satisfies Options;

/**
 * Returns the cells if a command is to work on them, and null for `--endpoints`. A flag goes before
 * the environment and the config file. Among these two, the endpoints go before the cells.
 */
export function chosenCells(
  { cells }: { readonly cells: CellList | undefined },
  given: ReadonlyMap<string, string>,
): CellList | null {
  const isFlag = (key: string): boolean => given.get(key)?.startsWith(`--${key}:`) === true;
  if (isFlag('cells') && isFlag('endpoints')) throw new UsageError('give --cells or --endpoints, not both');
  return cells !== undefined && (isFlag('cells') || !given.has('endpoints')) ? cells : null;
}
