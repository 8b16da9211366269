/** Reasons that a dial over TCP gives if it reaches no other node. */
import { once } from 'node:events';
import { createServer, type AddressInfo, type Server, type Socket } from 'node:net';
import { generateKeyPair } from '@libp2p/crypto/keys';
import { afterEach, expect, test } from 'vitest';
import type { DialFailure } from '../../src/transport/dial-failure.ts';
import { resultOfDialError } from '../../src/transport/libp2p/dial-error.ts';
import { createLibp2pTransport } from '../../src/transport/libp2p/libp2p-transport.ts';
import type { Hello, Transport } from '../../src/transport/types.ts';
import { parseAddress } from '../../src/transport/address.ts';

const servers: Server[] = [];
const transports: Transport[] = [];

afterEach(async () => {
  for (const transport of transports.splice(0)) await transport.close();
  for (const server of servers.splice(0)) await new Promise((resolve) => server.close(resolve));
});

/** Returns the address of another program. */
async function serve(answer: (socket: Socket) => void): Promise<string> {
  const server = createServer((socket) => answer(socket.on('error', () => undefined).resume()));
  servers.push(server);
  await once(server.listen(0, '127.0.0.1'), 'listening');
  return `127.0.0.1:${(server.address() as AddressInfo).port}`;
}

/** Dials an address, which may depend on that of the dialling node. */
async function dial(address: (own: string) => string): Promise<DialFailure | null> {
  const privateKey = await generateKeyPair('Ed25519');
  const { promise, resolve } = Promise.withResolvers<DialFailure | null>();
  const transport = await createLibp2pTransport({
    privateKey,
    listen: '127.0.0.1:0',
    credential: () => ({ secret: 'a secret of the tests' }),
    wallTime: Date.now,
    handlers: {
      hello: () => ({}) as Hello,
      admit: () => ({ ok: true }),
      frame: () => undefined,
      peer: () => undefined,
      dialled: (_address, _id, failure) => resolve(failure),
    },
  });
  transports.push(transport);
  transport.connect(address(transport.address));
  return promise;
}

test('a closed port', async () => {
  const address = await serve(() => undefined);
  const server = servers.pop()!;
  await new Promise((resolve) => server.close(resolve));
  expect(await dial(() => address)).toBe('port-closed');
});

test('a program with another protocol that speaks first, and keeps the connection', async () => {
  const address = await serve((socket) => socket.write('SSH-2.0-OpenSSH_9.9\r\n'));
  expect(await dial(() => address)).toBe('other-protocol');
});

test('an HTTP server', async () => {
  const address = await serve((socket) => {
    socket.once('data', () => socket.end('HTTP/1.1 400 Bad Request\r\nConnection: close\r\n\r\n'));
  });
  expect(await dial(() => address)).toBe('other-protocol');
});

test('a program that closes the connection', async () => {
  const address = await serve((socket) => socket.end());
  expect(await dial(() => address)).toBe('reset');
});

test('the own address in another spelling', async () => {
  expect(await dial((own) => `localhost:${parseAddress(own).port}`)).toBe('self');
});

test.each([
  ['ENOTFOUND', { type: 'failed', cause: 'unresolved' }],
  ['ETIMEDOUT', { type: 'failed', cause: 'timeout' }],
  ['EHOSTUNREACH', { type: 'failed' }],
])('%s', (code, result) => {
  const error = Object.assign(new Error('connection error'), { code });
  expect(resultOfDialError(error)).toEqual(result);
  expect(resultOfDialError(new AggregateError([error, error]))).toEqual(result);
  const refused = Object.assign(new Error('connection error'), { code: 'ECONNREFUSED' });
  expect(resultOfDialError(new AggregateError([error, refused]))).toEqual({ type: 'failed' });
});
