/** Tests the column HEALTH of `kvorum status`. */
import { expect, onTestFinished, test } from 'vitest';

import { readinessOf, type NodeState } from '../../src/node/readiness.ts';
import { FakeNode, type FakeMember } from './fake-node.ts';
import { inProcess } from '../support/in-process-cli.ts';

test.each([
  ['trusted', /ready$/mu],
  ['withdrawn', /not ready \(the state is damaged, and awaits its repair\)$/mu],
  ['degraded', / {2}ready \(the state is damaged, and no member can repair it: .*\)$/mu],
])('shows the health of a %s member', async (level, shown) => {
  const replica = {
    softState: { leader: '1' },
    core: { status: () => ({ commit: 1 }) },
    machine: { appliedIndex: 1, members: [] },
    caughtUp: true,
    trust: { level, mark: { kind: 'damaged' } },
  };
  const state = {
    failure: null,
    httpProblem: null,
    phase: 'running',
    joined: { clusterId: '7', replica, stalls: { reason: null }, members: {}, voterLinks: { reason: null } },
  };
  const { ready, checks } = readinessOf(state as unknown as NodeState);
  const lines = checks.map(({ name, ok, detail }) => `[${ok ? '+' : '-'}]${name} ${ok ? 'ok' : 'failed'}: ${detail}\n`);
  const fake = await FakeNode.start();
  onTestFinished(() => fake.close());
  fake.failure = ({ path }, response) =>
    path === '/readyz' && !!response.writeHead(ready ? 200 : 503).end(lines.join(''));
  expect((await inProcess(['status', '--endpoints', fake.url])).stdout).toMatch(shown);
});

async function fakeWith(first: Partial<FakeMember>, second: Partial<FakeMember>): Promise<FakeNode> {
  const fake = await FakeNode.start();
  onTestFinished(() => fake.close());
  fake.members = fake.members.map((member, at) => ({ ...member, ...(at === 0 ? first : second) }));
  return fake;
}

test('names the cause of a sick member, also of one that is no endpoint', async () => {
  const fake = await fakeWith({ sickness: 'disk' }, { sickness: 'network', health: 'alive' });
  const { stdout } = await inProcess(['status', '--endpoints', fake.url]);
  expect(stdout).toMatch(/^n1 .* ready \(sick: slow disk\)\nn2 .* alive \(sick: slow network\)$/mu);
});

test('a dead member that serves only HTTPS has one row, with its name', async () => {
  const dead = await FakeNode.start();
  const https = dead.url.replace('http:', 'https:');
  const fake = await fakeWith({}, { http: null, https });
  await dead.close();
  for (const endpoints of [`${fake.url},${https}`, fake.url]) {
    const { stdout } = await inProcess(['status', '--endpoints', endpoints, '-o', 'json']);
    expect(JSON.parse(stdout)).toMatchObject({ nodes: [{ name: 'n1' }, { name: 'n2', endpoint: https }] });
  }
});

test('a spare is named so, and a gone learner is only in the list of members', async () => {
  const shown = async (second: Partial<FakeMember>, ...args: string[]): Promise<string> =>
    (await inProcess([...args, '--endpoints', (await fakeWith({}, { role: 'learner', ...second })).url])).stdout;
  expect(await shown({ isSpare: true }, 'status')).toMatch(/: 1 voter, 1 spare\n[^]*^n2 .* spare /mu);
  expect(await shown({ isGone: true }, 'status')).not.toContain('n2');
  expect(await shown({ isGone: true }, 'member', 'list')).toMatch(/^n2 .* gone /mu);
});
