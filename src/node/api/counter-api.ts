/** Calls for counters. */
import type { CounterAnswer, Counters, MutationOptions, Written } from '../../api/coordination.ts';
import type { StateOptions } from '../../api/calls.ts';
import { checkCount, checkName } from './argument-checks.ts';
import { typed, written } from './command-results.ts';
import type { RequestHandler } from './request-handler.ts';

export class CounterApi implements Counters {
  readonly #calls: RequestHandler;

  constructor(calls: RequestHandler) {
    this.#calls = calls;
  }

  async add(given: string, delta = 1, options: MutationOptions = {}): Promise<CounterAnswer> {
    const name = checkName(given);
    checkCount('delta', delta, Number.MIN_SAFE_INTEGER);
    const result = typed(await this.#calls.propose({ type: 'counterAdd', name, delta }, options), 'counter');
    return { ...written(result), name, value: result.value };
  }

  async get(given: string, options: StateOptions = {}): Promise<CounterAnswer> {
    const name = checkName(given);
    await this.#calls.confirm(options);
    const { machine } = this.#calls;
    return { revision: machine.revision, name, value: machine.coordinator.counters.get(name) };
  }

  async delete(given: string, options: MutationOptions = {}): Promise<Written & { readonly deleted: boolean }> {
    const name = checkName(given);
    const result = typed(await this.#calls.propose({ type: 'counterDelete', name }, options), 'count');
    return { ...written(result), deleted: result.count > 0 };
  }
}
