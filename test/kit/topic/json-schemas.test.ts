/** Tests the comparison of JSON Schemas, and the search for their mistakes. */
import { describe, expect, test } from 'vitest';

import { topic } from '../../../src/kit/index.ts';
import { breakingChanges } from '../../../src/kit/schema/schema-change.ts';
import { mistakesOf } from '../../../src/kit/schema/schema-mistakes.ts';
import type { JsonSchema } from '../../../src/kit/schema/schema-tree.ts';
import { simCluster } from '../../../src/testing/index.ts';
import { simService } from '../sim.ts';

const [text, none] = [{ type: 'string' }, { type: 'null' }];
const withField = (total: unknown): JsonSchema => ({ type: 'object', properties: { order: text, total } });

describe('a new version of a field', () => {
  test.each<[JsonSchema, JsonSchema]>([
    [{ enum: ['a', 1, { x: 1, y: 2 }] }, { enum: [{ y: 2, x: 1 }, 'a', 1] }],
    [{ type: ['string', 'null'] }, { type: ['null', 'string'] }],
    [text, { type: ['string'] }],
    [{ anyOf: [text, none] }, { anyOf: [none, { ...text, description: 'a name' }] }],
    [{ oneOf: [text, none] }, { oneOf: [none, text] }],
    [{ allOf: [{ required: ['a', 'b'] }, text] }, { allOf: [text, { required: ['b', 'a'] }] }],
    [{ additionalProperties: { enum: [1, 2] } }, { additionalProperties: { enum: [2, 1] } }],
    [{ prefixItems: [{ anyOf: [{ enum: [1, 2] }, none] }] }, { prefixItems: [{ anyOf: [none, { enum: [2, 1] }] }] }],
    [{ dependentRequired: { a: ['b', 'c'] } }, { dependentRequired: { a: ['c', 'b'] } }],
  ])('may be %j reordered as %j', (before, after) => {
    expect(breakingChanges('paid', withField(before), withField(after))).toEqual([]);
  });

  test.each<[JsonSchema, JsonSchema]>([
    [{ enum: [1, 2] }, { enum: [2, 1, 3] }],
    [{ enum: [1] }, { enum: ['1'] }],
    [{ enum: [[1, 2]] }, { enum: [[2, 1]] }],
    [{ const: { enum: [1, 2] } }, { const: { enum: [2, 1] } }],
    [{ prefixItems: [text, none] }, { prefixItems: [none, text] }],
    [{ items: [text, none] }, { items: [none, text] }],
    [{ oneOf: [text] }, { oneOf: [text, text] }],
    [{ anyOf: [{ properties: { title: text } }] }, { anyOf: [{ properties: { title: none } }] }],
  ])('may not change %j to %j', (before, after) => {
    expect(breakingChanges('paid', withField(before), withField(after))).toEqual([
      expect.stringMatching(/^paid.total/u),
    ]);
  });
});

test.each<[unknown, string]>([
  [{ type: 'integr' }, '#/properties/total/type is "integr": must be one of array, boolean, integer'],
  [{ $ref: '#/$defs/mony' }, '#/properties/total/$ref is "#/$defs/mony": refers to no schema'],
  [{ $ref: '#/type' }, 'refers to no schema'],
  [{ $ref: 'https://schemas.example/money' }, 'refers to no schema'],
  [{ minimum: 0, exclusiveMinimum: true }, 'exclusiveMinimum is true: must be the limit itself'],
  [{ type: 'integer', required: true }, 'required is true: must be a list'],
  [{ maxLength: '5' }, 'maxLength is "5": must be integer'],
  [{ maximum: Number.NaN }, 'maximum is null: must be number'],
  [{ pattern: '(' }, 'pattern is "("'],
  [{ enum: 'a' }, 'enum is "a": must be array'],
  [{ anyOf: [none, { items: { type: 'text' } }] }, '#/properties/total/anyOf/1/items/type is "text"'],
  [{ $defs: { money: { type: 'float' } } }, '$defs/money/type is "float"'],
  ['integer', 'total must be'],
])('the mistake in the field %j is named', (field, expected) => {
  expect(mistakesOf(withField(field))).toEqual([expect.stringContaining(expected)]);
});

