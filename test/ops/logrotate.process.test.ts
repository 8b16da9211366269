/** The file of ops/logrotate, with the audit log of a node. */
import { spawnSync } from 'node:child_process';
import { chmodSync, readFileSync, statSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { expect, test } from 'vitest';

import { AuditLog } from '../../src/node/platform/audit/audit-log.ts';
import { needs, program } from '../support/needs.ts';
import { testDirectory } from '../support/temporary-directory.ts';

const OPS = join(import.meta.dirname, '../../ops');
const CONFIG = readFileSync(join(OPS, 'logrotate/kvorum'), 'utf8');
const silent = { debug() {}, info() {}, warn() {}, error() {} };

test('it rotates the audit logs of the systemd units, as their user', () => {
  const [unit = '', template = ''] = ['kvorum.service', 'kvorum@.service'].map((name) =>
    readFileSync(join(OPS, 'systemd', name), 'utf8'),
  );
  const files = [unit, template].map((text) => /^# For --audit-log (\S+)$/mu.exec(text)![1]!.replace('%i', '*'));
  const [, user = ''] = /^User=(\S+)$/mu.exec(unit)!;
  expect(CONFIG).toContain(`\n${files.join(' ')} {\n    su ${user} ${user}\n`);
});

test('the node goes on in a file of its own, and no line is lost', needs(program('logrotate')), async () => {
  const directory = testDirectory();
  const config = join(directory, 'kvorum');
  writeFileSync(config, CONFIG.replaceAll('/var/log/kvorum', directory).replace(/^ *su .*\n/mu, ''));
  chmodSync(config, 0o644);
  const file = join(directory, 'audit.log');
  const log = new AuditLog({ file, node: 'n1', hasWrites: false, logger: silent });
  for (const call of ['first', 'second', 'third']) {
    log.record({ call });
    await log.flushed();
    if (call === 'third') break;
    const { status, stderr } = spawnSync('logrotate', ['--force', '--state', join(directory, 'state'), config]);
    expect(stderr.toString()).toBe('');
    expect(status).toBe(0);
  }
  expect(readFileSync(file, 'utf8')).toContain('"third"');
  expect(readFileSync(`${file}.1`, 'utf8')).toContain('"second"');
  expect(statSync(file).mode & 0o777).toBe(0o600);
  expect(statSync(`${file}.2.gz`).size).toBeGreaterThan(0);
});
