/** Locks, semaphores, elections and barriers of whole nodes on virtual time. */
import { afterEach, describe, expect, it } from 'vitest';
import { KvorumError } from '../../../src/errors.ts';
import type { KvorumNode, LockAnswer } from '../../../src/index.ts';
import { simCluster, type SimCluster, type SimNode } from '../../../src/testing/index.ts';
import { failure } from '../outcomes.ts';

let cluster: SimCluster;

afterEach(() => cluster.close());

function on<T>(node: SimNode, action: (node: KvorumNode) => Promise<T>): Promise<T> {
  return cluster.run(node.call(action));
}

function follower(): SimNode {
  return cluster.nodes.find((node) => node.alive && node !== cluster.leader)!;
}

/** Advances time until so many callers wait for the lock. */
async function queued(name: string, count: number, limitMs = 5000): Promise<void> {
  const until = cluster.now + limitMs;
  for (;;) {
    const { queue } = await on(cluster.leader!, (node) => node.locks.get(name));
    if (queue.length === count) return;
    if (cluster.now > until) throw new Error(`${queue.length} wait for ${name}, not ${count}`);
    await cluster.advance(1);
  }
}

describe('a lock', () => {
  it('is granted in the order of the requests on all nodes, with growing tokens', async () => {
    cluster = await simCluster({ seed: 1 });
    const first = await on(cluster.nodes[0]!, (node) => node.locks.acquire('a', { owner: 'first' }));
    const order: number[] = [];
    const waiting: Promise<LockAnswer>[] = [];
    for (let i = 0; i < 6; i++) {
      const got = cluster.nodes[i % 3]!.call((node) => node.locks.acquire('a', { waitMs: 60_000, owner: i }));
      waiting.push(
        got.then((lock) => {
          order.push(i);
          return lock;
        }),
      );
      await queued('a', i + 1);
    }
    let held = first;
    for (let i = 0; i < 6; i++) {
      await on(cluster.nodes[(i + 1) % 3]!, (node) => node.locks.release('a', { token: held.token }));
      const next = await cluster.run(waiting[i]!);
      expect(next.token).toBeGreaterThan(held.token);
      held = next;
    }
    expect(order).toEqual([0, 1, 2, 3, 4, 5]);
    const info = await on(follower(), (node) => node.locks.get('a'));
    expect(info).toMatchObject({ kind: 'lock', holders: [{ token: held.token, owner: 5 }], queue: [] });
    expect(await on(follower(), (node) => node.locks.release('a', held))).toMatchObject({ released: true });
    expect(await on(follower(), (node) => node.locks.release('a', held))).toMatchObject({ released: false });
    // Leases that were created for the lock ended with it.
    expect(await on(follower(), (node) => node.leases.list())).toEqual([]);
  });

  it('that is held answers at once, with the holder; or when the wait is over', async () => {
    cluster = await simCluster({ seed: 2 });
    const held = await on(follower(), (node) => node.locks.acquire('a', { owner: { host: 'h' } }));
    const refused = await failure(on(follower(), (node) => node.locks.acquire('a')));
    expect(refused).toMatchObject({
      code: 'ERR_LOCK_HELD',
      outcome: 'none',
      details: { holder: { token: held.token, lease: held.lease, owner: { host: 'h' } } },
    });
    const before = cluster.now;
    const late = await failure(on(follower(), (node) => node.locks.acquire('a', { waitMs: 2000 })));
    expect(late).toMatchObject({ code: 'ERR_LOCK_HELD', details: { holder: { token: held.token } } });
    expect(cluster.now - before).toBeGreaterThanOrEqual(2000);
    expect((await on(follower(), (node) => node.locks.get('a'))).queue).toEqual([]);
  });

  it('loses a waiter that disconnects', async () => {
    cluster = await simCluster({ seed: 3 });
    await on(follower(), (node) => node.locks.acquire('a', { ttlMs: 60_000 }));
    const controller = new AbortController();
    const waiting = follower().call((node) =>
      node.locks.acquire('a', { waitMs: 60_000, signal: controller.signal }).catch((error: Error) => error.name),
    );
    await queued('a', 1);
    controller.abort();
    expect(await cluster.run(waiting)).toBe('AbortError');
    await queued('a', 0, 1000);
  });

  it('is waited for elsewhere when the node closes, at the same place', async () => {
    cluster = await simCluster({ seed: 13 });
    const held = await on(cluster.leader!, (node) => node.locks.acquire('a', { ttlMs: 60_000 }));
    const closing = follower();
    const once = { key: 'mine' };
    const first = failure(closing.call((node) => node.locks.acquire('a', { waitMs: 60_000, once })));
    await queued('a', 1);
    const behind = cluster.leader!.call((node) => node.locks.acquire('a', { waitMs: 60_000 }));
    await queued('a', 2);
    await cluster.run(closing.close());
    expect(await cluster.run(first)).toMatchObject({ code: 'ERR_CLOSED', outcome: 'unknown' });
    const again = follower().call((node) => node.locks.acquire('a', { waitMs: 60_000, once }));
    await cluster.advance(1000);
    await on(cluster.leader!, (node) => node.locks.release('a', held));
    const lock = await cluster.run(again);
    expect(lock).toMatchObject({ replayed: true });
    await on(cluster.leader!, (node) => node.locks.release('a', lock));
    expect((await cluster.run(behind)).token).toBeGreaterThan(lock.token);
  });

  it('is not waited for on a node that began to close before it was asked for in the log', async () => {
    cluster = await simCluster({ seed: 15 });
    await on(cluster.leader!, (node) => node.locks.acquire('a', { ttlMs: 60_000 }));
    const closing = follower();
    // Called on the node directly, because `call` would reject when the process closes.
    const { node } = closing;
    const asked = failure(node.locks.acquire('a', { waitMs: 60_000 }));
    const before = cluster.now;
    await cluster.run(node.close());
    expect(await cluster.run(asked)).toMatchObject({ code: 'ERR_CLOSED', outcome: 'unknown' });
    expect(cluster.now - before).toBeLessThan(5000);
  });

  it('that was broken is not renewed, though its lease lives', async () => {
    cluster = await simCluster({ seed: 14 });
    const { id: lease } = await on(follower(), (node) => node.leases.grant());
    await on(follower(), (node) => node.locks.acquire('a', { lease }));
    await on(cluster.leader!, (node) => node.locks.break('a'));
    for (const node of cluster.nodes) {
      expect(await failure(on(node, (one) => one.locks.renew('a', { lease })))).toMatchObject({
        code: 'ERR_LOCK_LOST',
      });
    }
  });

  it('keeps the place of a waiter that repeats its request with the same lease', async () => {
    cluster = await simCluster({ seed: 12 });
    const held = await on(follower(), (node) => node.locks.acquire('a', { ttlMs: 60_000 }));
    const { id: lease } = await on(follower(), (node) => node.leases.grant({ ttlMs: 60_000 }));
    const ask = (waitMs: number) =>
      on(follower(), (node) => node.locks.acquire('a', { lease, waitMs, keepPlace: true }));
    expect(await failure(ask(500))).toMatchObject({ code: 'ERR_LOCK_HELD' });
    const behind = follower().call((node) => node.locks.acquire('a', { waitMs: 60_000 }));
    await queued('a', 2);
    expect(await failure(ask(500))).toMatchObject({ code: 'ERR_LOCK_HELD' });
    await on(follower(), (node) => node.locks.release('a', held));
    const lock = await ask(500);
    expect(await on(follower(), (node) => node.locks.get('a'))).toMatchObject({ holders: [{ lease }] });
    await on(follower(), (node) => node.locks.release('a', lock));
    expect((await cluster.run(behind)).token).toBeGreaterThan(lock.token);
    const placeless = on(follower(), (node) => node.locks.acquire('a', { waitMs: 500, keepPlace: true }));
    expect(await failure(placeless)).toMatchObject({ code: 'ERR_INVALID_ARGUMENT' });
  });

  it('keeps a waiter whose wait outlasts its TTL: the node renews its lease, which then counts from the grant', async () => {
    cluster = await simCluster({ seed: 4 });
    const first = await on(follower(), (node) => node.locks.acquire('a', { ttlMs: 60_000 }));
    const waiting = follower().call((node) => node.locks.acquire('a', { ttlMs: 1000, waitMs: 20_000 }));
    await cluster.advance(10_000);
    await on(follower(), (node) => node.locks.release('a', first));
    const lock = await cluster.run(waiting);
    expect(await on(follower(), (node) => node.locks.renew('a', lock))).toEqual({ ttlMs: 1000 });
    await cluster.advance(2500);
    expect(await failure(on(follower(), (node) => node.locks.renew('a', lock)))).toMatchObject({
      code: 'ERR_LOCK_LOST',
    });
  });

  it('is granted to the next waiter when the holder stops renewing, after its lock delay', async () => {
    cluster = await simCluster({ seed: 5 });
    const first = await on(follower(), (node) => node.locks.acquire('a', { ttlMs: 1000, delayMs: 3000 }));
    const before = cluster.now;
    const next = await on(follower(), (node) => node.locks.acquire('a', { waitMs: 20_000 }));
    expect(next.token).toBeGreaterThan(first.token);
    expect(cluster.now - before).toBeGreaterThanOrEqual(4000);
    expect(cluster.now - before).toBeLessThan(5500);
  });

  it('is granted once a leader has followed the one that died', async () => {
    cluster = await simCluster({ seed: 6 });
    const waiter = follower();
    await on(waiter, (node) => node.locks.acquire('a', { ttlMs: 2000 }));
    const waiting = waiter.call((node) => node.locks.acquire('a', { waitMs: 60_000 }));
    await queued('a', 1);
    cluster.leader!.crash();
    const lock = await cluster.run(waiting);
    expect(lock.token).toBeGreaterThan(1);
    expect(await on(waiter, (node) => node.locks.get('a'))).toMatchObject({ holders: [{ token: lock.token }] });
  });

  it('is held on a lease of the caller, again with the same token, and guards a transaction', async () => {
    cluster = await simCluster({ seed: 7 });
    const { id } = await on(follower(), (node) => node.leases.grant());
    const lock = await on(follower(), (node) => node.locks.acquire('a', { lease: id }));
    const again = await on(follower(), (node) => node.locks.acquire('a', { lease: id }));
    expect(again.token).toBe(lock.token);
    const guarded = (token: number) =>
      on(follower(), (node) =>
        node.txn({
          if: [{ lock: 'a', target: 'token', operator: '=', value: token }],
          then: [{ put: { key: 'k', value: 'v' } }],
        }),
      );
    expect(await guarded(lock.token)).toMatchObject({ succeeded: true });
    const earlier = { token: lock.token - 1 };
    expect(await on(follower(), (node) => node.locks.breakHolder('a', earlier))).toMatchObject({ broken: 0 });
    expect(await guarded(lock.token)).toMatchObject({ succeeded: true });
    expect(await on(follower(), (node) => node.locks.breakHolder('a', lock))).toMatchObject({ broken: 1 });
    expect(await guarded(lock.token)).toMatchObject({ succeeded: false });
    expect(await on(follower(), (node) => node.leases.get(id))).toMatchObject({ locks: [] });
  });

  it('is shared by readers and not by writers; a semaphore by as many as it has permits', async () => {
    cluster = await simCluster({ seed: 8 });
    const acquire = (name: string, options: object) => on(follower(), (node) => node.locks.acquire(name, options));
    await acquire('rw', { mode: 'read' });
    await acquire('rw', { mode: 'read' });
    expect(await failure(acquire('rw', { mode: 'write' }))).toMatchObject({ code: 'ERR_LOCK_HELD' });
    const permit = await acquire('s', { permits: 2 });
    await acquire('s', { permits: 2 });
    expect(await failure(acquire('s', { permits: 2 }))).toMatchObject({ code: 'ERR_LOCK_HELD' });
    expect(await failure(acquire('s', { permits: 3 }))).toMatchObject({ code: 'ERR_INVALID_ARGUMENT' });
    expect(await on(follower(), (node) => node.locks.release('s', permit))).toMatchObject({ released: true });
    await acquire('s', { permits: 2 });
    expect((await on(follower(), (node) => node.locks.list())).map(({ name }) => name)).toEqual(['rw', 's']);
  });

  it('is granted to a waiter whose node installs a snapshot from before the wait', async () => {
    let isSending = false;
    const delayMs = (_from: string, _to: string, traffic: string): number => {
      if (traffic === 'snapshot') isSending = true;
      return traffic === 'snapshot' ? 200 : 1;
    };
    cluster = await simCluster({ seed: 9, limits: { logKeepBytes: 1 << 16 }, network: { delayMs } });
    const [leader, behind] = [cluster.leader!, follower()];
    const held = await on(leader, (node) => node.locks.acquire('a', { ttlMs: 600_000 }));
    const others = cluster.nodes.filter((node) => node !== behind).map(({ name }) => name);
    cluster.partition([behind.name], others);
    for (let i = 0; i < 40; i++) await on(leader, (node) => node.put(`large/${i}`, new Uint8Array(100_000)));
    await cluster.advance(20_000);
    cluster.heal();
    await cluster.until(() => isSending, 'a snapshot');
    const waiting = behind.call((node) => node.locks.acquire('a', { waitMs: 60_000 }));
    const outcome = waiting.catch((error: unknown) => error);
    await queued('a', 1);
    await on(behind, (node) => node.get('large/0', { timeoutMs: 30_000 }));
    await on(leader, (node) => node.locks.release('a', held));
    const granted = await cluster.run(outcome);
    const { holders } = await on(leader, (node) => node.locks.get('a'));
    expect(granted).toMatchObject({ token: holders[0]!.token });
  });
});

