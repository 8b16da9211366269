/**
 * Finds reads of a register that are wrong on their own, before any search, with a simple reason.
 * The value was never written, was written only later, or was certainly overwritten before the read
 * began.
 */
import { bisect } from '../base/bisect.ts';
import type { HistoryOperation } from './history.ts';
import { canonicalText } from './search/interner.ts';
import { operationText, valueText } from './words.ts';

export interface WrongRead {
  readonly reason: string;
  readonly culprits: readonly HistoryOperation[];
}

interface Write {
  readonly operation: HistoryOperation | null;
  readonly call: number;
  readonly return: number;
}

export function wrongRead(operations: readonly HistoryOperation[], init: unknown): WrongRead | null {
  const writes = new Map<string, Write[]>();
  const built = operations.some(({ op }) => op === 'append') ? new BuiltValues(operations, init) : null;
  const add = (value: unknown, write: Write) => {
    const text = canonicalText(value);
    writes.getOrInsert(text, []).push(write);
  };
  add(init, { operation: null, call: -Infinity, return: -Infinity });
  const certain: Write[] = [];
  for (const operation of operations) {
    const value = writtenValue(operation);
    if (value === undefined) continue;
    const write = { operation, call: operation.call, return: operation.return ?? Infinity };
    add(value, write);
    if (isCertain(operation)) certain.push(write);
  }
  const overwrites = new Overwrites(certain);
  for (const operation of operations) {
    const value = readValue(operation);
    if (value === undefined || operation.return === null) continue;
    const writers = writes.get(canonicalText(value)) ?? [];
    const earlier = writers.filter(({ call }) => call <= (operation.return ?? 0));
    if (earlier.length === 0) {
      if (built?.isPossible(value, operation.return)) continue;
      const reason = `${operationText(operation)} saw ${valueText(value)}, which was not written before it returned`;
      return { reason, culprits: [operation, ...writers.flatMap((write) => write.operation ?? [])] };
    }
    // An append may produce a value that a put also wrote, or change such a value. Only the search
    // can decide that.
    if (built !== null) continue;
    const between = earlier.map((write) => overwrites.between(write.return, operation.call));
    const last = between[0];
    if (last === undefined || last === null || between.includes(null)) continue;
    const reason = `${operationText(operation)} saw ${valueText(value)}, which was overwritten before the read began: ${operationText(last)} came after all writes of it`;
    return { reason, culprits: [operation, last] };
  }
  return null;
}

/** Returns the value that an operation leaves if it has an effect; undefined if none. */
function writtenValue({ op, input, output, return: returned }: HistoryOperation): unknown {
  if (op === 'put') return input ?? null;
  if (op === 'delete') return null;
  if (op === 'cas' && Array.isArray(input) && (returned === null || output === true))
    return (input[1] as unknown) ?? null;
  return undefined;
}

function isCertain({ op, return: returned }: HistoryOperation): boolean {
  return returned !== null && (op === 'put' || op === 'delete' || op === 'cas');
}

/** Returns the value that an operation found; undefined if its answer does not show it. */
function readValue({ op, input, output, return: returned }: HistoryOperation): unknown {
  if (returned === null) return undefined;
  if (op === 'get') return output ?? null;
  if (op === 'cas' && output === true && Array.isArray(input)) return (input[0] as unknown) ?? null;
  return op === 'delete' && output === false ? null : undefined;
}

/**
 * Overwrites finds writes in an interval. It has the answered writes by call, and for each the
 * earliest return among it and all later ones.
 */
class Overwrites {
  readonly #byCall: readonly Write[];
  readonly #earliest: Write[];

  constructor(writes: readonly Write[]) {
    this.#byCall = writes.toSorted((a, b) => a.call - b.call);
    this.#earliest = [...this.#byCall];
    for (let at = this.#earliest.length - 2; at >= 0; at--) {
      const next = this.#earliest[at + 1];
      const own = this.#earliest[at];
      if (next !== undefined && own !== undefined && next.return < own.return) this.#earliest[at] = next;
    }
  }

  /** Returns a write that was called after `from` and returned before `until`. */
  between(from: number, until: number): HistoryOperation | null {
    const first = bisect(0, this.#byCall.length, (at) => this.#byCall[at]!.call <= from);
    const write = this.#earliest[first];
    return write !== undefined && write.return < until ? write.operation : null;
  }
}

/**
 * Checks whether a value can consist of a written value and appended ones. Ignores their order and
 * number.
 */
class BuiltValues {
  /** Start of a value → time of the first call that wrote it. */
  readonly #starts = new Map<string, number>();
  readonly #inputs = new Map<string, number>();
  readonly #lengths: readonly number[];

  constructor(operations: readonly HistoryOperation[], init: unknown) {
    const note = (map: Map<string, number>, text: string, call: number) =>
      map.set(text, Math.min(call, map.get(text) ?? call));
    if (typeof init === 'string') note(this.#starts, init, -Infinity);
    if (init === null || init === undefined) note(this.#starts, '', -Infinity);
    for (const operation of operations) {
      const written = writtenValue(operation);
      if (typeof written === 'string') note(this.#starts, written, operation.call);
      // After a delete the first append starts the value.
      if (written === null) note(this.#starts, '', operation.call);
      if (operation.op === 'append' && typeof operation.input === 'string') {
        note(this.#inputs, operation.input, operation.call);
      }
    }
    this.#lengths = [...new Set([...this.#inputs.keys()].map((input) => input.length))];
  }

  isPossible(value: unknown, until: number): boolean {
    if (typeof value !== 'string') return false;
    const reachable = new Uint8Array(value.length + 1);
    for (const [start, call] of this.#starts) {
      if (call <= until && value.startsWith(start)) reachable[start.length] = 1;
    }
    for (let at = 0; at < value.length; at++) {
      if (reachable[at] === 0) continue;
      for (const length of this.#lengths) {
        const call = this.#inputs.get(value.slice(at, at + length));
        if (call !== undefined && call <= until) reachable[at + length] = 1;
      }
    }
    return reachable[value.length] === 1;
  }
}
