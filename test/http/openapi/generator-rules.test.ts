/** Tests what generators of clients need of the OpenAPI document. */
import { expect, test } from 'vitest';

import { openApiOf } from '../../../src/http/openapi/openapi.ts';
import { ROUTES } from '../../../src/http/routes/routes.ts';

type Node = Readonly<Record<string, unknown>>;

const document = openApiOf(ROUTES, '1.0.0');

/** Returns the paths of all objects of the document that match. */
function find(matches: (node: Node, path: string) => boolean, node: unknown = document, path = ''): string[] {
  if (typeof node !== 'object' || node === null) return [];
  const below = Object.entries(node).flatMap(([name, value]) => find(matches, value, `${path} ${name}`));
  return matches(node as Node, path) ? [path, ...below] : below;
}

test('a number has 64 bits, unless its limits fit 32', () => {
  expect(find(({ type }) => type === 'integer').length).toBeGreaterThan(100);
  const fits = ({ format, maximum }: Node): boolean =>
    format === 'int64' || (format === 'int32' && (maximum as number) < 2 ** 31);
  expect(find((node) => node['type'] === 'integer' && !fits(node))).toEqual([]);
  expect(find(({ type, format }) => type === 'number' && format !== 'double')).toEqual([]);
});

test('a default stands in the description, and not in the schema', () => {
  expect(find((node) => 'default' in node)).toEqual([]);
  expect(
    find(({ description }) => typeof description === 'string' && /^undefined|Default: .*Default: /u.test(description)),
  ).toEqual([]);
  const { parameters } = document.paths['/v1/kv']!['get']!;
  expect(parameters.find(({ name }) => name === 'limit')!.description).toMatch(/Default: 100$/u);
});

test('each body has a schema, and each enumeration a type', () => {
  expect(find((node, path) => / content \S+$/u.test(path) && !('schema' in node))).toEqual([]);
  expect(find((node) => Array.isArray(node['enum']) && !('type' in node))).toEqual([]);
});
