import { generateKeyPair } from '@libp2p/crypto/keys';
import { expect, test } from 'vitest';

import { parseAddress, toMultiaddr } from '../../src/transport/address.ts';
import { createHost, type Libp2pHost } from '../../src/transport/libp2p/libp2p-host.ts';
import { SocketGuard } from '../../src/transport/libp2p/socket-guard.ts';

test('a host writes nothing to the peer store for a protocol, a connection or a stream', async () => {
  let writes = 0;
  const open = async (): Promise<Libp2pHost> =>
    createHost(
      await generateKeyPair('Ed25519'),
      '127.0.0.1:0',
      new SocketGuard(() => undefined),
      async (libp2p) => {
        for (const event of ['peer:update', 'self:peer:update'] as const) {
          libp2p.addEventListener(event, () => writes++);
        }
        await libp2p.handle('/test', () => undefined);
      },
      {},
    );
  const hosts = [await open(), await open()] as const;
  try {
    const stream = await hosts[0].libp2p.dialProtocol(toMultiaddr(parseAddress(hosts[1].address)), '/test');
    expect(stream.protocol).toBe('/test');
    expect(writes).toBe(0);
  } finally {
    for (const { libp2p } of hosts) await libp2p.stop();
  }
});
