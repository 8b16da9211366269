/**
 * Tests `kvorum lock`, `sem` and `elect` as processes with a real cluster: the command runs while
 * the lock is held, and is stopped when it is lost.
 */
import { expect, test } from 'vitest';

import { Notes, type Running } from './cli-process.ts';
import { Shell } from './cli-shell.ts';
import { Cluster } from '../support/processes/node-cluster.ts';
import { retryingKvorum } from './retries.ts';
import { until } from '../../src/lab/until.ts';

/** Short, because tests wait for its end. A busy machine must still renew the lease in time. */
const TTL = '5s';

/**
 * Writes `started` and `stopped` into the notes, and runs until it gets SIGTERM. The shell itself
 * prints nothing: SIGTERM also ends its `sleep`, and some shells then print "Terminated".
 */
function patient(notes: Notes, name = 'it'): string[] {
  const script = `exec 2>/dev/null; trap 'echo "${name} stopped" >> ${notes.file}; exit 0' TERM; echo "${name} started" >> ${notes.file}
    while :; do sleep 0.05; done`;
  return ['sh', '-c', script];
}

/**
 * Checks lines of the form `in T`, `out T`, `in U`, `out U`: no two holders at once, and growing
 * tokens. Returns the tokens.
 */
function tokensOf(lines: readonly string[]): number[] {
  const tokens: number[] = [];
  for (let i = 0; i < lines.length; i += 2) {
    const [, token = ''] = /^in (\d+)$/.exec(lines[i] ?? '') ?? [];
    expect(lines.slice(i, i + 2)).toEqual([`in ${token}`, `out ${token}`]);
    tokens.push(Number(token));
  }
  expect(tokens).toEqual(tokens.toSorted((a, b) => a - b));
  expect(new Set(tokens).size).toBe(tokens.length);
  return tokens;
}

test('competing commands run one after the other, with growing tokens, also when nodes die meanwhile', async () => {
  const shell = await Shell.start();
  const notes = await Notes.create();
  const script = `echo "in $KVORUM_FENCE" >> ${notes.file}; sleep 0.1; echo "out $KVORUM_FENCE" >> ${notes.file}`;
  const lock = ['lock', 'race/1', '--wait', 'forever', '--', 'sh', '-c', script];
  const errors: string[] = [];
  const workers = [0, 1, 2].map(async () => {
    const codes: (number | null)[] = [];
    for (let round = 0; round < 4; round++) {
      const locked = shell.begin(...lock);
      codes.push(await locked.code);
      errors.push(locked.stderr);
    }
    return codes;
  });
  await until(() => notes.lines().length >= 4, { what: 'two have run' });
  const leader = await shell.cluster.leader();
  await leader.kill('SIGKILL');
  expect(await Promise.all(workers), errors.join('')).toEqual([0, 1, 2].map(() => [0, 0, 0, 0]));
  expect(tokensOf(notes.lines())).toHaveLength(12);
});

test('a process that was stopped for longer than its time to live finds the lock lost: the command is stopped, exit code 70', async () => {
  const shell = await Shell.start(1);
  const notes = await Notes.create();
  const first = shell.begin('lock', 'paused', '--ttl', TTL, '--', ...patient(notes));
  await notes.says('it started');
  const before = await shell.inspect('paused');
  first.kill('SIGSTOP');
  // The lock is granted again when its lease has ended, while the first holder does not know it.
  const second = await shell.run(
    'lock',
    'paused',
    '--wait',
    'forever',
    '-o',
    'json',
    '--',
    'sh',
    '-c',
    'echo $KVORUM_FENCE',
  );
  expect([second.code, second.stderr]).toEqual([0, '']);
  expect(Number(second.stdout)).toBeGreaterThan(before.holders[0]?.token ?? Infinity);
  expect([notes.lines(), first.ended]).toEqual([['it started'], false]);
  first.kill('SIGCONT');
  expect(await first.code).toBe(70);
  expect(notes.lines()).toEqual(['it started', 'it stopped']);
  expect(first.stderr).toMatch(/^kvorum: ERR_LOCK_LOST: lock "paused" was lost: .*\n$/);
});

