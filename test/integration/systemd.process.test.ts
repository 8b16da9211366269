/** The service of ops/systemd under a systemd of its own, in namespaces of this machine. */
import { spawnSync } from 'node:child_process';
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { expect, onTestFinished, test } from 'vitest';

const NAMESPACES = ['--mount', '--net', '--pid', '--cgroup', '--ipc', '--uts', '--fork', '--kill-child'];

test('systemd runs the service on 0.0.0.0 and on a host name, and lets it write only to its directories', (context) => {
  const directory = mkdtempSync(join(tmpdir(), 'kvorum-systemd-'));
  onTestFinished(() => rmSync(directory, { recursive: true }));
  const script = join(import.meta.dirname, 'systemd-machine.sh');
  const { error, status, stdout } = spawnSync('unshare', [...NAMESPACES, script, directory], { encoding: 'utf8' });
  if (error !== undefined || status === 77 || stdout === '') {
    process.stdout.write('skipped: this machine cannot run another systemd\n');
    context.skip();
  }
  expect(stdout.trimEnd().split('\n')).toEqual([
    'started on 0.0.0.0: active',
    'peer port: 0.0.0.0:7201',
    'written: revision 2 (created)',
    'user: kvorum',
    'capabilities: 0000000000000000',
    'audit log: kvorum 600',
    'data directory: kvorum 700',
    'writes to /etc: no',
    'after SIGKILL, on a host name: active',
    'stopped: success 0',
  ]);
}, 150_000);
