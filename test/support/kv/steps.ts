/** Short forms of the steps of nested transactions, and random transactions. */
import type {
  NestedDelete,
  NestedPut,
  NestedRange,
  NestedStep,
  NestedTxn,
  RangeCompare,
} from '../../../src/kv/nested/types.ts';
import type { KeyRange } from '../../../src/kv/types.ts';
import type { Random } from '../../../src/testing/random.ts';
import { bytes } from './memory-view.ts';

export const ALL: KeyRange = { start: '', end: null };

export function only(key: string): KeyRange {
  return { start: key, end: `${key}\0` };
}

export function put(key: string, value = 'v', more: Partial<NestedPut> = {}): NestedPut {
  const preset = { lease: null, prev: false, keepValue: false, keepLease: false };
  return { type: 'put', key, value: bytes(value), ...preset, ...more };
}

export function del(keys: KeyRange, prev = false): NestedDelete {
  return { type: 'delete', ...keys, prev };
}

export function range(keys: KeyRange, more: Partial<NestedRange> = {}): NestedRange {
  return {
    type: 'range',
    ...keys,
    limit: 0,
    revision: 0,
    sortTarget: 'key',
    sortOrder: 'none',
    keysOnly: false,
    countOnly: false,
    minModRevision: 0,
    maxModRevision: 0,
    minCreateRevision: 0,
    maxCreateRevision: 0,
    ...more,
  };
}

export function txn(
  then: readonly NestedStep[],
  otherwise: readonly NestedStep[] = [],
  compare: readonly RangeCompare[] = [],
): NestedTxn & { readonly type: 'txn' } {
  return { type: 'txn', compare, then, otherwise };
}

/** State that random transactions refer to, so that most steps have an effect. */
export interface Scene {
  readonly revision: number;
  readonly leases: readonly string[];
  readonly isReadOnly?: boolean;
}

const KEYS = ['e1', 'e2', 'e2\0', 'e3', 'e4', 'e5', 'e6', 'e7'];
const VALUES = ['', 'a', 'b', 'bb'];

/** Its keys begin with `e`. A range without an end also has all later keys, if `isOpen`. */
export function randomTxn(random: Random, scene: Scene, isOpen = true, depth = 0): NestedTxn {
  const list = <T>(most: number, make: () => T): T[] => Array.from({ length: random.between(0, most) }, make);
  const sometimes = (chance: number): number =>
    random.chance(chance) ? Math.max(0, scene.revision + random.between(-6, 1)) : 0;
  const lease = (): string | null => random.pick([null, ...scene.leases]);
  const keys = (): KeyRange =>
    random.chance(0.4)
      ? only(random.pick(KEYS))
      : { start: random.pick(['e', ...KEYS]), end: random.pick([isOpen ? null : 'f', 'f', random.pick(KEYS)]) };
  const compare = (): RangeCompare => {
    const head = { ...keys(), operator: random.pick(['=', '!=', '<', '>'] as const) };
    const target = random.pick(['value', 'lease', 'version', 'createRevision', 'modRevision'] as const);
    if (target === 'value') return { ...head, target, value: bytes(random.pick(VALUES)) };
    if (target === 'lease') return { ...head, target, value: lease() };
    return { ...head, target, value: target === 'version' ? random.between(-1, 3) : sometimes(0.8) };
  };
  const step = (): NestedStep => {
    const choice = random.float();
    if (choice < 0.15 && depth < 3) return { type: 'txn', ...randomTxn(random, scene, isOpen, depth + 1) };
    if (choice < 0.55 || scene.isReadOnly === true) {
      return range(keys(), {
        limit: random.pick([0, 0, 1, 2, 3]),
        revision: sometimes(0.15),
        sortTarget: random.pick(['key', 'version', 'createRevision', 'modRevision', 'value'] as const),
        sortOrder: random.pick(['none', 'ascend', 'descend'] as const),
        keysOnly: random.chance(0.2),
        countOnly: random.chance(0.1),
        minModRevision: sometimes(0.1),
        maxModRevision: sometimes(0.1),
        minCreateRevision: sometimes(0.1),
        maxCreateRevision: sometimes(0.1),
      });
    }
    if (choice < 0.63) return del(keys(), random.chance(0.5));
    const [keepValue, keepLease] = [random.chance(0.1), random.chance(0.1)];
    const more = { lease: keepLease ? null : lease(), prev: random.chance(0.5), keepValue, keepLease };
    return put(random.pick(KEYS), keepValue ? '' : random.pick(VALUES), more);
  };
  return { compare: list(2, compare), then: list(4, step), otherwise: list(3, step) };
}
