/** An update changes only what its function has changed, with generated schemas and values. */
import { isDeepStrictEqual } from 'node:util';
import { describe, expect, onTestFinished, test, vi } from 'vitest';
import { z } from 'zod';

import { textOf, utf8 } from '../../../src/base/utf8.ts';
import { json, schemaCodec, type Codec } from '../../../src/client/codec.ts';
import { copyOf } from '../../../src/client/updates/change-queues.ts';
import { changeJson } from '../../../src/client/updates/json-change.ts';
import { rowToSave } from '../../../src/client/updates/saved-row.ts';
import * as fc from '../../support/property.ts';

// oxlint-disable-next-line typescript/no-explicit-any -- the values have generated types
type Any = any;
type Path = readonly (string | number)[];

/** A schema with the stored values that it accepts. */
interface Shape {
  readonly schema: z.ZodType;
  readonly values: fc.Arbitrary<unknown>;
}

const small = fc.integer({ min: 1, max: 9 });
const orAbsent = (values: fc.Arbitrary<unknown>): fc.Arbitrary<unknown> =>
  fc.option(values, { nil: undefined, freq: 2 });
const NUMBER: Shape = { schema: z.number(), values: small };
const LEAVES: readonly Shape[] = [
  NUMBER,
  { schema: z.number().transform((euros) => euros * 100), values: small },
  { schema: z.string().trim().toLowerCase(), values: fc.constantFrom('a', ' A ', 'b ') },
  { schema: z.coerce.date(), values: fc.constantFrom('2027-03-10', '2027-03-01T12:00:00.000Z') },
  { schema: z.enum(['open', 'other']).catch('other'), values: fc.constantFrom('open', 'refunded') },
];
const OPTIONAL: readonly Shape[] = [
  { schema: z.string().default('free'), values: orAbsent(fc.constant('gold')) },
  { schema: z.string().optional(), values: orAbsent(fc.constant('note')) },
];
/** Fields of a newer release. */
const UNKNOWN = fc.dictionary(fc.constantFrom('x', 'y', 'constructor'), fc.oneof(small, fc.record({ z: small })));

/** Each object has the number `n`, which the changes set. */
function objects(depth: number): fc.Arbitrary<Shape> {
  const fields = fc.oneof(shapes(depth - 1), fc.constantFrom(...OPTIONAL));
  return fc.tuple(fc.dictionary(fc.constantFrom('a', 'b', 'c'), fields), fc.boolean()).map(([own, isFirst]) => {
    const all = Object.entries(isFirst ? { n: NUMBER, ...own } : { ...own, n: NUMBER });
    const known = fc.record(Object.fromEntries(all.map(([name, { values }]) => [name, values])));
    return {
      schema: z.object(Object.fromEntries(all.map(([name, { schema }]) => [name, schema]))),
      values: fc.tuple(known, UNKNOWN).map(([fieldValues, unknown]) => ({ ...unknown, ...fieldValues })),
    };
  });
}

function shapes(depth: number): fc.Arbitrary<Shape> {
  if (depth <= 0) return fc.constantFrom(...LEAVES);
  const lists = fc.oneof(objects(depth - 1), shapes(depth - 1)).map(({ schema, values }) => ({
    schema: z.array(schema),
    values: fc.array(values, { maxLength: 4 }),
  }));
  return fc.oneof(fc.constantFrom(...LEAVES), objects(depth), lists);
}

const CASES = objects(3).chain(({ schema, values }) =>
  fc.record({ schema: fc.constant(schema), text: values.map((value) => JSON.stringify(value)), pick: fc.nat() }),
);
const RUNS = { numRuns: 300 };

async function update(
  codec: Codec<unknown, never>,
  text: string | null,
  change: (old: Any) => unknown,
  replace?: boolean,
): Promise<string> {
  const before = text === null ? null : utf8(text);
  return textOf((await changeJson({ key: 'k', codec, change, replace }, before, await copyOf(codec, before, 'k')))!)!;
}

