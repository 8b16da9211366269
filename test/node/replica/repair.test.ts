/** Members with a damaged state, on simulated nodes: what they refuse, and how they heal. */
import { afterEach, describe, expect, test, vi } from 'vitest';
import type { NestedStep } from '../../../src/kv/nested/types.ts';
import { historyKey } from '../../../src/kv/record.ts';
import { recordKey } from '../../../src/machine/record-table.ts';
import { TABLES } from '../../../src/machine/tables.ts';
import type { Node } from '../../../src/node/node.ts';
import type { Replica } from '../../../src/node/replica/replica.ts';
import { smallKey, KIND, STATE_PREFIX_BYTES } from '../../../src/storage/keys.ts';
import { MemoryDisk } from '../../../src/storage/memory/memory-disk.ts';
import { StoredState } from '../../../src/storage/state-store.ts';
import { simCluster, type SimCluster, type SimClusterOptions, type SimNode } from '../../../src/testing/index.ts';
import * as steps from '../../support/kv/steps.ts';
import { addCounter, dropSum, dropValueFile, stateKeys } from '../../sim/state-damage.ts';

/** The state is on the disk after this time. */
const FLUSHED_MS = 1500;

const PUT = steps.put('b', '');
const RANGE = steps.range({ start: 'a', end: 'c' });

let cluster: SimCluster;
const replicas = new Map<string, Replica>();
afterEach(() => cluster.close());

async function begin(options: SimClusterOptions = {}): Promise<readonly [SimNode, SimNode, SimNode]> {
  cluster = await simCluster({
    ...options,
    platform: (node, platform) => ({ ...platform, joined: ({ replica }) => void replicas.set(node.name, replica) }),
  });
  if (cluster.nodes.length > 1) await lead(cluster.node('n1'));
  return cluster.nodes as [SimNode, SimNode, SimNode];
}

const lead = (node: SimNode) => cluster.run(node.node.transferLeadership(node.name));
const trustOf = ({ name }: SimNode) => replicas.get(name)!.trust;
const text = (bytes: Uint8Array | undefined) => bytes && Buffer.from(bytes).toString();
const get = async (node: SimNode, key: string) => text((await cluster.run(node.node.get(key))).entry?.value);

/** Writes a value, waits until it is on the disks, and returns the key of its record. */
async function store(node: SimNode, key: string, value = 'value'): Promise<Uint8Array> {
  const { revision } = await cluster.run(node.node.put(key, value));
  await cluster.advance(FLUSHED_MS);
  return historyKey(revision, 0);
}

function fullKey({ disk }: SimNode, key: Uint8Array): Uint8Array {
  return stateKeys(disk).findLast((full) => Buffer.compare(full.subarray(STATE_PREFIX_BYTES), key) === 0)!;
}

/** Flips the last bit of a record, which is in its value. */
function flip(node: SimNode, key: Uint8Array): void {
  node.disk.damage(fullKey(node, key), (value) => value.with(value.length - 1, value.at(-1)! ^ 1));
}

function drop(node: SimNode, key: Uint8Array): void {
  node.disk.remove(fullKey(node, key));
}

async function healed(node: SimNode, limitMs = 5000): Promise<void> {
  await cluster.until(
    () => node.state === 'running' && trustOf(node).mark === null && node.node.readiness().ready,
    'healing',
    limitMs,
  );
}

