/** Tests `deleteRange` with `inParts`. */
import { mkdtempSync } from 'node:fs';
import { join } from 'node:path';
import { describe, expect, onTestFinished, test } from 'vitest';

import { accessOf } from '../../src/api/access.ts';
import { connect, put, type Client, type Key } from '../../src/client/index.ts';
import { startNode } from '../../src/index.ts';
import { suiteDirectory } from '../support/temporary-directory.ts';

const SECRET = 'an example secret of 32 letters.';
const IN_PARTS = { inParts: true };
const directory = suiteDirectory();

const numbered = (prefix: string, count: number, from = 0): string[] =>
  Array.from({ length: count }, (_, at) => prefix + String(from + at).padStart(6, '0'));

async function fill(client: Client, keys: readonly Key[]): Promise<void> {
  const writes = [];
  for (let at = 0; at < keys.length; at += 128) {
    writes.push(client.txn({ then: keys.slice(at, at + 128).map((key) => put(key, 'v')) }));
  }
  await Promise.all(writes);
}

/** Returns a client that calls `before` with the number of each transaction before it sends it. */
function interrupted(url: string, before: (part: number) => Promise<Response | void>): Client {
  let parts = 0;
  const client = connect(url, {
    attemptTimeout: '60s',
    timeout: '60s',
    fetch: async (to, init) => (to.includes('/v1/txn') && (await before(++parts))) || fetch(to, init),
  });
  onTestFinished(() => client.close());
  return client;
}

