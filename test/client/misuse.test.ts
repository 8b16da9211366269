/** Wrong arguments, as of programs without types: refused before anything is sent. */
import { expect, test } from 'vitest';

import type { Client } from '../../src/client/client.ts';
import { connect, json, put, value } from '../../src/client/index.ts';
import { gives, scene } from './fake-transport.ts';

type Call = (client: Client) => unknown;
const any = (given: unknown): never => given as never;

test.each<[string, Call, RegExp]>([
  [
    'an unknown condition',
    (client) => client.put('a', 'x', { condition: any('missing') }),
    /^condition must be 'absent'/u,
  ],
  ['a revision as text', (client) => client.delete('a', { condition: any('7') }), /^condition must be/u],
  ['text as options of a list', (client) => client.list(any('orders/')), /^options of list\(\) must be an object/u],
  ['text as options of a count', (client) => client.count(any('orders/')), /^options of count\(\) must be an object/u],
  [
    'text as options of a watch',
    async (client) => client.watch(any('orders/')),
    /^options of watch\(\) must be an object/u,
  ],
  ['text as a range to delete', (client) => client.deleteRange(any('orders/')), /^range must be an object/u],
  [
    'a deletion by prefix with an end, which would be ignored',
    (client) => client.deleteRange({ prefix: 'logs/', end: 'logs/2025' }),
    /^prefix cannot be given with/u,
  ],
  ['an operation instead of a list', (client) => client.txn({ then: any(put('a', 'x')) }), /^then must be a list/u],
  ['an operation as of the HTTP API', (client) => client.txn({ else: any([{ put: {} }]) }), /^else must be a list/u],
  ['a promise as operation', (client) => client.txn({ then: any([Promise.resolve()]) }), /^then must be a list/u],
  ['a condition without `is`', (client) => client.txn({ if: any([value('a')]) }), /^if must be a list/u],
  ['seconds as TTL', (client) => client.put('a', 'x', { ttl: 30 }), /^ttl must be from '1s'.*milliseconds$/u],
])('%s', async (_, call, message) => {
  const { client, node } = scene();
  const error = { code: 'ERR_INVALID_ARGUMENT', outcome: 'none', message: expect.stringMatching(message) };
  await expect(Promise.resolve().then(() => call(client))).rejects.toMatchObject(error);
  expect(node.asked).toEqual([]);
});

test('an invalid option is a rejection, not an exception', async () => {
  const { client } = scene();
  const options = { timeout: 'soon' };
  const calls = [client.members.list(options), client.locks.get('a', options), client.election('a').leader(options)];
  for (const call of calls) await expect(call).rejects.toMatchObject({ details: { option: 'timeout' } });
});

test('options in place of the endpoints are refused without showing them', () => {
  for (const given of [null, 7, { endpoints: [], token: 'planted' }]) {
    expect(() => connect(any(given))).toThrow(/^connect\(\) takes a URL or a list of URLs/u);
  }
});

test('the error of a value that the codec cannot read names the key', async () => {
  const { client, node } = scene();
  const entry = { key: 'conf/a', createRevision: 1, modRevision: 1, version: 1, lease: null, contentType: null };
  node.always('get', gives({ entry: { ...entry, value: new TextEncoder().encode('a: 1') } }));
  await expect(client.with(json()).get('conf/a')).rejects.toMatchObject({
    message: expect.stringMatching(/^the value is not JSON: .* \(key "conf\/a"\)$/u),
    details: { key: 'conf/a' },
  });
});

test('a missing name is not the name "undefined"', async () => {
  const client = connect('http://127.0.0.1:1');
  for (const name of [undefined, null]) {
    await expect(client.lock(any(name), { once: false })).rejects.toMatchObject({ code: 'ERR_INVALID_ARGUMENT' });
  }
  await client.close();
});

test('arguments that mean nothing are accepted', async () => {
  const { client, node } = scene();
  node.always('list', gives({ entries: [], count: 0, revision: 1, nextCursor: null }));
  await client.list({ prefix: 'a', start: '', end: '' });
  await client.list({ prefix: '', start: 'a', end: 'b' });
  expect(node.of('list').map(({ request }) => request)).toMatchObject([{ prefix: 'a' }, { start: 'a', end: 'b' }]);
  node.always('txn', gives({ succeeded: true, revision: 1, responses: [] }));
  await client.txn(any({ then: [], else: null, note: undefined }));
  expect(node.of('txn')).toHaveLength(1);
});
