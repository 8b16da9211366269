/**
 * Calls over `kvorum://` in the audit log. They come from the tables of the node, so that each new
 * call is tested, too.
 */
import { readFileSync } from 'node:fs';
import path from 'node:path';

import { afterAll, beforeAll, expect, test } from 'vitest';

import { KvorumError } from '../../../src/errors.ts';
import { startNode, type EmbeddedNode, type NodeOptions } from '../../../src/index.ts';
import { DIRECT_AUDIT, groupAudit, type AuditRule } from '../../../src/node/api/access/audit-rules.ts';
import { DIRECT_RULES, GROUP_RULES, type CallRule } from '../../../src/node/api/access/call-rules.ts';
import { createDialer, type Dialer } from '../../../src/node/remote/dialer.ts';
import { RemoteNode } from '../../../src/node/remote/remote-node.ts';
import { accessOf } from '../../../src/api/access.ts';
import { auditOf } from '../../../src/api/audit.ts';
import { CALLS, makeCall, nameOfCall, type DirectCall } from '../../../src/api/call-table.ts';
import { suiteDirectory } from '../../support/temporary-directory.ts';
import { ARGUMENTS, OPTIONS, PLANTED } from './call-arguments.ts';

const SECRET = 'a secret of sixteen bytes or more';

interface Row {
  readonly name: string;
  readonly permission: CallRule;
  readonly rule: AuditRule;
  readonly call: (node: RemoteNode) => unknown;
}

const ROWS = CALLS.map(({ group, method, spec }): Row => {
  const args = [
    ...spec.takes.map((kind) => ARGUMENTS[kind]),
    group === null ? { timeoutMs: 1000, prefix: 'a' } : OPTIONS,
  ];
  const rules: Readonly<Record<string, CallRule>> = group === null ? DIRECT_RULES : GROUP_RULES[group];
  return {
    name: nameOfCall({ group, method }),
    permission: rules[method]!,
    rule: group === null ? DIRECT_AUDIT[method as DirectCall] : groupAudit(group, method),
    call: (node) => makeCall(node, group, method, args),
  };
});

const directory = suiteDirectory();
let node: EmbeddedNode;
const dialers: Dialer[] = [];
const nodes = new Map<string, RemoteNode>();
const tokens: string[] = [];

const start = (name: string, options: NodeOptions): Promise<EmbeddedNode> =>
  startNode({ name, dataDir: path.join(directory, name), secret: SECRET, listen: '127.0.0.1:0', ...options });

beforeAll(async () => {
  node = await start('n1', { auditLog: path.join(directory, 'audit.log'), audit: 'writes' });
  const access = accessOf(node)!;
  await access.apply({ enforce: true, principals: { nothing: {}, root: { roles: ['admin'] } } });
  for (const name of ['nothing', 'root']) {
    const { token } = await access.createToken(name);
    const dialer = await createDialer({ token, name: 'shop' });
    dialers.push(dialer);
    tokens.push(token);
    nodes.set(name, new RemoteNode(await dialer.link(node.address)));
  }
});
afterAll(async () => {
  for (const dialer of dialers) await dialer.close();
  await node.close({ drainTimeoutMs: 0 });
});

const text = (): string => readFileSync(path.join(directory, 'audit.log'), { encoding: 'utf8', flag: 'a+' });
const lines = (): Record<string, unknown>[] =>
  text()
    .split('\n')
    .filter((line) => line !== '')
    .map((line) => JSON.parse(line) as Record<string, unknown>);

/** A stream that is allowed may have no item, and one that is refused fails. */
const isForAll = ({ name, permission }: Row): boolean =>
  permission === 'any' || permission === 'open' || name.startsWith('lease');

/** Makes a call, or reads the first item of its stream. Returns the lines that it leaves. */
async function made(principal: string, row: Row): Promise<{ outcome: string; left: unknown[] }> {
  const isRefused = principal === 'nothing' && !isForAll(row);
  const before = lines().length;
  const outcome = await (async (): Promise<string> => {
    try {
      const result = await row.call(nodes.get(principal)!);
      if (typeof result === 'object' && result !== null && Symbol.asyncIterator in result) {
        const stream = result as unknown as AsyncIterator<unknown> & { close(): void };
        const idle = isRefused ? [] : [new Promise((resolve) => setTimeout(resolve, 200))];
        await Promise.race([stream.next(), ...idle]);
        stream.close();
      }
      return 'ok';
    } catch (error) {
      if (!KvorumError.is(error)) throw error;
      return error.code;
    }
  })();
  await auditOf(node)!.flushed();
  return { outcome, left: lines().slice(before) };
}

test.each(ROWS.map((row) => [row.name, row] as const))('%s leaves its line', async (name, row) => {
  const caller = { tokenId: expect.stringMatching(/^[0-9a-f]{16}$/u), address: '127.0.0.1', client: 'shop' };
  const refused = await made('nothing', row);
  if (!isForAll(row)) expect(refused.outcome).toBe('ERR_FORBIDDEN');
  if (refused.outcome === 'ERR_FORBIDDEN') {
    const reason = expect.stringMatching(/^nothing /u);
    expect(refused.left).toMatchObject([
      { ...caller, call: name, outcome: 'ERR_FORBIDDEN', reason, principal: 'nothing' },
    ]);
  }
  const { outcome, left } = await made('root', row);
  expect(outcome).not.toBe('ERR_FORBIDDEN');
  const isRecorded = row.rule.recorded !== 'refusals';
  expect(left).toMatchObject(isRecorded ? [{ ...caller, call: name, outcome, principal: 'root' }] : []);
});

test('the log has keys, names and revisions, but no values and secrets', async () => {
  const root = nodes.get('root')!;
  const { revision } = await root.put('orders/7', PLANTED);
  await root.counters.add('visits', 1);
  await auditOf(node)!.flushed();
  expect(lines().slice(-2)).toMatchObject([
    { call: 'put', key: 'orders/7', revision },
    { call: 'counters.add', name: 'visits', outcome: 'ok' },
  ]);
  for (const hidden of [PLANTED, SECRET, ...tokens]) expect(text()).not.toContain(hidden);
});

test('calls of the program that embeds the node leave no line, and a node that joins does', async () => {
  const before = lines().length;
  await node.deleteRange({ prefix: 'a' });
  const joining = await start('n2', { join: [node.address], role: 'learner' });
  await joining.close({ drainTimeoutMs: 0 });
  await auditOf(node)!.flushed();
  expect(lines().slice(before)).toEqual([
    {
      time: expect.any(String),
      node: 'n1',
      call: 'join',
      outcome: 'ok',
      name: 'n2',
      role: 'learner',
      replaces: null,
      address: '127.0.0.1',
    },
  ]);
});