/** Returns the paths of the objects and lists that the schema shows. */
function containersOf(value: Any, path: Path = []): Path[] {
  if (typeof value !== 'object' || value instanceof Date) return [];
  const names = Array.isArray(value) ? [...value.keys()] : Object.keys(value);
  return [path, ...names.flatMap((name) => containersOf(value[name], [...path, name]))];
}

const at = (value: Any, path: Path): Any => path.reduce((part, name) => part[name], value);

/** Replaces a part as programs do, by a copy of each object and list on the way to it. */
function withPart(value: Any, [name, ...rest]: Path, change: (part: Any) => unknown): unknown {
  if (name === undefined) return change(value);
  const part = withPart(value[name], rest, change);
  return Array.isArray(value) ? value.with(name as number, part) : { ...value, [name]: part };
}

const setNumber = (part: Any): unknown => (typeof part === 'object' && 'n' in part ? { ...part, n: 77 } : part);
/** Changes that mean the same for the stored value as for the output of its schema. */
const LIST_CHANGES: readonly ((list: Any[]) => unknown)[] = [
  (list) => list.map(setNumber).toReversed(),
  (list) => list.slice(1).map(setNumber),
  (list) => [...list.slice(1), ...list.slice(0, 1)],
];

describe('with generated schemas and values', () => {
  test('old => old changes nothing that is stored', async () => {
    await fc.assert(
      fc.property(CASES, async ({ schema, text }) => {
        for (const change of [(old: Any) => old, (old: Any) => ({ ...old }), structuredClone]) {
          expect(await update(schemaCodec(schema), text, change)).toBe(text);
        }
      }),
      RUNS,
    );
  });

  test('a change of one field changes no other', async () => {
    await fc.assert(
      fc.property(CASES, async ({ schema, text, pick }) => {
        const seen = schema.parse(JSON.parse(text));
        const paths = containersOf(seen).filter((path) => !Array.isArray(at(seen, path)));
        const path = paths[pick % paths.length]!;
        const copying = (old: Any): unknown => withPart(old, path, setNumber);
        const inPlace = (old: Any): unknown => ((at(old, path).n = 77), old);
        for (const change of [copying, inPlace]) {
          expect(JSON.parse(await update(schemaCodec(schema), text, change))).toEqual(copying(JSON.parse(text)));
        }
      }),
      RUNS,
    );
  });

  test('the objects of a list keep what the function has not seen when it moves, drops and changes them', async () => {
    const cases = objects(2).chain(({ schema, values }) =>
      fc.record({
        schema: fc.constant(z.array(schema)),
        list: fc.array(values),
        change: fc.constantFrom(...LIST_CHANGES),
      }),
    );
    await fc.assert(
      fc.property(cases, async ({ schema, list, change }) => {
        const text = JSON.stringify(list);
        const expected = change(JSON.parse(text));
        // A list that looks the same afterwards is untouched.
        fc.pre(JSON.stringify(schema.parse(expected)) !== JSON.stringify(schema.parse(list)));
        expect(JSON.parse(await update(schemaCodec(schema), text, change))).toEqual(expected);
      }),
      RUNS,
    );
  });

  test('with replace, the result is stored as it is, or refused if it would read differently', async () => {
    await fc.assert(
      fc.property(CASES, async ({ schema, text }) => {
        const result = JSON.stringify(setNumber(schema.parse(JSON.parse(text))));
        const isStable = JSON.stringify(schema.parse(JSON.parse(result))) === result;
        const replaced = await update(schemaCodec(schema), text, setNumber, true).catch(({ code }) => code);
        expect(replaced).toBe(isStable ? result : 'ERR_INVALID_ARGUMENT');
      }),
      RUNS,
    );
  });

  test('a function gets what `get` gives, unless a list has an object with hidden stored data', async () => {
    await fc.assert(
      fc.property(CASES, fc.boolean(), async ({ schema, text }, replace) => {
        // The stored value has only what the schema gives, but lacks its defaults.
        const stored = JSON.stringify(schema.parse(JSON.parse(text)), (_, part) =>
          part === 'free' ? undefined : part,
        );
        const read = schema.parse(JSON.parse(stored));
        fc.pre(JSON.stringify(read) === JSON.stringify(schema.parse(JSON.parse(text))));
        const check = (old: Any): unknown => (expect(isDeepStrictEqual(old, read)).toBe(true), old);
        await update(schemaCodec(schema), stored, check, replace);
      }),
      RUNS,
    );
  });

  test('a saved row reads as the update has resolved, and keeps its unknown fields', async () => {
    await fc.assert(
      fc.property(CASES, async ({ schema, text }) => {
        const codec = schemaCodec(schema);
        const next = await update(codec, text, (old) => ({ ...old, n: 77, isAdmin: true }));
        const row = JSON.parse(JSON.stringify(await rowToSave(codec, 'k', JSON.parse(text), utf8(next))));
        // Only a default, or a Date in place of its text, may differ from what was loaded.
        const loaded: unknown = JSON.parse(text, (_, part) =>
          typeof part === 'string' && part.startsWith('2027') ? expect.stringMatching(part) : part,
        );
        expect(row).toMatchObject(setNumber(loaded) as object);
        expect(row).not.toHaveProperty('isAdmin');
        expect(schema.parse(row)).toEqual(schema.parse(JSON.parse(next)));
      }),
      RUNS,
    );
  });
});

