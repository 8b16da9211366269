/** Tests the end of a command with all processes that it has started. */
import { mkdtempSync, readFileSync, rmSync } from 'node:fs';
import os from 'node:os';
import path from 'node:path';
import { expect, onTestFinished, test, vi } from 'vitest';

import { ProcessTree } from '../../cmd/process/process-tree.ts';
import { needs } from '../support/needs.ts';

// Starts processes, which takes seconds on a busy machine.
vi.setConfig({ testTimeout: 40_000 });

interface Running {
  readonly tree: ProcessTree;
  /** Pids that the script has written. */
  readonly pids: () => number[];
}

/** In `script`, `$pids` is a file with one pid in each line. */
function start(script: string, hasOwnGroup: boolean): Running {
  const directory = mkdtempSync(path.join(os.tmpdir(), 'kvorum-tree-'));
  const file = path.join(directory, 'pids');
  const tree = new ProcessTree({
    command: ['sh', '-c', script],
    environment: { ...process.env, pids: file },
    stdio: 'ignore',
    hasOwnGroup,
    report: () => undefined,
  });
  onTestFinished(() => {
    tree.signal('SIGKILL');
    tree.close();
    rmSync(directory, { recursive: true });
  });
  const pids = (): number[] => {
    try {
      return readFileSync(file, 'utf8').split('\n').filter(Boolean).map(Number);
    } catch {
      return [];
    }
  };
  return { tree, pids };
}

function isRunning(pid: number): boolean {
  try {
    // A zombie has ended, although its parent has not read the exit code.
    return !/^State:\s+Z/m.test(readFileSync(`/proc/${pid}/status`, 'utf8'));
  } catch {
    return false;
  }
}

const WORK = `sh -c 'echo $$ >> "$pids"; while :; do sleep 0.05; done'`;
const STUBBORN = `sh -c 'trap "" TERM; echo $$ >> "$pids"; while :; do sleep 0.05; done'`;

test.each([true, false])(
  'all processes end with their command; a group of its own: %s',
  needs('linux'),
  async (hasOwnGroup) => {
    // One child, one that has lost its parent, and one that has also left the group and the
    // session.
    const script = `(${WORK} &); (setsid ${WORK} &); ${WORK}; echo finished`;
    const { tree, pids } = start(script, hasOwnGroup);
    await expect.poll(() => pids().length).toBe(3);
    await tree.end(5000);
    expect(pids().map(isRunning)).toEqual([false, false, false]);
    expect(await tree.exited).toBe(143);
  },
);

test('a process that outlives its command gets its time, then SIGKILL', needs('linux'), async () => {
  const { tree, pids } = start(`${STUBBORN} & ${WORK}`, true);
  await expect.poll(() => pids().length).toBe(2);
  const patient = tree.end(60_000);
  expect(await tree.exited).toBe(143);
  // The other process ends by itself, perhaps a moment after the command.
  await expect.poll(() => pids().filter(isRunning).length).toBe(1);
  await tree.end(100);
  expect(pids().filter(isRunning)).toEqual([]);
  await patient;
});
