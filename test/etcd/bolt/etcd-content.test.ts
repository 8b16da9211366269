/** Moves the content of simulated clusters through files of etcd, without an etcd. */
import { describe, expect, test } from 'vitest';
import { accessOf } from '../../../src/api/access.ts';
import type { WatchBatch } from '../../../src/api/coordination.ts';
import { etcdCallsOf } from '../../../src/api/etcd-calls.ts';
import type { KvorumNode } from '../../../src/api/kvorum-node.ts';
import type { SnapshotSource, StoreContent, StoredVersion } from '../../../src/api/snapshot.ts';
import { writeBolt } from '../../../src/etcd/bolt/bolt-writer.ts';
import { encodeRevision } from '../../../src/etcd/bolt/etcd-buckets.ts';
import { writeEtcdDatabase } from '../../../src/etcd/bolt/etcd-export.ts';
import { readEtcdSnapshot } from '../../../src/etcd/bolt/etcd-import.ts';
import { policyOf } from '../../../src/etcd/bolt/stored-auth.ts';
import { rangeStep } from '../../../src/etcd/calls/range-reader.ts';
import { encode } from '../../../src/etcd/codec.ts';
import { ACCESS_KEY } from '../../../src/machine/access/policy.ts';
import { checkLimits } from '../../../src/node/backup/content-limits.ts';
import { originOf } from '../../../src/node/backup/store-content.ts';
import type { SimCluster, SimNode } from '../../../src/testing/index.ts';
import { addNode, begin, clusterOfToday } from '../../support/simulated-backup.ts';
import { bytesOf, collect, sourceOf, withSha256 } from './memory-files.ts';

const LARGE_LEASE = (2n ** 64n - 5n).toString();

function versionOf(revision: number, key: string, text: string, more: Partial<StoredVersion> = {}): StoredVersion {
  const value = Buffer.from(text);
  return { revision, subOperation: 0, key, createRevision: revision, version: 1, lease: null, value, ...more };
}

function contentOf(versions: readonly StoredVersion[], more: Partial<StoreContent> = {}): StoreContent {
  async function* read(): AsyncGenerator<readonly StoredVersion[]> {
    for (const version of versions) yield [version];
  }
  const revision = versions.at(-1)?.revision ?? 1;
  return { revision, compactedRevision: 0, leases: [], policy: null, versions: read, ...more };
}

/** Compacted at 4. Revisions 6 and 9 have no changes. */
const VERSIONS = [
  versionOf(3, 'a', 'a3', { createRevision: 2, version: 2 }),
  versionOf(5, 'a', 'a5', { createRevision: 2, version: 3 }),
  versionOf(5, 'b\xff', 'b5', { subOperation: 1 }),
  versionOf(7, 'a', '', { version: 0 }),
  versionOf(8, 'leased', 'l8', { lease: LARGE_LEASE }),
];
const CONTENT = contentOf(VERSIONS, {
  revision: 9,
  compactedRevision: 4,
  leases: [{ id: LARGE_LEASE, ttlMs: 60_000 }],
});

async function throughFile(content: StoreContent) {
  return await readEtcdSnapshot(sourceOf(withSha256(await bytesOf(await writeEtcdDatabase(content)))));
}

async function versionsOf(content: StoreContent): Promise<StoredVersion[]> {
  return (await collect(content.versions())).flat().map((each) => ({ ...each, value: Buffer.from(each.value) }));
}

