/** Access tokens after `kvorum snapshot restore` and `kvorum recover`. */
import { mkdirSync, rmdirSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { expect, onTestFinished, test } from 'vitest';

import type { NodeAccess } from '../../src/api/access.ts';
import { connect } from '../../src/client/index.ts';
import { startNode, type EmbeddedNode, type NodeOptions } from '../../src/index.ts';
import { until } from '../../src/lab/until.ts';
import { testDirectory } from '../support/temporary-directory.ts';
import { inProcess } from '../support/in-process-cli.ts';

const secret = 'a secret of this test, 32 letters';
const accessOf = (node: EmbeddedNode): NodeAccess => (node as unknown as { access: NodeAccess }).access;

test('tokens outlast any number of restores on all members, until one ends them', { timeout: 120_000 }, async () => {
  const directory = testDirectory();
  const backups = path.join(directory, 'backups/');
  const start = async (name: string, options: NodeOptions = {}): Promise<EmbeddedNode> => {
    const node = await startNode({ name, dataDir: path.join(directory, name), secret, http: { port: 0 }, ...options });
    onTestFinished(() => node.close());
    await until(() => node.readiness().ready, { timeoutMs: 30_000, what: `${name} is ready` });
    return node;
  };
  const kvorum = async (...args: string[]): Promise<string> => {
    const { code, stdout, stderr } = await inProcess(args, { KVORUM_HTTP_TOKEN: tokens.at(-1)! });
    expect(code, stderr).toBe(0);
    return stdout;
  };
  const restore = async (old: EmbeddedNode, name: string, ...flags: string[]): Promise<string> => {
    await kvorum('snapshot', 'save', backups, '--endpoints', old.url!);
    await old.close();
    return await kvorum(
      'snapshot',
      'restore',
      backups,
      '--name',
      name,
      '--data-dir',
      path.join(directory, name),
      ...flags,
    );
  };
  const statuses = ({ url }: EmbeddedNode): Promise<number[]> =>
    Promise.all(
      tokens.map(
        async (token) => (await fetch(`${url}/v1/kv/a`, { headers: { authorization: `Bearer ${token}` } })).status,
      ),
    );

  const first = await start('first');
  expect(first.cluster().isRestored).toBe(false);
  await first.put('a', '1');
  await accessOf(first).apply({ enforce: true, principals: { root: { roles: ['admin'] } } });
  const revoked = (await accessOf(first).createToken('root')).token;
  await accessOf(first).revoke(revoked);
  const tokens = [revoked, (await accessOf(first).createToken('root')).token];

  expect(await restore(first, 'second')).toContain('access tokens stay valid with the same secret. Later revocations');
  const second = await start('second');
  const joined = await start('joined', { join: [second.address] });
  tokens.push((await accessOf(second).createToken('root')).token);
  expect(await statuses(joined)).toEqual([403, 200, 200]);
  const client = connect([`kvorum://${joined.address}`], { token: tokens[1] });
  expect((await client.get('a'))?.value).toBe('1');
  expect([await client.cluster(), joined.cluster()].map(({ isRestored }) => isRestored)).toEqual([true, true]);
  await client.close();

  const isVoter = (): boolean => joined.cluster().members.every(({ role }) => role === 'voter');
  await until(isVoter, { timeoutMs: 30_000, what: 'both are voters' });
  await second.close();
  await joined.close();
  await kvorum('recover', '--data-dir', path.join(directory, 'joined'), '--lost', 'second', '--yes', joined.clusterId);
  const recovered = await start('joined');
  expect(recovered.cluster().isRestored).toBe(true);
  expect(await statuses(recovered)).toEqual([403, 200, 200]);

  expect(await restore(recovered, 'third', '--end-tokens')).toContain('all access tokens have ended');
  const third = await start('third');
  tokens.push((await accessOf(third).createToken('root')).token);
  await restore(third, 'fourth');
  expect(await statuses(await start('fourth'))).toEqual([401, 401, 401, 200]);
});

test('a restore and a verification warn if the backup was made under another secret', async () => {
  const directory = testDirectory();
  const [backup, file] = [path.join(directory, 'backup.kvorum'), path.join(directory, 'secret')];
  await using node = await startNode({ dataDir: path.join(directory, 'old'), secret, http: { port: 0 } });
  expect((await inProcess(['snapshot', 'save', backup, '--endpoints', node.url!])).code).toBe(0);
  let count = 0;
  const warnings = async (command: string, ...flags: string[]): Promise<string> => {
    if (command === 'restore') flags.push('--data-dir', path.join(directory, `${count++}`));
    const { code, stderr } = await inProcess(['snapshot', command, backup, ...flags], { KVORUM_SECRET_FILE: file });
    expect(code, stderr).toBe(0);
    return stderr;
  };
  const other = 'the secret of a new installation';

  // The file of the variable is missing, and then no regular file.
  expect(await warnings('verify')).toBe('');
  expect(await warnings('restore', '--secret-file', file)).toContain('cannot compare the secret');
  mkdirSync(file);
  expect(await warnings('restore')).toBe('');
  rmdirSync(file);
  expect(await warnings('verify', '--secret-file', '')).toBe('');
  writeFileSync(file, other, { mode: 0o600 });
  expect(await warnings('restore')).toContain('the backup was made under another secret');
  expect(await warnings('verify')).toContain('the backup was made under another secret');
  expect(await warnings('restore', '--end-tokens')).toBe('');
  for (const text of [`\uFEFF${secret}\r\n`, `# kvorum secrets\n${other}\n${secret}\n`]) {
    writeFileSync(file, text);
    expect(await warnings('restore')).toBe('');
  }
});
