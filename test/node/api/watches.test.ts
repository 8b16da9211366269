/** Watches of whole nodes on virtual time: every revision once, in order, on any node. */
import { afterEach, describe, expect, it } from 'vitest';
import type { KvorumNode, Watch, WatchBatch } from '../../../src/index.ts';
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

const decoder = new TextDecoder();

function shown({ revision, events }: WatchBatch): unknown[] {
  return [
    revision,
    ...events.map(({ type, entry, prev }) => {
      const text = `${type} ${entry.key}=${decoder.decode(entry.value)}`;
      if (prev === undefined) return text;
      return `${text} was ${prev === null ? 'nothing' : decoder.decode(prev.value)}`;
    }),
  ];
}

async function next(watch: Watch, count: number): Promise<unknown[][]> {
  const batches: unknown[][] = [];
  while (batches.length < count) {
    const { value, done } = await cluster.run(watch.next());
    if (done === true) throw new Error('the watch ended');
    if (value.events.length > 0) batches.push(shown(value));
  }
  return batches;
}

describe('a watch', () => {
  it('with folders gets only their keys, and one report of progress for the others', async () => {
    cluster = await simCluster({ seed: 1 });
    const leader = cluster.leader!;
    const watch = await on(leader, (node) => node.watch({ prefix: 'a/', folders: '1,20' }));
    const batches: unknown[][] = [];
    const reading = (async () => {
      for await (const batch of watch) batches.push(shown(batch));
    })();
    const revisions: number[] = [];
    for (const key of ['a/1/x', 'a/2/x', 'a/20/x', 'a/10/x', 'a/1', 'a/0/1/x'])
      revisions.push((await on(leader, (node) => node.put(key, ''))).revision);
    await cluster.advance(5000);
    expect(batches).toEqual([[revisions[0], 'put a/1/x='], [revisions[2], 'put a/20/x='], [revisions[5]]]);
    watch.close();
    await reading;
  });

  it('with folders gets their keys of a large revision, also from the history', async () => {
    cluster = await simCluster({ seed: 1 });
    const leader = cluster.leader!;
    for (let folder = 0; folder < 40; folder++) {
      const then = Array.from({ length: 128 }, (_, i) => ({ put: { key: `a/${folder}/${i}`, value: '' } }));
      await on(leader, (node) => node.txn({ then }));
    }
    const options = { prefix: 'a/', folders: '1,30' };
    const live = (await on(leader, (node) => node.watch(options))).next();
    const { revision } = await on(leader, (node) => node.txn({ then: [{ delete: { prefix: 'a/' } }] }));
    const batch = shown((await cluster.run(live)).value as WatchBatch);
    expect(batch).toHaveLength(1 + 2 * 128);
    expect(await next(await on(leader, (node) => node.watch({ ...options, from: revision })), 1)).toEqual([batch]);
  });

  it('refuses folders without a prefix, and too many of them', async () => {
    cluster = await simCluster({ seed: 1, nodes: 1 });
    for (const options of [{ folders: '1' }, { prefix: 'a/', folders: '1,'.repeat(513) }]) {
      await expect(on(cluster.leader!, (node) => node.watch(options))).rejects.toThrow('folders need a prefix');
    }
  });

  it('gets all matching changes of a revision together, with the previous values', async () => {
    cluster = await simCluster({ seed: 1 });
    const leader = cluster.leader!;
    const all = await on(follower(), (node) => node.watch({ prev: true }));
    const some = await on(follower(), (node) => node.watch({ prefix: 'a/' }));
    const one = await on(leader, (node) => node.watch({ key: 'a/1', filter: 'delete' }));
    await on(leader, (node) => node.put('a/1', 'x'));
    await on(leader, (node) =>
      node.txn({
        then: [
          { put: { key: 'a/1', value: 'y' } },
          { put: { key: 'b', value: 'z' } },
          { put: { key: 'a/2', value: 'w' } },
        ],
      }),
    );
    await on(leader, (node) => node.put('b', 'v'));
    await on(leader, (node) => node.deleteRange({ prefix: 'a/' }));
    expect(await next(all, 4)).toEqual([
      [2, 'put a/1=x was nothing'],
      [3, 'put a/1=y was x', 'put b=z was nothing', 'put a/2=w was nothing'],
      [4, 'put b=v was z'],
      [5, 'delete a/1= was y', 'delete a/2= was w'],
    ]);
    expect(await next(some, 3)).toEqual([
      [2, 'put a/1=x'],
      [3, 'put a/1=y', 'put a/2=w'],
      [5, 'delete a/1=', 'delete a/2='],
    ]);
    expect(await next(one, 1)).toEqual([[5, 'delete a/1=']]);
    expect(all.position).toBe(6);
    expect(one.position).toBe(6);
    for (const watch of [all, some, one]) watch.close();
    expect(await all.next()).toMatchObject({ done: true });
  });

  it('begins at any revision that is kept, and waits on a node that is behind', async () => {
    cluster = await simCluster({ seed: 2 });
    for (let i = 1; i <= 5; i++) await on(cluster.leader!, (node) => node.put('k', String(i)));
    const past = await on(follower(), (node) => node.watch({ from: 4 }));
    expect(await next(past, 3)).toEqual([
      [4, 'put k=3'],
      [5, 'put k=4'],
      [6, 'put k=5'],
    ]);
    const ahead = await on(follower(), (node) => node.watch({ from: 8 }));
    const waiting = ahead.next();
    await on(cluster.leader!, (node) => node.put('k', '6'));
    await on(cluster.leader!, (node) => node.put('k', '7'));
    expect(shown((await cluster.run(waiting)).value as WatchBatch)).toEqual([8, 'put k=7']);
  });

  it('misses nothing where the node that served it dies, nor where a snapshot takes the place of the log', async () => {
    cluster = await simCluster({ seed: 3, limits: { logKeepBytes: 4096 } });
    const late = cluster.nodes.find((node) => node !== cluster.leader);
    const watch = await on(late!, (node) => node.watch());
    await on(cluster.leader!, (node) => node.put('k', '1'));
    expect(await next(watch, 1)).toEqual([[2, 'put k=1']]);
    const others = cluster.nodes.filter((node) => node !== late).map(({ name }) => name);
    cluster.partition([late!.name], others);
    for (let i = 2; i <= 300; i++) await on(cluster.leader!, (node) => node.put('k', 'x'.repeat(100)));
    cluster.heal();
    const batches = await next(watch, 299);
    expect(batches.map(([revision]) => revision)).toEqual(Array.from({ length: 299 }, (_, i) => i + 3));

    late!.crash();
    const elsewhere = await on(cluster.leader!, (node) => node.watch({ from: watch.position }));
    await on(cluster.leader!, (node) => node.put('k', 'last'));
    expect(await next(elsewhere, 1)).toEqual([[302, 'put k=last']]);
  });

  it('on a compacted revision is refused with the oldest one that is left', async () => {
    cluster = await simCluster({ seed: 4, nodes: 1 });
    const [node] = cluster.nodes;
    const slow = await on(node!, (one) => one.watch({ from: 1 }));
    for (let i = 1; i <= 10; i++) await on(node!, (one) => one.put('k', String(i)));
    expect(await on(node!, (one) => one.compact(8))).toMatchObject({ compactedRevision: 8 });
    const early = await failure(on(node!, (one) => one.watch({ from: 8 })));
    expect(early).toMatchObject({ code: 'ERR_COMPACTED', details: { compactRevision: 8 } });
    expect(await failure(cluster.run(slow.next()))).toMatchObject({ code: 'ERR_COMPACTED' });
    expect(await slow.next()).toMatchObject({ done: true });
    const kept = await on(node!, (one) => one.watch({ from: 9 }));
    expect(await next(kept, 2)).toEqual([
      [9, 'put k=8'],
      [10, 'put k=9'],
    ]);
    expect(await failure(on(node!, (one) => one.compact(7)))).toMatchObject({ code: 'ERR_COMPACTED' });
    expect(await failure(on(node!, (one) => one.compact(99)))).toMatchObject({ code: 'ERR_FUTURE_REVISION' });
  });

  it('ends with ERR_CLOSED when its node closes, quietly when its caller aborts', async () => {
    cluster = await simCluster({ seed: 5, nodes: 1 });
    const [node] = cluster.nodes;
    const controller = new AbortController();
    const aborted = await on(node!, (one) => one.watch({ signal: controller.signal }));
    const pending = aborted.next();
    controller.abort();
    expect(await pending).toMatchObject({ done: true });
    const watch = await on(node!, (one) => one.watch());
    const ending = failure(watch.next());
    await cluster.run(node!.close());
    expect(await ending).toMatchObject({ code: 'ERR_CLOSED' });
  });

  it('shares its batches with all watches of the same keys, and other watches cost nothing', async () => {
    cluster = await simCluster({ seed: 6, nodes: 1 });
    const [node] = cluster.nodes;
    const same = await on(node!, (one) => Promise.all([one.watch({ prefix: 'a' }), one.watch({ prefix: 'a' })]));
    const other = await on(node!, (one) => one.watch({ key: 'b' }));
    let woken = 0;
    expect(other.poll()).toBeNull();
    other.changed(() => woken++);
    for (const watch of same) expect(watch.poll()).toBeNull();
    await on(node!, (one) => one.put('a1', 'x'));
    const [first, second] = same.map((watch) => watch.poll());
    expect(first).not.toBeNull();
    expect(first).toBe(second);
    expect(woken).toBe(0);
    await on(node!, (one) => one.put('b', 'x'));
    expect(woken).toBe(1);
    expect(other.poll()?.revision).toBe(3);
  });

  it('does not repeat events to a reader that continues at once', async () => {
    cluster = await simCluster({ seed: 9, nodes: 1 });
    const [node] = cluster.nodes;
    const watch = await on(node!, (one) => one.watch());
    const seen: number[] = [];
    let open = true;
    const read = (): void => {
      if (!open) return;
      for (let batch = watch.poll(); batch !== null; batch = watch.poll()) seen.push(batch.revision);
      watch.changed(read);
    };
    // The watch is notified although no read is pending.
    watch.changed(read);
    await on(node!, (one) => Promise.all(Array.from({ length: 50 }, (_, i) => one.put('k', String(i)))));
    await on(node!, (one) => one.put('k', 'last'));
    expect(seen).toEqual(Array.from({ length: 51 }, (_, i) => i + 2));
    open = false;
    watch.close();
  });

  it('reports its progress if most changes do not concern it', async () => {
    cluster = await simCluster({ seed: 7, nodes: 1 });
    const [node] = cluster.nodes;
    await on(node!, (one) => Promise.all(Array.from({ length: 2500 }, (_, i) => one.put('other', String(i)))));
    await on(node!, (one) => one.put('mine', 'x'));
    const watch = await on(node!, (one) => one.watch({ key: 'mine', from: 1 }));
    const marks: WatchBatch[] = [];
    for (let batch = watch.poll(); batch !== null; batch = watch.poll()) marks.push(batch);
    expect(marks.map(({ revision, events }) => [revision, events.length])).toEqual([
      [1000, 0],
      [2000, 0],
      [2502, 1],
    ]);
  });

  it.each([
    ['a key and a prefix', { key: 'a', prefix: 'b' }],
    ['a revision that is none', { from: 0 }],
    ['a filter that is none', { filter: 'nothing' as 'put' }],
  ])('is refused with %s', async (_, options) => {
    cluster = await simCluster({ seed: 8, nodes: 1 });
    const refused = await failure(on(cluster.nodes[0]!, (node) => node.watch(options)));
    expect(refused.code).toBe('ERR_INVALID_ARGUMENT');
  });
});
