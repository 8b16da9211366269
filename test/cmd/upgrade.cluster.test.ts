/** Tests `kvorum upgrade` with fake nodes: the output, the requests, and the exit codes. */
import { afterEach, beforeEach, describe, expect, test } from 'vitest';

import { FakeNode, problem } from './fake-node.ts';
import { inProcess } from '../support/in-process-cli.ts';

interface Versions {
  readonly health?: string;
  readonly version?: string | null;
  readonly featureLevel?: number | null;
  readonly protocols?: readonly [number, number] | null;
}

const NEW: Versions = { version: '0.11.0', featureLevel: 3, protocols: [1, 2] };
const OLD: Versions = { version: '0.10.0', featureLevel: 2, protocols: [1, 1] };
const UNKNOWN: Versions = { version: null, featureLevel: null, protocols: null, health: 'unreachable' };

let nodes: FakeNode[];
beforeEach(async () => {
  nodes = [await FakeNode.start(), await FakeNode.start()];
});
afterEach(async () => {
  await Promise.all(nodes.map(async (node) => await node.close()));
});

function answers(node: FakeNode, members: readonly Versions[], featureLevel: number): void {
  const named = members.map((member, i) => ({ name: `n${i + 1}`, role: 'voter', health: 'alive', ...member }));
  const agent = { name: 'a1', role: 'agent', health: 'alive', ...OLD };
  const cluster = { clusterId: '77', name: node.name, leader: 'n1', term: 3, revision: 9, members: [...named, agent] };
  node.failure = ({ method, path }, response) => {
    if (method === 'POST') {
      response.end(JSON.stringify({ featureLevel: 3, changed: featureLevel < 3 }));
      return true;
    }
    if (path !== '/v1/cluster') return false;
    response.end(JSON.stringify({ ...cluster, featureLevel }));
    return true;
  };
}

async function run(...args: string[]) {
  return await inProcess(['upgrade', ...args, '--endpoints', nodes.map(({ url }) => url).join(',')]);
}

describe('kvorum upgrade', () => {
  test('shows the versions of each member, and the next one to upgrade', async () => {
    for (const node of nodes) answers(node, [NEW, OLD, UNKNOWN], 2);
    const { code, stdout } = await run();
    expect(code).toBe(0);
    expect(stdout).toBe(
      [
        'cluster 77, feature level 2',
        '',
        'NAME  ROLE   HEALTH       VERSION  SUPPORTS  PROTOCOL',
        'n1    voter  alive        0.11.0   3         1-2',
        'n2    voter  alive        0.10.0   2         1',
        'n3    voter  unreachable  -        -         -',
        '',
        'next: upgrade n2, one at a time; until then, members can go back to the older version',
        '',
      ].join('\n'),
    );
  });

  test.each<[string, Versions[], number, string, RegExp]>([
    ['a member is down', [NEW, NEW, UNKNOWN], 2, 'start', /next: start n3, or remove it/],
    ['all are upgraded', [NEW, NEW], 2, 'finish', /next: `kvorum upgrade --finish`, for feature level 3/],
    ['it is finished', [NEW, NEW, UNKNOWN], 3, 'nothing', /nothing to do/],
  ])('names the remedy when %s', async (_, members, featureLevel, next, text) => {
    for (const node of nodes) answers(node, members, featureLevel);
    expect((await run()).stdout).toMatch(text);
    expect(JSON.parse((await run('-o', 'json')).stdout)).toMatchObject({
      clusterId: '77',
      featureLevel,
      supported: 3,
      next,
    });
  });
});

describe('kvorum upgrade --finish', () => {
  test('may be repeated', async () => {
    for (const node of nodes) answers(node, [NEW, NEW], 2);
    const finished = await run('--finish');
    expect([finished.code, finished.stdout]).toEqual([0, 'the upgrade is finished: the cluster has feature level 3\n']);
    for (const node of nodes) answers(node, [NEW, NEW], 3);
    const again = await run('--finish', '-o', 'json');
    expect([again.code, JSON.parse(again.stdout)]).toEqual([0, { featureLevel: 3, changed: false }]);
  });

  test('ends with 4 when a member is not upgraded', async () => {
    for (const node of nodes) {
      node.failure = (_, response) => {
        problem(response, 409, 'ERR_FEATURE_LEVEL');
        return true;
      };
    }
    expect(await run('--finish')).toMatchObject({ code: 4, stderr: expect.stringMatching(/ERR_FEATURE_LEVEL/) });
  });
});
