/** The clusters that a `kvorum kit` command works on: one cluster, or all cells of a set. */
import type { Client } from '../../src/client/index.ts';
import { KvorumError } from '../../src/errors.ts';
import { cellOfKey, shardCountOf, SHARDS, unlessForbidden } from '../../src/kit/tools.ts';
import { EXIT, exitCodeOf } from '../exit.ts';
import { printable } from '../output/output.ts';

export class KitCells {
  /** Client of each cell by index, or of the only cluster. */
  readonly all: readonly Client[];
  /** Cells that a list lacks, because they did not answer or were not given. */
  readonly missing = new Set<number>();
  readonly #describe: (index: number) => string;

  constructor(all: readonly Client[], describe: (index: number) => string = (index) => `cell ${index}`) {
    this.all = all;
    this.#describe = describe;
  }

  /** Returns the client that has a run or the parked events of a key. */
  async of(service: string, key: string): Promise<Client> {
    return await this.#clientOf(service, cellOfKey(key, this.all.length));
  }

  /** Returns the client that has the settings and the declaration of a service. */
  async home(service: string): Promise<Client> {
    return await this.#clientOf(service, 0);
  }

  /** Reads from all cells that answer, and warns of the others. Rejects if no cell answers. */
  async list<T>(read: (client: Client) => Promise<T>): Promise<T[]> {
    const results = await Promise.allSettled(this.all.map((_, index) => this.#call(index, read)));
    const answers = results.flatMap((result) => (result.status === 'fulfilled' ? [result.value] : []));
    for (const [index, result] of results.entries()) {
      if (result.status === 'fulfilled') continue;
      const error = result.reason as Error;
      if (answers.length === 0 || exitCodeOf(error) !== EXIT.unavailable) throw error;
      console.error(`kvorum: warning: the list lacks ${printable(error.message)}`);
      this.missing.add(index);
    }
    return answers;
  }

  /** Reads from all cells. Rejects if a cell fails. */
  async read<T>(read: (client: Client) => Promise<T>): Promise<T[]> {
    return await Promise.all(this.all.map((_, index) => this.#call(index, read)));
  }

  /**
   * Changes all cells, if all have a quorum. No transaction spans cells, so a failure may still
   * leave a part changed: its error says so. `apply` must be safe to repeat.
   */
  async change<T>(apply: (client: Client) => Promise<T>): Promise<T[]> {
    if (this.all.length === 1) return await this.read(apply);
    const { readCellRecord } = await import('../../src/client/cells/cell-tools.ts');
    await this.read(readCellRecord).catch((error: unknown) => {
      throw withAdvice(error, 'Nothing was changed: this command needs all cells');
    });
    const results = await Promise.allSettled(this.all.map((_, index) => this.#call(index, apply)));
    const done = results.flatMap(({ status }, index) => (status === 'fulfilled' ? [index] : []));
    return results.map((result) => {
      if (result.status === 'fulfilled') return result.value;
      if (done.length === 0) throw result.reason;
      throw withAdvice(result.reason, `The change is complete only in cell ${done.join(', ')}: repeat the command`);
    });
  }

  /** A service that began before the cells were made has all its shards in one of them. */
  async #clientOf(service: string, index: number): Promise<Client> {
    const own = this.all[index]!;
    if (this.all.length === 1) return own;
    const shardsIn = (at: number): Promise<number | null> => this.#call(at, (client) => shardCountOf(client, service));
    // A caller that may not read the space cannot search for it either.
    if ((await unlessForbidden(shardsIn(index).then((shards) => shards === null))) !== true) return own;
    const results = await Promise.allSettled(this.all.map((_, at) => unlessForbidden(shardsIn(at))));
    const found = this.all[results.findIndex((result) => result.status === 'fulfilled' && result.value === SHARDS)];
    // A cell that has not answered may have the service.
    const failure = results.find((result) => result.status === 'rejected');
    if (found === undefined && failure !== undefined) throw failure.reason;
    return found ?? own;
  }

  /** Names the cell in an error. */
  async #call<T>(index: number, call: (client: Client) => Promise<T>): Promise<T> {
    try {
      return await call(this.all[index]!);
    } catch (error) {
      if (this.all.length === 1 || !KvorumError.is(error) || error.code === 'ERR_NOT_FOUND') throw error;
      throw withMessage(error, `${this.#describe(index)}: ${error.message}`);
    }
  }
}

function withAdvice(error: unknown, advice: string): unknown {
  return KvorumError.is(error) ? withMessage(error, `${error.message}. ${advice}`) : error;
}

function withMessage(cause: KvorumError, message: string): KvorumError {
  return new KvorumError(cause.code, message, { cause, outcome: cause.outcome, details: cause.details });
}
