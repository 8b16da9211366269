/** The file of the audit log: its mode, its lines, and failures of the disk. */
import { chmodSync, mkdirSync, readFileSync, renameSync, rmdirSync, statSync, writeFileSync } from 'node:fs';
import path from 'node:path';

import { pino } from 'pino';
import { expect, test, vi } from 'vitest';

import { AuditLog } from '../../../src/node/platform/audit/audit-log.ts';
import { resolveOptions } from '../../../src/node/options/options.ts';
import type { Logger } from '../../../src/api/kvorum-node.ts';
import { needs } from '../../support/needs.ts';
import { testDirectory } from '../../support/temporary-directory.ts';
import { fakeNodeTimers } from '../../support/fake-timers.ts';

type Logged = readonly [level: string, fields: object, message: string];

function loggerTo(logged: Logged[]): Logger {
  const level =
    (of: string) =>
    (fields: object, message: string): void =>
      void logged.push([of, fields, message]);
  return { debug: level('debug'), info: level('info'), warn: level('warn'), error: level('error') };
}

function open(name = 'audit.log'): {
  log: AuditLog;
  file: string;
  lines: () => unknown[];
  logged: Logged[];
} {
  const directory = testDirectory();
  const logged: Logged[] = [];
  const file = name === '-' ? name : path.join(directory, name);
  const lines = (): unknown[] =>
    readFileSync(file, 'utf8')
      .trimEnd()
      .split('\n')
      .map((line) => JSON.parse(line) as unknown);
  return { log: new AuditLog({ file, node: 'n1', hasWrites: false, logger: loggerTo(logged) }), file, lines, logged };
}

test('only its owner can read the file, which may be moved away at any time', async () => {
  const { log, file, lines } = open();
  log.record({ call: 'reloadSecret' });
  await log.flushed();
  if (process.platform !== 'win32') expect(statSync(file).mode & 0o777).toBe(0o600);
  expect(lines()).toEqual([{ time: expect.any(String), node: 'n1', call: 'reloadSecret' }]);
  renameSync(file, `${file}.1`);
  log.record({ call: 'reloadCertificate' });
  await log.flushed();
  expect(lines()).toMatchObject([{ call: 'reloadCertificate' }]);
});

test.each([
  ['kva1.eyJ2IjoxfQ.cGxhbnRlZC1rZXk_-A', '…'],
  ['kvt1%2EeyJ2IjoxfQ%2EcGxhbnRlZC1rZXk', '…'],
  ['orders/kva1.a.b/c', 'orders/…/c'],
  ['"kva1.a.b"\\', '"…"\\'],
])('no token is written: %s', async (key, written) => {
  const { log, lines } = open();
  log.record({ call: 'put', key });
  await log.flushed();
  expect(lines()).toMatchObject([{ call: 'put', key: written }]);
});

test('a file that cannot be written is reported once, and its lost lines are counted', async () => {
  const { log, logged } = open('missing/audit.log');
  for (let i = 0; i < 2; i++) {
    log.record({ call: 'put' });
    await log.flushed();
  }
  expect(log.lost).toBe(2);
  expect(logged).toMatchObject([['error', {}, 'writing the audit log failed']]);
});

test('lines that the disk does not take in time are lost, but no line is lost for its length', async () => {
  const { log, lines } = open();
  log.record({ call: 'txn', key: 'a'.repeat(2 * 1024 * 1024) });
  await log.flushed();
  expect(lines()).toHaveLength(1);
  for (let i = 0; i < 4; i++) log.record({ call: 'txn', key: 'a'.repeat(1024 * 1024) });
  expect(log.lost).toBeGreaterThan(0);
  await log.flushed();
  expect(lines().length + log.lost).toBe(5);
});

test('a flood of refusals neither fills the disk with long keys nor hides a change', async () => {
  const { log, lines } = open();
  const prefix = 'a'.repeat(1024 * 1024);
  for (let i = 0; i < 1000; i++) {
    log.record({ call: 'deleteRange', outcome: 'ERR_FORBIDDEN', address: `10.0.0.${i % 100}`, prefix });
  }
  expect(log.lost).toBeGreaterThan(0);
  const { lost } = log;
  log.record({ call: 'members.remove', outcome: 'ok', name: 'n'.repeat(2000) });
  expect(log.lost).toBe(lost);
  await log.flushed();
  expect(lines()[0]).toMatchObject({ prefix: `${'a'.repeat(1024)}…` });
  expect(lines()).toContainEqual(expect.objectContaining({ call: 'members.remove', name: 'n'.repeat(2000) }));
});

const caller = { principal: 'anonymous', tokenId: null, address: '10.0.0.7' } as const;