describe('an election', () => {
  it('shows every observer the leader and its value', async () => {
    cluster = await simCluster({ seed: 9 });
    const seen: unknown[] = [];
    const observer = follower();
    const observation = observer.node.elections.observe('boss');
    const next = async () => {
      const { value } = await cluster.run(observation.next());
      seen.push(value.value);
      return value;
    };
    expect(await next()).toEqual({ name: 'boss', leader: null, value: null, token: null });
    const term = await on(cluster.leader!, (node) => node.elections.campaign('boss', { value: 'a', ttlMs: 1000 }));
    expect(await next()).toMatchObject({ leader: { lease: term.lease }, value: 'a', token: term.token });
    await on(cluster.leader!, (node) => node.elections.proclaim('boss', { token: term.token, value: 'b' }));
    await next();
    await next(); // This holder does not renew.
    expect(seen).toEqual([null, 'a', 'b', null]);
    const proclaim = on(follower(), (node) => node.elections.proclaim('boss', { token: term.token, value: 'c' }));
    expect(await failure(proclaim)).toMatchObject({ code: 'ERR_LOCK_LOST' });
    observation.close();
    expect(await observation.next()).toMatchObject({ done: true });
  });
});

describe('a barrier', () => {
  it('opens for all at once when enough have entered, and is closed again', async () => {
    cluster = await simCluster({ seed: 10 });
    const enter = (i: number) =>
      cluster.nodes[i % 3]!.call((node) => node.barriers.enter('b', { parties: 3, waitMs: 30_000 }));
    const two = [enter(0), enter(1)];
    await cluster.advance(1000);
    expect(await on(follower(), (node) => node.barriers.get('b'))).toEqual({ name: 'b', parties: 3, entered: 2 });
    const all = await cluster.run(Promise.all([...two, enter(2)]));
    expect(new Set(all.map(({ token }) => token)).size).toBe(1);
    expect(await on(follower(), (node) => node.barriers.get('b'))).toMatchObject({ entered: 0 });
    expect(await on(follower(), (node) => node.leases.list())).toEqual([]);
    const alone = await failure(on(follower(), (node) => node.barriers.enter('b', { parties: 3, waitMs: 100 })));
    expect(alone).toMatchObject({ code: 'ERR_LOCK_HELD' });
  });

  const CUT = new KvorumError('ERR_UNAVAILABLE', 'the connection broke');
  const PARTY = { parties: 2, waitMs: 30_000, once: { key: 'party' } };
  const open = () => on(cluster.leader!, (node) => node.barriers.enter('b', { parties: 2 }));

  it('counts a party once whose connection has broken, and whose next node has crashed', async () => {
    cluster = await simCluster({ seed: 16 });
    const cut = new AbortController();
    const first = failure(follower().call((node) => node.barriers.enter('b', { ...PARTY, signal: cut.signal })));
    await cluster.advance(100);
    cut.abort(CUT);
    await cluster.advance(100);
    const second = failure(follower().call((node) => node.barriers.enter('b', PARTY)));
    await cluster.advance(100);
    follower().crash();
    const third = follower().call((node) => node.barriers.enter('b', PARTY));
    await cluster.advance(100);
    const { token } = await open();
    expect(await cluster.run(Promise.all([first, second, third]))).toMatchObject([{}, {}, { token }]);
  });

  it('lets a retry pass although the first request ends later, and also a retry after that', async () => {
    cluster = await simCluster({ seed: 17 });
    const { id: lease } = await on(follower(), (node) => node.leases.grant());
    const enter = (signal?: AbortSignal) =>
      follower().call((node) => node.barriers.enter('b', { ...PARTY, lease, keepPlace: true, signal }));
    const cut = new AbortController();
    const [first, second] = [failure(enter(cut.signal)), enter()];
    await cluster.advance(100);
    cut.abort(CUT);
    await cluster.run(first);
    const { token } = await open();
    expect(await cluster.run(second, 1000)).toMatchObject({ token });
    expect(await cluster.run(enter(), 1000)).toMatchObject({ token });
  });

  it('does not let a party enter again that has passed before the start of the node', async () => {
    cluster = await simCluster({ seed: 18 });
    const restarted = follower();
    const { id: lease } = await on(restarted, (node) => node.leases.grant());
    const enter = () => restarted.call((node) => node.barriers.enter('b', { ...PARTY, lease, keepPlace: true }));
    const first = enter();
    await cluster.advance(100);
    await open();
    await cluster.run(first.then(() => restarted.close()));
    await cluster.start();
    expect(await cluster.run(failure(enter()))).toMatchObject({ code: 'ERR_LEASE_NOT_FOUND', outcome: 'unknown' });
  });
});

