import { Socket } from 'node:net';
import { describe, expect, onTestFinished, test, vi } from 'vitest';
import { INITIAL_WINDOW_BYTES } from '../../src/transport/limits.ts';
import { linked, type TestNode } from './conformance.ts';
import { Libp2pHarness } from './libp2p-harness.ts';

/** Returns two linked nodes whose `raft` streams are open. */
async function pair(): Promise<{ harness: Libp2pHarness; a: TestNode; b: TestNode }> {
  const harness = new Libp2pHarness();
  onTestFinished(() => harness.close());
  const a = await harness.create({ name: 'a' });
  const b = await harness.create({ name: 'b' });
  a.transport.connect(b.transport.address);
  await harness.until(() => linked(a, b) && linked(b, a), 'linked');
  a.transport.send(b.id, 'raft', [Buffer.alloc(1)]);
  await harness.until(() => b.frames.length === 1, 'the first frame');
  b.frames.length = 0;
  return { harness, a, b };
}

/** Sends a frame, and returns the socket that has written it. */
async function socketOfRaftFrames(from: TestNode, to: TestNode): Promise<Socket> {
  const bytes = 5000;
  const write = vi.spyOn(Socket.prototype, 'write');
  try {
    from.transport.send(to.id, 'raft', [Buffer.alloc(bytes)]);
    await new Promise(setImmediate);
    return write.mock.contexts[write.mock.calls.findIndex(([data]) => data.length > bytes)] as Socket;
  } finally {
    write.mockRestore();
  }
}

describe('the direct path', () => {
  test('carries small frames without the events of libp2p', async () => {
    const { harness, a, b } = await pair();
    const dispatch = vi.spyOn(EventTarget.prototype, 'dispatchEvent');
    onTestFinished(() => dispatch.mockRestore());
    for (let sent = 1; sent <= 100; sent++) {
      a.transport.send(b.id, 'raft', [Buffer.alloc(300)]);
      await harness.until(() => b.frames.length === sent, 'the frame');
    }
    // libp2p alone dispatches 6 events a frame. A few belong to pings of the multiplexer.
    expect(dispatch.mock.calls.length).toBeLessThan(50);
  });

  test('keeps the order of frames that take turns with libp2p, over many windows', async () => {
    const { harness, a, b } = await pair();
    const sizes = [1, 300, 65_500, 7, 65_519, 40_000, INITIAL_WINDOW_BYTES, 0, 70_000, 12];
    const sent: Buffer[] = [];
    for (let round = 0; round < 8; round++) {
      for (const size of sizes) {
        const frame = Buffer.alloc(size, `${sent.length} `);
        sent.push(frame);
        expect(a.transport.send(b.id, 'raft', [frame])).toBe(true);
        if (sent.length % 3 === 0) await new Promise(setImmediate);
      }
      await harness.until(() => b.frames.length === sent.length, 'the frames of the round');
    }
    expect(b.frames.findIndex(({ frame }, at) => !sent[at]!.equals(frame))).toBe(-1);
  });

  test('frees the ciphertexts and the plaintext of a large frame, and leaves only the frame', async () => {
    const { harness, a, b } = await pair();
    let freedBytes = 0;
    // oxlint-disable-next-line typescript/unbound-method -- It is called with its buffer.
    const { transfer } = ArrayBuffer.prototype;
    const spy = vi.spyOn(ArrayBuffer.prototype, 'transfer').mockImplementation(function (this: ArrayBuffer, length) {
      freedBytes += this.byteLength;
      return transfer.call(this, length);
    });
    onTestFinished(() => spy.mockRestore());
    const frame = Buffer.alloc(900_000, 'kvorum');
    for (let sent = 1; sent <= 10; sent++) {
      a.transport.send(b.id, 'raft', [frame]);
      await harness.until(() => b.frames.length === sent, 'the frame');
    }
    expect(b.frames.every((received) => frame.equals(received.frame))).toBe(true);
    // The ciphertext at both ends, and the plaintext. Short pieces are left to the collector.
    expect(freedBytes / (10 * frame.length)).toBeGreaterThan(2.5);
  });

  test('keeps a large ciphertext until its socket has written it', async () => {
    const { harness, a, b } = await pair();
    const socket = await socketOfRaftFrames(a, b);
    const frame = Buffer.alloc(100_000, 'kvorum');
    socket.cork();
    a.transport.send(b.id, 'raft', [frame]);
    await harness.pass(20);
    socket.uncork();
    await harness.until(() => b.frames.length === 2, 'the frames');
    expect(frame.equals(b.frames[1]!.frame)).toBe(true);
  });

  test('stops writing to a full socket, and continues in order after the drain', async () => {
    const { harness, a, b } = await pair();
    const socket = await socketOfRaftFrames(a, b);
    await harness.until(() => b.frames.length === 1, 'the frame');
    b.frames.length = 0;
    // A corked socket keeps all that is written, as if the peer did not read.
    socket.cork();
    const sent = Array.from({ length: 100 }, (_, at) => Buffer.alloc(5000, `${at} `));
    for (const frame of sent) {
      expect(a.transport.send(b.id, 'raft', [frame])).toBe(true);
      await new Promise(setImmediate);
    }
    expect(socket.writableNeedDrain).toBe(true);
    expect(socket.writableLength).toBeLessThan(socket.writableHighWaterMark + 10_000);
    socket.uncork();
    await harness.until(() => b.frames.length === sent.length, 'the frames');
    expect(b.frames.findIndex(({ frame }, at) => !sent[at]!.equals(frame))).toBe(-1);
  });
});
