/**
 * Peer in a separate process, to be killed: it prints its address, admits every peer with the
 * secret, and echoes frames. Its warnings go to standard error.
 */
import { generateKeyPair } from '@libp2p/crypto/keys';
import { peerIdFromPrivateKey } from '@libp2p/peer-id';
import { createLibp2pTransport } from '../../src/transport/libp2p/libp2p-transport.ts';
import { memberId } from '../../src/transport/libp2p/peer-id.ts';
import type { Transport } from '../../src/transport/types.ts';

const secret = process.argv[2] ?? '';
const privateKey = await generateKeyPair('Ed25519');
const peerId = peerIdFromPrivateKey(privateKey);
let transport: Transport | null = null;
transport = await createLibp2pTransport({
  privateKey,
  listen: '127.0.0.1:0',
  credential: () => ({ secret }),
  wallTime: Date.now,
  logger: { debug: () => undefined, warn: (_, message) => console.error(message) },
  handlers: {
    hello: () => ({
      clusterId: null,
      id: memberId(peerId),
      name: 'child',
      peerId: peerId.toString(),
      bootEpoch: 1,
      address: transport?.address ?? '',
      http: '',
      pid: process.pid,
      protocol: 5,
      extra: {},
    }),
    admit: () => ({ ok: true }),
    frame: (from, channel, frame) => void transport?.send(from, channel, [frame]),
    peer: () => undefined,
  },
});
process.stdout.write(`${transport.address}\n`);
process.stdin.on('end', () => void transport.close()).resume();
