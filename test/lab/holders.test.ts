import { expect, test } from 'vitest';

import type { Exchange } from '../../src/lab/network/link.ts';
import { Holders } from '../../src/lab/service/holders.ts';

/** Each call is instance, method and path, body, answer, and optionally its status. */
function after(...calls: (readonly [string, string, object, object, number?])[]): string[] {
  const holders = new Holders();
  for (const [from, line, body, answer, status = 200] of calls) {
    const [method, path] = line.split(' ');
    const sent = { link: { from }, method, path, request: JSON.stringify(body, null, 1), answer: '', status: null };
    holders.note(sent as Exchange);
    holders.note({ ...sent, answer: JSON.stringify(answer), status } as Exchange);
  }
  return holders.all.map(({ instance, what, to, hasExpired }) => {
    return `${instance} ${to === Infinity ? 'holds' : hasExpired ? 'lost' : 'released'} ${what}`;
  });
}

const acquire = (from: string, token: number, body = {}) =>
  [from, 'POST /v1/locks/a%2Fb/acquire', body, { token, lease: `9${token}` }] as const;

test('a lock ends by its release, with its lease, or by the next grant', () => {
  expect(
    after(
      acquire('x', 1),
      ['x', 'POST /v1/locks/a%2Fb/release', { token: 1 }, {}],
      acquire('x', 2),
      ['x', 'DELETE /v1/leases/92', {}, {}],
      acquire('x', 3),
      acquire('y', 4),
      ['x', 'POST /v1/locks/a%2Fb/release', { lease: '93' }, {}],
    ),
  ).toEqual(['x released lock "a/b"', 'x released lock "a/b"', 'x lost lock "a/b"', 'y holds lock "a/b"']);
});

test('repeated grants, late grants and refusals change no holder, and a semaphore has several', () => {
  const refused = ['z', 'POST /v1/locks/a%2Fb/acquire', {}, { holder: { token: 5, lease: '95' } }, 409] as const;
  expect(after(acquire('x', 5), acquire('x', 5), acquire('y', 4), refused)).toEqual(['x holds lock "a/b"']);
  expect(after(acquire('x', 1, { permits: 2 }), acquire('y', 2, { permits: 2 }))).toEqual([
    'x holds lock "a/b"',
    'y holds lock "a/b"',
  ]);
});

test('leaders and owners of shards are holders until their lease has expired', () => {
  const sync = (from: string, lease: string, answer: object, status?: number) =>
    [from, `POST /v1/shards/orders/instances/${from}/sync`, { lease }, answer, status ?? 200] as const;
  expect(
    after(
      ['x', 'POST /v1/elections/relay/campaign', {}, { token: 1, lease: '91' }],
      sync('x', '7', { owned: [{ shard: 1, token: 2 }] }),
      sync('y', '8', { owned: [] }),
      sync('x', '7', {}, 410),
    ),
  ).toEqual(['x holds leadership "relay"', 'x lost a share of "orders"']);
});
