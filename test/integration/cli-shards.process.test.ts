/**
 * Tests `kvorum shards` as processes with a real cluster: workers share the shards, and lose them
 * when they end.
 */
import { once } from 'node:events';
import { appendFileSync } from 'node:fs';
import { createServer } from 'node:http';
import type { AddressInfo } from 'node:net';

import { expect, onTestFinished, test } from 'vitest';

import type { ShardMap, ShardUpdate } from '../../src/api/shards.ts';
import { kvorum } from '../support/cli.ts';
import { Notes, type Running } from './cli-process.ts';
import { Shell } from './cli-shell.ts';
import { Cluster } from '../support/processes/node-cluster.ts';
import { retryingFetch } from './retries.ts';
import { until } from '../../src/lab/until.ts';

const SHARDS = 64;
/** Longer than any of these tests, so that a handoff in time is not the end of a lease. */
const LONG = '10m';

/** Records its input, and releases the draining shards. Ends with its standard input. */
function honest(notes: Notes, name: string): string[] {
  const script = `while read -r what shard token; do
      echo "${name} $what $shard" >> ${notes.file}
      if [ "$what" = drain ]; then echo "released $shard $token"; fi
    done
    echo "${name} ends" >> ${notes.file}`;
  return ['sh', '-c', script];
}

/** One node is enough to test workers and their parents. */
async function smallShell(): Promise<Shell> {
  return new Shell(await Cluster.start({ nodes: 1 }));
}

class Space {
  readonly shell: Shell;
  readonly name: string;

  constructor(shell: Shell, name: string) {
    this.shell = shell;
    this.name = name;
  }

  static async create(shell: Shell, name: string, ...options: string[]): Promise<Space> {
    const quick = ['--stabilization-time', '100ms', '--max-moving-ratio', '1'];
    const created = await shell.run('shards', 'create', name, '--shards', String(SHARDS), ...quick, ...options);
    if (created.code !== 0) throw new Error(`the space was not created: ${created.stderr}`);
    return new Space(shell, name);
  }

  run(instance: string, command: readonly string[], ...options: string[]): Running {
    const own = ['--instance', instance, '--ttl', LONG, ...options];
    return this.shell.begin('shards', 'run', this.name, ...own, '--', ...command);
  }

  async map(): Promise<ShardMap> {
    const [node] = this.shell.cluster.nodes;
    const answer = await retryingFetch(`${node!.url}/v1/shards/${encodeURIComponent(this.name)}`);
    if (!answer.ok) throw new Error(`no shard map: ${await answer.text()}`);
    return (await answer.json()) as ShardMap;
  }

  /** Waits until the instances have so many shards, and no shard drains. */
  async settles(counts: Readonly<Record<string, number>>): Promise<ShardMap> {
    let found: Record<string, number> = {};
    return await until(
      async () => {
        const map = await this.map();
        found = {};
        for (const { lease, name } of map.instances) {
          found[name] = map.owners.filter((owner) => owner.lease === lease && !owner.draining).length;
        }
        const wanted = Object.entries(counts);
        const isSettled =
          wanted.length === map.instances.length && wanted.every(([name, count]) => found[name] === count);
        return isSettled ? map : null;
      },
      { what: `shards as ${JSON.stringify(counts)}`, explain: () => JSON.stringify(found) },
    );
  }
}

