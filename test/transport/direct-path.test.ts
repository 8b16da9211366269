/** The direct path beside a model of libp2p, which takes over and gives back at any byte. */
import type { Connection, Stream } from '@libp2p/interface';
import { Uint8ArrayList } from 'uint8arraylist';
import { expect, test } from 'vitest';
import { encodeFrame, FrameReader } from '../../src/transport/frames.ts';
import { DirectPath } from '../../src/transport/libp2p/direct-path.ts';
import { encodeMessages, MessageReader, TAG_BYTES } from '../../src/transport/libp2p/noise-framing.ts';
import type { Bytes } from '../../src/transport/libp2p/stream-internals.ts';
import * as fc from '../support/property.ts';

const WINDOW = 2 ** 30;
const WINDOW_UPDATE = Buffer.from('000100000000000100001000', 'hex');

/** A stream of libp2p: it buffers while it is paused, and keeps views of what it gets. */
class Layer {
  readStatus = 'readable';
  writeStatus = 'writable';
  remoteWriteStatus = 'writable';
  writeBufferLength = 0;
  writableNeedsDrain = false;
  readonly #buffer: Uint8Array[] = [];
  readonly #read: (bytes: Uint8Array) => void;

  constructor(read: (bytes: Uint8Array) => void) {
    this.#read = read;
  }

  get readBufferLength(): number {
    return this.#buffer.length;
  }

  onData(bytes: Uint8Array): void {
    this.#buffer.push(bytes);
    this.pause(this.readStatus === 'paused');
  }

  sendData(): void {}

