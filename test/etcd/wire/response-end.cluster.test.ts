/** A unary call gets its whole message and then its status, also on the shortcut for short ones. */
import assert from 'node:assert/strict';

import { expect, test } from 'vitest';

import { budgetOf } from '../../../src/base/budget.ts';
import { allowsShortcut, MAX_SHORTCUT_BYTES } from '../../../src/etcd/grpc/response-end.ts';
import { eventually, Wire } from '../../http/wire.ts';
import * as fc from '../../support/property.ts';
import { callHeaders, frame, http2Frame, OPENING, TYPE, typesIn } from './frames.ts';
import { connect, RawCall, serveEtcd, type ServedEtcd } from './served.ts';

const RANGE = '/etcdserverpb.KV/Range';
const END_STREAM = 1;
const WINDOW_UPDATE = 8;

/** Answers a range with a value of `limit` bytes. The first call shows the server its shortcut. */
async function serveSizes(): Promise<ServedEtcd> {
  const served = await serveEtcd({ Range: ({ limit }) => ({ kvs: [{ value: Buffer.alloc(limit, 'v') }] }) });
  await served.call('Range', frame('RangeRequest'));
  return served;
}

test.each([
  [{ node: '22.18.0' }, true],
  [{ node: '26.1.0' }, true],
  [{ node: '25.0.0' }, false],
  [{ node: '28.0.0' }, false],
  [{ node: '24.3.0', bun: '1.5.0' }, false],
  [{ node: '24.3.0', deno: '2.9.6' }, false],
])('the shortcut is taken only on tested versions of Node.js: %j', (versions, isAllowed) => {
  expect(allowsShortcut({ versions })).toBe(isAllowed);
});

test('a short response arrives in one piece with its headers and trailers', async () => {
  const wire = new Wire((await serveSizes()).port);
  wire.write(OPENING);
  await wire.until(({ received }) => typesIn(received).filter((type) => type === TYPE.settings).length === 2);
  const pieces: number[][] = [];
  wire.socket.on('data', (piece: Buffer) => pieces.push(typesIn(piece.toString('latin1'))));

  wire.write(callHeaders(1, RANGE));
  wire.write(http2Frame(TYPE.data, END_STREAM, 1, frame('RangeRequest', { limit: 100 })));
  await wire.until(({ received }) => typesIn(received).filter((type) => type === TYPE.headers).length === 2);

  expect(pieces.at(-1)).toEqual([TYPE.headers, TYPE.data, TYPE.headers]);
});

test('short responses count against the budget while a client with a huge window reads nothing', async () => {
  const { port, node, untilIdle } = await serveSizes();
  const [count, bytes] = [1000, 16_000];
  const wire = new Wire(port);
  wire.socket.pause();
  const streamWindow = (size: number): Buffer => {
    const setting = Buffer.of(0, 4, 0, 0, 0, 0);
    setting.writeUInt32BE(size, 2);
    return http2Frame(TYPE.settings, 0, 0, setting);
  };
  wire.write(Buffer.concat([OPENING, streamWindow(0)]));
  for (let id = 1; id < 2 * count; id += 2) {
    wire.write(callHeaders(id, RANGE));
    wire.write(http2Frame(TYPE.data, END_STREAM, id, frame('RangeRequest', { limit: bytes })));
  }
  await eventually(() => budgetOf(node).usedBytes >= count * bytes);
  await untilIdle();

  // All responses go into one write, which is larger than the buffers of the sockets.
  wire.write(Buffer.concat([http2Frame(WINDOW_UPDATE, 0, 0, Buffer.of(0x40, 0, 0, 0)), streamWindow(2 ** 30)]));
  const before = budgetOf(node).usedBytes;
  await eventually(() => budgetOf(node).usedBytes < before);

  expect(budgetOf(node).usedBytes).toBeGreaterThanOrEqual(before - MAX_SHORTCUT_BYTES);
});

const call = fc.record({
  bytes: fc.oneof(fc.nat(300), fc.nat(300), fc.nat(MAX_SHORTCUT_BYTES + 1000)),
  /** `open`: the client never closes its side. `cancel`: it resets the call at the headers. */
  end: fc.constantFrom('end', 'end', 'open', 'cancel'),
});

test('with any window, each call that is not cancelled gets its whole response, and is released', async () => {
  const { server, node, untilIdle } = await serveSizes();
  await fc.assert(
    fc.asyncProperty(fc.constantFrom(200, 5000, 65_535), fc.array(call, { maxLength: 20 }), async (window, calls) => {
      const session = connect(server.url, { settings: { initialWindowSize: window } });
      await Promise.all(
        calls.map(async ({ bytes, end }) => {
          const raw = new RawCall(session, 'Range');
          raw.stream[end === 'open' ? 'write' : 'end'](frame('RangeRequest', { limit: bytes }));
          if (end === 'cancel') raw.stream.on('response', () => raw.stream.destroy());
          const { status } = await raw.outcome;
          if (end === 'cancel') return;
          const { length } = frame('RangeResponse', { kvs: [{ value: Buffer.alloc(bytes) }] });
          assert.equal(status, 0);
          await eventually(() => raw.receivedBytes === length && raw.stream.closed);
        }),
      );
      await untilIdle();
      await eventually(() => budgetOf(node).usedBytes === 0);
      session.destroy();
    }),
    { numRuns: 20 },
  );
});
