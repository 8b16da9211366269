/** Tests that calls without a key or a bound are refused before anything is sent. */
import { describe, expect, test } from 'vitest';

import { del, delPrefix, delRange, put, range } from '../../src/client/index.ts';
import type { Client } from '../../src/client/index.ts';
import { failure } from './fake-time.ts';
import { gives, scene } from './fake-transport.ts';

const nothing = undefined as never;

const CALLS: Readonly<Record<string, (client: Client) => Promise<unknown>>> = {
  'get()': (client) => client.get(nothing),
  'get(7)': (client) => client.get(7 as never),
  "get('')": (client) => client.get(''),
  'put()': (client) => client.put(nothing, '1'),
  'delete()': (client) => client.delete(nothing),
  'delete(null)': (client) => client.delete(null as never),
  'deleteRange({})': (client) => client.deleteRange({} as never),
  "deleteRange({ prefx: 'a' })": (client) => client.deleteRange({ prefx: 'a' } as never),
  'deleteRange({ prefix: undefined })': (client) => client.deleteRange({ prefix: nothing }),
  'deleteRange({ prefix: 7 })': (client) => client.deleteRange({ prefix: 7 as never }),
  'deleteRange({ start: undefined })': (client) => client.deleteRange({ start: nothing }),
  "deleteRange({ end: 'b' })": (client) => client.deleteRange({ end: 'b' } as never),
  'delPrefix()': (client) => client.txn({ then: [delPrefix(nothing)] }),
  'delPrefix(7)': (client) => client.txn({ then: [delPrefix(7 as never)] }),
  'delRange()': (client) => client.txn({ then: [delRange(nothing, nothing)] }),
  "delRange(undefined, 'b')": (client) => client.txn({ then: [delRange(nothing, 'b')] }),
  "delRange('a')": (client) => client.txn({ else: [delRange('a', nothing)] }),
  'range({})': (client) => client.txn({ then: [range({} as never)] }),
};

describe.each(['', 'tmp/'])('in the scope %j', (scope) => {
  const open = () => {
    const { client, node } = scene();
    return { client: scope === '' ? client : client.scoped(scope), node };
  };

  test.each(Object.keys(CALLS))('%s is refused', async (name) => {
    const { client, node } = open();
    expect(await failure(CALLS[name]!(client))).toMatchObject({ code: 'ERR_BAD_KEY', outcome: 'none' });
    expect(node.asked).toEqual([]);
  });

  test('a misspelled end of a range is refused', async () => {
    const { client, node } = open();
    const call = client.deleteRange({ start: 'a', edn: 'b' } as never);
    expect(await failure(call)).toMatchObject({ code: 'ERR_INVALID_ARGUMENT', details: { option: 'edn' } });
    expect(node.asked).toEqual([]);
  });

  test('a transaction with an unknown field is refused', async () => {
    const { client, node } = open();
    const call = client.txn({ conditions: [], then: [put('a', '1'), del('b')] } as never);
    expect(await failure(call)).toMatchObject({ code: 'ERR_INVALID_ARGUMENT', details: { option: 'conditions' } });
    expect(node.asked).toEqual([]);
  });

  test('a range without an end reaches to the end of the scope', async () => {
    const { client, node } = open();
    node.always('deleteRange', gives({ revision: 7, deleted: 2 }));
    for (const given of [{ start: 'a' }, { start: 'a', end: null as never }]) {
      expect(await client.deleteRange(given as { start: string })).toEqual({ revision: 7, deleted: 2 });
    }
    const range = scope === '' ? { start: 'a', end: null } : { start: 'tmp/a', end: new TextEncoder().encode('tmp0') };
    expect(node.of('deleteRange').map(({ request }) => request)).toEqual([range, range]);
  });
});