describe('schemas that move or invent data', () => {
  const changed = async (schema: z.ZodType, stored: unknown, change: (old: Any) => unknown): Promise<unknown> =>
    JSON.parse(await update(schemaCodec(schema), JSON.stringify(stored), change));
  const cents = z.number().transform((euros) => euros * 100);

  test('a computed field follows its inputs', async () => {
    const schema = z.object({ a: z.number() }).transform(({ a }) => ({ a, double: 2 * a }));
    expect(await changed(schema, { a: 1, x: 1 }, (old) => ({ ...old, a: 2 }))).toEqual({ a: 2, x: 1 });
  });

  test('an object that moves from a field into a list is a new element, or replaces one by its id', async () => {
    const page = z.object({ id: z.number(), text: z.string(), pinned: z.boolean().default(false) });
    const site = z.object({ draft: page.nullable(), pages: z.array(page) });
    const draft = { id: 1, text: 'new', token: 'secret' };
    const publish = (old: Any): unknown => ({ draft: null, pages: [old.draft] });
    expect(await changed(site, { draft, pages: [] }, publish)).toEqual({
      draft: null,
      pages: [{ id: 1, text: 'new', pinned: false }],
    });
    expect(await changed(site, { draft, pages: [{ id: 1, text: 'old', views: 7 }] }, publish)).toEqual({
      draft: null,
      pages: [{ id: 1, text: 'new', views: 7 }],
    });
  });

  test('a random default is stored as the function has seen it', async () => {
    let count = 0;
    const item = z.object({ id: z.number().default(() => ++count), n: z.number() });
    expect(await changed(item, { n: 1, x: 1 }, (old) => ({ ...old, n: 2 }))).toEqual({ id: 1, n: 2, x: 1 });
    const list = [{ id: 0, n: 1, x: 1 }];
    expect(await changed(z.array(item), list, (old) => [...old, { n: 2 }])).toEqual([...list, { n: 2 }]);
  });

  test('a migration to a new shape drops the old field, and keeps the unknown one', async () => {
    const first = z.object({ fullName: z.string() }).transform(({ fullName }) => ({ name: fullName }));
    const schema = z.union([first, z.object({ name: z.string(), age: z.number().optional() })]);
    const stored = { fullName: 'Ann', x: 1 };
    expect(await changed(schema, stored, (old) => ({ ...old, age: 3 }))).toEqual({ name: 'Ann', age: 3, x: 1 });
  });

  test('a sorted list loses the element that the function has dropped', async () => {
    const schema = z.array(z.string()).transform((list) => list.toSorted());
    expect(await changed(schema, ['b', 'a'], (old) => old.slice(0, 1))).toEqual(['a']);
  });

  test('a function that converts the output back to the input still works', async () => {
    const schema = z.object({ total: cents, tags: z.array(z.string()).transform((tags) => new Set(tags)) });
    const change = ({ total, tags }: Any): unknown => ({ total: total / 100 + 1, tags: [...tags, 'b'] });
    expect(await changed(schema, { total: 12, tags: ['a'] }, change)).toEqual({ total: 13, tags: ['a', 'b'] });
  });

  test('an update is refused if an untouched field would read differently', async () => {
    const schema = z
      .object({ total: z.number(), rate: z.number() })
      .transform((o) => ({ ...o, total: o.total * o.rate }));
    await expect(changed(schema, { total: 12, rate: 2 }, (old) => ({ ...old, rate: 3 }))).rejects.toMatchObject({
      code: 'ERR_INVALID_ARGUMENT',
      message: expect.stringContaining('has not touched'),
    });
  });

  const item = z.object({ kind: z.string(), id: z.string(), n: z.number() });
  const [a, b] = [
    { kind: 'k', id: 'a', n: 1 },
    { kind: 'k', id: 'b', n: 1, refunded: true },
  ];
  const setA = (list: Any[]): unknown => list.map((each) => (each.id === 'a' ? { ...each, n: 2 } : each));

  test('an unknown field stays with its element if the schema sorts or filters the list', async () => {
    const sorted = z.array(item).transform((list) => list.toSorted((x, y) => x.id.localeCompare(y.id)));
    expect(await changed(sorted, [b, a], setA)).toEqual([{ ...a, n: 2 }, b]);
    expect(await changed(sorted, [b, a], (old) => old.slice(0, 1))).toEqual([a]);
    expect(await changed(sorted, [b, a], (old) => old.slice(1))).toEqual([b]);
    const filtered = z.array(item).transform((list) => list.filter(({ n }) => n > 0));
    expect(await changed(filtered, [{ ...a, id: 'z', n: 0 }, b], (old) => [...old, a])).toEqual([b, a]);
  });

  test('an unknown field follows the id of its element through a deep copy', async () => {
    const reversed = (old: Any): unknown =>
      structuredClone(old)
        .map((each: Any) => ({ ...each, n: 2 }))
        .toReversed();
    expect(await changed(z.array(item), [a, b], reversed)).toEqual([b, a].map((each) => ({ ...each, n: 2 })));
    expect(await changed(z.array(item), [b], () => [a])).toEqual([a]);
  });

  test('elements whose fields are only stored in another order get no mark', async () => {
    const marks = (old: Any): unknown => [{ ...old[0], n: Object.getOwnPropertySymbols(old[0]).length }];
    expect(await changed(z.array(item), [{ n: 1, id: 'a', kind: 'k' }], marks)).toEqual([{ ...a, n: 0 }]);
  });

  test('an untouched default in a list stays unstored, and that of a new element is stored', async () => {
    const schema = z.array(z.object({ sku: z.string(), n: z.number(), isGift: z.boolean().default(false) }));
    const stored = [
      { sku: 'a', n: 1 },
      { sku: 'a', n: 5, isGift: true },
    ];
    const addOne = (old: Any): unknown => old.map((each: Any) => ({ ...each, n: each.n + 1 })).toReversed();
    expect(await changed(schema, stored, addOne)).toEqual([
      { sku: 'a', n: 6, isGift: true },
      { sku: 'a', n: 2 },
    ]);
    const newest = { sku: 'a', n: 9, isGift: false };
    expect(await changed(schema, stored, (old) => [...old.slice(1), newest])).toEqual([stored[1], newest]);
    const added = { sku: 'b', n: 1, isGift: false };
    expect(await changed(schema, stored, (old) => [old[1], added])).toEqual([stored[1], added]);
  });

  test('a quantity as the first field of a list with defaults identifies no element', async () => {
    const schema = z.array(z.object({ n: z.number(), sku: z.string(), vat: z.number().default(19) }));
    const stored = [
      { n: 1, sku: 'a' },
      { n: 2, sku: 'b', vat: 19 },
    ];
    const takeOne = (old: Any): unknown => old.map((line: Any) => ({ ...line, n: line.n - 1 }));
    expect(await changed(schema, stored, takeOne)).toEqual(takeOne(stored));
    const added = { n: 1, sku: 'c', vat: 19 };
    expect(await changed(schema, stored, (old) => old.with(0, added))).toEqual([added, stored[1]]);
  });

  test('an element with another numeric id, or with another name behind a foreign key, is new', async () => {
    const schema = z.array(z.object({ ownerId: z.number(), sku: z.string(), vat: z.number().default(19) }));
    const line = { ownerId: 5, sku: 'a' };
    for (const added of [
      { ...line, ownerId: 7, vat: 19 },
      { ...line, sku: 'b', vat: 19 },
    ]) {
      expect(await changed(schema, [line], () => [added])).toEqual([added]);
    }
  });

  test('a default that the schema transforms is not transformed again in a copied element', async () => {
    const schema = z.array(
      z.object({
        name: z.string(),
        fee: z
          .number()
          .default(5)
          .transform((euros) => euros * 100),
      }),
    );
    const duplicate = (old: Any): unknown => [...old, { ...old[0], name: 'b' }];
    expect(await changed(schema, [{ name: 'a' }], duplicate)).toEqual([{ name: 'a' }, { name: 'b' }]);
    await expect(update(schemaCodec(schema), '[{"name":"a"}]', duplicate, true)).rejects.toThrow('has not touched');
  });

  test('an element does not get the unknown fields of an equal one that was dropped', async () => {
    const twins = [{ ...a, refunded: true }, a];
    expect(await changed(z.array(item), twins, (old) => old.slice(1))).toEqual([a]);
    expect(await changed(z.array(item), twins, (old) => [{ ...old[1] }])).toEqual([a]);
    const takeOne = (old: Any): unknown =>
      old.map(({ n, ...rest }: Any) => ({ ...rest, n: n - 1 })).filter(({ n }: Any) => n > 0);
    expect(await changed(z.array(z.object({ n: z.number() })), [{ n: 1, x: 1 }, { n: 2 }], takeOne)).toEqual([
      { n: 1 },
    ]);
  });

  test('a rebuilt element keeps its unknown fields, and a replacement does not get them', async () => {
    const schema = z.array(z.object({ id: z.number(), n: z.number() }));
    const stored = [1, 2].map((id) => ({ id, n: 1, x: id }));
    const second = async (change: (old: Any) => unknown): Promise<unknown> =>
      ((await changed(schema, stored, change)) as unknown[])[1];
    expect(await second(([first]) => [first, { id: 2, n: 5 }])).toEqual({ id: 2, n: 5, x: 2 });
    expect(await second(([first]) => [first, { id: 3, n: 1 }])).toEqual({ id: 3, n: 1 });
    expect(await second((old) => structuredClone(old).with(1, { id: 2, n: 5 }))).toEqual({ id: 2, n: 5, x: 2 });
  });
});