test.each<JsonSchema>([
  { ...withField({ $ref: '#/$defs/net money' }), $defs: { 'net money': { type: 'integer', exclusiveMinimum: 0 } } },
  { ...withField({ $ref: '#money' }), $defs: { money: { $anchor: 'money' } } },
  { ...withField({ $ref: 'money' }), $id: 'https://schemas.example/order', $defs: { money: { $id: 'money' } } },
  {
    ...withField({ $ref: '#/definitions/pair' }),
    definitions: { pair: { items: [text, none], additionalItems: false } },
  },
  { ...withField({ $ref: '#' }), $schema: 'http://json-schema.org/draft-07/schema#', required: ['order', 'order'] },
  withField({ const: { type: 'integr', $ref: 'nothing' }, nullable: true, 'x-unit': 'cent', minimum: undefined }),
  withField({ type: 'string', pattern: /^\d+$/u, format: 'money' }),
  { properties: { type: text, $ref: true, required: false } },
  withField({ type: 'string', pattern: new RegExp(String.raw`^\d{3}\-\d$`) }),
  withField({ type: 'number', minimum: -Infinity, maximum: Infinity }),
  withField({ type: ['string', 'string'], allOf: [] }),
  withField({ type: 'array', items: [], additionalItems: false }),
  withField({ anyOf: [text, { type: 'undefined' }] }),
  { ...withField({ $recursiveRef: '#' }), $recursiveAnchor: true },
])('the schema %j has no mistake', (schema) => {
  expect(mistakesOf(schema)).toEqual([]);
});

const ordersWith = (schema: JsonSchema) => topic('orders', { paid: schema }, { key: 'order' });

test('a mistyped schema is named at the start of a publisher or subscriber, or else by publish', async () => {
  const cluster = await simCluster({ seed: 5, nodes: 1 });
  const orders = ordersWith(withField({ type: 'integr' }));
  const named = { code: 'ERR_INVALID_ARGUMENT', message: expect.stringMatching(/orders.paid.*\n.*"integr"/u) };
  await expect(cluster.run(simService(cluster, 'shop', { publishes: [orders] }).start())).rejects.toMatchObject(named);
  const books = simService(cluster, 'books');
  books.on(orders.paid, () => undefined);
  await expect(cluster.run(books.start())).rejects.toMatchObject(named);
  const shop = simService(cluster, 'shop');
  await cluster.run(shop.start());
  await expect(cluster.run(shop.publish(orders.paid, { order: '1' }))).rejects.toMatchObject(named);
  cluster.close();
});

test('a deploy may correct a mistyped schema of the catalogue, and roll back to a reordered one', async () => {
  const cluster = await simCluster({ seed: 5, nodes: 1 });
  const deploy = async (schema: JsonSchema): Promise<void> => {
    const shop = simService(cluster, 'shop', { publishes: [ordersWith(schema)] });
    await cluster.run(shop.start());
    await cluster.run(shop.close());
  };
  // As a release without the check has stored it.
  const stored = {
    service: 'shop',
    key: 'order',
    retention: 'processed',
    events: { paid: [withField({ type: 'integr' })] },
  };
  await cluster.run(cluster.client().put('kit/t/orders/schema', JSON.stringify(stored)));
  const total = { enum: [1, 2] };
  await deploy(withField(total));
  await deploy({ type: 'object', properties: { order: text, total, coupon: text } });
  await deploy(withField({ enum: [2, 1] }));
  await expect(deploy(withField({ enum: [3] }))).rejects.toMatchObject({ code: 'ERR_CONFIG' });
  cluster.close();
});
