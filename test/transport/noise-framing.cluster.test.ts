import { randomBytes } from 'node:crypto';
import { once } from 'node:events';
import { connect, createServer, Socket } from 'node:net';
import type { AddressInfo } from 'node:net';
import { Uint8ArrayList } from 'uint8arraylist';
import { describe, expect, onTestFinished, test, vi } from 'vitest';
import { noiseCrypto } from '../../src/transport/libp2p/noise-crypto.ts';
import { encodeInPieces, encodeMessages, MessageReader } from '../../src/transport/libp2p/noise-framing.ts';
import type { Bytes } from '../../src/transport/libp2p/stream-internals.ts';
import * as fc from '../support/property.ts';
import { linked } from './conformance.ts';
import { Libp2pHarness } from './libp2p-harness.ts';

const TAG = Buffer.alloc(16, 0xee);
const NONCE = new Uint8Array(12);

/** Stands for the cipher: keeps the text, and appends a tag as noise does. */
function seal(plaintext: Bytes): Bytes {
  return plaintext instanceof Uint8Array ? Buffer.concat([plaintext, TAG]) : new Uint8ArrayList(plaintext, TAG);
}

describe('messages of noise', () => {
  test('are read as written, with any cuts in the stream', async () => {
    await fc.assert(
      fc.property(
        fc.array(fc.uint8Array({ minLength: 1, maxLength: 40 })),
        fc.integer({ min: 1, max: 70 }),
        (texts, size) => {
          const wire = Buffer.concat(texts.map((text) => encodeMessages(text, seal)));
          const reader = new MessageReader();
          const read: Bytes[] = [];
          for (let at = 0; at < wire.length; at += size) read.push(...reader.decode(wire.subarray(at, at + size)));
          expect(read.map((message) => [...message.subarray()])).toEqual(texts.map((text) => [...text, ...TAG]));
        },
      ),
    );
  });

  test('have at most 65,535 bytes with their tag', () => {
    const text = Buffer.alloc(150_000, 'kvorum');
    const messages = new MessageReader().decode(encodeMessages(text, seal));
    expect(messages.map(({ length }) => length)).toEqual([65_535, 65_535, 18_962 + 16]);
    expect(Buffer.concat(messages.map((message) => message.subarray(0, message.length - 16)))).toEqual(text);
  });

  test.each([1, 65_519, 65_520, 150_000])('of %i bytes are the same in pieces as in one buffer', (length) => {
    const text = Buffer.alloc(length, 'kvorum');
    expect(Buffer.concat(encodeInPieces(text, seal)).equals(encodeMessages(text, seal))).toBe(true);
  });

  test.each([
    [65_536, false],
    [20_000, false],
    [1000, true],
  ])('that arrive %i bytes at a time are copied: %s', (size, isCopied) => {
    const text = randomBytes(2 * 65_519);
    const wire = encodeMessages(text, seal);
    const reader = new MessageReader();
    const read = new Uint8ArrayList();
    for (let at = 0; at < wire.length; at += size) {
      for (const message of reader.decode(wire.subarray(at, at + size))) {
        read.append(new Uint8ArrayList(message).sublist(0, message.length - TAG.length));
      }
    }
    expect(text.equals(read.subarray())).toBe(true);
    expect([...read].some(({ buffer }) => buffer !== wire.buffer)).toBe(isCopied);
  });

  test('pass the cipher without a copy if they are long', () => {
    const key = randomBytes(32);
    const encrypt = (text: Bytes): Bytes => noiseCrypto.chaCha20Poly1305Encrypt(text, NONCE, new Uint8Array(0), key);
    const pieces = encodeInPieces(Buffer.alloc(60_000), encrypt);
    // Length, ciphertext and tag: OpenSSL's buffers were not joined.
    expect(pieces.map(({ length }) => length)).toEqual([2, 60_000, 16]);
  });
});

/** Forwards connections to a port in pieces of a few bytes. Returns its own port. */
async function cuttingProxy(port: number, size: number): Promise<number> {
  const sockets = new Set<Socket>();
  const forward = (from: Socket, to: Socket): void => {
    sockets.add(from.setNoDelay(true));
    from.on('error', () => to.destroy()).on('close', () => to.destroy());
    let last = Promise.resolve();
    from.on('data', (data: Buffer) => {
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

  test.each([9000, 40_000, 65_530])('carries long frames through a network that cuts at %i bytes', async (size) => {
    const harness = new Libp2pHarness();
    onTestFinished(() => harness.close());
    const a = await harness.create({ name: 'a' });
    const b = await harness.create({ name: 'b' });
    a.transport.connect(`127.0.0.1:${await cuttingProxy(Number(b.transport.address.split(':')[1]), size)}`);
    await harness.until(() => linked(a, b) && linked(b, a), 'linked');
    const sent = [100, 20_000, 65_536, 7, 300_000, 33_000, 1_500_000, 1].map((length) => randomBytes(length));
    for (const bytes of sent) a.transport.send(b.id, 'raft', [bytes]);
    await harness.until(() => b.frames.length === sent.length, 'all frames');
    expect(b.frames.map(({ frame }, at) => sent[at]!.equals(frame))).not.toContain(false);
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
