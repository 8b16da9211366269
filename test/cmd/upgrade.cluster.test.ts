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

const NEW: Versions = { version: '0.2.0', featureLevel: 3, protocols: [1, 2] };
const OLD: Versions = { version: null, featureLevel: 2, protocols: [1, 1] };
const UNKNOWN: Versions = { version: null, featureLevel: null, protocols: null, health: 'unreachable' };

let nodes: FakeNode[];
beforeEach(async () => {
  nodes = [await FakeNode.start(), await FakeNode.start()];
});
afterEach(async () => {
  await Promise.all(nodes.map(async (node) => await node.close()));
});

/** Sets the node's answers. A node without `featureLevel` is one of the first release. */
function answers(node: FakeNode, members: readonly Versions[], featureLevel?: number): void {
  const named = members.map((member, i) => ({ name: `n${i + 1}`, role: 'voter', health: 'alive', ...member }));
  const agent = { name: 'a1', role: 'agent', health: 'alive', ...OLD };
  const cluster = { clusterId: '77', name: node.name, leader: 'n1', term: 3, revision: 9, members: [...named, agent] };
  node.failure = ({ method, path }, response) => {
    if (method === 'POST') {
      if (featureLevel === undefined) problem(response, 404, 'ERR_NOT_FOUND');
      else response.end(JSON.stringify({ featureLevel: 3, changed: featureLevel < 3 }));
      return true;
    }
    if (path !== '/v1/cluster') return false;
    response.end(JSON.stringify(featureLevel === undefined ? cluster : { ...cluster, featureLevel }));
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
        'n1    voter  alive        0.2.0    3         1-2',
        'n2    voter  alive        -        2         1',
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

  test('prefers a node that reports versions to a leader of the first release', async () => {
    answers(nodes[0]!, [{}, {}]);
    answers(nodes[1]!, [OLD, NEW], 2);
    nodes[1]!.name = 'n2';
    expect((await run()).stdout).toMatch(/next: upgrade n1,/);
    answers(nodes[1]!, [{}, {}]);
    expect((await run()).stdout).toMatch(/feature level 2\n[^]*nothing to do/);
  });
});

describe('kvorum upgrade --finish', () => {
  test('asks a node that knows the call, and may be repeated', async () => {
    answers(nodes[0]!, [{}, {}]);
    answers(nodes[1]!, [NEW, NEW], 2);
    const finished = await run('--finish');
    expect([finished.code, finished.stdout]).toEqual([0, 'the upgrade is finished: the cluster has feature level 3\n']);
    expect(nodes[0]!.seen.map(({ method }) => method)).toEqual(['GET']);
    answers(nodes[1]!, [NEW, NEW], 3);
    const again = await run('--finish', '-o', 'json');
    expect([again.code, JSON.parse(again.stdout)]).toEqual([0, { featureLevel: 3, changed: false }]);
  });

  test('ends with 4 when a member is not upgraded, or all nodes are of the first release', async () => {
    for (const node of nodes) answers(node, [{}, {}]);
    expect(await run('--finish')).toMatchObject({
      code: 4,
      stderr: expect.stringMatching(/ERR_FEATURE_LEVEL/) as string,
    });
    answers(nodes[1]!, [NEW, OLD], 2);
    const { failure } = nodes[1]!;
    nodes[1]!.failure = (request, response) => {
      if (request.method !== 'POST') return failure(request, response);
      problem(response, 409, 'ERR_FEATURE_LEVEL');
      return true;
    };
    expect(await run('--finish')).toMatchObject({
      code: 4,
      stderr: expect.stringMatching(/ERR_FEATURE_LEVEL/) as string,
    });
  });
});
