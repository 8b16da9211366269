/** The service of ops/systemd under a systemd of its own, in namespaces of this machine. */
import { spawnSync, type SpawnSyncReturns } from 'node:child_process';
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { expect, test, vi } from 'vitest';

import { needs, program } from '../support/needs.ts';
import { builtCommand } from '../support/processes/built-command.ts';

const NAMESPACES = ['--mount', '--net', '--pid', '--cgroup', '--ipc', '--uts', '--fork', '--kill-child'];
const SCRIPT = join(import.meta.dirname, 'systemd-machine.sh');
const VARIABLES = 'PLAIN=a$b cd "e" `f` #g|QUOTED=a$b\\cd\\$e';

function runMachine(...args: readonly string[]): SpawnSyncReturns<string> {
  const directory = mkdtempSync(join(tmpdir(), 'kvorum-systemd-'));
  try {
    return spawnSync('unshare', [...NAMESPACES, SCRIPT, directory, ...args], { encoding: 'utf8' });
  } finally {
    rmSync(directory, { recursive: true });
  }
}

const obstacle = runMachine('--probe').status === 0 ? null : 'this machine cannot run another systemd';
const SYSTEMD = needs(program('systemctl'), program('ip'), { name: 'kernel', obstacle });

test(
  'systemd runs the service on 0.0.0.0, on a host name and from install.sh, and lets it write only to its directories',
  { ...SYSTEMD, timeout: 150_000 },
  async () => {
    vi.stubEnv('BUNDLED_KVORUM', await builtCommand());
    const { stdout } = runMachine();
    expect(stdout.trimEnd().split('\n')).toEqual([
      'started on 0.0.0.0: active',
      'peer port: 0.0.0.0:7201',
      'written: revision 2 (created)',
      'to undo: kvorum undo --prefix a --revision 2',
      'user: kvorum',
      'capabilities: 0000000000000000',
      'audit log: kvorum 600',
      'data directory: kvorum 700',
      'writes to /etc: no',
      'after SIGKILL, on a host name: active',
      'stopped: success 0',
      'n1 is installed and started. Its log: journalctl -u kvorum',
      'written by the admin: revision 3 (created)',
      'secret files: kvorum 600',
      `variables of the member: EXPORTED=a$b "c|${VARIABLES}`,
      `variables of a shell: EXPORTED=a$b "c|${VARIABLES}`,
      `variables of systemd without init: ${VARIABLES}`,
      'a restart with an address of another machine: fails',
      'a restart without a majority: succeeds, started',
      'on the data of something else: failed 78',
    ]);
  },
);