test('workers share the shards, and hand them over when they are stopped', async () => {
  const shell = await Shell.start();
  const notes = await Notes.create();
  const space = await Space.create(shell, 'orders/eu');
  const watching = shell.begin('shards', 'watch', space.name, '-o', 'json');
  await watching.says(/"shards":64/);
  const a = space.run('a', honest(notes, 'a'), '--address', '10.0.0.7:8080', '--app-version', '1.4.2');
  await space.settles({ a: SHARDS });
  const b = space.run('b', honest(notes, 'b'), '--app-version', '1.4.2');
  await space.settles({ a: SHARDS / 2, b: SHARDS / 2 });

  const listed = await shell.run('shards', 'list', space.name);
  expect(listed.stdout).toMatch(/^shard space "orders\/eu": 64 shards, 2 instances\n\nINSTANCE +ADDRESS +VERSION/);
  expect(listed.stdout).toMatch(/^a +10\.0\.0\.7:8080 +1\.4\.2 +1 +32 +0 +\d+$/m);
  expect((await shell.run('shards', 'list')).stdout).toMatch(/^orders\/eu +64 +on +10s +100ms +1$/m);

  const { instances, owners } = await space.map();
  const nameOf = (shard: number): string => instances.find(({ lease }) => lease === owners[shard]?.lease)?.name ?? '';
  const owner = await shell.run('shards', 'owner', space.name, '42', '-o', 'json');
  expect(JSON.parse(owner.stdout)).toMatchObject({ shard: 6, instance: nameOf(6), token: owners[6]?.token });
  const to = nameOf(6) === 'a' ? 'b' : 'a';
  expect((await shell.run('shards', 'move', space.name, '6', to)).stdout).toBe(`shard 6 moves to "${to}"\n`);
  await notes.says(`${to} acquire 6`);
  await until(async () => (await shell.run('shards', 'owner', space.name, '42')).stdout.includes(`"${to}"`), {
    what: `shard 6 at ${to}`,
  });

  expect((await shell.run('shards', 'delete', space.name)).code).toBe(4);
  b.kill('SIGTERM');
  expect([await b.code, b.stdout, b.stderr]).toEqual([0, '', '']);
  expect(notes.lines()).toContain('b ends');
  await space.settles({ a: SHARDS });
  a.kill('SIGINT');
  expect([await a.code, a.stderr]).toEqual([0, '']);
  await space.settles({});
  const drained = notes.lines().filter((line) => line.includes(' drain '));
  expect(drained.length).toBeGreaterThanOrEqual(SHARDS + SHARDS / 2);

  const nobody = await shell.run('shards', 'owner', space.name, '42');
  expect([nobody.code, nobody.stdout]).toEqual([3, 'shard 6: no owner\n']);
  expect((await shell.run('shards', 'delete', space.name)).stdout).toBe('deleted\n');
  expect((await shell.run('shards', 'delete', space.name)).code).toBe(3);
  expect((await shell.run('shards', 'list', space.name)).code).toBe(3);
  watching.kill('SIGINT');
  expect(await watching.code).toBe(0);
  const updates = watching.stdout
    .trimEnd()
    .split('\n')
    .map((line) => JSON.parse(line) as ShardUpdate);
  expect(updates[0]).toMatchObject({ since: null, shards: SHARDS });
  for (const [at, update] of updates.entries()) {
    if (update.since !== null) expect(update.since).toBe(updates[at - 1]?.version);
  }
});

test('the shards of a worker that is killed get other owners at once, and the worker starts again', async () => {
  const shell = await smallShell();
  const notes = await Notes.create();
  const space = await Space.create(shell, 'orders');
  const pids = await Notes.create();
  const tellPid = (name: string): string[] => {
    const [sh, option, script] = honest(notes, name) as [string, string, string];
    return [sh, option, `echo $$ >> ${pids.file}; ${script}`];
  };
  const a = space.run('a', tellPid('a'));
  await space.settles({ a: SHARDS });
  const b = space.run('b', honest(notes, 'b'), '--restart');
  await space.settles({ a: SHARDS / 2, b: SHARDS / 2 });
  await until(() => pids.lines().length === 1, { what: 'the first worker' });
  process.kill(Number(pids.lines()[0]), 'SIGKILL');
  expect(await a.code).toBe(137);
  await space.settles({ b: SHARDS });
  b.kill('SIGTERM');
  expect(await b.code).toBe(0);

  const c = space.run('c', tellPid('c'), '--restart');
  const before = await space.settles({ c: SHARDS });
  await until(() => pids.lines().length === 2, { what: 'the second worker' });
  process.kill(Number(pids.lines()[1]), 'SIGKILL');
  await c.says(/^kvorum: the worker ended with exit code 137; it starts again in 1s$/m, 'stderr');
  await until(() => pids.lines().length === 3, { what: 'another worker' });
  const after = await space.settles({ c: SHARDS });
  expect(after.instances[0]?.lease).not.toBe(before.instances[0]?.lease);
  c.kill('SIGTERM');
  expect(await c.code).toBe(0);
});

