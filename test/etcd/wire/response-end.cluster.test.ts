/** A unary call gets its whole message and then its status. */
import assert from 'node:assert/strict';

import { expect, test } from 'vitest';

import { budgetOf } from '../../../src/base/budget.ts';
import { eventually, Wire } from '../../support/http/wire.ts';
import * as fc from '../../support/property.ts';
import { callHeaders, frame, http2Frame, OPENING, TYPE } from './frames.ts';
import { connect, RawCall, serveEtcd, type ServedEtcd } from './served.ts';

const RANGE = '/etcdserverpb.KV/Range';
const END_STREAM = 1;
const WINDOW_UPDATE = 8;

/** Answers a range with a value of `limit` bytes. */
function serveSizes(): Promise<ServedEtcd> {
  return serveEtcd({ Range: ({ limit }) => ({ kvs: [{ value: Buffer.alloc(limit, 'v') }] }) });
}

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
  await eventually(() => wire.socket.bytesRead > 2 * bytes);

  expect(budgetOf(node).usedBytes).toBe(before);
});

const call = fc.record({
  bytes: fc.oneof(fc.nat(300), fc.nat(300), fc.nat(70_000)),
  /** `open`: the client never closes its side. `cancel`: it resets the call at the headers. */
  end: fc.constantFrom('end', 'end', 'open', 'cancel'),
});

test('with any window, each call that is not cancelled gets its whole response, and is released', async () => {
  const { server, node, untilIdle } = await serveSizes();
  await fc.assert(
    fc.property(fc.constantFrom(200, 5000, 65_535), fc.array(call, { maxLength: 20 }), async (window, calls) => {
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
