/**
 * The DHT through the remote protocol: results are the same as in the node's own process, and
 * arguments of the wrong type are refused.
 */
import { beforeEach, expect, test } from 'vitest';

import { KvorumError } from '../../../src/errors.ts';
import { GROUP_CALLS } from '../../../src/api/call-table.ts';
import { FakeNode, lastCall } from '../../support/http/fake-node.ts';
import { wireTo } from './wire.ts';
import type { Wire } from './wire.ts';

let node: FakeNode;
let wire: Wire;
beforeEach(() => {
  node = new FakeNode();
  wire = wireTo(node);
});

test('every call, with its arguments there and its answer back', async () => {
  const { dht } = wire.remote;
  const options = { timeoutMs: 900, paths: 4, trace: true };
  expect(await dht.put('k', 'v', { ...options, ttlMs: 5000 })).toEqual(
    await node.dht.put('k', 'v', options).then((answer) => ({ ...answer, seq: answer.seq - 1 })),
  );
  const { record, steps, ...report } = await dht.get('k', options);
  expect(lastCall(node)).toEqual(['dht.get', 'k', options]);
  expect(record?.value).toEqual(new Uint8Array(Buffer.from('v')));
  const own = await node.dht.get('k', options);
  expect({ record, steps, ...report }).toEqual(own);
  for (const target of ['k', { node: '102' }]) {
    expect(await dht.lookup(target, options)).toEqual(await node.dht.lookup(target, options));
    expect(lastCall(node)).toEqual(['dht.lookup', target, options]);
  }
  expect(await dht.providers('group/1')).toEqual(await node.dht.providers('group/1'));
  expect(lastCall(node)).toEqual(['dht.providers', 'group/1', {}]);
  expect((await dht.get('nothing')).record).toBeNull();
});

test('an error of the node arrives with its code and details', async () => {
  node.error = new KvorumError('ERR_TOO_LARGE', 'too large', { details: { limit: 4096 } });
  await expect(wire.remote.dht.put('k', 'v')).rejects.toMatchObject({
    code: 'ERR_TOO_LARGE',
    details: { limit: 4096 },
  });
});

test('the end of the caller ends the search', async () => {
  node.hold();
  const controller = new AbortController();
  const asked = wire.remote.dht.get('k', { signal: controller.signal });
  await expect.poll(() => node.calls.length).toBe(1);
  controller.abort(new Error('enough'));
  await expect(asked).rejects.toThrow('enough');
  await expect.poll(() => node.calls[0]!.options.signal?.aborted).toBe(true);
});

test.each([
  ['a key of another type', GROUP_CALLS.dht.get.number, [7]],
  ['paths that are a word', GROUP_CALLS.dht.get.number, ['k', { paths: 'many' }]],
  ['a value of another type', GROUP_CALLS.dht.put.number, ['k', 7]],
  ['a life of another type', GROUP_CALLS.dht.put.number, ['k', 'v', { ttlMs: '1s' }]],
  ['a name of another type', GROUP_CALLS.dht.providers.number, [null]],
  ['a target of another type', GROUP_CALLS.dht.lookup.number, [{ node: '7' }]],
  ['an id of another type', GROUP_CALLS.dht.lookup.number, [[7]]],
])('%s does not reach the node', async (_, method, args) => {
  await expect(wire.remote.ask(method, args)).rejects.toMatchObject({ code: 'ERR_INVALID_ARGUMENT' });
  expect(node.calls).toEqual([]);
});
