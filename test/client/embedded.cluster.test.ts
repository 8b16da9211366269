/** Tests the client with a node in the same process, and the requests of its transport. */
import { mkdtemp, rm } from 'node:fs/promises';
import { hostname, tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterAll, beforeAll, expect, onTestFinished, test } from 'vitest';

import { REAL_ENVIRONMENT } from '../../src/base/environment.ts';
import { EmbeddedTransport } from '../../src/client/transport/embedded-transport.ts';
import { bytes, connect, delRange, json, put, range as rangeOf, value } from '../../src/client/index.ts';
import type { Attempt } from '../../src/client/transport/api.ts';
import { startNode } from '../../src/index.ts';
import type { EmbeddedNode } from '../../src/index.ts';
import { suiteDirectory } from '../support/temporary-directory.ts';

const directory = suiteDirectory();
let node: EmbeddedNode;

beforeAll(async () => {
  node = await startNode({ dataDir: directory, http: { port: 0 } });
});

afterAll(() => node.close());

test('the whole client works on it', async () => {
  const client = node.client({ owner: 'test' });
  await client.put('a', 'one');
  expect(await client.get('a')).toMatchObject({ value: 'one', version: 1 });
  await client.with(json<{ n: number }>()).put('j', { n: 1 }, { condition: 'absent' });
  await expect(client.put('j', 'x', { condition: 'absent' })).rejects.toMatchObject({ code: 'ERR_CAS_FAILED' });
  const { succeeded } = await client.txn({ if: [value('a').is('one')], then: [put('a', 'two')] });
  expect(succeeded).toBe(true);
  expect((await client.list({ prefix: '' })).entries.map(({ key }) => key)).toEqual(['a', 'j']);
  expect((await client.with(bytes).get('a'))?.value).toEqual(new TextEncoder().encode('two'));

  const watch = client.watch({ prefix: 'w/' });
  await watch.ready();
  await client.put('w/1', 'x');
  expect((await watch.next()).value).toMatchObject({ events: [{ key: 'w/1', value: 'x' }] });
  await watch.close();

  const lock = await client.lock('l', { wait: '1s' });
  await expect(client.lock('l')).rejects.toMatchObject({ code: 'ERR_LOCK_HELD' });
  await lock.release();
  const election = client.election('e');
  const term = await election.campaign({ value: 'me' });
  for await (const { value: said } of election.observe()) {
    expect(said).toBe('me');
    break;
  }
  await term.close();
  expect(await client.counter('c').add(2)).toBe(2);
  expect((await client.cluster()).name).toBe('n1');
  expect(await client.delete('a')).toMatchObject({ deleted: 1 });
  await client.close();
  await expect(client.get('a')).rejects.toMatchObject({ code: 'ERR_CLOSED' });
});

test('an empty end of a range is the same as none, by every way to the node; a deletion refuses it', async () => {
  const embedded = node.client();
  for (const key of ['z/a', 'z/b', 'z/c']) await embedded.put(key, 'x');
  const open = { start: 'z/b', end: '' };
  const http = connect(node.url!);
  for (const whole of [embedded, http]) {
    for (const [client, range, keys] of [
      [whole, open, ['z/b', 'z/c']],
      [whole.scoped('z/'), { start: 'b', end: '' }, ['b', 'c']],
    ] as const) {
      expect((await client.list(range)).entries.map(({ key }) => key)).toEqual(keys);
      expect(await client.count(range)).toBe(2);
      const { responses } = await client.txn({ then: [rangeOf(range)] });
      expect(responses[0]?.entries.map(({ key }) => key)).toEqual(keys);
      const watch = client.watch(range);
      await watch.ready();
      await client.put(keys[1], 'y');
      expect((await watch.next()).value).toMatchObject({ events: [{ key: keys[1] }] });
      await watch.close();
      const refusal = { code: 'ERR_INVALID_ARGUMENT', details: { option: 'end' } };
      await expect(client.deleteRange(range)).rejects.toMatchObject(refusal);
      await expect(client.txn({ then: [delRange(range.start, '')] })).rejects.toMatchObject(refusal);
    }
  }
  expect((await node.list(open)).count).toBe(2);
  await expect(node.deleteRange(open)).rejects.toMatchObject({ code: 'ERR_INVALID_ARGUMENT' });
  await expect(node.deleteRange({ start: 'z/b' } as never)).rejects.toMatchObject({ code: 'ERR_BAD_KEY' });
  await expect(node.txn({ then: [{ delete: open }] })).rejects.toMatchObject({ code: 'ERR_INVALID_ARGUMENT' });
  expect(await http.deleteRange({ start: 'z/b' })).toMatchObject({ deleted: 2 });
  expect(await http.deleteRange({ prefix: 'z/' })).toMatchObject({ deleted: 1 });
  await Promise.all([embedded.close(), http.close()]);
});