test('a number with more digits than JavaScript has stays as it is', async () => {
  const text = '{"id":12345678901234567891,"n":1}';
  for (const codec of [json(), schemaCodec(z.object({ id: z.number(), n: z.number() }))]) {
    expect(await update(codec, text, (old) => ({ ...old, n: 2 }))).toBe(text.replace(':1}', ':2}'));
    expect(await update(codec, text, (old) => ({ ...old, n: 2 }), true)).toBe(text.replace(':1}', ':2}'));
  }
});

test('a value that JSON would destroy is refused at any depth, and a Date is not', async () => {
  for (const codec of [json(), schemaCodec(z.any())]) {
    for (const part of [new Map([[1, 2]]), new Set([1]), Number.NaN, Infinity, new Date(Number.NaN)]) {
      await expect(update(codec, null, () => ({ list: [{ part }] }))).rejects.toMatchObject({
        code: 'ERR_INVALID_ARGUMENT',
        message: expect.stringContaining('"list.0.part" is'),
      });
    }
    expect(await update(codec, null, () => [new Date(0)])).toBe('["1970-01-01T00:00:00.000Z"]');
  }
});

test('a method is left out as by put, and a function in a list is refused', async () => {
  class Cart {
    items = ['cup'];
    count = (): number => this.items.length;
  }
  for (const codec of [json(), schemaCodec(z.any())]) {
    expect(await update(codec, '{}', () => ({ cart: new Cart() }))).toBe('{"cart":{"items":["cup"]}}');
    await expect(update(codec, null, () => [() => 1])).rejects.toMatchObject({ code: 'ERR_INVALID_ARGUMENT' });
  }
});

