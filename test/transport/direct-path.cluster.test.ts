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
});