describe('a member with a healthy donor', () => {
  test.each(['n1', 'n3'])(
    '%s hands over the lead and answers nothing when a read meets damage, and then heals',
    async (name) => {
      await begin();
      const node = cluster.node(name);
      await lead(node);
      flip(node, await store(node, 'config'));
      await expect(get(node, 'config')).rejects.toMatchObject({ code: 'ERR_CORRUPT' });
      expect(trustOf(node).mark?.reason).toContain('the key "config" at revision 2');
      expect(node.node.readiness().ready).toBe(false);
      const calls = [node.node.get('other', { consistency: 'stale' }), node.node.watch(), node.node.locks.get('any')];
      const refused = { status: 'rejected', reason: { code: 'ERR_UNAVAILABLE' } };
      expect(await cluster.run(Promise.allSettled(calls))).toMatchObject([refused, refused, refused]);
      await healed(node);
      expect(cluster.leader).not.toBe(node);
      expect([await get(node, 'config'), trustOf(node).repairs]).toEqual(['value', 1]);
    },
  );

  test('heals if its first snapshot was damaged, although it knows no configuration yet', async () => {
    const [n1] = await begin({ limits: { logKeepBytes: 8192 } });
    for (let i = 0; i < 12; i++) await store(n1, `key${i}`, 'x'.repeat(200_000));
    // Earlier releases receive it in the database in use.
    vi.spyOn(StoredState.prototype, 'receiveFirst').mockImplementationOnce(function (this: StoredState, id) {
      return this.receiveSnapshot(id);
    });
    const n4 = cluster.add('n4');
    void n4.start();
    await cluster.until(() => stateKeys(n4.disk).length > 0, 'a part of the snapshot');
    expect(replicas.get('n4')!.core.status().configuration.voters).toEqual([]);
    n4.crash({ keepUnsynced: Infinity });
    expect(dropValueFile(n4.disk, cluster.random)).not.toBeNull();
    await cluster.run(n4.start());
    await healed(n4);
    expect([(await get(n4, 'key0'))?.length, trustOf(n4).repairs]).toEqual([200_000, 1]);
  });

  test.each([
    ['intact, and needs no repair', () => undefined, 0],
    ['without a value file, and receives it again', (spare: MemoryDisk) => dropValueFile(spare, cluster.random), 0],
    ['without a record, and heals', (spare: MemoryDisk) => spare.remove(stateKeys(spare)[0]!), 1],
  ])('finds the spare database of its first snapshot %s', async (_how, damage, repairs) => {
    const [n1] = await begin({ limits: { logKeepBytes: 8192 } });
    for (let i = 0; i < 12; i++) await store(n1, `key${i}`, 'x'.repeat(200_000));
    const n4 = cluster.add('n4');
    void n4.start();
    await cluster.until(() => n4.disk.spare !== null && stateKeys(n4.disk.spare).length > 2, 'a part of the snapshot');
    n4.crash();
    damage(n4.disk.spare!);
    await cluster.run(n4.start());
    await cluster.until(() => n4.node.readiness().ready, 'the catch-up');
    expect([(await get(n4, 'key0'))?.length, trustOf(n4).repairs]).toEqual([200_000, repairs]);
  });

  test('does not grant a held lock whose record it has lost, and heals at its start', async () => {
    const [n1, n2] = await begin();
    await cluster.run(n2.node.locks.acquire('payouts', { ttlMs: 600_000 }));
    await cluster.advance(FLUSHED_MS);
    n1.crash();
    drop(n1, recordKey(TABLES.locks, 'payouts'));
    await cluster.run(n1.start());
    expect(trustOf(n1).repairs).toBe(1);
    await cluster.until(() => n1.node.cluster().leader !== null, 'a leader');
    await lead(n1);
    await expect(cluster.run(n1.node.locks.acquire('payouts'))).rejects.toMatchObject({ code: 'ERR_LOCK_HELD' });
  });

  test('finds a lost record that no read meets', async () => {
    const [n1, n2] = await begin();
    drop(n2, await store(n1, 'unread'));
    await cluster.until(() => trustOf(n2).repairs === 1, 'the background check', 40_000);
    expect(await get(n2, 'unread')).toBe('value');
  });

  test('heals if an entry needs the damaged record, and the write takes effect once', async () => {
    const [n1] = await begin();
    flip(n1, await store(n1, 'config'));
    const client = cluster.client();
    expect(await cluster.run(client.put('config', 'next', { prev: true }))).toMatchObject({ revision: 3 });
    await healed(n1);
    expect([await get(n1, 'config'), n1.node.head().revision]).toEqual(['next', 3]);
  });

  test('is outvoted at rest soon after its start, and the verdict outlasts a restart', async () => {
    const [n1, n2, n3] = await begin();
    await store(n1, 'any');
    n2.crash();
    addCounter(n2.disk);
    dropSum(n2.disk);
    await cluster.run(n2.start());
    await cluster.until(() => trustOf(n2).mark?.kind === 'diverged', 'the verdict', 1000);
    for (const donor of [n1, n3]) donor.crash();
    await cluster.advance(100);
    n2.crash();
    await cluster.run(n2.start());
    expect(trustOf(n2)).toMatchObject({ level: 'withdrawn', mark: { kind: 'diverged' } });
    void n3.start();
    await healed(n2, 30_000);
    expect((await cluster.run(n2.node.counters.get('never-written'))).value).toBe(0);
  });

  test('replicates its longer log to the only other member, although it has no state', async () => {
    const [n1, n2, n3] = await begin();
    const record = await store(n1, 'old');
    n3.crash();
    await store(n1, 'acknowledged');
    for (const node of [n1, n2]) node.crash();
    drop(n2, record);
    for (const node of [n2, n3]) void node.start();
    await healed(n2, 30_000);
    expect([await get(n2, 'old'), await get(n3, 'acknowledged')]).toEqual(['value', 'value']);
  });

  test('stops a snapshot for a lagging member at its damage, so that the damage does not spread', async () => {
    const [n1, n2, n3] = await begin({ limits: { logKeepBytes: 1024 } });
    const record = await store(n1, 'config');
    n3.crash();
    for (let i = 0; i < 30; i++) await cluster.run(n1.node.put('filler', 'x'.repeat(200)));
    await cluster.advance(FLUSHED_MS);
    drop(n1, record);
    void n3.start();
    await cluster.until(() => trustOf(n1).repairs === 1, 'the repair', 20_000);
    await healed(n3, 20_000);
    expect([await get(n3, 'config'), trustOf(n3).repairs, trustOf(n2).repairs]).toEqual(['value', 0, 0]);
  });

  test('keeps its state and its vote while the repair finds no room, and tries again', async () => {
    const [n1, n2, n3] = await begin();
    const record = await store(n1, 'config');
    // oxlint-disable-next-line typescript/unbound-method -- called with its object below
    const { createSpare } = MemoryDisk.prototype;
    const full = vi.spyOn(n2.disk, 'createSpare').mockImplementation((generation) => {
      const spare = createSpare.call(n2.disk, generation);
      spare.failNextWrite(new Error('ENOSPC: no space left on device'));
      return spare;
    });
    flip(n2, record);
    const before = stateKeys(n2.disk).length;
    await expect(get(n2, 'config')).rejects.toMatchObject({ code: 'ERR_CORRUPT' });
    n3.crash();
    await cluster.advance(10_000);
    expect(full.mock.calls.length).toBeLessThanOrEqual(4);
    expect([trustOf(n2).level, stateKeys(n2.disk).length]).toEqual(['withdrawn', before]);
    await cluster.run(n1.node.put('needs', 'the vote of n2'));
    full.mockRestore();
    await healed(n2, 20_000);
  });

  test.each([1500, 3000, 8000])('goes on with its repair after its links have stalled for %i ms', async (stallMs) => {
    let [stalledUntil, copiedBytes] = [0, 0];
    const delayMs = (from: string, to: string, traffic: string, bytes: number): number => {
      if (traffic === 'snapshot') copiedBytes += bytes;
      const isStalled = [from, to].some((address) => address.startsWith('n3:')) && stalledUntil > 0;
      return Math.max(traffic === 'snapshot' ? 20 : 1, isStalled ? stalledUntil - cluster.now : 0);
    };
    const [n1, , n3] = await begin({ network: { delayMs } });
    for (let i = 0; i < 20; i++) await cluster.run(n1.node.put(`file${i}`, new Uint8Array(260_000)));
    flip(n3, await store(n1, 'config'));
    await expect(get(n3, 'config')).rejects.toMatchObject({ code: 'ERR_CORRUPT' });
    await cluster.until(() => copiedBytes > 3e6, 'most of the copy');
    stalledUntil = cluster.now + stallMs;
    while (cluster.now < stalledUntil) await store(n1, 'meanwhile');
    await healed(n3);
    expect(copiedBytes).toBeLessThan(7e6);
  });

  test('takes writes again after a repair during which it was the only voter, and led', async () => {
    const [n1] = await begin({ nodes: 1 });
    await cluster.run(cluster.add('n2', { role: 'learner' }).start());
    flip(n1, await store(n1, 'config'));
    await expect(cluster.run(n1.node.put('config', 'next', { prev: true }))).rejects.toMatchObject({
      outcome: 'unknown',
    });
    await healed(n1);
    await cluster.run(n1.node.put('other', 'value'));
    expect(await get(n1, 'config')).toBe('next');
  });

  test('does not win a dispute by sending its state to the third voter', async () => {
    const [n1, n2, n3] = await begin({ limits: { logKeepBytes: 1024 } });
    n3.crash();
    for (let i = 0; i < 30; i++) await cluster.run(n1.node.put('filler', 'x'.repeat(200)));
    await cluster.advance(FLUSHED_MS);
    n1.crash();
    addCounter(n1.disk);
    dropSum(n1.disk);
    await cluster.run(n1.start());
    await healed(n1);
    await lead(n1);
    await cluster.advance(FLUSHED_MS);
    void n3.start();
    await cluster.advance(20_000);
    expect([trustOf(n2).mark, trustOf(n2).repairs, n3.node.readiness().ready]).toEqual([null, 0, false]);
    await cluster.run(n2.node.put('still', 'writing'));
  });

  test('is trusted after a crash at the end of its repair, and decides a dispute of the others', async () => {
    const [n1, , n3] = await begin();
    flip(n3, await store(n1, 'config'));
    vi.spyOn(trustOf(n3), 'repaired').mockImplementation(() => n3.crash({ keepUnsynced: 0 }));
    await expect(get(n3, 'config')).rejects.toMatchObject({ code: 'ERR_CORRUPT' });
    await cluster.until(() => !n3.alive, 'the crash');
    n1.crash();
    addCounter(n1.disk);
    dropSum(n1.disk);
    await cluster.run(n1.start());
    await cluster.advance(5000);
    void n3.start();
    await cluster.until(() => trustOf(n1).repairs === 1, 'the verdict and the repair', 20_000);
    expect(await get(n3, 'config')).toBe('value');
  });

  test('is never the only voter that a change of the members leaves', async () => {
    const [n1, n2] = await begin({ nodes: 2 });
    vi.spyOn(replicas.get('n1')!, 'donate').mockReturnValue();
    flip(n2, await store(n1, 'config'));
    await expect(get(n2, 'config')).rejects.toMatchObject({ code: 'ERR_CORRUPT' });
    await expect(cluster.run(n1.node.members.remove('n1'))).rejects.toMatchObject({ code: 'ERR_MEMBERSHIP_BUSY' });
    await expect(cluster.run(n1.node.transferLeadership('n2'))).rejects.toMatchObject({ code: 'ERR_UNAVAILABLE' });
  });
});

