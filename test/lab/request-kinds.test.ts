import { expect, test } from 'vitest';

import { RequestKinds, type SortedRequest } from '../../src/lab/network/request-kinds.ts';
import { Random } from '../../src/testing/random.ts';
import { TEST_SEED } from '../support/seed.ts';

const random = new Random(TEST_SEED);
const characters = (length: number, from: number, to: number): string =>
  String.fromCodePoint(...Array.from({ length }, () => random.between(from, to)));
const sized = (body: string, more = 0): string => `\0\0\0${String.fromCodePoint(body.length + more)}${body}`;
const query = (sql: string): string => `Q${sized(`${sql}\0`, 4)}`;
const bound = (sql: string, value: string): string =>
  `P${sized(`\0${sql}\0\0\0`, 4)}B${sized(`\0\0\0\0\0\u0001${sized(value)}\0\0`, 4)}S${sized('', 4)}`;
const post = (path: string): string => `POST ${path} HTTP/1.1\r\nauthorization: Bearer secret\r\n\r\n{}`;

/** Each makes a request, and the request before it. */
const SHAPES: ((id: string) => readonly [string, string?])[] = [
  (id) => [post(`/charges/${id}`)],
  (id) => [post(`/charges/${id}/refund`)],
  (id) => [query(`select sum from sums where key = '${id}'`)],
  (id) => [bound('insert into orders values ($1)', id)],
  (id) => [bound('insert into ledger values ($1)', id)],
  (id) => [query('commit'), bound('insert into orders values ($1)', id)],
  (id) => [query('commit'), bound('insert into ledger values ($1)', id)],
  (id) => [`*2\r\n$4\r\nINCR\r\n$${id.length}\r\n${id}\r\n`],
  () => [characters(200, 0, 255)],
  () => [characters(400, 0, 255)],
];

test('requests have the same kind exactly if they differ only in their ids', () => {
  const kinds = new RequestKinds();
  const found = SHAPES.map((shape) => {
    const sorted = Array.from({ length: 50 }, () => {
      const [request, previous = ''] = shape(`${characters(random.between(0, 60), 97, 102)}-${random.uint32()}`);
      return kinds.sort('DB', request, previous).kind;
    });
    return new Set(sorted.slice(1));
  });
  expect(found.map(({ size }) => size)).toEqual(SHAPES.map(() => 1));
  expect(new Set(found.flatMap((each) => [...each])).size).toBe(SHAPES.length);
});

test('requests whose words never recur share a kind, and the number of kinds is bounded', () => {
  const kinds = new RequestKinds();
  const sort = (): SortedRequest => kinds.sort('BANK', post(`/charges/${characters(16, 97, 122)}`), '');
  expect(new Set(Array.from({ length: 3000 }, () => sort().kind)).size).toBe(1);
  expect(kinds.all.length).toBeLessThanOrEqual(2000);
});

test('the text of a request has its values, and no headers', () => {
  const kinds = new RequestKinds();
  expect(kinds.sort('BANK', post('/charges/7'), '').text).toBe('"POST /charges/7 {}"');
  expect(kinds.sort('DB', query('COMMIT'), bound('delete from\n  orders where id = $1', 'o7'))).toMatchObject({
    text: '"COMMIT" after "delete from orders where id = $1 o7"',
    kind: { role: 'commit' },
  });
});
