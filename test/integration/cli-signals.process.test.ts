/**
 * One table of signals and terminals, under `flock` and under each command that runs a program.
 * docs/reference/command-line.md names the differences.
 */
import { spawn } from 'node:child_process';
import { existsSync, mkdtempSync, readFileSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { setTimeout as delay } from 'node:timers/promises';
import { afterAll, beforeAll, describe, expect, test } from 'vitest';

import { readProcess } from '../../cmd/process/process-list.ts';
import { startNode, type EmbeddedNode } from '../../src/index.ts';
import { cleanEnvironment, ENTRY } from '../support/cli.ts';
import { inProcess } from '../support/in-process-cli.ts';
import { needs, program } from '../support/needs.ts';
import { suiteDirectory } from '../support/temporary-directory.ts';
import { until } from '../../src/lab/until.ts';

const COMMANDS = {
  lock: 'lock NAME',
  sem: 'sem NAME --permits 1',
  elect: 'elect NAME',
  service: 'service register NAME --address 127.0.0.1:9',
  shards: 'shards run NAME --shards 16',
};
type Wrapper = keyof typeof COMMANDS | 'flock';
/** The other commands share the code of `lock`. The nightly run takes all of them. */
const WRAPPERS = [
  'flock',
  ...(process.env['KVORUM_ALL_WRAPPERS'] ? Object.keys(COMMANDS) : ['lock', 'shards']),
] as Wrapper[];
/** Time for which a job must survive. A wrapper decides on a SIGHUP within 2 s. */
const SURVIVAL_MS = 3000;

/** The job releases shards at once. Its child works without the environment until `end` exists. */
const JOB = `exec 3<&0
[ -z "$KVORUM_SPACE" ] || while read -r what shard; do [ "$what" = acquire ] || echo "released $shard"; done <&3 &
env -i sh -c "echo $PPID $$ \\$$ > pids; while [ -e pids ] && [ ! -e end ]; do sleep 0.2; done"
exit 0`;

/** Fate of the job's child; and the exit code that the script sees, unless the script has ended. */
type Outcome = readonly [work: 'ends' | 'runs on', code: number | null];

interface Situation {
  readonly event: `${'wrapper' | 'group' | 'job'} ${NodeJS.Signals}` | 'Ctrl-C' | 'hang-up';
  readonly where: 'cron' | 'terminal' | 'terminal, redirected' | 'terminal, nohup';
  readonly flock: Outcome;
  /** Default: as `flock`. */
  readonly kvorum?: Outcome;
  /** Default: as `kvorum`. */
  readonly shards?: Outcome;
}

const SITUATIONS: readonly Situation[] = [
  { where: 'cron', event: 'group SIGKILL', flock: ['ends', null] },
  { where: 'cron', event: 'group SIGTERM', flock: ['ends', null] },
  { where: 'cron', event: 'wrapper SIGKILL', flock: ['runs on', 137], kvorum: ['ends', 137] },
  { where: 'cron', event: 'wrapper SIGTERM', flock: ['runs on', 143], kvorum: ['ends', 143] },
  { where: 'cron', event: 'job SIGKILL', flock: ['runs on', 137], shards: ['ends', 137] },
  { where: 'terminal', event: 'group SIGKILL', flock: ['ends', null] },
  { where: 'terminal', event: 'wrapper SIGKILL', flock: ['runs on', 137], kvorum: ['ends', 137] },
  { where: 'terminal', event: 'job SIGTERM', flock: ['runs on', 143], shards: ['ends', 143] },
  { where: 'terminal', event: 'Ctrl-C', flock: ['ends', null], shards: ['ends', 143] },
  { where: 'terminal', event: 'hang-up', flock: ['ends', null] },
  { where: 'terminal, redirected', event: 'Ctrl-C', flock: ['ends', null], shards: ['ends', 143] },
  { where: 'terminal, redirected', event: 'hang-up', flock: ['ends', null], kvorum: ['runs on', null] },
  { where: 'terminal, nohup', event: 'hang-up', flock: ['runs on', null] },
  {
    where: 'terminal, nohup',
    event: 'wrapper SIGHUP',
    flock: ['runs on', 0],
    kvorum: ['ends', 129],
    shards: ['ends', 143],
  },
];

const directory = suiteDirectory();
let node: EmbeddedNode;
beforeAll(async () => {
  node = await startNode({ dataDir: path.join(directory, 'n1'), http: { port: 0 } });
});
afterAll(() => node.close());

/** The lease outlasts the test, so a job that ends does so before any next holder. */
function scriptOf(wrapper: Wrapper, { where }: Situation, name: string): string {
  const start =
    wrapper === 'flock'
      ? 'flock file'
      : `"$NODE" "$ENTRY" ${COMMANDS[wrapper].replace('NAME', name)} --ttl 1h --kill-after 300ms --`;
  const streams = where.endsWith('redirected') ? '< /dev/null &> output' : '';
  // The script keeps its terminal open until the end of the test.
  return `${where.endsWith('nohup') ? 'nohup' : ''} ${start} bash job ${streams}
    echo $? > code; while [ -e pids ] && [ ! -e end ]; do sleep 0.2; done`;
}

async function play(wrapper: Wrapper, situation: Situation, [expected]: Outcome): Promise<Outcome> {
  const cwd = mkdtempSync(path.join(directory, 'job-'));
  const read = (file: string): string =>
    existsSync(path.join(cwd, file)) ? readFileSync(path.join(cwd, file), 'utf8') : '';
  writeFileSync(path.join(cwd, 'job'), JOB);
  writeFileSync(path.join(cwd, 'script'), scriptOf(wrapper, situation, path.basename(cwd)));
  const env = cleanEnvironment({
    NODE: process.execPath,
    ENTRY,
    SHELL: '/bin/sh',
    KVORUM_ENDPOINTS: node.url!,
    KVORUM_TIMEOUT: '60s',
  });
  const [file, ...args] =
    situation.where === 'cron' ? ['bash', 'script'] : ['script', '-qc', 'exec bash script', '/dev/null'];
  const session = spawn(file, args, { cwd, env, detached: true, stdio: ['pipe', 'ignore', 'ignore'] });
  const ends = (pid: number, what: string) => until(() => readProcess(pid) === null, { what: `${what} ends` });
  try {
    await until(() => read('pids') !== '', { what: 'the job runs', timeoutMs: 90_000 });
    const [wrapperPid, job, work] = read('pids').split(' ').map(Number) as [number, number, number];
    const script = readProcess(wrapperPid)!.parent;
    const [target, signal] = situation.event.split(' ');
    if (target === 'Ctrl-C') session.stdin.write('\u0003');
    else if (target === 'hang-up') session.kill('SIGKILL');
    else process.kill(target === 'group' ? -script : target === 'job' ? job : wrapperPid, signal);
    await (expected === 'ends' ? ends(work, 'the work') : delay(SURVIVAL_MS));
    const fate = readProcess(work) === null ? 'ends' : 'runs on';
    writeFileSync(path.join(cwd, 'end'), '');
    await Promise.all([ends(script, 'the script'), ends(wrapperPid, 'the wrapper'), ends(work, 'the work')]);
    if (wrapper === 'lock' && (signal !== 'SIGKILL' || target === 'job')) {
      expect((await node.locks.get(path.basename(cwd))).holders).toEqual([]);
    }
    return [fate, read('code') === '' ? null : Number(read('code'))];
  } finally {
    writeFileSync(path.join(cwd, 'end'), '');
    session.stdin.destroy();
  }
}

describe('a job', needs('linux', program('flock'), program('script')), () => {
  const cases = SITUATIONS.flatMap((situation) => WRAPPERS.map((wrapper) => ({ ...situation, wrapper })));
  test.concurrent.for(cases)('under $wrapper, $where: $event', async ({ wrapper, ...situation }) => {
    const { flock, kvorum = flock, shards = kvorum } = situation;
    const expected = wrapper === 'flock' ? flock : wrapper === 'shards' ? shards : kvorum;
    expect(await play(wrapper, situation, expected)).toEqual(expected);
  });
});

test.for(Object.values(COMMANDS))('`%s --` without a command is an error', async (command) => {
  for (const words of [[], ['']]) {
    const ended = await inProcess([...command.split(' '), '--', ...words], { KVORUM_ENDPOINTS: node.url! });
    expect(ended).toMatchObject({ code: 2, stderr: expect.stringContaining('the command after -- is missing') });
  }
});
