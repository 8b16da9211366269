import { once } from 'node:events';
import net, { type AddressInfo } from 'node:net';
import { expect, onTestFinished, test } from 'vitest';

import { findBackends, withPorts } from '../../src/lab/service/backends.ts';
import { freePorts } from '../support/processes/ports.ts';

test('only loopback addresses at which a server listens get another port', async () => {
  const server = net.createServer((socket) => socket.destroy());
  onTestFinished(() => void server.close());
  await once(server.listen(0, '127.0.0.1'), 'listening');
  const { port } = server.address() as AddressInfo;
  const [free] = await freePorts(1);
  const envWith = (at: number): Record<string, string> => ({
    DATABASE_URL: `postgresql://shop:${port}@localhost:${at}/shop`,
    BROKERS: `127.0.0.1:${at},127.0.0.1:${free},127.0.0.1:${at}`,
    DSN: `host=127.0.0.1 user=shop port=${at}`,
    PGHOST: 'localhost',
    PGPORT: String(at),
    JWT_ISSUER: `http://localhost:${port}`,
    LIMIT: String(port),
    OTHER: `http://not-localhost:${port}`,
    WRONG: `127.0.0.1:99999 127.0.0.999:${port}`,
  });
  const env = envWith(port);
  const backends = await findBackends(env, []);
  expect(
    withPorts(
      env,
      backends,
      backends.map(() => 7),
    ),
  ).toEqual(envWith(7));
  expect(await findBackends(env, [port])).toEqual([]);
});