describe.each([0, 1000])('a learner that loses its state %i ms after it has joined', (afterMs) => {
  test.for([1, 2, 3, 4, 5, 6, 7, 8])('replaces the only voter once it is repaired (seed %i)', async (seed) => {
    const [n1] = await begin({ nodes: 1, seed });
    const [key, hasDonor] = [await store(n1, 'a'), seed % 2 === 0];
    await store(n1, 'b');
    replicas.delete('n2');
    const n2 = cluster.add('n2', { role: 'learner' });
    void n2.start();
    await cluster.until(() => replicas.has('n2'), 'the join');
    if (afterMs > 0) await cluster.advance(afterMs);
    n2.crash({ keepUnsynced: Infinity });
    n2.disk.insert(smallKey(KIND.stateMeta), new Uint8Array(9));
    if (!hasDonor) {
      flip(n1, key);
      await expect(get(n1, 'a')).rejects.toMatchObject({ code: 'ERR_CORRUPT' });
    }
    await cluster.advance(7000 + seed * 137);
    void n2.start();
    const replaced = cluster.run(n1.node.members.replace('n1', 'n2'));
    if (hasDonor) await replaced;
    else await expect(replaced).rejects.toMatchObject({ code: 'ERR_MEMBERSHIP_BUSY' });
    await cluster.advance('3s');
    expect(await get(hasDonor ? n2 : n1, 'b')).toBe('value');
  });
});

