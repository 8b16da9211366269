/**
 * Program that starts a libp2p host, connects to the port that the host reports, and stops it.
 * Prints the reported address and the number of remaining timers. Arguments: LISTEN DIALLED_HOST.
 */
import { once } from 'node:events';
import { connect } from 'node:net';
import { generateKeyPair } from '@libp2p/crypto/keys';

import { parseAddress } from '../../src/transport/address.ts';
import { createHost } from '../../src/transport/libp2p/libp2p-host.ts';
import { SocketGuard } from '../../src/transport/libp2p/socket-guard.ts';

const [listen = '', dialledHost = ''] = process.argv.slice(2);
const guard = new SocketGuard(() => undefined);
const { libp2p, address } = await createHost(await generateKeyPair('Ed25519'), listen, guard, async () => {}, {});
const socket = connect({ host: dialledHost, port: parseAddress(address).port });
await once(socket, 'connect');
socket.destroy();
await libp2p.stop();
const timers = process.getActiveResourcesInfo().filter((resource) => resource === 'Timeout').length;
console.log(JSON.stringify({ address, timers }));