test('repeated refusals become one line a minute', async () => {
  fakeNodeTimers('setTimeout', 'clearTimeout');
  const { log, lines } = open();
  const refused = { call: 'put', outcome: 'ERR_FORBIDDEN', ...caller } as const;
  for (let i = 0; i < 1000; i++) log.record({ ...refused, reason: `no ${i}`, requestId: `r${i}`, key: `k${i}` });
  log.record({ ...refused, address: '10.0.0.8' });
  vi.advanceTimersByTime(59_999);
  log.record({ call: 'locks.break', outcome: 'ok', ...caller });
  vi.advanceTimersByTime(1);
  log.record({ ...refused, key: 'next' });
  await log.flushed();
  const written = lines();
  expect(written).toHaveLength(9);
  expect(written.slice(0, 5)).toMatchObject([0, 1, 2, 3, 4].map((i) => ({ requestId: `r${i}`, key: `k${i}` })));
  expect(written.slice(5)).toEqual(
    [
      { ...refused, address: '10.0.0.8' },
      { call: 'locks.break', outcome: 'ok', ...caller },
      { ...refused, reason: 'no 999', repeated: 995 },
      { ...refused, key: 'next' },
    ].map((fields) => ({ time: expect.any(String), node: 'n1', ...fields })),
  );
});

test('refusals of any number of addresses need a bounded number of lines', async () => {
  const { log, lines } = open();
  for (let i = 0; i < 20_000; i++) {
    log.record({ call: 'request', outcome: 'ERR_UNAUTHENTICATED', ...caller, principal: null, address: `::${i}` });
  }
  await log.flushed();
  const written = lines();
  expect(written).toHaveLength(101);
  expect(written.at(-1)).toMatchObject({ call: 'request', address: null, repeated: 19_900 });
  expect(log.lost).toBe(0);
});

test('actions of administrators, successful changes and unknown outcomes are always written', async () => {
  const { log, lines } = open();
  for (let i = 0; i < 50; i++) {
    log.record({ call: 'members.remove', outcome: 'ERR_INVALID_ARGUMENT', ...caller, principal: null });
    log.record({ call: 'members.remove', outcome: 'ERR_NOT_FOUND', ...caller, principal: 'root', tokenId: '1' });
    log.record({ call: 'deleteRange', outcome: 'ok', ...caller });
    log.record({ call: 'deleteRange', outcome: 'ERR_TIMEOUT', effect: 'unknown', ...caller });
  }
  await log.flushed();
  expect(lines()).toHaveLength(200);
});

test('a line that a full disk or a crash has cut does not merge with the next one', async () => {
  const { log, file, logged } = open();
  writeFileSync(file, '{"call":"put"}\n{"call":"de', { mode: 0o600 });
  log.record({ call: 'first' });
  await log.flushed();
  log.record({ call: 'second' });
  await log.flushed();
  expect(readFileSync(file, 'utf8').split('\n')).toEqual([
    '{"call":"put"}',
    '{"call":"de',
    expect.stringContaining('"first"'),
    expect.stringContaining('"second"'),
    '',
  ]);
  // A write that fails has perhaps written a part.
  renameSync(file, `${file}.1`);
  mkdirSync(file);
  log.record({ call: 'third' });
  await log.flushed();
  rmdirSync(file);
  writeFileSync(file, '{"ca');
  log.record({ call: 'fourth' });
  await log.flushed();
  expect(readFileSync(file, 'utf8')).toMatch(/^\{"ca\n\{.*"fourth"\}\n$/u);
  expect([log.lost, logged.length]).toEqual([1, 1]);
});

test('a file that others can read keeps its mode, and the node says so', needs('posix'), async () => {
  const { file, log, logged } = open();
  await log.flushed();
  expect(logged).toEqual([]);
  writeFileSync(file, '');
  chmodSync(file, 0o640);
  const again = new AuditLog({ file, node: 'n1', hasWrites: false, logger: loggerTo(logged) });
  again.record({ call: 'put' });
  await again.flushed();
  expect(logged).toEqual([['warn', { node: 'n1', file, mode: '640' }, expect.stringContaining('chmod 600')]]);
  expect(statSync(file).mode & 0o777).toBe(0o640);
});

test('a key can neither break the line nor control a terminal', async () => {
  const { log, file, lines } = open();
  const key = 'a\n\u001B[2J\u0085\u009B2J\u2028{"call":"put"}';
  log.record({ call: 'put', key });
  await log.flushed();
  expect(readFileSync(file, 'utf8')).toMatch(/^[\x20-\x7E]+\n$/u);
  expect(lines()).toMatchObject([{ key }]);
});

test('with - the logger gets the events', () => {
  const { log, logged } = open('-');
  log.record({ call: 'locks.break', name: 'kva1.a.b' });
  expect(logged).toEqual([['info', { audit: true, node: 'n1', call: 'locks.break', name: '…' }, 'audit: locks.break']]);
});

test.each(['warn', 'silent'])('with - the events are written at the log level %s, too', (level) => {
  const written: string[] = [];
  const logger = pino({ level }, { write: (line: string) => void written.push(line) });
  logger.info({}, 'not written');
  new AuditLog({ file: '-', node: 'n1', hasWrites: false, logger }).record({ call: 'locks.break' });
  expect(written.map((line) => JSON.parse(line) as unknown)).toMatchObject([{ audit: true, call: 'locks.break' }]);
});

test.each([
  [{ audit: 'writes' }, /audit needs auditLog/u],
  [{ auditLog: 'f', audit: 'all' }, /must be changes or writes/u],
  [{ auditLog: '' }, /path of a file/u],
  [{ auditLog: '-' }, /needs a logger/u],
])('%j is refused', (options, message) => {
  expect(() => resolveOptions(options as never)).toThrow(message);
});
