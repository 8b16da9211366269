/**
 * Encoding of a nested transaction and of its outcome, each as one flat list. A transaction is an
 * item with the lengths of its branches, followed by their steps. So the deepest valid transaction
 * stays within the nesting that msgpack allows.
 */
import type { ErrorCode } from '../../errors.ts';
import { keyToBytes } from '../../kv/keys.ts';
import { MAX_NESTED_OPERATIONS } from '../../kv/nested/check.ts';
import type { NestedStep, NestedTxn, RangeCompare } from '../../kv/nested/types.ts';
import type { KeyRange } from '../../kv/types.ts';
import { Fields } from '../fields.ts';

const ARITY = { put: 7, delete: 4, range: 13, txn: 4 } as const;
const OPERATORS = ['=', '!=', '<', '>'] as const;
const LEASE_ID = /^[0-9]{1,20}$/u;

export function encodeNestedTxn({ compare, then, otherwise }: NestedTxn, items: unknown[] = []): unknown[] {
  items.push(['txn', compare.map(encodeCompare), then.length, otherwise.length]);
  for (const step of [...then, ...otherwise]) {
    if (step.type === 'txn') encodeNestedTxn(step, items);
    else items.push(encodeStep(step));
  }
  return items;
}

function encodeCompare(compare: RangeCompare): unknown[] {
  return [...encodeRange(compare), compare.operator, compare.target, compare.value];
}

function encodeRange({ start, end }: KeyRange): unknown[] {
  return [keyToBytes(start), end === null ? null : keyToBytes(end)];
}

function encodeStep(step: Exclude<NestedStep, { type: 'txn' }>): unknown[] {
  switch (step.type) {
    case 'put':
      return [step.type, keyToBytes(step.key), step.value, step.lease, step.prev, step.keepValue, step.keepLease];
    case 'delete':
      return [step.type, ...encodeRange(step), step.prev];
    case 'range':
      return [
        step.type,
        ...encodeRange(step),
        step.limit,
        step.revision,
        step.sortTarget,
        step.sortOrder,
        step.keysOnly,
        step.countOnly,
        step.minModRevision,
        step.maxModRevision,
        step.minCreateRevision,
        step.maxCreateRevision,
      ];
  }
}

/** Reads the items of a flat list in order. */
export class FlatList {
  readonly #what: string;
  readonly #code: ErrorCode;
  readonly #items: Fields;
  #left: number;

  /** `what` names the object in errors, which have `code`. */
  constructor(what: string, items: unknown, code: ErrorCode = 'ERR_INVARIANT') {
    this.#what = what;
    this.#code = code;
    this.#left = Array.isArray(items) ? items.length : 1;
    this.#items = this.fields(items, this.#left);
  }

  fields(values: unknown, arity: number): Fields {
    return new Fields(this.#what, values, arity, this.#code);
  }

  /** Reads the next item: its type, and its other fields. `arities` has the known types. */
  next<T extends string>(arities: Readonly<Record<T, number>>): readonly [T, Fields] {
    const item = this.#left-- > 0 ? this.#items.any() : null;
    const type: unknown = Array.isArray(item) ? item[0] : null;
    if (typeof type !== 'string' || !Object.hasOwn(arities, type)) throw this.#items.malformed('a step is missing');
    const fields = this.fields(item, arities[type as T]);
    fields.any();
    return [type as T, fields];
  }

  /** Reads the `count` steps of a branch of the transaction at `depth`, counted from 0. */
  branch<T>(count: number, depth: number, read: () => T): T[] {
    if (depth > MAX_NESTED_OPERATIONS) throw this.#items.malformed('it is nested too deeply');
    if (count > this.#left) throw this.#items.malformed('a step is missing');
    const steps: T[] = [];
    while (steps.length < count) steps.push(read());
    return steps;
  }

  /** Checks that the whole list was one transaction, and returns it. */
  end<T extends { readonly type: string }>(root: T): Extract<T, { type: 'txn' }> {
    if (root.type !== 'txn' || this.#left !== 0) throw this.#items.malformed('it is not one transaction');
    return root as Extract<T, { type: 'txn' }>;
  }
}

/** Throws an error with `code` for anything but a transaction. */
export function decodeNestedTxn(items: unknown, code: ErrorCode = 'ERR_INVARIANT'): NestedTxn {
  const list = new FlatList('A nested transaction', items, code);
  const { compare, then, otherwise } = list.end(decodeStep(list, 0));
  return { compare, then, otherwise };
}

function decodeStep(list: FlatList, depth: number): NestedStep {
  const [type, f] = list.next(ARITY);
  switch (type) {
    case 'put':
      return {
        type,
        key: f.key(),
        value: f.bytes('value'),
        lease: decodeLease(f),
        prev: f.bool('prev'),
        keepValue: f.bool('keepValue'),
        keepLease: f.bool('keepLease'),
      };
    case 'delete':
      return { type, start: f.key(), end: f.keyOrNull(), prev: f.bool('prev') };
    case 'range':
      return {
        type,
        start: f.key(),
        end: f.keyOrNull(),
        limit: f.count('limit'),
        revision: f.count('revision'),
        sortTarget: f.oneOf('sortTarget', ['key', 'version', 'createRevision', 'modRevision', 'value']),
        sortOrder: f.oneOf('sortOrder', ['none', 'ascend', 'descend']),
        keysOnly: f.bool('keysOnly'),
        countOnly: f.bool('countOnly'),
        minModRevision: f.count('minModRevision'),
        maxModRevision: f.count('maxModRevision'),
        minCreateRevision: f.count('minCreateRevision'),
        maxCreateRevision: f.count('maxCreateRevision'),
      };
    case 'txn': {
      const branch = (): NestedStep[] => list.branch(f.count('length'), depth, () => decodeStep(list, depth + 1));
      const compare = f.list('compare', (value) => decodeCompare(list.fields(value, 5)));
      return { type, compare, then: branch(), otherwise: branch() };
    }
  }
}

function decodeCompare(f: Fields): RangeCompare {
  const start = f.key();
  const end = f.keyOrNull();
  const operator = f.oneOf('operator', OPERATORS);
  const target = f.oneOf('target', ['value', 'version', 'createRevision', 'modRevision', 'lease']);
  switch (target) {
    case 'value':
      return { start, end, operator, target, value: f.bytes('value') };
    case 'lease':
      return { start, end, operator, target, value: decodeLease(f) };
    default: {
      // A caller may compare with any 64-bit number. Rounding a large one changes no outcome.
      const value = f.numberOrNull('value');
      if (value === null) throw f.malformed('its value is not a number');
      return { start, end, operator, target, value };
    }
  }
}

function decodeLease(f: Fields): string | null {
  const lease = f.textOrNull('lease');
  if (lease === null || LEASE_ID.test(lease)) return lease;
  throw f.malformed('its lease is not a decimal id');
}