describe('a queue of a thousand', () => {
  it('is served in order, one commit a hand-over', async () => {
    cluster = await simCluster({ seed: 11 });
    const leader = cluster.leader!;
    const { id } = await on(leader, (node) => node.leases.grant({ ttlMs: 3_600_000 }));
    let held = await on(leader, (node) => node.locks.acquire('q', { lease: id }));
    const leases = await on(leader, (node) =>
      Promise.all(Array.from({ length: 1000 }, () => node.leases.grant({ ttlMs: 3_600_000 }))),
    );
    const order: string[] = [];
    const got = leases.map(({ id: lease }) =>
      follower().call(async (node) => {
        const lock = await node.locks.acquire('q', { lease, waitMs: 60_000 });
        order.push(lease);
        return lock;
      }),
    );
    await queued('q', 1000);
    const { queue } = await on(leader, (node) => node.locks.get('q'));
    const expected = queue.map(({ lease }) => lease);
    const applied = (): number => leader.node.cluster().members.find(({ name }) => name === leader.name)!.appliedIndex!;
    const before = applied();
    const last = Promise.all(got);
    for (let i = 0; i < 1000; i++) {
      await on(leader, (node) => node.locks.release('q', held));
      const next = expected[i]!;
      await cluster.until(() => order.length === i + 1, 'the next one has it');
      const lock = await got[leases.findIndex(({ id: lease }) => lease === next)]!;
      expect(lock.token).toBeGreaterThan(held.token);
      held = lock;
    }
    await cluster.run(last);
    expect(order).toEqual(expected);
    expect(applied() - before).toBe(1000);
  });
});
