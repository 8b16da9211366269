/** Reads the endpoints of cells from text, such as KVORUM_CELLS. */
import { KvorumError } from '../../errors.ts';
import { cleanText, completeEndpoint, splitList } from '../../base/user-input.ts';

/** Endpoints of each cell, or a text with `;` between cells and `,` between their endpoints. */
export type CellEndpoints = string | readonly (string | readonly string[])[];

/** Most cells in a set. Each client keeps connections and a session in every cell. */
export const MAX_CELLS = 64;

/**
 * Returns the endpoints of each cell. `;` separates cells, and `,` the endpoints of a cell. White
 * space, quotes and empty parts are ignored. Throws ERR_CONFIG, which begins with `source`, for no
 * cell or too many.
 *
 * @example
 * parseCells('a:7101,b:7101; a:7111'); // [['http://a:7101', 'http://b:7101'], ['http://a:7111']]
 */
export function parseCells(text: string, source = 'KVORUM_CELLS'): string[][] {
  const cells = cleanText(text)
    .text.split(';')
    .map((cell) => splitList(cell).flatMap((part) => part.split(/\s+/u)))
    .map((endpoints) => endpoints.filter((endpoint) => endpoint !== '').map(completeEndpoint))
    .filter((endpoints) => endpoints.length > 0);
  checkCellCount(cells.length, source);
  return cells;
}

export function checkCellCount(count: number, source: string): void {
  if (count === 0) {
    throw new KvorumError('ERR_CONFIG', `${source} names no cell: write http://10.0.0.1:7101;http://10.0.0.1:7111`);
  }
  if (count > MAX_CELLS)
    throw new KvorumError('ERR_CONFIG', `${source} names ${count} cells, ${MAX_CELLS} are allowed`);
}
