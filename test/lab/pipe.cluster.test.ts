/** Pipe between real sockets. */
import { once } from 'node:events';
import net, { type AddressInfo, type Socket } from 'node:net';
import { expect, onTestFinished, test } from 'vitest';

import { Pipe } from '../../src/lab/network/pipe.ts';
import { Random } from '../../src/testing/random.ts';

test('a reset that follows the end of a stream at once closes the socket', async () => {
  const server = net.createServer((socket) => socket.on('error', () => undefined).resume());
  onTestFinished(() => void server.close());
  await once(server.listen(0, '127.0.0.1'), 'listening');
  const target = net.connect((server.address() as AddressInfo).port, '127.0.0.1');
  await once(target, 'connect');
  const source: Socket = new net.Socket();
  const pipe = new Pipe(source, target, new Random(1));
  pipe.set(true, null);
  source.emit('end');
  source.emit('close', true);

  const closed = once(target, 'close');
  pipe.set(false, null);
  expect(await closed).toEqual([false]);
});
