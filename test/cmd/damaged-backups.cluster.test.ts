/** `save`, `verify` and `restore` on files with right outer checksums and wrong records. */
import { once } from 'node:events';
import { readdir, rm, writeFile } from 'node:fs/promises';
import { createServer } from 'node:http';
import type { AddressInfo } from 'node:net';
import path from 'node:path';
import { afterAll, beforeAll, expect, onTestFinished, test } from 'vitest';

import type { SnapshotSource, StoreContent } from '../../src/api/snapshot.ts';
import { writeEtcdDatabase } from '../../src/etcd/bolt/etcd-export.ts';
import { startNode, type EmbeddedNode } from '../../src/index.ts';
import { ACCESS_KEY } from '../../src/machine/access/policy.ts';
import { TABLES } from '../../src/machine/tables.ts';
import { loadMachine } from '../../src/node/replica/load-machine.ts';
import { openLevelStore } from '../../src/storage/leveldb/level-store.ts';
import type { SnapshotHeader } from '../../src/storage/snapshot-file/snapshot-format.ts';
import { SnapshotReader } from '../../src/storage/snapshot-file/snapshot-reader.ts';
import { snapshotFile } from '../../src/storage/snapshot-file/snapshot-writer.ts';
import type { StateRecord } from '../../src/storage/types.ts';
import { Random } from '../../src/testing/random.ts';
import { bytesOf, collect, withSha256 } from '../etcd/bolt/memory-files.ts';
import { TEST_SEED } from '../support/seed.ts';
import { suiteDirectory } from '../support/temporary-directory.ts';
import { NODE_HEADERS } from '../support/node-headers.ts';
import { inProcess } from '../support/in-process-cli.ts';

const directory = suiteDirectory();
let node: EmbeddedNode;
let header: SnapshotHeader;
let records: readonly StateRecord[];

beforeAll(async () => {
  node = await startNode({ dataDir: path.join(directory, 'n1'), http: { port: 0 } });
  const leases = [await node.leases.grant({ ttlMs: 600_000 }), await node.leases.grant({ ttlMs: 600_000 })];
  for (const { id } of leases) await node.locks.acquire('shared', { lease: id, mode: 'read' });
  await node.put('leased', 'x', { lease: leases[0]!.id });
  for (let i = 0; i < 8; i++) await node.put(`key${i % 3}`, `value ${i}`, { once: { key: `write${i}` } });
  await node.delete('key0');
  await node.counters.add('count');
  const snapshot = await (node as unknown as SnapshotSource).snapshot();
  const reader = await SnapshotReader.open(snapshot.file);
  [header, records] = [reader.header, (await collect(reader.chunks())).flat()];
  snapshot.close();
});
afterAll(() => node.close());

/** Returns a file with two chunks. */
async function fileOf(some: readonly StateRecord[], hasSum: boolean): Promise<Buffer> {
  const chunks = [some.slice(0, 5), some.slice(5)];
  const read = async () => ({ records: chunks.shift()!, done: chunks.length === 0 });
  return Buffer.concat(await collect(snapshotFile(hasSum ? header : { ...header, sum: undefined }, { read })));
}

/** Expects the same verdict of both commands, and that a restored state loads. */
async function verdictOn(bytes: Buffer): Promise<{ readonly code: number; readonly stderr: string }> {
  const [file, dataDir] = [path.join(directory, 'backup'), path.join(directory, 'restored')];
  await writeFile(file, bytes);
  const { code, stderr } = await inProcess(['snapshot', 'verify', file]);
  expect(await inProcess(['snapshot', 'restore', file, '--data-dir', dataDir])).toMatchObject({ code, stderr });
  if (code === 0) {
    const store = await openLevelStore({ directory: dataDir });
    try {
      await loadMachine(store);
    } finally {
      await store.close();
    }
  }
  await rm(dataDir, { recursive: true, force: true });
  return { code, stderr };
}

function altered({ key, value }: StateRecord, at: number, bit = 0): StateRecord {
  return { key, value: Uint8Array.from(value, (byte, i) => (i === at ? byte ^ (1 << bit) : byte)) };
}

