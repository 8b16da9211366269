/** The cells of a set: a client for each cell, and the choice among them by name. */
import { invalid } from '../../errors.ts';
import type { Client } from '../client.ts';
import { cellOfName } from './cell-hash.ts';

/**
 * Clients of several clusters, the cells, that share the data of an application. Create it with
 * `connectCells`.
 */
export class Cells implements AsyncDisposable {
  /** Id of the set, as `kvorum cells init` has chosen it. */
  readonly id: string;
  /** Client of each cell, by the index of the cell. */
  readonly all: readonly Client[];
  readonly #endpointsOf: (index: number) => readonly string[];

  /** @internal Use `connectCells`. */
  constructor(id: string, all: readonly Client[], endpointsOf: (index: number) => readonly string[] = () => []) {
    this.id = id;
    this.all = Object.freeze([...all]);
    this.#endpointsOf = endpointsOf;
  }

  /**
   * Returns the client of the cell that has a name. Keys, locks and leases that belong together
   * need the same name, such as the id of their customer. Sends nothing.
   *
   * @example
   * await cells.of('customer-42').put('carts/42', 'open');
   */
  of(name: string): Client {
    return this.all[this.indexOf(name)]!;
  }

  /** Returns the index of the cell that has a name. Throws ERR_INVALID_ARGUMENT for a non-text. */
  indexOf(name: string): number {
    if (typeof name !== 'string') {
      throw invalid(`the name that chooses a cell must be a text, not ${typeof name}`);
    }
    return cellOfName(name, this.all.length);
  }

  /**
   * Returns the configured endpoints of a cell. The list is empty while several cells have not
   * answered yet, and this cell is among them.
   */
  endpointsOf(index: number): readonly string[] {
    return this.#endpointsOf(index);
  }

  /** Names a cell in messages: `cell 1 (http://10.0.0.1:7111)`. */
  describe(index: number): string {
    const [endpoint] = this.endpointsOf(index);
    return endpoint === undefined ? `cell ${index}` : `cell ${index} (${endpoint})`;
  }

  /** Closes the clients of all cells, as `Client.close` does. May be repeated. */
  async close(): Promise<void> {
    const results = await Promise.allSettled(this.all.map((client) => client.close()));
    for (const result of results) if (result.status === 'rejected') throw result.reason;
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close();
  }
}