  pause(isPaused: boolean): void {
    this.readStatus = isPaused ? 'paused' : 'readable';
    if (!isPaused) for (const bytes of this.#buffer.splice(0)) this.#read(bytes);
  }
}

/** As the real cipher: a short message is decrypted in place if that is allowed. */
function decrypt(message: Bytes, into?: Uint8Array): Bytes {
  if (!(message instanceof Uint8Array)) {
    return new Uint8ArrayList(...[...message.sublist(0, -TAG_BYTES)].map((piece) => new Uint8Array(piece)));
  }
  return into !== undefined && message.length < 500 ? into : new Uint8Array(message.subarray(0, -TAG_BYTES));
}

function receiver() {
  const path = new DirectPath();
  const streams = [0, 1].map((streamId) => {
    const frames: Uint8Array[] = [];
    const reader = new FrameReader(WINDOW, (frame) => frames.push(frame));
    const fields = { streamId, frames, state: 3, sendWindowCapacity: 0, recvWindowCapacity: WINDOW };
    const stream = Object.assign(new Layer((bytes) => reader.push(bytes)), fields, { sendWindowUpdate() {} });
    path.read(stream as unknown as Stream, (bytes) => reader.push(bytes));
    return stream;
  });
  const counts = { updates: 0, bytesOfLibp2p: 0 };
  const buffer = new Uint8ArrayList();
  const demultiplex = (bytes: Uint8Array): void => {
    for (buffer.append(bytes); buffer.length >= 12;) {
      const length = buffer.get(1) === 0 ? buffer.getUint32(8) : 0;
      if (buffer.length < 12 + length) return;
      const stream = streams[buffer.getUint32(4)]!;
      counts.updates += buffer.get(1);
      counts.bytesOfLibp2p += length;
      stream.recvWindowCapacity -= length;
      if (length > 0) for (const piece of buffer.sublist(12, 12 + length)) stream.onData(piece);
      buffer.consume(12 + length);
    }
  };
  const decoder = new MessageReader();
  const noise = new Layer(demultiplex);
  const tcp = new Layer((bytes) => {
    for (const message of decoder.decode(bytes)) noise.onData(new Uint8Array(decrypt(message).subarray()));
  });
  const abort = (error: Error): never => expect.unreachable(error.message);
  const maConn = Object.assign(noise, { decoder, stream: tcp, handshake: { decrypt }, abort });
  const connection = { muxer: { maConn, decoder: { buffer }, send: () => true } };
  expect(path.start(connection as unknown as Connection, streams[0] as unknown as Stream)).toBe(true);
  return { tcp, streams, counts, layers: [tcp, noise, ...streams] };
}

function dataFrame(streamId: number, body: Uint8Array): Buffer {
  const header = Buffer.alloc(12);
  header.writeUInt32BE(streamId, 4);
  header.writeUInt32BE(body.length, 8);
  return Buffer.concat([header, body]);
}

/** Cuts bytes into buffers of their own, whose sizes repeat. */
function cut(bytes: Uint8Array, sizes: readonly number[]): Uint8Array[] {
  const pieces: Uint8Array[] = [];
  for (let at = 0; at < bytes.length; at += pieces.at(-1)!.length) {
    pieces.push(new Uint8Array(bytes.subarray(at, at + sizes[pieces.length % sizes.length]!)));
  }
  return pieces;
}

const seal = (text: Uint8Array): Uint8Array => Buffer.concat([text, Buffer.alloc(TAG_BYTES)]);

const size = fc.oneof(fc.integer({ min: 1, max: 30 }), fc.constantFrom(400, 9000, 20_000, 65_519, 150_000));
const sizes = fc.array(size, { maxLength: 5 }).map((some) => [...some, 30_000]);

test('frames arrive whole and stay valid, wherever they are cut and whenever libp2p takes over', async () => {
  const sent = fc.array(fc.tuple(fc.nat(1), size, fc.boolean()), { minLength: 1, maxLength: 12 });
  const pauses = fc.array(fc.nat(12), { minLength: 1, maxLength: 20 });
  await fc.assert(
    fc.property(sent, sizes, sizes, sizes, pauses, (sent, frameSizes, messageSizes, chunkSizes, pauses) => {
      const bodies = sent.map(([, length], at) => Buffer.alloc(length, `${at},`));
      const text = sent.flatMap(([id, , hasUpdate], at) =>
        cut(encodeFrame(bodies[at]!), frameSizes)
          .map((part) => dataFrame(id, part))
          .concat(hasUpdate ? [WINDOW_UPDATE] : []),
      );
      const wire = cut(Buffer.concat(text), messageSizes).map((message) => encodeMessages(message, seal));
      const { tcp, streams, counts, layers } = receiver();
      for (const [at, chunk] of cut(Buffer.concat(wire), chunkSizes).entries()) {
        for (const [number, layer] of layers.entries()) layer.pause(number === pauses[at % pauses.length]);
        tcp.onData(chunk);
      }
      for (const layer of layers) layer.pause(false);

      expect(counts.updates).toBe(sent.filter(([, , hasUpdate]) => hasUpdate).length);
      for (const { streamId, frames, recvWindowCapacity } of streams) {
        const expected = bodies.filter((_, at) => sent[at]![0] === streamId);
        expect(frames.map((frame, at) => expected[at]?.equals(frame))).toEqual(expected.map(() => true));
        expect(WINDOW - recvWindowCapacity).toBe(expected.reduce((sum, { length }) => sum + 4 + length, 0));
      }
    }),
    { numRuns: 200 },
  );
});

test('a long frame passes by libp2p, also behind a window update, and its chunks are freed', () => {
  const body = Buffer.alloc(900_000, 'kvorum');
  const wire = encodeMessages(Buffer.concat([WINDOW_UPDATE, dataFrame(1, encodeFrame(body))]), seal);
  const chunks = cut(wire, [65_536]);
  const { tcp, streams, counts } = receiver();
  for (const chunk of chunks) tcp.onData(chunk);
  expect(body.equals(streams[1]!.frames[0]!)).toBe(true);
  expect(counts).toEqual({ updates: 1, bytesOfLibp2p: 0 });
  expect(chunks.filter(({ length }) => length > 0)).toEqual([]);
});