describe('a member without a donor', () => {
  test('serves the other keys, also after a restart, and is trusted again when the damaged value is gone', async () => {
    const [node] = await begin({ nodes: 1 });
    await store(node, 'intact');
    flip(node, await store(node, 'config'));
    for (let start = 0; start < 2; start++) {
      await expect(get(node, 'config')).rejects.toMatchObject({ code: 'ERR_CORRUPT' });
      await expect(cluster.run(node.node.put('config', 'next', { prev: true }))).rejects.toMatchObject({
        code: 'ERR_CORRUPT',
      });
      expect([await get(node, 'intact'), trustOf(node).level, node.node.readiness().ready]).toEqual([
        'value',
        'degraded',
        true,
      ]);
      node.crash();
      await cluster.run(node.start());
    }
    const { revision } = await cluster.run(node.node.put('config', 'next'));
    await cluster.run(node.node.compact(revision));
    await healed(node, 70_000);
    expect([await get(node, 'config'), trustOf(node).repairs]).toEqual(['next', 0]);
  });

  test('goes on leading beside a trusted learner, and is repaired once that has a vote', async () => {
    const [n1] = await begin({ nodes: 1 });
    await cluster.run(cluster.add('n2', { role: 'learner' }).start());
    flip(n1, await store(n1, 'config'));
    await expect(get(n1, 'config')).rejects.toMatchObject({ code: 'ERR_CORRUPT' });
    for (let i = 0; i < 5; i++) {
      expect(trustOf(n1).level).toBe('degraded');
      await store(n1, 'other');
    }
    await cluster.run(n1.node.members.promote('n2'));
    await healed(n1);
    expect(await get(n1, 'config')).toBe('value');
  });

  test('goes on leading if the disk of the only trusted voter hangs', async () => {
    const [n1, n2, n3] = await begin();
    const record = await store(n1, 'config');
    n3.disk.hold();
    await store(n1, 'other');
    vi.spyOn(replicas.get('n3')!, 'donate').mockReturnValue();
    for (const node of [n2, n1]) {
      flip(node, record);
      await expect(get(node, 'config')).rejects.toMatchObject({ code: 'ERR_CORRUPT' });
    }
    await cluster.advance(1000);
    await store(n1, 'other', 'next');
    expect(await get(n1, 'other')).toBe('next');
  });

  test('refuses exactly the writes that may read the damaged value', async () => {
    const [node] = await begin({ nodes: 1 });
    await store(node, 'a');
    flip(node, await store(node, 'b'));
    await expect(get(node, 'b')).rejects.toMatchObject({ code: 'ERR_CORRUPT' });
    const nested = (step: NestedStep) =>
      cluster.run((node.node as Node).nestedTxn({ compare: [], then: [step, { ...PUT, key: 'z' }], otherwise: [] }));
    const refused = { code: 'ERR_CORRUPT', outcome: 'none' };
    await expect(nested({ ...PUT, keepValue: true })).rejects.toMatchObject(refused);
    await expect(nested({ type: 'delete', start: 'a', end: 'c', prev: true })).rejects.toMatchObject(refused);
    await expect(nested(RANGE)).rejects.toMatchObject(refused);
    for (const harmless of [{ limit: 1 }, { countOnly: true }, { keysOnly: true }])
      await nested({ ...RANGE, ...harmless });
    await nested(PUT);
    await nested(RANGE);
    await expect(nested({ ...RANGE, revision: 3 })).rejects.toMatchObject(refused);
    expect(trustOf(node).level).toBe('degraded');
  });

  test('does not start, and discards nothing, if it cannot know which key a lost record had', async () => {
    const [node] = await begin({ nodes: 1 });
    await store(node, 'config', 'old');
    const record = await store(node, 'config', 'new');
    node.crash();
    drop(node, record);
    const before = stateKeys(node.disk);
    await cluster.run(node.start());
    expect(node.failure).toMatchObject({ code: 'ERR_CORRUPT', message: expect.stringContaining('--drop-damaged') });
    expect(stateKeys(node.disk)).toEqual(before);
  });

  test('goes on with the others if all have damaged old versions, and all heal after a compaction', async () => {
    const nodes = await begin();
    const records: Uint8Array[] = [];
    for (const { name } of nodes) records.push(await store(nodes[0], 'config', `old of ${name}`));
    await store(nodes[0], 'config', 'current');
    for (const [at, node] of nodes.entries()) {
      node.crash();
      flip(node, records[at]!);
    }
    await cluster.run(Promise.all(nodes.map((node) => node.start())));
    for (const node of nodes) expect([await get(node, 'config'), trustOf(node).level]).toEqual(['current', 'degraded']);
    await cluster.run(nodes[0].node.compact(nodes[0].node.head().revision));
    for (const node of nodes) await healed(node, 70_000);
  });
});
