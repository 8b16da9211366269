/** Tests `kvorum doctor --deep`: with a real node, and with fake nodes that report damage. */
import { randomBytes } from 'node:crypto';
import { closeSync, mkdtempSync, openSync, readdirSync, rmSync, writeSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterEach, beforeEach, expect, test } from 'vitest';

import { startNode } from '../../src/index.ts';
import { STATE_DAMAGE } from '../suites/operations/state-damage.ts';
import { FakeNode, type Failure } from './fake-node.ts';
import { inProcess } from '../support/in-process-cli.ts';

const cleanups: (() => unknown)[] = [];
afterEach(async () => {
  for (const cleanup of cleanups.splice(0).toReversed()) await cleanup();
});

let fake: FakeNode;
beforeEach(async () => {
  fake = await FakeNode.start();
  cleanups.push(() => fake.close());
});

async function deep(url: string) {
  const { code, stdout } = await inProcess(['doctor', '--deep', '-o', 'json', '--endpoints', url]);
  const { findings } = JSON.parse(stdout) as { findings: { check: string; message: string; help: string | null }[] };
  return { code, findings: findings.filter(({ check }) => check === 'files') };
}

test('a damaged file of a real node is reported, and intact files are not', async () => {
  const dataDir = mkdtempSync(join(tmpdir(), 'kvorum-deep-'));
  cleanups.push(() => rmSync(dataDir, { recursive: true }));
  const node = await startNode({ dataDir, http: { port: 0 } });
  cleanups.push(() => node.close());
  await node.put('a', 'x'.repeat(10_000));
  expect(await deep(node.url!)).toEqual({
    code: 0,
    findings: [
      {
        check: 'files',
        level: 'ok',
        message: expect.stringMatching(/^all are intact: \d+ records, [\d.]+ KiB$/),
        help: null,
      },
    ],
  });

  const file = join(dataDir, 'log', readdirSync(join(dataDir, 'log')).toSorted()[0]!);
  const descriptor = openSync(file, 'r+');
  writeSync(descriptor, '!', 5000);
  closeSync(descriptor);
  const { code, findings } = await deep(node.url!);
  expect(code).toBe(1);
  expect(findings).toMatchObject([
    {
      level: 'fail',
      message: expect.stringMatching(/^n1: .*\.log is damaged at offset \d+: a checksum does not match$/),
      help: expect.stringContaining('Restoring a cluster'),
    },
  ]);
});

const report = (fields: object): string =>
  `${JSON.stringify({ bytes: 5, totalBytes: 5, records: 1, damage: [], done: true, ...fields })}\n`;
const answers: readonly (readonly [string, string, Failure])[] = [
  [
    'a node that stops meanwhile',
    'n1: not checked: the node ended the check early → repeat `kvorum doctor --deep --endpoints URL`',
    (_, response) => !!response.end(report({ done: false })),
  ],
];

test.each([
  ['of the state', 'kvorum_log_damaged{group="1"} 0', /^the member repairs itself from another one/u],
  ['of the log', 'kvorum_log_damaged{group="1"} 1', /run `kvorum member remove n1 --endpoints \S+`, and let it join/u],
])('the advice for damage %s in a cluster', async (_, metrics, help) => {
  const reports = report({ done: false }) + report({ damage: ['a is damaged at offset 7', 'b'] });
  const body = new Map([
    ['/v1/disk-check', reports],
    ['/metrics', metrics],
  ]);
  fake.failure = ({ path }, response) => body.has(path) && !!response.end(body.get(path));
  expect((await deep(fake.url)).findings).toMatchObject([
    { level: 'fail', message: 'n1: a is damaged at offset 7; 1 more', help: expect.stringMatching(help) },
  ]);
});

test.each(answers)('%s', async (_, shown, failure) => {
  fake.failure = (request, response) => request.path === '/v1/disk-check' && failure(request, response);
  const { findings } = await deep(fake.url);
  expect(findings.map(({ message, help }) => `${message} → ${help}`.replace(fake.url, 'URL'))).toEqual([shown]);
});

test('the check that removes the mark of a single member reports no damage', async () => {
  const dataDir = mkdtempSync(join(tmpdir(), 'kvorum-deep-'));
  cleanups.push(() => rmSync(dataDir, { recursive: true }));
  const first = await startNode({ dataDir });
  await first.put('config', randomBytes(10_000).toString('hex'));
  await first.close();
  const node = await startNode({ dataDir, http: { port: 0 } });
  cleanups.push(() => node.close());
  STATE_DAMAGE['flip-values'](dataDir);
  expect((await deep(node.url!)).code).toBe(1);
  await node.compact((await node.put('config', 'new')).revision);
  // The old version leaves the disk a little later.
  let code: number | undefined;
  const files = async () => {
    const result = await deep(node.url!);
    code = result.code;
    return result.findings;
  };
  await expect.poll(files, { interval: 500 }).toMatchObject([{ level: 'ok' }]);
  expect(code).toBe(0);
});