test('a command that is cut off gets SIGTERM, and is dead before its lock expires', async () => {
  const shell = await Shell.start(1);
  const notes = await Notes.create();
  const stubborn = `trap 'echo asked >> ${notes.file}' TERM; echo started >> ${notes.file}; while :; do sleep 0.05; done`;
  // Only the deadline of the lock can end this command within the time of the test.
  const held = shell.begin('lock', 'a', '--ttl', TTL, '--kill-after', '1h', '--', 'sh', '-c', stubborn);
  await notes.says('started');
  for (const node of shell.cluster.nodes) await node.kill('SIGKILL');
  expect(await held.code).toBe(70);
  expect(notes.lines()).toEqual(['started', 'asked']);
  expect(held.stderr).toContain('ERR_LOCK_LOST');
});

test('a command that will not stop is killed', async () => {
  const shell = await Shell.start(1);
  const notes = await Notes.create();
  const stubborn = `trap '' TERM; echo started >> ${notes.file}; while :; do sleep 0.05; done`;
  const held = shell.begin(
    'lock',
    'a',
    '--ttl',
    TTL,
    '--kill-after',
    '300ms',
    '-o',
    'json',
    '--',
    'sh',
    '-c',
    stubborn,
  );
  await notes.says('started');
  expect((await shell.run('lock', '--break', 'a', '--token', '1')).stdout).toBe('broken 0\n');
  expect((await shell.run('lock', '--break', 'a')).stdout).toBe('broken 1\n');
  expect(await held.code).toBe(70);
  expect(JSON.parse(held.stderr)).toMatchObject({ code: 'ERR_LOCK_LOST' });
});

test('exit codes: of the command, of a signal, of a held lock, of an unreachable cluster', async () => {
  const shell = await Shell.start(1);
  expect((await shell.run('lock', 'a', '--', 'sh', '-c', 'exit 7')).code).toBe(7);
  expect((await shell.run('lock', 'a', '--', 'sh', '-c', 'kill -9 $$')).code).toBe(137);
  expect(await shell.run('lock', 'a', '--', '/does/not/exist')).toMatchObject({
    code: 127,
    stderr: 'kvorum: /does/not/exist: command not found\n',
  });
  expect((await shell.run('lock', 'a', '--', '/')).code).toBe(126);
  await shell.isFree('a');
  expect((await shell.run('lock', '--inspect', 'a')).code).toBe(3);
  expect((await shell.run('lock', '--break', 'a')).stdout).toBe('broken 0\n');

  // The name may be any text, and the input, output and variables of the command are unchanged.
  const named = ['lock', '--', '-x', '--', 'sh', '-c', 'cat; echo "$KVORUM_LOCK|$0|$1"', '--help', '--'];
  const echoed = await retryingKvorum(named, { env: { KVORUM_ENDPOINTS: shell.endpoints }, stdin: 'read ' });
  expect(echoed).toMatchObject({ code: 0, stdout: 'read -x|--help|--\n', stderr: '' });

  const holder = shell.begin('lock', 'a', '--owner', '{"who":"first"}');
  const [, token = ''] = await holder.says(/^(\d+)\n$/);
  await holder.says(/^kvorum: lock "a" is held, token \d+, lease \d+; Ctrl-C releases it\n$/, 'stderr');
  const inspected = await shell.run('lock', '--inspect', 'a', '-o', 'json');
  expect(JSON.parse(inspected.stdout)).toMatchObject({ holders: [{ token: Number(token), owner: { who: 'first' } }] });
  for (const wait of [[], ['--wait', '300ms']]) {
    const refused = await shell.run('lock', 'a', ...wait, '-o', 'json', '--', 'echo', 'never');
    expect([refused.code, refused.stdout]).toEqual([4, '']);
    expect(JSON.parse(refused.stderr)).toMatchObject({ code: 'ERR_LOCK_HELD', holder: { token: Number(token) } });
  }
  const reader = await shell.run('lock', 'a', '--mode', 'read');
  expect([reader.code, reader.stderr]).toEqual([
    4,
    expect.stringMatching(
      new RegExp(
        `^kvorum: ERR_LOCK_HELD: lock "a" is held by \\{"who":"first"\\}, token ${token} since 20[-T:.\\dZ]+\\n$`,
      ),
    ),
  ]);
  expect((await shell.run('sem', 'a', '--permits', '2')).code).toBe(2);
  expect((await shell.run('lock', '--list')).stdout).toMatch(
    new RegExp(`^NAME +KIND +HELD +WAITING +TOKEN +OWNER\\na +lock +1 +0 +${token} +\\{"who":"first"\\}\\n$`),
  );
  expect((await shell.run('lock', '--list', 'b', '-o', 'json')).stdout).toBe('{"locks":[]}\n');

  // A waiter that is stopped leaves the queue.
  const waiting = shell.begin('lock', 'a', '--wait', 'forever', '--', 'true');
  await until(async () => (await shell.inspect('a')).queue.length === 1, { what: 'a queue' });
  waiting.kill('SIGINT');
  expect([await waiting.code, waiting.child.signalCode, waiting.stderr]).toEqual([null, 'SIGINT', '']);
  await until(async () => (await shell.inspect('a')).queue.length === 0, { what: 'no queue' });

  holder.kill('SIGINT');
  expect(await holder.code).toBe(0);
  await shell.isFree('a');

  const last = shell.begin('lock', 'a', '--ttl', TTL, '--timeout', '4s', '--', 'sleep', '60');
  await until(async () => (await shell.inspect('a')).holders.length === 1, { what: 'a holder' });
  await shell.cluster.killAll();
  expect(await last.code).toBe(70);
  expect((await shell.run('lock', 'a', '--timeout', '1s', '--', 'true')).code).toBe(5);
});

