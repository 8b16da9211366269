import { expect, test } from 'vitest';
import { ChunkWindow } from '../../../src/node/replica/chunk-window.ts';

const CHUNK_BYTES = 256 * 1024;

interface Link {
  readonly roundTripMs: number;
  readonly mbit: number;
}

/** Sends chunks for 10 s over each link in turn. Returns the figures of the last 8 s. */
function transfer(...links: Link[]): { used: number; longestQueueMs: number; chunkMs: number } {
  const window = new ChunkWindow(4 * 1024 * 1024);
  const acks: { seq: number; at: number }[] = [];
  let [now, busyUntil, chunkMs, busyMs, longestQueueMs] = [0, 0, 0, 0, 0];
  for (const { roundTripMs, mbit } of links) {
    chunkMs = (CHUNK_BYTES * 8) / (mbit * 1000);
    for (const start = now; now < start + 10_000;) {
      if (now < start + 2000) [busyMs, longestQueueMs] = [0, 0];
      while (window.fits(CHUNK_BYTES)) {
        busyUntil = Math.max(busyUntil, now) + chunkMs;
        busyMs += chunkMs;
        longestQueueMs = Math.max(longestQueueMs, busyUntil - now);
        acks.push({ seq: window.nextSeq, at: busyUntil + roundTripMs });
        window.sent(CHUNK_BYTES, now);
      }
      const { seq, at } = acks.shift()!;
      now = Math.max(now, at);
      window.acknowledged(seq, now);
    }
  }
  return { used: busyMs / 8000, longestQueueMs, chunkMs };
}

const LINKS = [1, 20, 60, 140].flatMap((roundTripMs) => [10, 50, 200].map((mbit) => ({ roundTripMs, mbit })));

test.each(LINKS)('chunks fill a link of $mbit Mbit/s and $roundTripMs ms, and hardly queue', (link) => {
  const { used, longestQueueMs, chunkMs } = transfer(link);
  expect(used).toBeGreaterThan(0.8);
  expect(longestQueueMs).toBeLessThan(50 + 2 * chunkMs);
  for (const before of LINKS) {
    const changed = transfer(before, link);
    // A queue can hide that the distance has become shorter.
    const hiddenMs = Math.max(0, before.roundTripMs - link.roundTripMs);
    expect(changed.used, JSON.stringify(before)).toBeGreaterThan(0.6);
    expect(changed.longestQueueMs, JSON.stringify(before)).toBeLessThan(50 + 2 * chunkMs + hiddenMs);
  }
});
