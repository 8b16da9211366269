/** A renewal passes a connection whose queues other calls have filled. */
import { setImmediate as nextTurn } from 'node:timers/promises';

import { expect, test } from 'vitest';

import type { KvorumError } from '../../../src/errors.ts';
import type { RemoteTarget } from '../../../src/node/remote/methods.ts';
import { RemoteNode } from '../../../src/node/remote/remote-node.ts';
import { Requester } from '../../../src/node/remote/requester.ts';
import { Session } from '../../../src/node/remote/session.ts';

const LEASE = { id: '1', ttlMs: 1000 };

/** `room`: largest frame that each direction takes. The answer to a list has almost 1 MiB. */
function connect(room: { requests: number; answers: number }): RemoteNode {
  const node = {
    head: () => ({ revision: 1, term: 1 }),
    leases: { renew: () => Promise.resolve(LEASE), list: () => Promise.resolve(['x'.repeat(1024 * 1024 - 64)]) },
  } as unknown as RemoteTarget;
  const link =
    (direction: keyof typeof room, deliver: (frame: Uint8Array) => void) => (parts: readonly Uint8Array[]) => {
      const frame = Buffer.concat(parts);
      if (frame.length <= room[direction]) setImmediate(deliver, frame);
      return frame.length <= room[direction];
    };
  const requester: Requester = new Requester({ send: link('requests', (frame) => session.frame(frame)) });
  const session = new Session({
    node,
    send: link('answers', (frame) => requester.frame(frame)),
    room: () => true,
    overflow: () => expect.unreachable(),
    later: (task) => void setImmediate(task),
  });
  return new RemoteNode(requester);
}

test('a renewal is sent although the link refuses the write of its turn', async () => {
  const remote = connect({ requests: 1000, answers: Infinity });
  const [write, renewal] = [remote.put('a', new Uint8Array(2000)), remote.leases.renew('1')];
  await expect(write).rejects.toMatchObject({ code: 'ERR_OVERLOADED', outcome: 'none' });
  expect(await renewal).toEqual(LEASE);
});

test('the answer to a renewal is kept although other answers exceed the backlog', async () => {
  const room = { requests: Infinity, answers: 0 };
  const remote = connect(room);
  const list = (): Promise<string> =>
    remote.leases.list().then(
      () => 'listed',
      ({ code }: KvorumError) => code,
    );
  const lists = Array.from({ length: 70 }, list);
  await nextTurn();
  // Their errors and the renewal are beyond the limit of the backlog.
  const renewal = remote.leases.renew('1');
  for (let turn = 0; turn < 3; turn++) await nextTurn();
  room.answers = Infinity;
  expect(await Promise.all(lists)).toContain('ERR_OVERLOADED');
  expect(await renewal).toEqual(LEASE);
});