describe('a file of etcd', () => {
  test('has the versions, the leases and the last revision, even if that has no change', async () => {
    const read = await throughFile(CONTENT);
    expect(read).toMatchObject({ revision: 9, compactedRevision: 4, leases: CONTENT.leases, versionCount: 5 });
    expect(read.policy).toBeNull();
    expect(await versionsOf(read)).toEqual(VERSIONS);
  });

  test('has the principals as users, with their prefixes as roles', async () => {
    const shop = [{ access: 'write', key: { hex: 'ff' }, end: null }] as const;
    const principals = { root: { roles: ['admin'] }, a: { read: [''], keyRoles: ['shop'] }, anonymous: {} } as const;
    const { policy } = await throughFile(contentOf([], { policy: { enforce: true, principals, keyRoles: { shop } } }));
    expect(policy).toEqual({
      enforce: false,
      open: true,
      principals: { root: { roles: ['admin'] }, a: { keyRoles: ['principal:a', 'shop'] } },
      keyRoles: { shop, 'principal:a': [{ access: 'read', key: '\0', end: null }] },
    });
  });

  test('with authentication gives an enforced policy, and names the users that it cannot have', () => {
    const user = (name: string) => ({ name: Buffer.from(name), password: Buffer.from('$2a$'), roles: ['root'] });
    const { policy, omitted, withPassword } = policyOf({
      isEnabled: true,
      users: ['anonymous', 'bob@example.com', 'root'].map((name) => ({ ...user(name), options: undefined })),
      roles: [],
    });
    expect(policy).toEqual({ enforce: true, principals: { root: { roles: ['admin'] } }, keyRoles: {} });
    expect(omitted).toEqual([expect.stringContaining('"anonymous"'), expect.stringContaining('"bob@example.com"')]);
    expect(withPassword).toEqual(['root']);
  });

  const key = Buffer.from('a');
  test.each([
    ['a short revision', Buffer.from('short'), encode('KeyValue', { key })],
    ['no value above the compacted revision', encodeRevision(2), Buffer.alloc(0)],
    ['no protobuf', encodeRevision(2), Buffer.from([0x0a, 0x7f])],
    ['another revision', encodeRevision(2), encode('KeyValue', { key, createRevision: 2, modRevision: 3, version: 1 })],
    ['no version', encodeRevision(2), encode('KeyValue', { key, createRevision: 2, modRevision: 2 })],
    ['a revision beyond 2^52', encodeRevision(2 ** 53, 0, true), encode('KeyValue', { key })],
  ])('is refused if an entry has %s', async (_, revision, value) => {
    const buckets = [
      { name: 'key', entries: () => [[{ key: revision, value }]] },
      { name: 'meta', entries: () => [] },
    ];
    const file = await bytesOf(await writeBolt(buckets));
    await expect(readEtcdSnapshot(sourceOf(file))).rejects.toMatchObject({ code: 'ERR_CORRUPT' });
  });

  test('may have the empty entry of a restore with a bumped revision', async () => {
    const put = encode('KeyValue', { key, createRevision: 2, modRevision: 2, version: 1 });
    const entries = [
      { key: encodeRevision(2), value: put },
      { key: encodeRevision(1002), value: Buffer.alloc(0) },
    ];
    const buckets = [
      { name: 'key', entries: () => [entries] },
      { name: 'meta', entries: () => [[{ key: Buffer.from('scheduledCompactRev'), value: encodeRevision(1002) }]] },
    ];
    const snapshot = await readEtcdSnapshot(sourceOf(await bytesOf(await writeBolt(buckets))));
    expect(snapshot).toMatchObject({ revision: 1002, compactedRevision: 1002, versionCount: 1 });
    expect((await collect(snapshot.versions())).flat()).toMatchObject([{ key: 'a', revision: 2 }]);
  });

  test('is told from the bbolt file of another program', async () => {
    const file = await bytesOf(await writeBolt([{ name: 'logs', entries: () => [] }]));
    await expect(readEtcdSnapshot(sourceOf(file))).rejects.toThrow(/no snapshot of etcd/u);
  });
});

describe('limits', () => {
  const large = 'x'.repeat(1536 * 1024 + 1);

  test('existing keys and values above the default limits are named, with the option for them', async () => {
    const versions = [
      versionOf(2, 'gone', large),
      versionOf(3, 'gone', '', { version: 0 }),
      versionOf(4, 'big', large),
    ];
    expect(await checkLimits(contentOf([...versions, versionOf(5, 'k'.repeat(5000), '')]))).toEqual([
      expect.stringMatching(/: "k{100}"… \(5000 bytes\)\. .* --max-key-bytes 5000 /u),
      expect.stringMatching(/: "big" \(1572865 bytes\)\. .* --max-value-bytes 1572865 /u),
    ]);
  });

  test.each([
    [versionOf(2, ACCESS_KEY, '{}'), /"_kvorum\/access" of revision 2: Kvorum keeps its access policy there/u],
    [versionOf(2, 'k'.repeat(70_000), ''), /it has 70000 bytes/u],
    [versionOf(2, 'huge', 'x'.repeat(8_388_616)), /"huge" of revision 2: its value has 8388616 bytes/u],
  ])('a key that no node can have is refused (%#)', async (version, message) => {
    await expect(checkLimits(contentOf([version]))).rejects.toThrow(message);
  });
});

