/**
 * ListHistory records calls that append to lists and read them, and judges them at the end.
 *
 * Each change appends its own number to a list, so the stored list is the only possible order. A
 * history is then linearizable if each answer, even an error of a change, has seen a beginning of
 * that list, and no shorter one than any answer that came before its call.
 */
import { KvorumError } from '../../../src/client/index.ts';

export interface ListCall {
  readonly key: string;
  /** `throw`: the change throws. */
  readonly way: 'add' | 'throw' | 'get';
}

/** Makes a call, and resolves with the list on which its result rests. `change` is for no `get`. */
export type ListRequest = (
  change: (stored: number[] | null) => number[],
  id: number,
) => Promise<readonly number[] | null>;

interface Operation extends ListCall {
  readonly id: number;
  /** Length of the longest list that this call must have seen. */
  readonly floor: number;
  effect: 'yes' | 'none' | 'unknown';
  answer?: { readonly list: readonly number[] };
}

export class ListHistory {
  readonly #log: (line: string) => void;
  readonly #operations: Operation[] = [];

  constructor(log: (line: string) => void = () => undefined) {
    this.#log = log;
  }

  /** Resolves with the error of the call, or with null. */
  async record(call: ListCall, request: ListRequest): Promise<unknown> {
    const { key, way } = call;
    const id = this.#operations.length;
    const operation: Operation = {
      ...call,
      id,
      floor: this.#floorOf(key),
      effect: way === 'add' ? 'unknown' : 'none',
    };
    this.#operations.push(operation);
    const answer = (list: readonly number[]): void => {
      operation.answer = { list };
      this.#log(`${id} (${way} ${key}) has seen ${list.join()}`);
    };
    const change = (stored: number[] | null): number[] => {
      const list = stored ?? [];
      list.push(id);
      if (way === 'throw') throw new RangeError('refused', { cause: list.slice(0, -1) });
      return list;
    };
    try {
      answer((await request(change, id)) ?? []);
      if (way === 'add') operation.effect = 'yes';
      return null;
    } catch (error) {
      if (error instanceof RangeError) answer(error.cause as number[]);
      if (!KvorumError.is(error) || error.outcome === 'none') operation.effect = 'none';
      if (!KvorumError.is(error, 'ERR_NOT_OWNER')) this.#log(`${id} fails: ${String(error)}`);
      return error;
    }
  }

  *faults(key: string, stored: readonly number[]): Iterable<string> {
    for (const { id, floor, effect, answer } of this.#operations.filter((each) => each.key === key)) {
      const count = stored.filter((each) => each === id).length;
      if (count > Number(effect !== 'none') || count < Number(effect === 'yes'))
        yield `${id} (${effect}) is stored ${count} times`;
      if (answer?.list.some((each, at) => stored[at] !== each)) yield `${id} has seen a list that was never stored`;
      if ((answer?.list.length ?? floor) < floor || (count > 0 && stored.indexOf(id) < floor))
        yield `${id} has seen a stale list`;
    }
  }

  #floorOf(key: string): number {
    let floor = 0;
    for (const { key: other, answer } of this.#operations) {
      if (other === key && answer !== undefined) floor = Math.max(floor, answer.list.length);
    }
    return floor;
  }
}
