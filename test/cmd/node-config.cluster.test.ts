/** Commands that take the file of a node, and commands that ask all members. */
import { readFileSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { expect, onTestFinished, test } from 'vitest';

import { CLIENT_OPTIONS } from '../../cmd/requests/connection.ts';
import { resolveOptions } from '../../cmd/parsing/options.ts';
import { auditOf } from '../../src/api/audit.ts';
import { startNode, type KvorumNode, type NodeOptions } from '../../src/index.ts';
import { freePorts } from '../support/processes/ports.ts';
import { assertMatchesSample, sampleOf } from '../support/pages.ts';
import { testDirectory } from '../support/temporary-directory.ts';
import { inProcess } from '../support/in-process-cli.ts';

const ACCESS_PAGE = 'docs/operate/access-control.md';
const secret = 'the secret of this test, 32 long';
const token = 'the-http-token-of-this-test';

async function start(directory: string, name: string, options: NodeOptions = {}): Promise<KvorumNode> {
  const dataDir = path.join(directory, name);
  const node = await startNode({ name, dataDir, secret, http: { port: 0, token }, ...options });
  onTestFinished(async () => await node.close());
  return node;
}

const TLS = { http: 'off', tlsCert: 'node.crt' };
test.each([
  [{ http: '0.0.0.0:8000' }, 'http://127.0.0.1:8000', undefined],
  [{ http: ' [::1]:8000 ', https: '10.0.0.1:7143', tlsCert: 'node.crt' }, 'http://[::1]:8000', undefined],
  [{ ...TLS, https: '10.0.0.1:7143' }, 'https://10.0.0.1:7143', 'node.crt'],
  [{ ...TLS, https: '[::]:7143', name: 'b', initialCluster: { a: 'x:1', b: 'y:1' } }, 'https://y:7143', 'node.crt'],
  [{ ...TLS, https: '0.0.0.0:7143', httpAdvertise: 'https://n1.test', caFile: 'ca.crt' }, 'https://n1.test', 'ca.crt'],
  [{ ...TLS, https: '10.0.0.1:7143', endpoints: 'https://other:1' }, 'https://other:1', undefined],
  [{ http: '127.0.0.1:0' }, 'http://127.0.0.1:7101', undefined],
  [{ name: 'n1' }, 'http://127.0.0.1:7101', undefined],
])('a command with the file %j calls %s', (config, origin, caFile) => {
  const workingDirectory = testDirectory();
  writeFileSync(path.join(workingDirectory, 'node.json'), JSON.stringify(config));
  const sources = { flags: {}, environment: {}, configFile: 'node.json', knownKeys: new Set(Object.keys(config)) };
  const { values } = resolveOptions(CLIENT_OPTIONS, { ...sources, workingDirectory });
  expect(values.endpoints[0]!.origin).toBe(origin);
  expect(values.caFile && path.relative(workingDirectory, values.caFile)).toBe(caFile);
});

test('a restore takes the address of its member from initialCluster', async () => {
  const directory = testDirectory();
  const [file, config] = [path.join(directory, 'backup'), path.join(directory, 'n1.json')];
  const old = await start(directory, 'old');
  await inProcess(['snapshot', 'save', file, '--endpoints', old.url!], { KVORUM_HTTP_TOKEN: token });
  const address = `127.0.0.1:${(await freePorts(1))[0]}`;
  writeFileSync(config, JSON.stringify({ name: 'n1', dataDir: 'n1', initialCluster: { n1: address } }));
  expect(await inProcess(['snapshot', 'restore', file, '--config', config])).toMatchObject({ code: 0 });
  expect((await start(directory, 'n1')).address).toBe(address);
});

test('`access show` adds up the refusals of all members, and names a member that it cannot ask', async () => {
  const directory = testDirectory();
  const auditLog = path.join(directory, 'audit.log');
  const first = await start(directory, 'n1', { auditLog });
  const learner = { join: [first.address], role: 'learner' } as const;
  const second = await start(directory, 'n2', learner);
  await start(directory, 'n3', { ...learner, http: false });
  const run = (...args: readonly string[]) =>
    inProcess(['access', ...args, '--endpoints', first.url!], { KVORUM_HTTP_TOKEN: token });
  const policy = path.join(directory, 'access.json');
  writeFileSync(policy, sampleOf(ACCESS_PAGE, '"enforce": false'));
  await run('apply', policy);
  const headers = { authorization: `Bearer ${(await run('token', 'orders')).stdout.trim()}` };
  // The read waits until the learner has the policy.
  await second.get('caught-up');
  for (const { url } of [first, second]) await (await fetch(`${url}/v1/kv/stock/7`, { headers })).text();
  const { stdout } = await run('show');
  expect(stdout).toMatch(/^2 times: orders may not read stock\/7/mu);
  expect(stdout).toMatch(/^not reached, so the calls there are missing: n3;/mu);

  // The manual shortens the policy, and all its members respond.
  const refusals = stdout.replace(/^\{\n[^]*?^\}/mu, '{ … }').replace(/^not reached.*\n/mu, '');
  assertMatchesSample(refusals, sampleOf(ACCESS_PAGE, '$ kvorum access show'), /(?<=revision )\d+|\d+(?= times)/gu);
  writeFileSync(policy, readFileSync(policy, 'utf8').replace('"enforce": false', '"enforce": true'));
  await run('apply', policy);
  await (await fetch(`${first.url}/v1/kv/stock/7`, { method: 'PUT', body: '3', headers })).text();
  await auditOf(first)!.flushed();
  assertMatchesSample(
    /^.*"call":"put".*$/mu.exec(readFileSync(auditLog, 'utf8'))![0],
    sampleOf(ACCESS_PAGE, '"call":"put"'),
    /(?<="(?:time|tokenId|address|requestId)":")[^"]+/gu,
  );
});
