/** `connectCells()`. */
import type { ConnectOptions } from '../options.ts';
import type { CellEndpoints } from './cell-list.ts';
import type { Cells } from './cells.ts';
import { connectCells as connectToCells } from './open-cells.ts';

/**
 * Connects to the cells of a set, which `kvorum cells init` has made. Each cell knows its index, so
 * the order of `cells` does not matter. `options` apply to the client of each cell. Without
 * `cells`, it reads KVORUM_CELLS, and the other variables as `connect` does.
 * `token` may have several access tokens, one in each line: each cell gets its own.
 *
 * Rejects with ERR_CONFIG, which names the endpoint, if a cell is missing, belongs to another set,
 * or has an older version. Cells may be down: such a cell is verified before its first call.
 * Rejects with ERR_UNAVAILABLE if no cell answers within `timeout`.
 *
 * @example
 * const cells = await connectCells([
 *   ['http://10.0.0.1:7101', 'http://10.0.0.2:7101', 'http://10.0.0.3:7101'],
 *   ['http://10.0.0.1:7111', 'http://10.0.0.2:7111', 'http://10.0.0.3:7111'],
 * ]);
 * await cells.of('customer-42').put('carts/42', 'open');
 * await cells.close();
 */
export async function connectCells(cells?: CellEndpoints, options: ConnectOptions = {}): Promise<Cells> {
  return connectToCells(cells, options);
}
