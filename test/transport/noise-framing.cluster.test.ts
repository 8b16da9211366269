import { once } from 'node:events';
import { connect, createServer, Socket } from 'node:net';
import type { AddressInfo } from 'node:net';
import { describe, expect, onTestFinished, test, vi } from 'vitest';
import { encodeInPieces, encodeMessages, MessageReader } from '../../src/transport/libp2p/noise-framing.ts';
import * as fc from '../property.ts';
import { linked } from './conformance.ts';
import { Libp2pHarness } from './libp2p-harness.ts';

const TAG = Buffer.alloc(16, 0xee);

/** Stands for the cipher: keeps the text, and appends a tag as noise does. */
function seal(plaintext: Uint8Array): Uint8Array {
  return Buffer.concat([plaintext, TAG]);
}

describe('messages of noise', () => {
  test('are read as written, with any cuts in the stream', () => {
    fc.assert(
      fc.property(
        fc.array(fc.uint8Array({ minLength: 1, maxLength: 40 })),
        fc.integer({ min: 1, max: 70 }),
        (texts, size) => {
          const wire = Buffer.concat(texts.map((text) => encodeMessages(text, seal)));
          const reader = new MessageReader();
          const read: Uint8Array[] = [];
          for (let at = 0; at < wire.length; at += size) read.push(...reader.decode(wire.subarray(at, at + size)));
          expect(read.map((message) => [...message])).toEqual(texts.map((text) => [...seal(text)]));
        },
      ),
    );
  });

  test('have at most 65,535 bytes with their tag', () => {
    const text = Buffer.alloc(150_000, 'kvorum');
    const messages = new MessageReader().decode(encodeMessages(text, seal));
    expect(messages.map(({ length }) => length)).toEqual([65_535, 65_535, 18_962 + 16]);
    expect(Buffer.concat(messages.map((message) => message.subarray(0, -16)))).toEqual(text);
  });

  test.each([1, 65_519, 65_520, 150_000])('of %i bytes are the same in pieces as in one buffer', (length) => {
    const text = Buffer.alloc(length, 'kvorum');
    expect(Buffer.concat(encodeInPieces(text, seal)).equals(encodeMessages(text, seal))).toBe(true);
  });

  test('are copied only if a cut goes through them', () => {
    const wire = encodeMessages(Buffer.alloc(150_000), seal);
    const reader = new MessageReader();
    const messages = [wire.subarray(0, 70_000), wire.subarray(70_000)].flatMap((chunk) => reader.decode(chunk));
    expect(messages.map(({ buffer }) => buffer === wire.buffer)).toEqual([true, false, true]);
  });
});

/** Forwards connections to a port in pieces of a few bytes. Returns its own port. */
async function cuttingProxy(port: number, size: number): Promise<number> {
  const sockets = new Set<Socket>();
  const forward = (from: Socket, to: Socket): void => {
    sockets.add(from.setNoDelay(true));
    from.on('error', () => to.destroy()).on('close', () => to.destroy());
    let last = Promise.resolve();
    from.on('data', (data) => {
      last = last.then(async () => {
        for (let at = 0; at < data.length; at += size) {
          to.write(data.subarray(at, at + size));
          await new Promise((resolve) => setImmediate(resolve));
        }
      });
    });
  };
  const server = createServer((incoming) => {
    const outgoing = connect(port, '127.0.0.1');
    forward(incoming, outgoing);
    forward(outgoing, incoming);
  });
  await once(server.listen(0, '127.0.0.1'), 'listening');
  onTestFinished(() => {
    server.close();
    for (const socket of sockets) socket.destroy();
  });
  return (server.address() as AddressInfo).port;
}

describe('a link', () => {
  test.each([1, 7, 40])('is made through a network that delivers %i bytes at a time', async (size) => {
    const harness = new Libp2pHarness();
    onTestFinished(() => harness.close());
    const a = await harness.create({ name: 'a' });
    const b = await harness.create({ name: 'b' });
    const proxy = await cuttingProxy(Number(b.transport.address.split(':')[1]), size);
    a.transport.connect(`127.0.0.1:${proxy}`);
    await harness.until(() => linked(a, b) && linked(b, a), 'linked');
    a.transport.send(b.id, 'raft', [Buffer.alloc(300, 'x')]);
    await harness.until(() => b.frames.length === 1, 'a frame');
  });

  test('writes to its socket once for the frames of a turn, whatever their channels', async () => {
    const harness = new Libp2pHarness();
    onTestFinished(() => harness.close());
    const a = await harness.create({ name: 'a' });
    const b = await harness.create({ name: 'b' });
    a.transport.connect(b.transport.address);
    await harness.until(() => linked(a, b) && linked(b, a), 'linked');
    const send = (): void => {
      a.transport.send(b.id, 'client', [Buffer.alloc(500)]);
      a.transport.send(b.id, 'raft', [Buffer.alloc(60), Buffer.alloc(9000)]);
      a.transport.send(b.id, 'raft', [Buffer.alloc(60)]);
    };
    // The first frames open the streams.
    send();
    await harness.until(() => b.frames.length === 3, 'the first frames');
    await harness.pass(50);
    const write = vi.spyOn(Socket.prototype, 'write');
    onTestFinished(() => write.mockRestore());
    send();
    // All microtasks run before this callback.
    await new Promise(setImmediate);
    expect(write).toHaveBeenCalledTimes(1);
    await harness.until(() => b.frames.length === 6, 'all frames');
  });
});
