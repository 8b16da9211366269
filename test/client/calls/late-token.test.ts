/** Pickers and shard maps outlive a token that is replaced after it has expired. */
import { expect, onTestFinished, test, vi } from 'vitest';

import { shardOfKey } from '../../../src/base/key-hash.ts';
import { KvorumError } from '../../../src/errors.ts';
import { failure } from '../fake-time.ts';
import { fails, FakeStream, gives, scene } from '../fake-transport.ts';
import { FakeCluster, SHARDS } from '../shards/fake-cluster.ts';

const EXPIRED = new KvorumError('ERR_UNAUTHENTICATED', 'the token has expired');
const REFUSED = { code: EXPIRED.code };

function warnings(): readonly unknown[] {
  const spy = vi.spyOn(process, 'emitWarning').mockReturnValue();
  onTestFinished(() => spy.mockRestore());
  return spy.mock.calls;
}

function listOf(instance: string) {
  const value = Buffer.from('{"address":"a:1","status":"passing"}');
  return gives({ revision: 7, entries: [{ key: `_kvorum/services/payments/${instance}`, value }], nextCursor: null });
}

async function refusedPicker(token: string | (() => string)) {
  const { client, node, time } = scene(1, { token });
  const stream = new FakeStream();
  node.next('list', listOf('a'));
  node.always('list', fails(EXPIRED.code));
  node.next('watch', gives(stream));
  node.always('watch', () => new FakeStream());
  const picker = await time.until(client.services.pick('payments').ready());
  stream.push(EXPIRED);
  await time.pass(60_000);
  return { node, time, picker };
}

test('a picker keeps its instances, warns once, and catches up with the new token', async () => {
  const warned = warnings();
  const { node, time, picker } = await refusedPicker(() => 'token');
  expect(picker.next().instance).toBe('a');
  expect(node.of('list').length).toBeLessThan(200);
  node.always('list', listOf('b'));
  await time.pass(5000);
  expect(picker.next().instance).toBe('b');
  expect(warned).toHaveLength(1);
});

test('a picker whose token cannot change ends', async () => {
  const { node, picker } = await refusedPicker('token');
  expect(() => picker.next()).toThrow(EXPIRED.message);
  expect(node.of('list')).toHaveLength(1);
});

test('a lookup in a shard map waits for the new token, and a watch of the map throws', async () => {
  const warned = warnings();
  const { client, node, time } = scene(1, { token: () => 'token' });
  const cluster = new FakeCluster(time, [node]);
  const lease = cluster.join({ name: 'a' });
  const orders = client.shards('orders');
  const watch = orders.watch();
  await time.until(watch.next());
  const [owner, watched] = [orders.owner('42'), failure(watch.next())];
  const accept = node.answerOf('shardsWatch');
  node.always('shardsWatch', fails(EXPIRED.code));
  cluster.streams[0]!.push(EXPIRED);
  await time.pass(3000);
  expect(await watched).toMatchObject(REFUSED);
  cluster.grant(shardOfKey('42', SHARDS), lease);
  node.always('shardsWatch', accept);
  expect(await time.until(owner)).toMatchObject({ lease });
  expect(warned).toHaveLength(1);
});

test('a token that has never worked fails the first calls at once', async () => {
  warnings();
  const { client, node } = scene(1, { token: () => 'token' });
  node.always('list', fails(EXPIRED.code));
  node.always('shardsWatch', fails(EXPIRED.code));
  expect(await failure(client.services.pick('payments').ready())).toMatchObject(REFUSED);
  expect(await failure(client.shards('orders').owner('42'))).toMatchObject(REFUSED);
});
