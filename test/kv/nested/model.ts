/**
 * Simplest model of nested transactions, on the naive store. It copies all keys, and reads, sorts
 * and cuts whole lists. Values are ASCII texts.
 */
import type { NestedOutcome, NestedRange, NestedStep, NestedTxn, RangeCompare } from '../../../src/kv/nested/types.ts';
import type { CommandRefusal, KeyEntry, KeyRange, KvEntry } from '../../../src/kv/types.ts';
import type { NaiveStore } from '../../sim/naive-store.ts';
import { bytes, text } from '../../support/kv/memory-view.ts';

interface Row {
  readonly key: string;
  readonly value: string;
  readonly createRevision: number;
  readonly modRevision: number;
  readonly version: number;
  readonly lease: string | null;
}

export interface World {
  readonly store: NaiveStore;
  /** Revision at which the transaction runs. Default: the newest one. */
  readonly revision?: number;
  readonly compactedRevision: number;
  readonly hasLease: (id: string) => boolean;
}

/** Returns an answer or a refusal of the store in the form that `runNaively` returns. */
export function comparable(result: (NestedOutcome & { readonly revision: number }) | CommandRefusal): unknown {
  return 'code' in result ? result.code : { revision: result.revision, ...outcomeOf(result) };
}

function outcomeOf({ succeeded, responses }: NestedOutcome): object {
  const plain = responses.map((one) => {
    if (one.type === 'txn') return outcomeOf(one);
    if (one.type === 'put') return [one.revision, one.prev === null ? [] : [textOf(one.prev)]];
    if (one.type === 'delete') return [one.revision, one.deleted, one.prev.map(textOf)];
    return [one.revision, one.entries.map(textOf), one.count, one.more];
  });
  return { succeeded, responses: plain };
}

function textOf(entry: Row | KvEntry | KeyEntry): string {
  const { key, createRevision, modRevision, version, lease } = entry;
  const value = 'value' in entry ? (typeof entry.value === 'string' ? entry.value : text(entry.value)) : null;
  return JSON.stringify([key, value, createRevision, modRevision, version, lease]);
}

/** Applies a valid transaction to the store. Returns its answer, or the code of its refusal. */
export function runNaively(txn: NestedTxn, { store, revision, compactedRevision, hasLease }: World): unknown {
  const start = revision ?? store.revision;
  const rowsAt = (at: number): Row[] =>
    store.keys(at).map((key) => {
      const { value, revision: modRevision, ...rest } = store.at(key, at)!;
      return { key, value: value!, modRevision, ...rest };
    });
  const before = rowsAt(start);
  const succeeds = ({ compare }: NestedTxn): boolean => compare.every((one) => holds(one, before));
  const branchOf = (one: NestedTxn): readonly NestedStep[] => (succeeds(one) ? one.then : one.otherwise);
  const chosen = (one: NestedTxn): NestedStep[] =>
    branchOf(one).flatMap((step) => (step.type === 'txn' ? chosen(step) : [step]));
  for (const step of chosen(txn)) {
    if (step.type !== 'put') continue;
    if ((step.keepValue || step.keepLease) && !before.some(({ key }) => key === step.key))
      return 'ERR_INVALID_ARGUMENT';
    if (step.lease !== null && !hasLease(step.lease)) return 'ERR_LEASE_NOT_FOUND';
  }
  for (const step of chosen(txn)) {
    if (step.type !== 'range' || step.revision === 0) continue;
    if (step.revision > start) return 'ERR_FUTURE_REVISION';
    if (step.revision < compactedRevision) return 'ERR_COMPACTED';
  }

  let rows = before;
  let hasLostKey = false;
  const writes: (() => unknown)[] = [];
  const now = (): number => start + Math.min(1, writes.length);
  const runStep = (step: NestedStep): unknown => {
    if (step.type === 'txn') return run(step);
    if (step.type === 'range') return [now(), ...read(step, step.revision === 0 ? rows : rowsAt(step.revision))];
    if (step.type === 'delete') {
      const doomed = within(step, rows);
      rows = rows.filter((row) => !doomed.includes(row));
      for (const { key } of doomed) writes.push(() => store.delete(key, start + 1));
      return [now(), doomed.length, step.prev ? doomed.map(textOf) : []];
    }
    const { key } = step;
    const old = rows.find((row) => row.key === key);
    hasLostKey ||= old === undefined && (step.keepValue || step.keepLease);
    const value = step.keepValue ? (old?.value ?? '') : text(step.value);
    const lease = step.keepLease ? (old?.lease ?? null) : step.lease;
    const numbers = { createRevision: old?.createRevision ?? start + 1, version: (old?.version ?? 0) + 1 };
    rows = [...rows.filter((row) => row !== old), { key, value, lease, modRevision: start + 1, ...numbers }];
    writes.push(() => store.put(key, bytes(value), lease, start + 1));
    return [now(), step.prev && old !== undefined ? [textOf(old)] : []];
  };
  const run = (one: NestedTxn): object => ({ succeeded: succeeds(one), responses: branchOf(one).map(runStep) });
  const outcome = run(txn);
  if (hasLostKey) return 'ERR_INVALID_ARGUMENT';
  for (const write of writes) write();
  return { revision: now(), ...outcome };
}

function order<T>(a: T, b: T): number {
  return a < b ? -1 : a > b ? 1 : 0;
}

function within({ start, end }: KeyRange, rows: readonly Row[]): Row[] {
  return rows.filter(({ key }) => key >= start && (end === null || key < end)).sort((a, b) => order(a.key, b.key));
}

function holds(compare: RangeCompare, rows: readonly Row[]): boolean {
  const found = within(compare, rows);
  if (found.length === 0 && compare.target === 'value') return false;
  const signed = (id: string | null): bigint => BigInt(id ?? 0) - (BigInt(id ?? 0) >= 2n ** 63n ? 2n ** 64n : 0n);
  const orderOf = (row: Row | null): number => {
    if (compare.target === 'value') return order(row!.value, text(compare.value));
    if (compare.target === 'lease') return order(signed(row?.lease ?? null), signed(compare.value));
    return order(row?.[compare.target] ?? 0, compare.value);
  };
  const allowed = { '=': [0], '!=': [-1, 1], '<': [-1], '>': [1] }[compare.operator];
  return (found.length === 0 ? [null] : found).every((row) => allowed.includes(orderOf(row)));
}

function read(step: NestedRange, rows: readonly Row[]): [entries: string[], count: number, more: boolean] {
  const all = within(step, rows);
  if (step.countOnly) return [[], all.length, false];
  const { limit, sortOrder, sortTarget, minModRevision, maxModRevision, minCreateRevision, maxCreateRevision } = step;
  const isPlain = sortOrder === 'none' && minModRevision + maxModRevision + minCreateRevision + maxCreateRevision === 0;
  const found = (isPlain && limit > 0 ? all.slice(0, limit + 1) : all)
    .filter(({ modRevision }) => modRevision >= minModRevision && modRevision <= (maxModRevision || Infinity))
    .filter((row) => row.createRevision >= minCreateRevision && row.createRevision <= (maxCreateRevision || Infinity))
    .sort((a, b) => (sortOrder === 'descend' ? -1 : 1) * order(a[sortTarget], b[sortTarget]));
  const page = limit > 0 ? found.slice(0, limit) : found;
  const entries = page.map(({ value, ...rest }) => textOf(step.keysOnly ? rest : { ...rest, value }));
  return [entries, all.length, page.length < found.length];
}
