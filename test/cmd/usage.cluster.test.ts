/** The command line names the holders of locks and the users of the store, on real nodes. */
import { afterAll, beforeAll, expect, test } from 'vitest';

import { accessOf } from '../../src/api/access.ts';
import type { ClusterRequests } from '../../src/api/request-rates.ts';
import { connect } from '../../src/client/index.ts';
import { ExampleCluster } from '../docs/example-cluster.ts';
import { inProcess, type Ended } from '../support/in-process-cli.ts';

const cluster = new ExampleCluster();
const tokens = { root: '', billing: '', viewer: '' };

const kvorum = (principal: keyof typeof tokens, ...args: string[]): Promise<Ended> =>
  inProcess([...args, '--endpoints', cluster.first.url!], { KVORUM_HTTP_TOKEN: tokens[principal] });

beforeAll(async () => {
  const access = accessOf(await cluster.add('voter'))!;
  await cluster.add('learner');
  const principals = {
    root: { roles: ['admin'] },
    billing: { write: ['b/'] },
    viewer: { roles: ['monitor'] },
  } as const;
  await access.apply({ enforce: true, principals });
  for (const name of ['root', 'billing', 'viewer'] as const) tokens[name] = (await access.createToken(name)).token;
  // A member counts requests once it has applied the policy, which this read waits for.
  await cluster.nodes[1]!.get('b/1');
});

afterAll(() => cluster.close());

test('keys and bytes are shown by prefix, to a caller that may read them', async () => {
  const node = cluster.first;
  for (const key of ['b/big/1', 'b/big/2', 'b/big/2', 'b/x:1', 'b/x:2']) await node.put(key, 'v'.repeat(29));
  await node.put(Uint8Array.of(98, 47, 255), 'v'.repeat(83));
  expect((await kvorum('billing', 'usage', 'keys', 'b/', '--limit', '2')).stdout.split('\n')).toEqual([
    'PREFIX          KEYS  BYTES  HISTORY',
    'b/big/          2     200 B  100 B',
    'base64url:Yi__  1     150 B  0 B',
    '(2 more)        2     196 B  0 B',
    '(total)         5     546 B  100 B',
    '',
  ]);
  expect((await kvorum('billing', 'usage', 'keys', 'b/x', '--delimiter', ':')).stdout).toMatch(/^b\/x: +2 /mu);
  expect((await kvorum('root', 'usage', 'keys')).stdout).toMatch(/^b\/ +5 /mu);
  for (const principal of ['billing', 'viewer'] as const) {
    const refused = await kvorum(principal, 'usage', 'keys');
    expect(refused).toMatchObject({ stdout: '', stderr: expect.stringContaining('may not read all keys') });
  }
});

test('requests are shown by principal, of all members and over both protocols', async () => {
  const [first, second] = cluster.nodes;
  await using overHttp = connect(first!.url!, { token: tokens.billing });
  await using overStream = connect(`kvorum://${second!.address}`, { token: tokens.billing });
  await Promise.all([overHttp.get('b/1'), overStream.get('b/1')]);
  const billing = async (): Promise<unknown> => {
    const { stdout } = await kvorum('viewer', 'usage', 'requests', '-o', 'json');
    const { principals } = JSON.parse(stdout) as ClusterRequests;
    return Object.keys(principals.find(({ principal }) => principal === 'billing')?.byMember ?? {}).toSorted();
  };
  await expect.poll(billing, { timeout: 9000 }).toEqual(['n1', 'n2']);
  expect((await kvorum('viewer', 'usage', 'requests')).stdout).toMatch(/^PRINCIPAL +REQUESTS\/S +n\d +n\d\n/u);
  expect((await kvorum('billing', 'usage', 'requests')).stderr).toContain('needs the role monitor');
});

test('a lock and its lease name the principal, also to a monitor that may not see the owner', async () => {
  await using client = connect(cluster.first.url!, { token: tokens.billing, owner: 'web-1' });
  const { lease } = await client.lock('b/job', { ttl: '1m' });
  await cluster.first.locks.acquire('of-the-node');
  expect(await client.leaseInfo(lease)).toMatchObject({ principal: 'billing' });
  expect((await client.locks.get('b/job')).holders).toMatchObject([{ principal: 'billing' }]);
  expect((await kvorum('root', 'lock', '--inspect', 'b/job')).stdout).toMatch(/write +billing +"web-1"/u);
  expect((await kvorum('root', 'lease', 'get', lease)).stdout).toContain('principal billing, owner "web-1"');
  expect((await kvorum('viewer', 'lock', '--list')).stdout).toMatch(/^b\/job .* billing +-\nof-the-node .* - +-\n/mu);
  expect((await kvorum('viewer', 'lease', 'list')).stdout).toMatch(new RegExp(`^${lease} .* billing +-$`, 'mu'));
  const { inspect } = cluster.first;
  expect((await inspect.locks()).locks.map(({ holder }) => holder?.principal)).toEqual(['billing', undefined]);
  expect((await inspect.leases()).leases).toContainEqual(expect.objectContaining({ id: lease, principal: 'billing' }));
});