test('a worker that does not release a shard in time is stopped', async () => {
  const shell = await smallShell();
  const notes = await Notes.create();
  const space = await Space.create(shell, 'orders');
  const deaf = ['sh', '-c', 'while read -r _; do :; done'];
  const a = space.run('a', deaf, '--drain-timeout', '500ms');
  await space.settles({ a: SHARDS });
  const b = space.run('b', honest(notes, 'b'));
  expect(await a.code).toBe(70);
  expect(a.stderr).toMatch(
    /^kvorum: shard \d+ of "orders" was not released within its drain timeout: the worker is stopped\n$/,
  );
  await space.settles({ b: SHARDS });
  b.kill('SIGTERM');
  expect(await b.code).toBe(0);
});

test('a worker outlives neither its lease nor its parent', async () => {
  const shell = await smallShell();
  const notes = await Notes.create();
  const space = await Space.create(shell, 'orders');
  const a = space.run('a', honest(notes, 'a'), '--ttl', '5s');
  await notes.count('a acquire 63', 1);
  a.kill('SIGSTOP');
  const b = space.run('b', honest(notes, 'b'), '--ttl', '5s');
  await space.settles({ b: SHARDS });
  a.kill('SIGCONT');
  expect(await a.code).toBe(70);
  expect(a.stderr).toMatch(
    /^kvorum: shard \d+ of "orders" was lost with the lease of the instance: the worker is stopped$/m,
  );

  b.kill('SIGKILL');
  await notes.says('b ends');
  await space.settles({});
});

test('every step of the end is bounded in time', async () => {
  const shell = await smallShell();
  const notes = await Notes.create();
  const space = await Space.create(shell, 'orders', '--drain-timeout', '300ms');
  // An instance that leaves before its worker knows a shard loses none.
  const reads = `n=0; while [ $n -lt ${SHARDS} ]; do read -r _; n=$((n + 1)); done`;
  const stubborn = `trap '' TERM; ${reads}; echo works >> ${notes.file}; while :; do sleep 0.05; done`;
  // The shards are lost before the worker is killed.
  const a = space.run('a', ['sh', '-c', stubborn], '--kill-after', '1s');
  await notes.says('works');
  a.kill('SIGTERM');
  expect(await a.code).toBe(70);

  // The second signal does not wait for the end of the work.
  const pid = await Notes.create();
  const patient = ['sh', '-c', `echo $$ >> ${pid.file}; ${stubborn}`];
  const b = space.run('b', patient, '--kill-after', LONG, '--drain-timeout', LONG);
  await notes.count('works', 2);
  b.kill('SIGTERM');
  await until(async () => (await space.map()).owners.every(({ draining }) => draining), {
    what: 'all shards drain',
  });
  await until(
    () => {
      if (!isAlive(Number(pid.lines()[0]))) return true;
      b.kill('SIGTERM');
      return false;
    },
    { what: 'the worker is killed' },
  );
  expect(await b.code).toBe(137);
  await space.settles({});
});

test('environment, output and exit code of a worker', async () => {
  const shell = await smallShell();
  const run = async (...args: string[]) =>
    await kvorum(['shards', 'run', 'orders', ...args], {
      env: {
        KVORUM_ENDPOINTS: shell.endpoints,
        KVORUM_SECRET: 'a secret of the cluster',
        KVORUM_HTTP_TOKEN: 'abc',
        KVORUM_JOIN_TOKEN: 'def',
      },
    });
  const script = 'env | grep ^KVORUM_ | sort; echo "released 99 7"; printf "no newline"; exit 7';
  const seen = await run('--address', 'h:1', '--instance', 'a', '--', 'sh', '-c', script);
  expect(seen.code).toBe(7);
  expect(seen.stdout.replace(/LEASE=\d+/, 'LEASE=1').replace(/ID=[0-9a-f-]{36}/, 'ID=1')).toBe(
    `KVORUM_ADDRESS=h:1\nKVORUM_COMMAND_ID=1\nKVORUM_ENDPOINTS=${shell.endpoints}\nKVORUM_INSTANCE=a\nKVORUM_LEASE=1\nKVORUM_SPACE=orders\nno newline`,
  );
  expect(await run('--', '/does/not/exist')).toMatchObject({
    code: 127,
    stderr: 'kvorum: /does/not/exist: command not found\n',
  });
  expect((await run('--restart', '--', '/')).code).toBe(126);
});

function isAlive(pid: number): boolean {
  try {
    return process.kill(pid, 0);
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code === 'ESRCH') return false;
    throw error;
  }
}