describe('an imported cluster', () => {
  /** Returns the events from a revision on, up to that of the key `last`. */
  function eventsFrom(cluster: SimCluster, member: SimNode, from: number): Promise<string[]> {
    const shown = ({ events }: WatchBatch): string[] => events.map(({ type, entry }) => `${type} ${entry.key}`);
    const reading = member.call(async (node) => {
      const events: string[] = [];
      const watch = await node.watch({ prefix: '', from, prev: true });
      while (events.at(-1) !== 'put last') events.push(...shown((await watch.next()).value as WatchBatch));
      watch.close();
      return events;
    });
    return cluster.run(reading);
  }

  test('keeps history and leases through writes, a restart and a join, and continues from the clock', async () => {
    const cluster = await clusterOfToday(1);
    const { node: first, founded } = await begin(cluster, 'r1', originOf(await throughFile(CONTENT)));
    expect(founded).toMatchObject({ revision: 9, endedLeases: 0 });
    expect(founded.nextRevision).toBeGreaterThan(1e12);
    const { revision } = await cluster.run(first.call((node) => node.put('last', Buffer.from('x'))));
    expect(revision).toBe(founded.nextRevision);
    first.crash();
    await cluster.run(first.start());
    const second = addNode(cluster, 'r2', { join: ['r1:1'] });
    await cluster.run(second.start());
    await cluster.until(() => second.state === 'running' && second.node.readiness().ready, 'r2');

    for (const member of [first, second]) {
      const old = await cluster.run(member.call((node) => node.get('a', { revision: 4 })));
      expect(old.entry).toMatchObject({ createRevision: 2, modRevision: 3, version: 2 });
      await expect(cluster.run(member.call((node) => node.get('a', { revision: 3 })))).rejects.toMatchObject({
        code: 'ERR_COMPACTED',
      });
      expect(await eventsFrom(cluster, member, 5)).toEqual([
        'put a',
        'put b\xff',
        'delete a',
        'put leased',
        'put last',
      ]);
      expect(await eventsFrom(cluster, member, revision - 1)).toEqual(['put last']);
    }
    const leased = () => cluster.run(first.call((node) => node.get('leased')));
    expect((await leased()).entry).toMatchObject({ lease: LARGE_LEASE });
    await cluster.advance(65_000);
    expect((await leased()).entry).toBeNull();
    cluster.close();
  });

  test.each([
    ['without users', null],
    ['with users', { enforce: false, principals: { root: { roles: ['admin'] } } }],
  ] as const)(
    'ends each watch and read of a client that has seen a write after the snapshot, %s',
    async (_, policy) => {
      const cluster = await clusterOfToday(3);
      const { node: member, founded } = await begin(
        cluster,
        'r1',
        originOf(contentOf(VERSIONS, { compactedRevision: 4, policy })),
      );
      const restoredAt = founded.nextRevision - 1;
      await cluster.run(member.call((node) => node.put('last', Buffer.from('x'))));
      const gone = { code: 'ERR_COMPACTED', details: { compactRevision: restoredAt } };
      const mustEnd = async (seen: number): Promise<void> => {
        const step = rangeStep({ start: 'a', end: 'z' }, { revision: seen });
        const put = {
          type: 'put',
          key: 'b',
          value: Buffer.from('x'),
          lease: null,
          prev: false,
          keepValue: false,
          keepLease: false,
        } as const;
        const calls: ((node: KvorumNode) => Promise<unknown>)[] = [
          (node) => node.watch({ from: seen + 1 }),
          (node) => node.get('a', { revision: seen }),
          (node) => node.list({ revision: seen }),
          (node) => etcdCallsOf(node).nestedTxn({ compare: [], then: [step], otherwise: [] }),
          (node) => etcdCallsOf(node).nestedTxn({ compare: [], then: [step, put], otherwise: [] }),
        ];
        for (const call of calls) await expect(cluster.run(member.call(call)), `${seen}`).rejects.toMatchObject(gone);
      };
      for (const seen of [9, 10, 11, 1e9, restoredAt - 2]) await mustEnd(seen);
      for (const from of [9, restoredAt, restoredAt + 1])
        expect(await eventsFrom(cluster, member, from)).toEqual(['put last']);

      // A compactor, such as that of Kubernetes, remembers a lost revision too.
      await cluster.run(member.call((node) => node.compact(20)));
      await cluster.run(member.close());
      await cluster.run(member.start());
      await cluster.until(() => member.node.readiness().ready, 'r1');
      await mustEnd(20);
      cluster.close();
    },
  );

  test('exports its content again, without the versions of its policy', async () => {
    const cluster = await clusterOfToday(2);
    const policy = { enforce: true, principals: { root: { roles: ['admin'] } } } as const;
    const { node: member } = await begin(cluster, 'r1', originOf({ ...CONTENT, policy }));
    const exporting = member.call(async (node) => {
      const access = accessOf(node)!;
      expect(access.policy()).toEqual(policy);
      const { revision } = await access.apply({ ...policy, enforce: false });
      const snapshot = await (node as unknown as SnapshotSource).snapshot();
      const read = await throughFile(await snapshot.content());
      snapshot.close();
      return { revision, read };
    });
    const { revision, read } = await cluster.run(exporting);
    expect(read).toMatchObject({ revision, compactedRevision: 4, leases: CONTENT.leases });
    expect(await versionsOf(read)).toEqual(VERSIONS);
    cluster.close();
  });
});
