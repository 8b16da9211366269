/** Renewals and the events of watches pass a connection whose queues other calls have filled. */
import { setImmediate as nextTurn } from 'node:timers/promises';

import { expect, test } from 'vitest';

import { KvorumError } from '../../../src/errors.ts';
import { lazily, pollLazily, type LongBatch } from '../../../src/node/api/watch/long-batch.ts';
import type { RemoteTarget } from '../../../src/node/remote/methods.ts';
import { RemoteNode } from '../../../src/node/remote/remote-node.ts';
import { Requester } from '../../../src/node/remote/requester.ts';
import { Session, type SessionOptions } from '../../../src/node/remote/session.ts';

const LEASE = { id: '1', ttlMs: 1000 };

/** `room`: largest frame that each direction takes. The answer to a list has almost 1 MiB. */
function connect(room: { requests: number; answers: number }, options: Partial<SessionOptions> = {}): RemoteNode {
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
    ...options,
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

test('a watch reads the parts of a revision although its caller has reached its limits', async () => {
  const entry = { key: 'a', value: new Uint8Array(100_000), createRevision: 1, modRevision: 1, version: 1 };
  const batches = [{ revision: 1, events: [{ type: 'put', entry: { ...entry, lease: null, contentType: null } }] }];
  const node = {
    budget: { room: () => Promise.resolve() },
    head: () => ({ revision: 1, term: 1 }),
    watch: () => Promise.resolve({ position: 1, poll: () => batches.pop() ?? null, changed: () => undefined }),
    leases: { list: () => new Promise(() => undefined) },
  } as unknown as RemoteTarget;
  let refusal: KvorumError | null = null;
  const remote = connect({ requests: Infinity, answers: Infinity }, { node, maxInflight: 1, refusal: () => refusal });
  void remote.leases.list();
  const watch = await remote.watch(lazily({}));
  await new Promise<void>((resolve) => watch.changed(resolve));
  refusal = new KvorumError('ERR_RATE_LIMITED', 'too many requests');
  const long = pollLazily(watch, 0) as LongBatch;
  const parts = await Promise.all(Array.from({ length: 10 }, () => long.read(0)));
  expect(parts.map(({ events }) => events[0]!.entry.value.length)).toEqual(parts.map(() => 100_000));
});
