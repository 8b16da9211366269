/** Requests in the audit log: those of each call, and those that are refused before any call. */
import { readFileSync } from 'node:fs';
import path from 'node:path';

import { expect, test } from 'vitest';

import { AuditLog } from '../../src/node/platform/audit/audit-log.ts';
import type { ServeOptions } from '../../src/http/options.ts';
import { testDirectory } from '../support/temporary-directory.ts';
import { FakeNode } from '../support/http/fake-node.ts';
import { serve, type Served } from '../support/http/wire.ts';

const TOKEN = 'the-token-of-the-operator';
const headers = { authorization: `Bearer ${TOKEN}` };
const silent = { debug() {}, info() {}, warn() {}, error() {} };

async function serveAudited(
  options: ServeOptions = {},
  name = 'audit.log',
): Promise<Served & { readonly lines: () => Promise<unknown[]> }> {
  const directory = testDirectory();
  const file = path.join(directory, name);
  const audit = new AuditLog({ file, node: 'n1', hasWrites: false, logger: silent });
  const lines = async (): Promise<unknown[]> => {
    await audit.flushed();
    const text = readFileSync(file, 'utf8');
    expect(text).not.toMatch(/planted|operator/u);
    return text
      .trimEnd()
      .split('\n')
      .map((line) => JSON.parse(line) as unknown);
  };
  return { ...(await serve(options, Object.assign(new FakeNode(), { audit }))), lines };
}

test('refusals and changes by operators are recorded, without values and tokens', async () => {
  const { send, lines } = await serveAudited({ token: TOKEN });
  await send('/v1/kv/a', { method: 'PUT', body: 'a planted value', headers });
  await send('/v1/kv/b?access_token=planted', { method: 'PUT', body: 'a planted value' });
  await send('/v1/kv?prefix=orders/', { method: 'DELETE', headers: { ...headers, 'x-request-id': 'mine' } });
  await send('/v1/access/tokens/kva1.planted.secret', { method: 'DELETE' });
  const caller = { principal: null, tokenId: null, address: '127.0.0.1' };
  const refused = { ...caller, call: 'request', outcome: 'ERR_UNAUTHENTICATED', revision: null };
  expect(await lines()).toMatchObject([
    { ...refused, request: 'PUT /v1/kv/b' },
    {
      ...caller,
      call: 'deleteRange',
      outcome: 'ok',
      revision: expect.any(Number),
      requestId: 'mine',
      prefix: 'orders/',
    },
    { ...refused, request: 'DELETE /v1/access/tokens/…' },
  ]);
});

test('a retry of a change is marked as such', async () => {
  const { node, send, lines } = await serveAudited();
  node.script.set('deleteRange', () => ({ revision: 7, deleted: 1, replayed: true }));
  await send('/v1/kv?prefix=orders/', { method: 'DELETE', headers: { 'idempotency-key': 'k' } });
  expect(await lines()).toMatchObject([{ call: 'deleteRange', revision: 7, replayed: true }]);
});

test('a transaction that can delete a range is recorded, with the changes of the branch that ran', async () => {
  const { node, post, lines } = await serveAudited();
  let succeeded = true;
  node.script.set('txn', () => ({ revision: 7, succeeded, responses: [] }));
  const id = (requestId: string): Record<string, string> => ({ 'x-request-id': requestId });
  await post('/v1/txn', { then: [{ delete: { key: 'a' } }, { range: { prefix: 'a' } }] }, id('key'));
  const put = { put: { key: 'a', value: 'a planted value' } };
  await post(
    '/v1/txn',
    { then: [{ delete: { prefix: 'orders/' } }, put], else: [{ delete: { key: 'b' } }] },
    id('then'),
  );
  succeeded = false;
  await post('/v1/txn', { else: [{ delete: { start: 'a', end: 'b' } }] }, id('else'));
  expect(await lines()).toMatchObject([
    {
      call: 'txn',
      requestId: 'then',
      outcome: 'ok',
      revision: 7,
      changes: [{ delete: { prefix: 'orders/' } }, { put: 'a' }],
    },
    { call: 'txn', requestId: 'else', outcome: 'ok', revision: 7, changes: [{ delete: { start: 'a', end: 'b' } }] },
  ]);
});

test('a log that cannot be written does not disturb requests, and its lost lines are counted', async () => {
  const { send } = await serveAudited({}, 'missing/audit.log');
  expect((await send('/v1/kv?prefix=a', { method: 'DELETE' })).status).toBe(200);
  let text = '';
  for (let i = 0; i < 50 && !text.includes('kvorum_audit_lost_total 1'); i++) ({ text } = await send('/metrics'));
  expect(text).toContain('kvorum_audit_lost_total 1\n');
});
