/** Tests the end of a token for a password, on simulated time. */
import { expect, test } from 'vitest';

import { accessOf } from '../../../src/api/access.ts';
import { ADMINS, bytes, HandlerClient, startCluster, until } from '../calls/handler-client.ts';

test('a token for a password ends after an hour at another member, except for renewals', async () => {
  const cluster = await startCluster({ nodes: 3 });
  const [first, second] = [accessOf(cluster.node('n1').node)!, accessOf(cluster.node('n2').node)!];
  const policy = { enforce: true, principals: { ...ADMINS, app: { write: ['app/'] } } };
  const edit = first.edit({
    subject: { change: 'UserAdd' },
    apply: () => policy as never,
    password: { name: 'app', text: 'x' },
  });
  // A hash takes real time, so no simulated time limit applies to it.
  await until(cluster, () => second.policy() !== null, 'the password', Infinity);
  await cluster.run(edit);
  const login = first.logIn('app', 'x');
  await cluster.advance(1000);
  const { token } = await login;

  const client = new HandlerClient(cluster, 'n2', second.authenticate(token));
  await client.call('LeaseGrant', { ID: 7n, TTL: 7200 });
  await cluster.skip('59m');
  await client.put('app/1');
  await cluster.skip('2m');
  expect(second.authenticate(token)).toBeNull();
  await expect(client.put('app/1')).rejects.toThrow('permission denied');
  await expect(client.call('Range', { key: bytes('app/1') })).rejects.toThrow('permission denied');

  const renewals = new HandlerClient(cluster, 'n2', second.authenticateLogin(token)).stream('LeaseKeepAlive');
  renewals.write({ ID: 7n });
  await until(cluster, () => renewals.responses.length > 0, 'the renewal');
  expect(renewals.responses).toMatchObject([{ TTL: 7200 }]);
});