test('a position of a watch is good for any way to the node', async () => {
  const transport = new EmbeddedTransport(node);
  const attempt: Attempt = { timeoutMs: 1000, once: null, signal: new AbortController().signal };
  const request = { span: { prefix: 'p/' }, from: null, after: null, prev: false, filter: null, idleMs: 1000 };
  const stream = await transport.watch(request, attempt);
  const begin = await stream.next();
  expect(begin).toMatchObject({ events: [], revision: node.head().revision });
  await node.put('p/1', 'x');
  await node.put('p/2', 'x');
  const first = await stream.next();
  stream.close();
  expect(await stream.next()).toBeNull();

  const again = await transport.watch({ ...request, after: first!.position }, attempt);
  expect(await again.next()).toMatchObject({ revision: first!.revision, events: [] });
  expect(await again.next()).toMatchObject({ events: [{ entry: { key: 'p/2' } }] });
  again.close();
  const response = await fetch(`${node.url}/v1/watch?prefix=p/`, { headers: { 'last-event-id': first!.position! } });
  const reader = response.body!.pipeThrough(new TextDecoderStream()).getReader();
  let text = '';
  while (!text.includes('p/2')) text += (await reader.read()).value ?? '';
  expect(text).not.toContain('p/1');
  expect(text).toContain(`id: ${first!.position!}\n`);
  await reader.cancel();
  await expect(transport.watch({ ...request, after: 'nonsense' }, attempt)).rejects.toMatchObject({
    code: 'ERR_INVALID_ARGUMENT',
  });
});

test('clients end with the node, and release their locks and leases', async () => {
  const dir = await mkdtemp(join(tmpdir(), 'kvorum-embedded-'));
  const one = await startNode({ dataDir: dir });
  const client = one.client();
  const lock = await client.lock('held', { ttl: '1h' });
  await one.close();
  expect(lock.signal.aborted).toBe(true);
  await expect(client.get('a')).rejects.toMatchObject({ code: 'ERR_CLOSED' });
  expect(() => one.client()).toThrow(/closed/u);
  const again = await startNode({ dataDir: dir });
  expect((await again.locks.get('held')).holders).toEqual([]);
  await again.close();
  await rm(dir, { recursive: true, force: true });
});

test('the default owner names the process, unless another process may repeat the request', async () => {
  const own = { host: hostname(), pid: process.pid };
  const other = connect(node.url!, { environment: { ...REAL_ENVIRONMENT, owner: { host: 'other', pid: 1 } } });
  const [client, anonymous] = [connect(node.url!), connect(node.url!, { owner: null })];
  onTestFinished(async () => void (await Promise.all([other.close(), client.close(), anonymous.close()])));
  await client.lock('owned');
  await anonymous.lock('anonymous');
  expect((await client.locks.get('owned')).holders).toMatchObject([{ owner: own }]);
  expect((await client.locks.get('anonymous')).holders).toMatchObject([{ owner: null }]);
  expect(await client.leaseInfo((await client.lease()).id)).toMatchObject({ owner: own });

  const repeatable = async (caller: typeof client): Promise<unknown[]> => [
    (await caller.lock('repeated', { once: { key: 'lock' } })).token,
    (await caller.lease({ once: { key: 'lease' } })).id,
    await caller.put('repeated', 'x', { ttl: '1m', once: { key: 'put' } }),
  ];
  const first = await repeatable(client);
  expect(await repeatable(other)).toEqual(first);
});