test('a worker that keeps failing is withdrawn, and returns on three shards before it gets its share', async () => {
  const shell = await smallShell();
  const [notes, mended] = [await Notes.create(), await Notes.create()];
  const space = await Space.create(shell, 'orders');
  const [sh, option, script] = honest(notes, 'b') as [string, string, string];
  const a = shell.begin('shards', 'run', 'orders', '--instance', 'a', '--', ...honest(notes, 'a'));
  await space.settles({ a: SHARDS });
  const b = space.run('b', [sh, option, `[ -s ${mended.file} ] || exit 9; ${script}`], '--restart');
  const listed = async (): Promise<string> => (await shell.run('shards', 'list', 'orders')).stdout;
  await b.says(/it starts again in 2s$/m, 'stderr');
  appendFileSync(mended.file, 'yes\n');
  await space.settles({ a: SHARDS - 3, b: 3 });
  expect(await listed()).toMatch(/^b +withdrawn +the worker ended with exit code 9$/m);
  await space.settles({ a: SHARDS / 2, b: SHARDS / 2 });
  expect(await listed()).not.toContain('withdrawn');
  for (const running of [a, b]) running.kill('SIGTERM');
  expect([await a.code, await b.code]).toEqual([0, 0]);
});

test('a worker whose check fails gives its shards away, and runs on', async () => {
  const shell = await smallShell();
  const notes = await Notes.create();
  const space = await Space.create(shell, 'orders');
  let status = 200;
  const server = createServer((_, response) => response.writeHead(status).end());
  await once(server.listen(0, '127.0.0.1'), 'listening');
  onTestFinished(() => void server.close());
  const url = `http://127.0.0.1:${(server.address() as AddressInfo).port}/`;
  const a = space.run('a', honest(notes, 'a'));
  const b = space.run('b', honest(notes, 'b'), '--check-http', url, '--check-interval', '200ms');
  await space.settles({ a: SHARDS / 2, b: SHARDS / 2 });
  status = 503;
  await space.settles({ a: SHARDS });
  await b.says(/cannot work, and leaves its shards to the others: .* answered 503$/m, 'stderr');
  status = 200;
  a.kill('SIGTERM');
  await space.settles({ b: SHARDS });
  b.kill('SIGTERM');
  expect([await a.code, await b.code]).toEqual([0, 0]);
});

test('a worker that is cut off is dead when its lease expires, even if it ignores SIGTERM', async () => {
  const shell = await smallShell();
  const notes = await Notes.create();
  const space = await Space.create(shell, 'orders');
  const stubborn = `trap 'echo term >> ${notes.file}' TERM; read -r _; echo works >> ${notes.file}
    while :; do sleep 0.05; done`;
  const a = space.run('a', ['sh', '-c', stubborn], '--ttl', '5s', '--kill-after', LONG, '--timeout', '2s');
  await notes.says('works');
  for (const node of shell.cluster.nodes) await node.kill('SIGKILL');
  await notes.says('term');
  expect(await a.code).toBe(70);
  expect(a.stderr).toContain('the lease of the instance could not be renewed in time: the worker is stopped');
});

test('a worker does not pass its trial while its check fails', async () => {
  const shell = await smallShell();
  const [notes, mended] = [await Notes.create(), await Notes.create()];
  const space = await Space.create(shell, 'orders');
  const server = createServer((_, response) => response.writeHead(503).end());
  await once(server.listen(0, '127.0.0.1'), 'listening');
  onTestFinished(() => void server.close());
  const url = `http://127.0.0.1:${(server.address() as AddressInfo).port}/`;
  const [sh, option, script] = honest(notes, 'b') as [string, string, string];
  const a = space.run('a', honest(notes, 'a'));
  await space.settles({ a: SHARDS });
  const b = space.run(
    'b',
    [sh, option, `[ -s ${mended.file} ] || exit 9; ${script}`],
    '--restart',
    '--check-http',
    url,
  );
  await b.says(/it starts again in 2s$/m, 'stderr');
  appendFileSync(mended.file, 'yes\n');
  await b.says(/cannot work, and leaves its shards to the others/, 'stderr');
  expect(b.stderr).not.toContain('passed its trial');
  for (const running of [a, b]) running.kill('SIGTERM');
  expect([await a.code, await b.code]).toEqual([0, 0]);
});
