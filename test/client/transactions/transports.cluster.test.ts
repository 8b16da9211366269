/** `transact` with a real node, through each transport, in a scope and under an access policy. */
import { afterAll, beforeAll, describe, expect, onTestFinished, test } from 'vitest';

import { accessOf } from '../../../src/api/access.ts';
import { connect, type Client, type KeyTransaction, type KvorumError } from '../../../src/client/index.ts';
import { startNode, type EmbeddedNode } from '../../../src/index.ts';
import { suiteDirectory } from '../../support/temporary-directory.ts';

const WAYS = ['embedded', 'http', 'stream'] as const;
const directory = suiteDirectory();
let node: EmbeddedNode;
let token: string;

beforeAll(async () => {
  node = await startNode({ dataDir: directory, secret: 'correct horse battery', http: { port: 0 } });
  const access = accessOf(node)!;
  const shop = { write: WAYS.map((way) => `${way}/`), read: ['prices/'] };
  await access.apply({ enforce: true, principals: { shop, root: { roles: ['admin'] } } });
  ({ token } = await access.createToken('shop'));
  await node.put('prices/cup', '5');
});

afterAll(() => node.close());

const codeOf = (call: Promise<unknown>): Promise<unknown> => call.catch((error: KvorumError) => error.code);

describe.each(WAYS)('%s', (way) => {
  function open(): Client {
    const endpoint = way === 'http' ? node.url! : `kvorum://${node.cluster().members[0]!.addresses[0]}`;
    const client = way === 'embedded' ? node.client({ as: 'shop' }) : connect(endpoint, { token });
    onTestFinished(() => client.close());
    return client;
  }

  test('two clients in a scope book five seats, each request once', async () => {
    const book = async (tx: KeyTransaction, name: string): Promise<number | null> => {
      const { length } = await tx.list({ prefix: 'sièges/' });
      if (length === 5) return null;
      tx.put(`sièges/${name}`, length);
      return length;
    };
    const names = Array.from({ length: 12 }, (_, at) => `guest ${at}`);
    const [first, second] = await Promise.all(
      [open(), open()].map((client) =>
        Promise.all(names.map((name) => client.scoped(`${way}/`).transact((tx) => book(tx, name), { once: name }))),
      ),
    );
    expect(second).toEqual(first);
    expect(first!.filter((seat) => seat !== null).toSorted((a, b) => a - b)).toEqual([0, 1, 2, 3, 4]);
    expect((await node.list({ prefix: `${way}/once/` })).count).toBe(12);
  });

  test('two clients in a scope sell five tickets, and pop a queue', async () => {
    const clients = [open(), open()].map((client) => client.scoped(`${way}/sale/`));
    await clients[0]!.transact((tx) => void ['é', 'ü'].map((name) => tx.put(`queue-ÿ/${name}`, name)));
    const buy = (tx: KeyTransaction): Promise<boolean> => tx.add('sold', 1, { max: 5 });
    const sales = await Promise.all(Array.from({ length: 12 }, (_, at) => clients[at % 2]!.transact(buy)));
    expect([sales.filter(Boolean).length, (await clients[0]!.get('sold'))!.value]).toEqual([5, '5']);
    const pop = async (tx: KeyTransaction): Promise<unknown> => {
      const [next] = await tx.list({ prefix: 'queue-ÿ/', after: 'queue-ÿ/é', limit: 1 });
      tx.delete(next?.key ?? 'none');
      return next?.value;
    };
    expect([await clients[0]!.transact(pop), await clients[1]!.transact(pop)]).toEqual(['ü', undefined]);
  });

  test('first attempts are local reads, so those without writes run again after a change', async () => {
    const client = open().scoped(`${way}/local/`);
    const attemptsOf = async (read: (tx: KeyTransaction) => Promise<unknown>): Promise<number> => {
      let attempts = 0;
      await client.transact(async (tx) => {
        await read(tx);
        if (++attempts === 1) await node.put(`${way}/local/a`, '1');
      });
      return attempts;
    };
    expect([await attemptsOf((tx) => tx.get('a')), await attemptsOf((tx) => tx.list({ prefix: '' }))]).toEqual([2, 2]);
  });

  test('an addition needs the permission to write, and its condition that to read', async () => {
    const client = open();
    const condition = { key: 'secret', target: 'number', min: 0 } as never;
    const calls = [client.transact((tx) => tx.add('prices/cup', 1)), client.txn({ if: [condition] })];
    expect(await Promise.all(calls.map(codeOf))).toEqual(['ERR_FORBIDDEN', 'ERR_FORBIDDEN']);
  });

  test('a transaction that lacks a permission fails alone', async () => {
    const client = open();
    const counting = (more: (tx: KeyTransaction) => unknown): Promise<unknown> =>
      codeOf(
        client.transact(async (tx) => {
          const [count, result] = await Promise.all([tx.get<number>(`${way}/count`), more(tx)]);
          tx.put(`${way}/count`, (count ?? 0) + 1);
          return result;
        }),
      );
    const results = await Promise.all([
      counting((tx) => tx.get('prices/cup')),
      counting((tx) => tx.get('secret').catch(() => null)),
      counting((tx) => tx.list({ prefix: 'secret/' })),
      counting((tx) => tx.put('prices/cup', 0)),
      counting((tx) => tx.list({ prefix: 'prices/' })),
      codeOf(client.transact(() => 1, { once: 'outside the permitted keys' })),
    ]);
    const no = 'ERR_FORBIDDEN';
    expect(results).toEqual([5, no, no, no, [{ key: 'prices/cup', value: 5 }], no]);
    expect(await client.get(`${way}/count`)).toMatchObject({ value: '2' });
  });

  test('a transaction that only reads needs the permission for each of its keys', async () => {
    const client = open();
    const read = (...keys: string[]): Promise<unknown> =>
      codeOf(client.transact((tx) => Promise.all(keys.map((key) => tx.get(key)))));
    const results = await Promise.all([read('prices/cup', 'secret'), read('prices/cup', 'prices/mug')]);
    expect([...results, await read('_kvorum/access')]).toEqual(['ERR_FORBIDDEN', [5, null], 'ERR_FORBIDDEN']);
  });

  test('a condition on a range needs the permission to read that range', async () => {
    const client = open();
    const check = (prefix: string): Promise<unknown> =>
      codeOf(client.txn({ if: [{ prefix, target: 'range', operator: '=', value: 1 }] }));
    expect([await check('prices'), await check('prices/')]).toMatchObject(['ERR_FORBIDDEN', { succeeded: false }]);
  });
});

