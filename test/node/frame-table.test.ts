/** The table of the frames between members, and the questions that Messenger asks by it. */
import { expect, test } from 'vitest';
import { handleFrame, leastProtocolOf } from '../../src/node/frame-table.ts';
import type { JoinedNode } from '../../src/node/joined-node.ts';
import { FRAME, packFrame } from '../../src/node/peers/frame-kinds.ts';
import { Messenger } from '../../src/node/peers/messenger.ts';

/** Members `v4` to `v6` have that version of the protocol, and `down` is not linked. */
function setUp() {
  const sent: string[] = [];
  const timers = new Set<() => void>();
  const messenger = new Messenger({
    env: {
      after: (_delayMs, task) => {
        timers.add(task);
        return () => void timers.delete(task);
      },
    },
    others: () => ['v4', 'v5', 'v6', 'down'],
    hello: (id) => (id === 'down' ? undefined : { protocol: 1, extra: { protocols: [1, Number(id[1])] } }),
    leastProtocolOf,
    send: (to) => void sent.push(to),
  });
  return { messenger, sent, timers };
}

test('a frame goes only to the linked members whose protocol has its kind', () => {
  const { messenger, sent } = setUp();
  messenger.askMembers(packFrame(FRAME.stats, []), 100);
  expect(sent).toEqual(['v5', 'v6']);
});

test('a question ends with the last answer of the asked members, or when its time is over', async () => {
  const { messenger, timers } = setUp();
  const answered = messenger.askMembers(packFrame(FRAME.shardLoads, []), 100);
  for (const id of ['v4', 'v5', 'v5']) answered.answered(id);
  expect(answered.isOpen).toBe(true);
  answered.answered('v6');
  expect([answered.isOpen, timers.size]).toEqual([false, 0]);

  const unanswered = messenger.askMembers(packFrame(FRAME.shardLoads, []), 100);
  for (const timer of timers) timer();
  expect(unanswered.isOpen).toBe(false);
  await Promise.all([answered.ended, unanswered.ended]);
});

test.each([[[]], [[0]], [[FRAME.answers]], [[255]]])('the frame %j is refused as of an unknown kind', (bytes) => {
  expect(() => handleFrame({} as JoinedNode, 'n2', Uint8Array.from(bytes))).toThrow('frame of unknown kind');
});

test.each([
  [[1, 1, 1, 2]],
  [[1, 1, 1, -2, []]],
  [[1, 1, 1, 2, [7]]],
  [[1, 1, 1, 2, [[0]]]],
  [[1, 1, 1, 2, [[0.5, 7]]]],
])('the places %j are refused as malformed', (body) => {
  const node = { replica: { placesFrame: () => {} } } as unknown as JoinedNode;
  expect(() => handleFrame(node, 'n2', Buffer.concat(packFrame(FRAME.places, body)))).toThrow('malformed places frame');
});