describe('the warning of kept fields', () => {
  const codec = schemaCodec(
    z.object({
      id: z.number(),
      isErased: z.boolean(),
      lines: z.array(z.object({ id: z.number(), note: z.string().optional() })),
    }),
  );

  /** Resolves with the warnings of two updates in a process that has not warned yet. */
  async function warningsOf(stored: object, change: (old: Any) => unknown, replace?: boolean): Promise<unknown[]> {
    vi.resetModules();
    const fresh = await import('../../../src/client/updates/json-change.ts');
    const warn = vi.spyOn(process, 'emitWarning').mockReturnValue();
    onTestFinished(() => warn.mockRestore());
    warn.mockClear();
    const before = utf8(JSON.stringify({ id: 7, isErased: false, lines: [], ...stored }));
    for (const key of ['a', 'b'])
      await fresh.changeJson({ key, codec, change, replace }, before, await copyOf(codec, before, key));
    return warn.mock.calls.map(([text]) => text);
  }

  const erase = ({ id }: Any): unknown => ({ id, isErased: true, lines: [] });
  const WARNING = [expect.stringMatching(/"a".*"email".*replace: true/u)];

  test('a new object that keeps unknown fields causes one warning', async () => {
    expect(await warningsOf({ email: 'e' }, erase)).toEqual(WARNING);
    expect(await warningsOf({ email: 'e', isErased: true }, erase)).toEqual(WARNING);
    expect(
      await warningsOf({ email: 'e' }, (old) =>
        old.isErased ? old : { id: old.id, isErased: true, lines: old.lines },
      ),
    ).toEqual(WARNING);
    const dropLines = (old: Any): unknown => ({ ...old, lines: [{ id: 1 }] });
    expect(await warningsOf({ lines: [{ id: 1, note: 'n', email: 'e' }] }, dropLines)).toEqual(WARNING);
  });

  test('a copy, a change in place, replace, and a value without unknown fields cause none', async () => {
    const stored = { email: 'e', lines: [{ id: 1, email: 'e' }] };
    const changes: ((old: Any) => unknown)[] = [
      (old) => old,
      (old) => ({ ...old, isErased: true, lines: old.lines.map((line: Any) => ({ ...line, id: 2 })) }),
      (old) => Object.assign(old, { isErased: true }),
      (old) => ({ ...Object.assign(old, { isErased: true }) }),
      (old) => Object.assign(structuredClone(old), { isErased: true }),
    ];
    for (const change of changes) expect(await warningsOf(stored, change)).toEqual([]);
    expect(await warningsOf(stored, erase, true)).toEqual([]);
    expect(await warningsOf(stored, erase, false)).toEqual([]);
    expect(await warningsOf({}, erase)).toEqual([]);
  });
});