test('signals are forwarded, and the exit of the command counts', async () => {
  const shell = await Shell.start(1);
  for (const [signal, code] of [
    ['SIGTERM', 3],
    ['SIGINT', 4],
    ['SIGHUP', 5],
    ['SIGUSR1', 6],
    ['SIGUSR2', 7],
  ] as const) {
    const notes = await Notes.create();
    const script = `trap 'exit ${code}' ${signal.slice(3)}; echo ready >> ${notes.file}; while :; do sleep 0.05; done`;
    const held = shell.begin('lock', 'a', '--', 'sh', '-c', script);
    await notes.says('ready');
    held.kill(signal);
    expect([signal, await held.code]).toEqual([signal, code]);
  }
  const plain = shell.begin('lock', 'a', '--', 'sleep', '60');
  await until(async () => (await shell.inspect('a')).holders.length === 1, { what: 'a holder' });
  plain.kill('SIGTERM');
  expect(await plain.code).toBe(143);
  await shell.isFree('a');
});

test('a semaphore admits as many holders as it has permits, and readers share a lock', async () => {
  const shell = await Shell.start(1);
  const notes = await Notes.create();
  const script = `echo in >> ${notes.file}; sleep 0.3; echo out >> ${notes.file}`;
  const all = [0, 1, 2, 3, 4].map(() =>
    shell.begin('sem', 's', '--permits', '2', '--wait', 'forever', '--', 'sh', '-c', script),
  );
  const codes = await Promise.all(all.map(({ code }) => code));
  expect(codes, all.map(({ stderr }) => stderr).join('')).toEqual([0, 0, 0, 0, 0]);
  let inside = 0;
  let most = 0;
  for (const line of notes.lines()) {
    inside += line === 'in' ? 1 : -1;
    most = Math.max(most, inside);
  }
  expect([notes.lines().length, inside]).toEqual([10, 0]);
  expect(most).toBeLessThanOrEqual(2);

  const readers = [0, 1].map(() => shell.begin('lock', 'rw', '--mode', 'read'));
  for (const reader of readers) await reader.says(/^\d+\n$/);
  expect((await shell.run('lock', 'rw', '--mode', 'write', '--', 'true')).code).toBe(4);
  for (const reader of readers) reader.kill('SIGTERM');
  expect(await Promise.all(readers.map(({ code }) => code))).toEqual([0, 0]);
});

