/** The cost and the limit of connections to a node that has many of them. */
import { generateKeyPair } from '@libp2p/crypto/keys';
import { expect, onTestFinished, test, vi } from 'vitest';

import { parseAddress, toMultiaddr } from '../../src/transport/address.ts';
import { createHost, type Libp2pHost } from '../../src/transport/libp2p/libp2p-host.ts';
import { SocketGuard } from '../../src/transport/libp2p/socket-guard.ts';

async function open(listen: string | null, maxSockets?: number): Promise<Libp2pHost> {
  const key = await generateKeyPair('Ed25519');
  const host = await createHost(key, listen, new SocketGuard(() => undefined), () => Promise.resolve(), {}, maxSockets);
  onTestFinished(async () => await host.libp2p.stop());
  return host;
}

async function dial({ address }: Libp2pHost) {
  return (await open(null)).libp2p.dial(toMultiaddr(parseAddress(address)));
}

test('a connection opens and closes without a walk over the others', async () => {
  const host = await open('127.0.0.1:0');
  const { components } = host.libp2p as unknown as {
    readonly components: { readonly connectionManager: { getConnectionsMap(): Map<unknown, unknown> } };
  };
  const table = components.connectionManager.getConnectionsMap();
  const walks = (['keys', 'values', 'entries', 'forEach'] as const).map((method) => vi.spyOn(table, method));
  const connection = await dial(host);
  await expect.poll(() => table.size).toBe(1);
  await connection.close();
  await expect.poll(() => table.size).toBe(0);
  expect(walks.flatMap(({ mock }) => mock.calls)).toEqual([]);
});

test('a socket beyond the limit is refused, and the others stay', async () => {
  const host = await open('127.0.0.1:0', 2);
  const connections = [await dial(host), await dial(host)];
  await expect(dial(host)).rejects.toThrow(/closed|reset|EOF/iu);
  expect(connections.map(({ status }) => status)).toEqual(['open', 'open']);
});
