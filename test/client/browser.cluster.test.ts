/**
 * Runs `kvorum/client` as in a browser: bundled from the published package, without the globals of
 * Node.
 */
import { readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { compileFunction } from 'node:vm';

import { rolldown } from 'rolldown';
import { beforeAll, expect, test } from 'vitest';

import { MemoryTracer } from '../support/memory-tracer.ts';
import { bundleLibrary } from '../../scripts/library-bundle.ts';
import type * as Client from '../../src/client/index.ts';
import { KvorumError } from '../../src/errors.ts';
import { eventually, serve } from '../support/http/wire.ts';
import { suiteDirectory } from '../support/temporary-directory.ts';
import { fetchOfPage } from './page.ts';

const root = join(import.meta.dirname, '..', '..');
const folder = suiteDirectory();

/** Globals that neither a window nor a worker has. */
const ONLY_NODE = ['process', 'Buffer', 'global', 'setImmediate', 'clearImmediate', 'require', 'module'];
const ORIGIN = 'https://app.example';

let code = '';
const warnings: string[] = [];

/** Writes the package as `npm run build` does, without its types. */
async function writePackage(target: string): Promise<void> {
  await bundleLibrary(join(target, 'dist', 'src'));
  writeFileSync(join(target, 'package.json'), readFileSync(join(root, 'package.json')));
}

beforeAll(async () => {
  await writePackage(join(folder, 'node_modules', 'kvorum'));
  const input = join(folder, 'page.js');
  writeFileSync(input, "export * from 'kvorum/client';\n");
  const bundle = await rolldown({
    input,
    platform: 'browser',
    onLog: (_level, { message }) => warnings.push(message),
  });
  const { output } = await bundle.generate({ format: 'iife', name: 'kvorum', codeSplitting: false });
  await bundle.close();
  ({ code } = output[0]);
});

/** Loads the client in a page or worker at `ORIGIN`. */
function load(): typeof Client {
  const page = { fetch: fetchOfPage(ORIGIN), globalThis: {} };
  const run = compileFunction(`${code}\nreturn kvorum;`, [...Object.keys(page), ...ONLY_NODE]);
  return run(...Object.values(page)) as typeof Client;
}

test('the bundle has no module of Node', () => {
  expect(warnings).toEqual([]);
  expect(code).not.toMatch(/\b(?:from|import)\s*\(?\s*["']node:|\brequire\(/u);
});

test('a page of the origin in --cors-origin reads, writes, watches and locks', async () => {
  const token = 'a-token-that-nobody-knows';
  const { server, node } = await serve({ corsOrigin: ORIGIN, token });
  await using client = load().connect(server.url, { token });
  const { revision } = await client.put('a', 'x', { condition: 'absent' });
  const entry = await client.get('a');
  expect(entry).toMatchObject({ value: 'x', modRevision: revision });
  const first = client.watch({ key: 'a' })[Symbol.asyncIterator]().next();
  await eventually(() => node.watches.length === 1);
  const stored = { key: 'a', value: Buffer.from('y'), createRevision: 1, version: 2, lease: null, contentType: null };
  node.watches[0]!.push({ revision: 3, events: [{ type: 'put', entry: { ...stored, modRevision: 3 } }] });
  expect((await first).value).toMatchObject({ events: [{ key: 'a', value: 'y' }] });
  await using lock = await client.lock('l', { ttl: '5s' });
  expect(lock.token).toBeGreaterThan(0);
});

test('the allowed headers of a preflight are those that the client sends, also with a tracer', async () => {
  const token = 'a-token-that-nobody-knows';
  const { server, node, send } = await serve({ corsOrigin: ORIGIN, token });
  const sent = new Set<string>();
  const fetchInPage = fetchOfPage(ORIGIN);
  const recording: Client.Fetch = (url, init) => {
    for (const name of new Headers(init.headers).keys()) sent.add(name);
    return fetchInPage(url, init);
  };
  await using client = load().connect(server.url, { token, tracer: new MemoryTracer(), fetch: recording });
  const { revision } = await client.put('a', 'x', { condition: 'absent' });
  await client.delete('a', { condition: revision, once: { key: 'deletion' } });
  // A watch that continues after a break names its position.
  await using watch = client.watch({ key: 'a' });
  const first = watch.next();
  await eventually(() => node.watches.length === 1);
  const stored = { key: 'a', value: Buffer.from('y'), createRevision: 1, version: 1, lease: null, contentType: null };
  node.watches[0]!.push({ revision: 4, events: [{ type: 'put', entry: { ...stored, modRevision: 4 } }] });
  await first;
  const second = watch.next();
  node.watches[0]!.fail(new KvorumError('ERR_CLOSED', 'the node closes'));
  await eventually(() => node.watches.length === 2);
  await watch.close();
  expect((await second).done).toBe(true);

  const headers = { origin: ORIGIN, 'access-control-request-method': 'PUT' };
  const preflight = await send('/v1/kv/a', { method: 'OPTIONS', headers });
  const allowed = String(preflight.headers['access-control-allow-headers']).toLowerCase().split(', ');
  // Only pages that call the API themselves choose a request id, or the folders of a watch.
  expect(allowed.toSorted()).toEqual([...sent, 'x-request-id', 'kvorum-folders'].toSorted());
});

test('a page of another origin is refused', async () => {
  const { server, node } = await serve();
  await using client = load().connect(server.url);
  await expect(client.get('a', { timeout: 2000 })).rejects.toMatchObject({ code: 'ERR_UNAVAILABLE' });
  expect(node.calls).toEqual([]);
});

test('features that need TCP fail with an error that names the reason', async () => {
  const { connect } = load();
  await using client = connect('kvorum://127.0.0.1:1', { secret: 'a-secret-that-is-long' });
  await expect(client.get('a')).rejects.toMatchObject({
    code: 'ERR_INVALID_ARGUMENT',
    message: expect.stringContaining('Node.js'),
  });
});
