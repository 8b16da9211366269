/** Tests `kvorum export` and `kvorum import` with a node in this process. */
import { afterAll, beforeAll, expect, test } from 'vitest';

import { planImport, writePlan } from '../../cmd/transfer/import-run.ts';
import { parseKeyFile } from '../../cmd/transfer/key-file.ts';
import { bytes, type Client } from '../../src/client/index.ts';
import { startNode, type EmbeddedNode } from '../../src/index.ts';
import * as fc from '../support/property.ts';
import { suiteDirectory } from '../support/temporary-directory.ts';
import { inProcess, type Ended } from '../support/in-process-cli.ts';

const directory = suiteDirectory();
let node: EmbeddedNode;
let client: Client;
beforeAll(async () => {
  node = await startNode({ dataDir: directory, http: { port: 0 }, limits: { maxValueBytes: 10_000 } });
  client = node.client();
});
afterAll(() => node.close());

const run = (args: readonly string[], input: string | Uint8Array = ''): Promise<Ended> =>
  inProcess(args, { KVORUM_ENDPOINTS: node.url!, KVORUM_TIMEOUT: '30s' }, [], input);
const importing = (file: string | Uint8Array, ...args: string[]): Promise<Ended> => run(['import', '-', ...args], file);
const fileOf = (...entries: readonly unknown[]): string => JSON.stringify({ entries }, null, 1);
const revisionNow = async (): Promise<number> => (await client.list({ limit: 1 })).revision;
const listed = async (prefix: string): Promise<string> => (await run(['ls', prefix])).stdout;

/** Output of `etcdctl get --prefix -w json app/`, with a binary, an empty and a leased value. */
const OF_ETCD =
  '{"header":{"cluster_id":18129352667138957048,"member_id":6889834243458468174,"revision":5,"raft_term":2},"kvs":[' +
  '{"key":"YXBwL2JpbmFyeQ==","create_revision":3,"mod_revision":3,"version":1,"value":"/wA="},' +
  '{"key":"YXBwL2Ri","create_revision":2,"mod_revision":2,"version":1,"value":"cHJpbWFyeQ=="},' +
  '{"key":"YXBwL2VtcHR5","create_revision":4,"mod_revision":4,"version":1},' +
  '{"key":"YXBwL2xlYXNlZA==","create_revision":5,"mod_revision":5,"version":1,"value":"eA==","lease":670652384524271112}],"count":4}';

test('generated keys, values and content types come back byte for byte, and only once', async () => {
  const texts = fc.oneof(fc.string({ unit: 'binary' }), fc.constantFrom('\uFEFFa', '\uFFFD', '\r\n', '\u2028', '/../'));
  const data = fc.oneof(
    fc.uint8Array(),
    texts.map((text) => Buffer.from(text)),
  );
  const entry = fc.tuple(data, data, fc.constantFrom('application/octet-stream', 'text/plain; charset="x"'));
  const generated = await fc.sample(entry, { numRuns: 600 });
  const keyOf = (prefix: string, at: number): Buffer =>
    Buffer.concat([Buffer.from(`${prefix}${at}:`), generated[at]![0]]);
  const raw = client.with(bytes);
  await Promise.all(generated.map(([, value, contentType], at) => raw.put(keyOf('a/', at), value, { contentType })));

  const { stdout: file } = await run(['export', 'a/']);
  expect((await importing(file, '--prefix', 'a/', '--to', 'b/')).stdout).toBe('created 600\n');
  const copies = await Promise.all(generated.map((_, at) => raw.get(keyOf('b/', at))));
  expect(copies.map((copy) => [[...copy!.value], copy!.contentType])).toEqual(
    generated.map(([, value, type]) => [[...value], type]),
  );
  const revision = await revisionNow();
  expect((await importing(file)).stdout).toBe('created 0, unchanged 600\n');
  expect(await revisionNow()).toBe(revision);
  await raw.put('a/later', Buffer.from('x'));
  expect((await run(['export', 'a/', '--revision', String(revision)])).stdout).toBe(file);
});

test('keys of leases, of the kit and of the cluster are skipped and counted', async () => {
  await client.put('k/leased', 'mine', { ttl: '1h' });
  await client.put('kit/x', '1');
  const keys = ['k/leased', 'k/plain', 'kit/y', '_kvorum/y'].map((key) => ({ key, value: 'é' }));
  expect((await importing(fileOf(...keys))).stdout).toBe('created 1, skipped 3\n');
  expect(await run(['export', 'k'])).toMatchObject({
    stdout: '{"entries": [\n  {"key":"k/plain","value":"é"}\n]}\n',
    stderr: expect.stringMatching(/^exported 1 at revision \d+, skipped 2 /u),
  });
});

