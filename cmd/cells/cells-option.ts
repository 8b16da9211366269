/** The option `--cells` of commands that work on all cells of a set. */
import { MAX_CELLS, parseCells } from '../../src/client/cells/cell-list.ts';
import { KvorumError } from '../../src/errors.ts';
import { UsageError } from '../exit.ts';
import { environmentName, option, type Options } from '../parsing/options.ts';
import { endpoints, type Parse } from '../parsing/parse.ts';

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

/** Sources of an option. An earlier source goes before a later source. */
const SOURCES = ['flag', 'variable', 'file', 'none'] as const;

function sourceOf(key: string, given: ReadonlyMap<string, string>): (typeof SOURCES)[number] {
  const shown = given.get(key);
  if (shown === undefined) return 'none';
  if (shown.startsWith(`--${key}:`)) return 'flag';
  return shown.startsWith(`${environmentName(key)}:`) ? 'variable' : 'file';
}

/**
 * Returns the cells if a command is to work on them, and null for the endpoints. The option with
 * the earlier source counts. Two variables, or two keys of the config file, mean the endpoints.
 */
export function chosenCells(
  { cells }: { readonly cells: CellList | undefined },
  given: ReadonlyMap<string, string>,
): CellList | null {
  const [ofCells, ofEndpoints] = [sourceOf('cells', given), sourceOf('endpoints', given)];
  if (ofCells === 'flag' && ofEndpoints === 'flag') throw new UsageError('give --cells or --endpoints, not both');
  return SOURCES.indexOf(ofCells) < SOURCES.indexOf(ofEndpoints) ? cells! : null;
}

/** Throws UsageError if one source has both cells and endpoints, which may be of other clusters. */
export function checkOneTarget(given: ReadonlyMap<string, string>): void {
  const source = sourceOf('cells', given);
  if (source === 'none' || source !== sourceOf('endpoints', given)) return;
  const both =
    source === 'file'
      ? 'the config file has both "cells" and "endpoints"'
      : 'both KVORUM_CELLS and KVORUM_ENDPOINTS are set';
  throw new UsageError(`${both}: choose with --cells or --endpoints, or remove one of them`);
}