const DAMAGES: Readonly<Record<string, (at: number, random: Random) => readonly StateRecord[]>> = {
  dropped: (at) => records.toSpliced(at, 1),
  doubled: (at) => records.toSpliced(at, 0, records[at]!),
  altered: (at, random) =>
    records.with(at, altered(records[at]!, random.uint32() % records[at]!.value.length, random.uint32() % 8)),
  'out of order': (at) => records.toSpliced(at, 1).toSpliced(at === 0 ? 1 : at - 1, 0, records[at]!),
};

test.each([true, false])('an intact file is accepted (with a sum: %s)', async (hasSum) => {
  expect(header.sum).toBeTypeOf('number');
  expect((await verdictOn(await fileOf(records, hasSum))).code).toBe(0);
});

test.each(Object.keys(DAMAGES))(
  `verify accepts the files that restore accepts: a record is %s (seed ${TEST_SEED})`,
  async (kind) => {
    const random = new Random(TEST_SEED);
    for (let i = 0; i < 10; i++) {
      const at = random.uint32() % records.length;
      const hasSum = random.chance(0.5);
      const { code } = await verdictOn(await fileOf(DAMAGES[kind]!(at, random), hasSum));
      // Only the sum shows each missing record.
      if (hasSum || kind !== 'dropped') expect(code, `record ${at}`).toBe(1);
    }
  },
  120_000,
);

test('records that contradict each other are refused without a sum', async () => {
  const withoutLock = records.filter(({ key }) => key[0] !== TABLES.locks);
  expect((await verdictOn(await fileOf(withoutLock, false))).stderr).toContain('has contenders but no record');
});

function withAlteredValue(): { readonly some: readonly StateRecord[]; readonly record: StateRecord } {
  const at = records.findIndex(({ value }) => Buffer.from(value).includes('value 7'));
  const record = altered(records[at]!, records[at]!.value.length - 1);
  return { some: records.with(at, record), record };
}

test('the report names file, offset and key', async () => {
  const { some, record } = withAlteredValue();
  const bytes = await fileOf(some, true);
  const offset = bytes.indexOf(Buffer.concat([record.key, record.value])) - 8;
  const { stderr } = await verdictOn(bytes);
  expect(stderr).toContain(
    `${path.join(directory, 'backup')}: the snapshot is damaged or incomplete at byte ${offset}:`,
  );
  expect(stderr).toContain('the key "key1" at revision');
});

test('save leaves no file if a member of an earlier release sends a damaged record', async () => {
  const bytes = await fileOf(withAlteredValue().some, false);
  const member = createServer(({ url }, response) => {
    response.setHeaders(new Headers(NODE_HEADERS));
    if (url?.includes('/v1/snapshot') === true) return void response.end(bytes);
    void fetch(`${node.url}${url}`).then(async (answer) => {
      response.writeHead(answer.status, { 'content-type': 'application/json' }).end(await answer.text());
    });
  }).listen(0, '127.0.0.1');
  onTestFinished(() => member.close().closeAllConnections());
  await once(member, 'listening');
  const endpoint = `http://127.0.0.1:${(member.address() as AddressInfo).port}`;
  const saved = await inProcess(['snapshot', 'save', path.join(directory, 'saved'), '--endpoints', endpoint]);
  expect(saved).toMatchObject({ code: 1, stderr: expect.stringContaining('the key "key1"') });
  expect((await readdir(directory)).filter((name) => name.startsWith('saved'))).toEqual([]);
});

test.each([
  ['a', true],
  [ACCESS_KEY, false],
])('verify and restore agree on a file of etcd with the key %s', async (key, isAccepted) => {
  const version = { revision: 2, subOperation: 0, key, createRevision: 2, version: 1, lease: null };
  async function* versions(): ReturnType<StoreContent['versions']> {
    yield [{ ...version, value: Buffer.from('v') }];
  }
  const content = { revision: 2, compactedRevision: 0, leases: [], policy: null, versions };
  const { code } = await verdictOn(withSha256(await bytesOf(await writeEtcdDatabase(content))));
  expect(code === 0).toBe(isAccepted);
});
