/** Tests `kvorum undo` as an operator uses it, with a node in this process. */
import { execFileSync } from 'node:child_process';
import { mkdirSync, mkdtempSync, readdirSync, readFileSync, rmSync, statSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { afterAll, beforeAll, describe, expect, onTestFinished, test, vi } from 'vitest';

import { revisionAt } from '../../cmd/undo/time-revision.ts';
import { runUndo } from '../../cmd/undo/undo-run.ts';
import { accessOf } from '../../src/api/access.ts';
import { startNode, type EmbeddedNode } from '../../src/index.ts';
import { assertMatchesSample, sampleOf } from '../support/pages.ts';
import { suiteDirectory } from '../support/temporary-directory.ts';
import { FakeNode } from './fake-node.ts';
import { inProcess, type Ended } from '../support/in-process-cli.ts';

vi.setConfig({ testTimeout: 60_000 });

const directory = suiteDirectory();
let node: EmbeddedNode;

const runAt = ({ url }: { url: string | null }, args: readonly string[], variables = {}): Promise<Ended> =>
  inProcess(args, { KVORUM_ENDPOINTS: url!, KVORUM_TIMEOUT: '30s', XDG_CACHE_HOME: directory, ...variables });
const run = (...args: string[]): Promise<Ended> => runAt(node, args);
const textOf = async (key: string): Promise<string> => (await run('get', key)).stdout;
const copies = (): string[] => {
  const folder = path.join(directory, 'kvorum/undo');
  return readdirSync(folder).map((name) => path.join(folder, name));
};

/** Returns the arguments of the command that `del` has printed, as a shell reads them. */
function hintOf({ stderr }: Ended): string[] {
  const line = /^to undo: kvorum (.*)\n$/u.exec(stderr)![1]!;
  return execFileSync('sh', ['-c', `printf '%s\\0' ${line}`], { encoding: 'utf8' })
    .split('\0')
    .slice(0, -1);
}

async function ownNode(options: Partial<Parameters<typeof startNode>[0]>): Promise<EmbeddedNode> {
  const own = await startNode({ dataDir: mkdtempSync(path.join(directory, 'own-')), http: { port: 0 }, ...options });
  onTestFinished(async () => await own.close());
  return own;
}

beforeAll(async () => {
  mkdirSync(path.join(directory, 'kvorum/undo'), { recursive: true, mode: 0o700 });
  node = await startNode({ dataDir: path.join(directory, 'n1'), http: { port: 0 } });
});
afterAll(() => node.close());

describe('the command that del prints', () => {
  test('shows its plan, changes nothing unless confirmed, and keeps later writes', async () => {
    for (const key of ['a/1', 'a/2', 'a/3']) await node.put(key, 'old');
    await node.put('a/leased', 'old', { lease: (await node.leases.grant({ ttlMs: 600_000 })).id });
    const undo = hintOf(await run('del', '--prefix', 'a/'));
    expect(undo).toEqual(['undo', '--prefix', 'a/', '--revision', expect.any(String), '--endpoints', node.url]);
    await node.put('a/2', 'new');

    expect(await run(...undo)).toEqual({
      code: 2,
      stdout: '',
      stderr: expect.stringContaining(
        `compared with revision ${undo[4]}:\nmissing keys to restore: 2\n  a/1\n  a/3\n` +
          'keys that were written later, and stay without --overwrite: 1\n  a/2\n' +
          'keys of leases, of the kit or of the cluster, which stay: 1\n  a/leased\n',
      ),
    });
    expect((await run('ls', 'a/')).stdout).toBe('a/2\tnew\n');
    expect(copies()).toEqual([]);

    expect(await run(...undo, '--yes')).toMatchObject({ code: 0, stdout: 'restored 2, kept 1, skipped 1\n' });
    expect((await run('ls', 'a/')).stdout).toBe('a/1\told\na/2\tnew\na/3\told\n');
    expect(await run(...undo)).toMatchObject({ code: 0, stdout: 'restored 0, kept 1, skipped 1, unchanged 2\n' });
    const { stdout, stderr } = await run(...undo, '--overwrite', '--yes', '-o', 'json');
    expect([JSON.parse(stdout), stderr]).toEqual([
      { restored: 0, replaced: 1, deleted: 0, kept: 0, skipped: 1, unchanged: 2 },
      '',
    ]);
    expect(copies()).toEqual([]);
  });

  test('asks on a terminal, with the output that the manual shows', async () => {
    for (const key of ['config/cache', 'config/db', 'config/queue']) await node.put(key, 'old');
    const deleted = await run('del', '--prefix', 'config/');
    const put = await run('put', 'config/db', 'replica-2');
    const undone = await inProcess(
      hintOf(deleted),
      { XDG_CACHE_HOME: directory, KVORUM_TIMEOUT: '30s' },
      ['stdin'],
      'yes\n',
    );
    // The manual uses the default endpoint, and its terminal echoes the answer.
    const hint = deleted.stderr.replace(` --endpoints ${node.url}`, '');
    assertMatchesSample(
      `${deleted.stdout}${hint}${put.stdout}${undone.stderr}yes\n${undone.stdout}`,
      sampleOf('docs/operate/undoing-a-deletion.md', 'to undo:'),
      /(?<=revision )\d+/gu,
    );
  });

  test.each([
    ['quotes and spaces', ["it's $HOME "]],
    ['a dash', ['--', '-x']],
    ['control characters', ['line\nbreak']],
    ['bytes', ['--key-encoding', 'base64url', '--', '-P8A']],
    ['the greatest length', ['k'.repeat(4096)]],
  ])('restores a key with %s', async (_, key) => {
    await run('put', ...key, 'value');
    const [, ...undo] = hintOf(await run('del', ...key));
    expect(await run('undo', '--yes', ...undo)).toMatchObject({ code: 0, stdout: 'restored 1\n' });
    expect((await run('get', ...key)).stdout).toBe('value');
  });

  test('is missing if nothing was deleted, or only keys of the kit', async () => {
    await node.put('kit/x', '1');
    expect((await run('del', 'never')).stderr).toBe('');
    expect(await run('del', '--prefix', 'kit/')).toMatchObject({ stdout: 'deleted 1\n', stderr: '' });
  });

  test('is not lost to the time-out of a large deletion', async () => {
    const fake = await FakeNode.start();
    onTestFinished(async () => await fake.close());
    for (const args of [['a'], ['--all'], ['--all', '--timeout', '9s']]) {
      await inProcess(['del', ...args, '--endpoints', fake.url]);
    }
    expect(fake.seen.map(({ query }) => query.get('timeout'))).toEqual(['4000', '30000', '9000']);
  });
});

test('ls --all --revision lists the deleted keys beyond the first page', async () => {
  for (const key of ['l/1', 'l/2', 'l/3']) await node.put(key, '');
  const { revision } = await node.deleteRange({ prefix: 'l/' });
  const past = ['ls', 'l/', '--keys-only', '--limit', '2', '--revision', String(revision - 1)];
  expect(await run(...past, '--all')).toMatchObject({ code: 0, stdout: 'l/1\nl/2\nl/3\n' });
  expect(await run(...past, '--cursor', 'x')).toMatchObject({ code: 2, stderr: expect.stringContaining('not both') });
});

test('values of the greatest size come back', async () => {
  const value = Buffer.alloc(2 ** 20, 0xfe);
  for (const key of ['big/1', 'big/2']) await node.put(key, value);
  expect((await run(...hintOf(await run('del', '--prefix', 'big/')), '--yes')).stdout).toBe('restored 2\n');
  expect(value.equals((await node.get('big/2')).entry!.value)).toBe(true);
});

describe('--time', () => {
  test('takes the keys of that second, and passes over a node that lacks the route', async () => {
    const earlier = await FakeNode.start();
    onTestFinished(async () => await earlier.close());
    await node.put('t', 'right');
    const second = 1000 * Math.ceil((Date.now() + 100) / 1000);
    await expect.poll(Date.now, { timeout: 5000 }).toBeGreaterThan(second + 100);
    await node.put('t', 'wrong');
    const undo = ['undo', 't', '--time', new Date(second).toISOString(), '--overwrite', '--yes'];
    const at = (...urls: string[]) =>
      revisionAt({ endpoints: urls.map((url) => new URL(url)), timeoutMs: 30_000, token: undefined }, second);
    expect(await at(earlier.url, node.url!)).toBe(node.head().revision - 1);
    await expect(at(earlier.url)).rejects.toThrow(/give --revision, or .* --snapshot FILE/u);
    expect(await run(...undo)).toMatchObject({ code: 0, stdout: 'restored 0, replaced 1\n' });
    expect(await textOf('t')).toBe('right');
  });

  test('takes an age, and tells the time with which to repeat the command', async () => {
    const before = Date.now();
    const { code, stderr } = await run('undo', 't', '--time', '30d');
    const timeMs = Date.parse(/give --time (\S+)/u.exec(stderr)![1]!) + 30 * 86_400_000;
    expect(timeMs).toBeGreaterThan(before - 2000);
    expect(timeMs).toBeLessThanOrEqual(Date.now());
    expect(code).not.toBe(0);
    expect((await run('undo', 't', '--time', '1200')).stderr).toContain('or an age such as 10m');
  });

  test('refuses an age if the clock of the node differs', async () => {
    const wrong = await FakeNode.start();
    onTestFinished(async () => await wrong.close());
    wrong.failure = (_, response) =>
      Boolean(response.setHeader('date', new Date(0.9 * Date.now()).toUTCString()).end('{}'));
    const { code, stderr } = await run('undo', 't', '--time', '10m', '--endpoints', wrong.url);
    expect({ code, stderr }).toEqual({ code: 2, stderr: expect.stringContaining('an age needs right clocks') });
  });

  test('a restarted member does not guess the revision of an earlier time', async () => {
    const dataDir = path.join(directory, 'restarted');
    const first = await startNode({ dataDir });
    const time = new Date().toISOString();
    await first.put('a', '1');
    await first.close();
    const { code, stderr } = await runAt(await ownNode({ dataDir }), ['undo', 'a', '--time', time, '--overwrite']);
    expect({ code, stderr }).toEqual({ code: 1, stderr: expect.stringContaining('remembers the revision of') });
  });
});

test('without the history, the error names the snapshots, and a key that they lack stays', async () => {
  const own = await ownNode({});
  const file = path.join(directory, 'backup.kvorum');
  await own.put('a', 'saved');
  await runAt(own, ['snapshot', 'save', file]);
  const undo = hintOf(await runAt(own, ['del', '--all']));
  await own.compact((await own.put('live', 'value')).revision);
  expect((await runAt(own, undo)).stderr).toMatch(/ERR_COMPACTED.*Nothing was changed.*--snapshot FILE/u);
  expect((await runAt(own, ['undo', 'live', '--snapshot', file, '--yes'])).code).toBe(3);
  expect((await runAt(own, ['undo', '--all', '--snapshot', file, '--yes'])).stdout).toBe('restored 1, kept 1\n');
  expect((await runAt(own, ['ls'])).stdout).toBe('a\tsaved\nlive\tvalue\n');
  expect((await run('undo', 'a', '--snapshot', file)).stderr).toContain(`of another cluster, ${own.clusterId}`);

  writeFileSync(file, readFileSync(file).subarray(0, -1));
  const { stderr } = await runAt(own, ['undo', '--all', '--snapshot', file, '--overwrite', '--yes']);
  expect(stderr).toMatch(/ERR_CORRUPT: .*backup\.kvorum/u);
  expect((await runAt(own, ['ls'])).stdout).toBe('a\tsaved\nlive\tvalue\n');
});

test('an undo that fills the quota and drops its own history continues when there is room', async () => {
  const own = await ownNode({ store: { quotaBytes: 4 * 2 ** 20 } });
  const fill = async (prefix: string, count: number): Promise<void> => {
    await Promise.all(Array.from({ length: count }, (_, at) => own.put(`${prefix}${at}`, Buffer.alloc(100_000, at))));
  };
  await fill('lost/', 30);
  const undo = hintOf(await runAt(own, ['del', '--prefix', 'lost/']));
  // Other keys take the room while the undo waits for its confirmation.
  const full = runUndo({
    client: own.client(),
    clusterId: own.clusterId,
    range: { start: 'lost/', end: 'lost0' },
    past: { revision: Number(undo[4]) },
    overwrite: false,
    folder: path.join(directory, 'kvorum/undo'),
    confirm: () => fill('junk/', 20),
    progress: () => undefined,
  });
  await expect(full).rejects.toMatchObject({
    code: 'ERR_QUOTA',
    message: expect.stringContaining('of 30 keys are done: repeat the command'),
  });
  expect(copies().map((file) => statSync(file).mode & 0o777)).toEqual([0o600]);
  await own.deleteRange({ prefix: 'junk/' });
  expect((await runAt(own, ['ls', 'lost/', '--revision', undo[4]!])).stderr).toContain('ERR_COMPACTED');
  expect(await runAt(own, [...undo, '--yes'])).toMatchObject({
    code: 0,
    stderr: expect.stringContaining('an interrupted undo'),
  });
  for (let at = 0; at < 30; at++) {
    expect(Buffer.alloc(100_000, at).equals((await own.get(`lost/${at}`)).entry!.value)).toBe(true);
  }
  expect(copies()).toEqual([]);
});

test('under a policy, an undo needs the permissions of its keys and no role', async () => {
  const own = await ownNode({ secret: 'correct horse battery' });
  for (const key of ['orders/1', 'orders/2', 'stock/1', 'hidden/1']) await own.put(key, 'v');
  const revision = String((await own.deleteRange({ all: true })).revision - 1);
  await accessOf(own)!.apply({ enforce: true, principals: { orders: { write: ['orders/'], read: ['stock/'] } } });
  const { token } = await accessOf(own)!.createToken('orders');
  const undo = (...keys: string[]): Promise<Ended> =>
    runAt(own, ['undo', ...keys, '--revision', revision, '--yes'], { KVORUM_HTTP_TOKEN: token });
  expect((await undo('orders/1')).stdout).toBe('restored 1\n');
  expect((await undo('--prefix', 'orders/')).stdout).toBe('restored 1, unchanged 1\n');
  expect((await undo('--prefix', 'stock/')).stderr).toMatch(/ERR_FORBIDDEN: orders may not write stock\/1/u);
  expect((await undo('--all')).stderr).toMatch(/^kvorum: ERR_FORBIDDEN: orders may not read/u);
  expect((await own.list({ prefix: 'stock/' })).count).toBe(0);
  for (const file of copies()) rmSync(file);
});

test.each([
  [['--revision', '1'], 2, 'give a KEY, --prefix or --all'],
  [['a', '--all', '--revision', '1'], 2, 'only one of them'],
  [['--prefix', '', '--revision', '1'], 2, 'is empty'],
  [['a'], 2, 'give --revision, --time or --snapshot'],
  [['a', '--revision', '1', '--time', '2026-01-01 10:00'], 2, 'only one of them'],
  [['a', '--time', '2026-02-30T10:00Z'], 2, 'is not a date and time'],
  [['a', '--time', '10:00'], 2, 'is not a date and time'],
  [['a', '--snapshot', '/missing/file'], 2, 'cannot read /missing/file'],
  [['a', '--revision', '999999'], 1, 'ERR_FUTURE_REVISION'],
  [['never', '--revision', '1'], 3, 'revision 1 has no such key'],
])('undo %j is refused', async (args, code, message) => {
  expect(await run('undo', ...args, '--yes')).toEqual({ code, stdout: '', stderr: expect.stringContaining(message) });
});
