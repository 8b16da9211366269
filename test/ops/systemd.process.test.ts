import { spawnSync } from 'node:child_process';
import { mkdirSync, readdirSync, readFileSync, symlinkSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { expect, test } from 'vitest';

import { needs, program } from '../support/needs.ts';
import { testDirectory } from '../support/temporary-directory.ts';

const FOLDER = join(import.meta.dirname, '../../ops/systemd');
const UNIT = join(FOLDER, 'kvorum.service');
const TEMPLATE = join(FOLDER, 'kvorum@.service');

test.for([UNIT, TEMPLATE])(
  'systemd reads %s without a warning, and finds it well protected',
  needs(program('systemd-analyze')),
  (unit) => {
    const verified = spawnSync('systemd-analyze', ['verify', unit], { encoding: 'utf8' });
    expect(verified).toMatchObject({ status: 0, stderr: '' });
    // Exposure from 0 to 10. `--threshold` has a tenth of it as its unit.
    const rated = spawnSync('systemd-analyze', ['security', '--offline=true', '--threshold=20', unit]);
    expect(rated.status).toBe(0);
  },
);

test('the template differs from the unit only by the files of each cell', () => {
  const [unit = [], template = []] = [UNIT, TEMPLATE].map((file) => readFileSync(file, 'utf8').match(/^\w+=.*/gmu)!);
  expect(template.map((line) => line.replace(/(?:-| of cell )%i/u, ''))).toEqual(unit);
  expect(template.filter((line) => line.includes('%i')).map((line) => line.split('=')[0])).toEqual([
    'Description',
    'ExecStart',
    'RuntimeDirectory',
    'Environment',
    'Environment',
    'StateDirectory',
    'LogsDirectory',
  ]);
});

test(
  'the service reads the secret file itself, as a user that systemd-sysusers creates',
  needs('root', program('systemd-sysusers')),
  () => {
    const unit = readFileSync(UNIT, 'utf8');
    // A credential is a copy from the start of the service, so another secret would need a restart.
    expect(unit).not.toMatch(/^(?:Load|Set)Credential/mu);
    expect(unit).toMatch(/^ExecStart=.* --secret-file \/etc\/kvorum\.secret$/mu);
    const root = testDirectory();
    mkdirSync(join(root, 'etc'));
    const created = spawnSync('systemd-sysusers', [`--root=${root}`, join(FOLDER, 'kvorum.sysusers')]);
    expect(created.status).toBe(0);
    const [, user] = /^User=(.+)$/mu.exec(unit) ?? [];
    expect(readFileSync(join(root, 'etc/passwd'), 'utf8')).toMatch(new RegExp(`^${user}:`, 'mu'));
  },
);

test('the steps at the top of the unit install it from any folder', () => {
  const [, steps = ''] = /^# A Kvorum node.*\n#\n((?:# {3}.*\n)+)/u.exec(readFileSync(UNIT, 'utf8')) ?? [];
  const root = testDirectory();
  mkdirSync(join(root, 'etc/systemd/system'), { recursive: true });
  mkdirSync(join(root, 'modules'));
  symlinkSync(join(FOLDER, '../..'), join(root, 'modules/kvorum'));
  for (const name of ['secret', 'kvorum.json']) writeFileSync(join(root, name), name);
  const script = [
    'set -e',
    'npm() { if [ "$1" = root ]; then echo "$PWD/modules"; fi; }',
    'systemd-sysusers() { :; }',
    'systemctl() { :; }',
    steps
      .replaceAll(/^# {3}/gmu, '')
      .replaceAll(' /etc/', ' ./etc/')
      .replace('-o kvorum', '-o "$(id -u)"'),
  ].join('\n');
  const { status, stderr } = spawnSync('bash', ['-c', script], { cwd: root, encoding: 'utf8' });
  expect({ status, stderr }).toEqual({ status: 0, stderr: '' });
  expect(readFileSync(join(root, 'etc/systemd/system/kvorum.service'), 'utf8')).toBe(readFileSync(UNIT, 'utf8'));
  expect(readdirSync(join(root, 'etc')).toSorted()).toEqual(['kvorum.json', 'kvorum.secret', 'systemd', 'sysusers.d']);
});
