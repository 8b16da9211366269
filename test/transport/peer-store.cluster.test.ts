import { generateKeyPair } from '@libp2p/crypto/keys';
import { expect, test } from 'vitest';

import { parseAddress, toMultiaddr } from '../../src/transport/address.ts';
import { createHost, type Libp2pHost } from '../../src/transport/libp2p/libp2p-host.ts';
import { SocketGuard } from '../../src/transport/libp2p/socket-guard.ts';

test('the peer store learns nothing of a protocol, a connection, a stream or its end', async () => {
  let writes = 0;
  const open = async (): Promise<Libp2pHost> =>
    createHost(
      await generateKeyPair('Ed25519'),
      '127.0.0.1:0',
      new SocketGuard(() => undefined),
      async (libp2p) => {
        // Newer stores than that of package-lock.json take a lock at the last two events.
        for (const event of ['peer:update', 'self:peer:update', 'peer:connect', 'peer:disconnect'] as const) {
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
    await hosts[0].libp2p.hangUp(hosts[1].libp2p.peerId);
    expect(writes).toBe(0);
  } finally {
    for (const { libp2p } of hosts) await libp2p.stop();
  }
});