describe('a deletion in parts', () => {
  async function start(more: Partial<Parameters<typeof startNode>[0]> = {}) {
    const dataDir = mkdtempSync(join(directory, 'n-'));
    const node = await startNode({ dataDir, secret: SECRET, http: { port: 0 }, ...more });
    const client = connect(node.url!, { timeout: '60s' });
    onTestFinished(async () => {
      await client.close();
      await node.close();
    });
    return { node, client, url: node.url! };
  }

  test('deletes the same keys as an atomic deletion', async () => {
    const { node, client } = await start();
    const binary = Array.from({ length: 1100 }, (_, at) => Uint8Array.of(0xff, at >> 8, at & 0xff));
    const keys = [
      ...'A _kvorum _kvorum0 a s s/ s/ü s0 s/_kvorum/x'.split(' '),
      '_kvorum/services/s%2Fapi/1',
      's/_kvorum/services/api/1',
      Uint8Array.of(0xfe, 0xff),
      ...numbered('_kvorum/x/', 2100),
      ...numbered('s/k/', 1100),
      ...binary,
    ];
    const peer = connect(`kvorum://${node.address}`, { secret: SECRET });
    onTestFinished(() => peer.close());
    const left = async (): Promise<string[]> => {
      const found = [];
      for await (const { keyBytes } of client.entries()) found.push(Buffer.from(keyBytes).toString('latin1'));
      return found;
    };
    const cases: [Client, Parameters<Client['deleteRange']>[0]][] = [
      [client, { all: true }],
      [peer, { prefix: '_' }],
      [client, { prefix: '_kvorum/x/' }],
      [client, { start: '_kvorum/x/000007', end: 's/k/001050' }],
      [client, { start: '', end: '_kvorum/y' }],
      [client, { prefix: Uint8Array.of(0xff) }],
      [peer, { start: Uint8Array.of(0xff, 0, 9) }],
      [client, { prefix: 'none/' }],
      [client.scoped('s/'), { all: true }],
      [client.scoped('s/'), { start: 'k/000050' }],
      [peer.scoped('s/'), { prefix: '_kvorum/services/' }],
    ];
    for (const [at, [caller, range]] of cases.entries()) {
      await fill(client, keys);
      const expected = { deleted: (await caller.deleteRange(range)).deleted, left: await left() };
      await fill(client, keys);
      const { deleted } = await caller.deleteRange(range, { inParts: true, once: { key: `case-${at}` } });
      expect({ deleted, left: await left() }, `case ${at}`).toEqual(expected);
    }
  });

  test('takes a revision for each 1000 keys, and empties a full cluster', async () => {
    const { client, url } = await start({ store: { quotaBytes: 2 ** 20 } });
    await fill(client, numbered('k/', 2500));
    let size = 2 ** 16;
    for (let at = 0; size >= 1; at++) {
      await client.put(`large/${at}`, 'x'.repeat(size)).catch((error: unknown) => {
        expect(error).toMatchObject({ code: 'ERR_QUOTA' });
        size /= 2;
      });
    }
    const { revision } = await client.list();
    const newcomer = interrupted(url, async () => {});
    const result = await newcomer.deleteRange({ prefix: 'k/' }, { inParts: true, once: { key: 'full' } });
    expect(result).toEqual({ deleted: 2500, startRevision: revision, revision: revision + 3 });
  });

  test('ends although others append faster, and the history is dropped', async () => {
    const { client, url } = await start();
    await fill(client, numbered('k/', 2500));
    const deleter = interrupted(url, async (part) => {
      await fill(client, numbered('k/', 1500, 1000 + 1500 * part));
      await client.compact((await client.list()).revision);
    });
    expect(await deleter.deleteRange({ prefix: 'k/' }, IN_PARTS)).toMatchObject({ deleted: 2500 });
    expect(await client.count({ prefix: 'k/' })).toBe(4500);
  });

  test('says after an error how many keys are gone, and `once` then spares later writes', async () => {
    const { client, url } = await start();
    const keys = ['A', ...numbered('B', 2499), ...numbered('k', 500)];
    await fill(client, keys);
    const { revision } = await client.list();
    const problem = { code: 'ERR_FORBIDDEN', detail: 'refused', status: 403, outcome: 'none' };
    const headers = { 'content-type': 'application/problem+json' };
    // The first transaction carries the idempotency key.
    const failing = interrupted(url, async (part) =>
      part === 4 ? Response.json(problem, { status: 403, headers }) : undefined,
    );
    const call = { inParts: true, once: { key: 'job-1' } };
    await expect(failing.deleteRange({ all: true }, call)).rejects.toMatchObject({
      code: 'ERR_FORBIDDEN',
      message: expect.stringMatching(/; 2000 keys were deleted$/u) as string,
      outcome: 'unknown',
      details: { deleted: 2000, startRevision: revision },
    });
    // The next part then has as many ranges as possible, and a range spans the reserved keys.
    const later = ['A', ...keys.slice(2400, 3000).filter((_, at) => at % 3 === 2)];
    await fill(client, later);
    const rest = 1000 - (later.length - 1);
    expect(await client.deleteRange({ all: true }, call)).toMatchObject({ deleted: rest, startRevision: revision });
    expect(await client.deleteRange({ all: true }, call)).toMatchObject({ deleted: 0 });
    expect((await client.keys({ limit: 1000 })).entries.map(({ key }) => key)).toEqual(later);
    await expect(client.deleteRange({ prefix: 'k' }, call)).rejects.toMatchObject({ code: 'ERR_IDEMPOTENCY_MISMATCH' });
  });

  test('needs permissions only for its range', async () => {
    const { node, client, url } = await start();
    await fill(client, [...numbered('mine/', 1100), 'mine0']);
    const access = accessOf(node)!;
    await access.apply({ enforce: true, principals: { shop: { write: ['mine/'] }, root: { roles: ['admin'] } } });
    const shop = connect(url, { token: (await access.createToken('shop')).token });
    onTestFinished(() => shop.close());
    const refusal = { code: 'ERR_FORBIDDEN', outcome: 'none' };
    await expect(shop.deleteRange({ prefix: 'mine' }, IN_PARTS)).rejects.toMatchObject(refusal);
    const call = { inParts: true, once: { key: 'job-1' } };
    expect(await shop.scoped('mine/').deleteRange({ all: true }, call)).toMatchObject({ deleted: 1100 });
  });
});

test('a deletion gives up if it cannot get past the new keys of others', async () => {
  let pages = 0;
  // The first page promises a key that no later page reaches.
  const page = (): Response => {
    const revision = ++pages;
    const entries = numbered('k/', 1000, 1000 * pages).map((key) => ({
      key,
      createRevision: 2,
      modRevision: 2,
      version: 1,
    }));
    return Response.json({ revision, entries, count: 1, nextCursor: 'more' });
  };
  await using client = connect('http://127.0.0.1:7101', { fetch: async () => page() });
  await expect(client.deleteRange({ prefix: 'k/' }, IN_PARTS)).rejects.toMatchObject({ code: 'ERR_OVERLOADED' });
  expect(pages).toBe(101);
});