test('a program in another language adds under a bound over HTTP', async () => {
  const post = async (body: object): Promise<unknown> => {
    const headers = { authorization: `Bearer ${token}`, 'content-type': 'application/json' };
    return await (await fetch(`${node.url}/v1/txn`, { method: 'POST', headers, body: JSON.stringify(body) })).json();
  };
  const key = 'http/stock';
  const buy = { if: [{ key, target: 'number', min: -1 }], then: [{ add: { key, amount: -2 } }, { get: { key } }] };
  expect(await post(buy)).toMatchObject({ succeeded: true, responses: [{ put: {} }, { get: { value: '-2' } }] });
  expect(await post(buy)).toMatchObject({ succeeded: false });
  const refused = { code: 'ERR_INVALID_ARGUMENT', outcome: 'none' };
  for (const amount of [0.5, Number.MIN_SAFE_INTEGER]) {
    expect(await post({ then: [{ put: { key: 'http/partial', value: '' } }, { add: { key, amount } }] })).toMatchObject(
      refused,
    );
  }
  expect(await node.get('http/partial')).toMatchObject({ entry: null });
});

test.each([
  ['0', true],
  ['999999', undefined],
  ['soon', 'ERR_INVALID_ARGUMENT'],
])('a list with Kvorum-Min-Revision: %s has isLocal or the code %s', async (revision, expected) => {
  const headers = { authorization: `Bearer ${token}`, 'kvorum-min-revision': revision };
  const response = await fetch(`${node.url}/v1/kv?prefix=prices/`, { headers });
  const { isLocal, code } = (await response.json()) as { isLocal?: true; code?: string };
  expect(isLocal ?? code).toBe(expected);
});