test('files of etcdctl and Consul are imported, and keep the present content types', async () => {
  expect((await importing(OF_ETCD)).stdout).toBe('created 3, skipped 1\n');
  expect(await listed('app/')).toBe('app/binary\t(2 bytes)\napp/db\tprimary\napp/empty\t\n');
  expect((await importing(OF_ETCD.replaceAll(/,"value":"[^"]*"/gu, ''))).stderr).toContain('without --keys-only');
  await client.put('consul/a', 'old', { contentType: 'text/x-own' });
  const ofConsul = JSON.stringify([
    { key: 'a', flags: 42, value: 'bmV3' },
    { key: 'b/', flags: 0, value: '' },
  ]);
  expect(await importing(ofConsul, '--to', 'consul/')).toMatchObject({
    stdout: 'created 1, replaced 1\n',
    stderr: expect.stringContaining('lose their flags'),
  });
  expect(await client.get('consul/a')).toMatchObject({ value: 'new', contentType: 'text/x-own' });
});

test('a list without flags is refused, because its values may be plain text', async () => {
  const list = (fields: object): string => JSON.stringify([{ key: 'list/stage', value: btoa('dev'), ...fields }]);
  expect(await importing(list({}))).toMatchObject({ code: 2, stderr: expect.stringContaining('add "flags": 0') });
  expect(await client.get('list/stage')).toBeNull();
  expect(await importing(list({ flags: 0 }))).toMatchObject({ code: 0, stdout: 'created 1\n' });
  expect((await client.get('list/stage'))?.value).toBe('dev');
});

test('a file with keys of a scoped kit is refused, because their steps would run again', async () => {
  const file = JSON.stringify({ entries: [{ key: 'shop/kit/s/orders/f/1', value: '{}' }] });
  expect(await importing(file)).toMatchObject({ code: 2, stderr: expect.stringContaining('a key of the kit') });
  expect(await client.count({ prefix: 'shop/kit/' })).toBe(0);
});

test('a file with a byte order mark, CRLF or UTF-16 has the same keys', () => {
  const plain = fileOf({ key: 'zoé', value: 'a\n😀' });
  const saved = `\uFEFF// Edited.\r\n${plain.replaceAll('\n', '\r\n')}`;
  for (const file of [Buffer.from(saved), Buffer.from(saved, 'utf16le'), Buffer.from(saved, 'utf16le').swap16()]) {
    expect(parseKeyFile(file)).toEqual(parseKeyFile(Buffer.from(plain)));
  }
});

const GOOD = Array.from({ length: 130 }, (_, at) => ({ key: `good/${at}`, value: '' }));

test.each([
  ['the text is empty', ''],
  ['a closing ] is missing', fileOf(...GOOD).slice(0, -4)],
  ['save the file as UTF-8', Buffer.from(fileOf({ key: 'é', value: '' }), 'latin1')],
  ['is no output of', '{"a": "1"}'],
  ['only one page', '{"entries": [], "nextCursor": "x"}'],
  ['without --limit', OF_ETCD.replace('"count"', '"more":true,"count"')],
  ['If they are plain text', '[{"key": "a", "value": "true"}]'],
  ['entry 131 ("good/0"): entry 1 has the same key', fileOf(...GOOD, GOOD[0])],
  ['"value" is missing', fileOf(...GOOD, { key: 'x' })],
  ['"value" must be text', fileOf(...GOOD, { key: 'x', value: 5 })],
  ['not valid base64', fileOf(...GOOD, { key: 'x', value: 'a b', encoding: 'base64' })],
  ['not valid utf8', fileOf(...GOOD, { key: 'x', value: '\uD800' })],
  ['"encodng" is none of', fileOf(...GOOD, { key: 'x', value: '', encodng: 'base64' })],
  ['--max-key-bytes', fileOf(...GOOD, { key: 'x'.repeat(4097), value: '' })],
  ['--max-value-bytes', fileOf(...GOOD, { key: 'x', value: 'x'.repeat(10_001) })],
  ['has 1000001 keys, and the limit', `[${'0,'.repeat(1_000_001)}]`],
])('a refused file writes nothing: %s', async (cause, file) => {
  const revision = await revisionNow();
  const { code, stderr } = await importing(file);
  expect([code === 0, stderr, await revisionNow()]).toEqual([false, expect.stringContaining(cause), revision]);
});

test('a dry run lists the changes, and a key that is written after the comparison is kept', async () => {
  await client.put('dry/a', 'old');
  const file = fileOf({ key: 'dry/a', value: 'new' }, { key: 'dry/b', value: 'new' });
  expect((await importing(file, '--dry-run')).stdout).toBe(
    'replaced\tdry/a\ncreated\tdry/b\ndry run: created 1, replaced 1\n',
  );
  expect((await importing(file, '--prefix', 'wet/')).code).toBe(3);
  expect((await importing(file, '--to', '')).code).toBe(2);
  expect(await listed('dry/')).toBe('dry/a\told\n');
  const plan = await planImport(client, parseKeyFile(Buffer.from(file)), { prefix: '', to: '' }, () => undefined);
  await client.put('dry/a', 'later');
  expect(await writePlan(client, plan, () => undefined)).toMatchObject({ created: 1, replaced: 0, kept: 1 });
  expect(await listed('dry/')).toBe('dry/a\tlater\ndry/b\tnew\n');
});

test('empty standard input is refused as a value, and a cut list in JSON says so on standard error', async () => {
  expect(await run(['put', 'cut/c'])).toMatchObject({ code: 2, stderr: expect.stringContaining('input is empty') });
  for (const key of ['cut/a', 'cut/b']) expect(await run(['put', key, ''])).toMatchObject({ code: 0, stderr: '' });
  expect((await run(['ls', 'cut/', '--limit', '1', '-o', 'json'])).stderr).toContain('1 of 2 keys');
});