test('an election: another one leads when the leader dies, and a paused leader campaigns again', async () => {
  const shell = await Shell.start();
  const notes = await Notes.create();
  const observer = shell.begin('elect', 'relay', '--observe', '-o', 'json');
  await observer.says(/"leader":null/);
  const elect = (name: string): Running =>
    shell.begin('elect', 'relay', '--ttl', TTL, '--value', name, '--', ...patient(notes, name));
  const a = elect('a');
  await notes.says('a started');
  const b = elect('b');
  await until(async () => (await shell.inspect('relay')).queue.length === 1, { what: 'b stands' });
  expect((await shell.run('elect', 'relay', '--inspect')).stdout).toMatch(
    /^leader: .*, value "a", term \d+, lease \d+\n$/,
  );
  expect((await shell.run('elect', 'relay', '--wait', '0', '--', 'true')).code).toBe(4);

  a.kill('SIGSTOP');
  await notes.says('b started');
  a.kill('SIGCONT');
  await notes.says('a stopped');
  await until(async () => (await shell.inspect('relay')).queue.length === 1, {
    what: 'a stands again',
  });
  expect(a.stderr).toMatch(/^kvorum: ERR_LOCK_LOST: election "relay" was lost: .*\n$/);
  b.kill('SIGTERM');
  expect(await b.code).toBe(0);
  await notes.count('a started', 2);

  // With --once the command does not campaign again.
  a.kill('SIGTERM');
  expect(await a.code).toBe(0);
  const c = shell.begin('elect', 'relay', '--ttl', TTL, '--once', '--', ...patient(notes, 'c'));
  await notes.says('c started');
  const [term] = (await shell.inspect('relay')).holders;
  expect((await shell.run('lease', 'revoke', term?.lease ?? '')).code).toBe(0);
  expect(await c.code).toBe(70);

  await shell.isFree('relay');
  expect((await shell.run('elect', 'relay', '--inspect')).code).toBe(3);
  observer.kill('SIGINT');
  expect(await observer.code).toBe(0);
  const seen = observer.stdout
    .split('\n')
    .filter((line) => line !== '')
    .map((line) => JSON.parse(line) as { token: number | null; value: string | null });
  const values = seen.map(({ value }) => value).filter((value, i, all) => value !== null && value !== all[i - 1]);
  expect(values).toEqual(['a', 'b', 'a']);
});

test('a command has the environment of `kvorum lock`, so that it can be a client itself', async () => {
  const shell = new Shell(await Cluster.start({ nodes: 1 }));
  const given = {
    KVORUM_ENDPOINTS: shell.endpoints,
    KVORUM_HTTP_TOKEN: 'abc',
    KVORUM_SECRET: 'a secret of the cluster',
  };
  const { code, stdout } = await retryingKvorum(['lock', 'a', '--', 'env'], { env: given });
  expect(code).toBe(0);
  const seen = stdout.split('\n');
  for (const [name, value] of Object.entries(given)) expect(seen).toContain(`${name}=${value}`);
});

test('the candidates of an election outlast three outages that are longer than their TTL', async () => {
  const shell = new Shell(await Cluster.start({ nodes: 1 }));
  const notes = await Notes.create();
  const candidates = [0, 1].map(() => shell.begin('elect', 'relay', '--ttl', '3s', '--', ...patient(notes)));
  const leaders = (): number => notes.lines().reduce((sum, line) => sum + (line === 'it started' ? 1 : -1), 0);
  for (let outages = 0; ; outages++) {
    await until(async () => leaders() === 1 && (await shell.inspect('relay')).queue.length === 1, {
      what: 'one candidate leads, and the other waits',
    });
    expect(candidates.filter(({ ended }) => ended)).toEqual([]);
    if (outages === 3) break;
    await shell.cluster.nodes[0]!.kill('SIGKILL');
    await until(() => leaders() === 0, { what: 'the term has ended' });
    await shell.cluster.startAll();
  }
});
