/** Everything that a client keeps up for long, across an outage of its proxy. */
import { expect } from 'vitest';

import { connect, type Client } from '../../src/client/index.ts';
import { until } from '../../src/lab/until.ts';

/**
 * Begins a watch, an observation, a lock, waits, a picker, a registration and shards at the
 * endpoint `url`. Then runs `outage`, and expects all of them to go on. All names begin with
 * `scope`. `direct`: a client that does not use the proxy.
 */
export async function goThroughOutage(
  url: string,
  direct: Client,
  scope: string,
  outage: (client: Client) => Promise<void>,
): Promise<void> {
  await using proxied = connect(url, { timeout: '30s', backoff: { baseMs: 2, maxMs: 20 } });
  const [client, other] = [proxied.scoped(scope), direct.scoped(scope)];
  const ttl = '2m';

  const watch = client.watch({ prefix: 'config/' });
  await watch.ready();
  const watched = watch.next();
  const held = await client.lock('held', { ttl });
  const blocker = await other.lock('wanted', { ttl });
  const waited = client.lock('wanted', { wait: '50s', ttl });
  const leader = await other.election('relay').campaign({ value: 'before', ttl });
  const elected = client.election('relay').campaign({ value: 'after', ttl });
  const observation = client.election('relay').observe();
  await observation.next();
  const observed = untilValue(observation, 'after');
  const passed = client.barrier('gate', 2).enter({ wait: '5m', ttl });
  await client.services.register('payments', { instance: 'a', address: '127.0.0.1:1', ttl });
  const picker = await client.services.pick('payments').ready();
  const space = client.shards('orders');
  await space.create({ shards: 16, stabilizationTime: '10ms', maxMovingRatio: 1 });
  const worker = await space.join({ instance: 'a/1', address: 'a:1', ttl, onAcquire: () => undefined });
  await until(() => worker.owned.length === 16, { what: 'the instance owns all shards' });
  const shards = [...worker.owned];
  for (const name of ['wanted', 'relay', 'gate']) {
    await until(async () => (await other.locks.get(name)).queue.length === 1, { what: `a caller waits for ${name}` });
  }

  const lasting = Promise.all([watched, waited, elected, observed, passed]);
  // A failure shows at once.
  await Promise.race([outage(client), lasting]);

  expect([held, ...shards].filter(({ signal }) => signal.aborted)).toEqual([]);
  await other.put('config/a', '1');
  await blocker.close();
  await leader.resign();
  await other.barrier('gate', 2).enter({ wait: '50s' });
  const [batch, lock, term] = await lasting;
  expect(batch.value?.events).toMatchObject([{ key: 'config/a', value: '1' }]);
  expect(lock.token).toBeGreaterThan(blocker.token);
  expect(term.token).toBeGreaterThan(leader.token);
  expect((await other.locks.get('held')).holders).toMatchObject([{ token: held.token }]);

  await using _ = await other.services.register('payments', { instance: 'b', address: '127.0.0.1:2' });
  await until(() => picker.instances.length === 2, { what: 'the picker has the new instance' });
  await using joined = await other.shards('orders').join({ address: 'b:1', onAcquire: () => undefined });
  await until(() => worker.owned.length === 8 && joined.owned.length === 8, { what: 'half of the shards have moved' });
}

async function untilValue(states: AsyncIterable<{ readonly value: unknown }>, last: string): Promise<void> {
  for await (const { value } of states) if (value === last) return;
  throw new Error('the observation has ended');
}
