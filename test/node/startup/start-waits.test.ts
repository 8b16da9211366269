/** The process warning of a start that may need a person. On virtual time. */
import { expect, onTestFinished, test } from 'vitest';
import type { NodeOptions } from '../../../src/api/kvorum-node.ts';
import type { Repository } from '../../../src/node/backup/repository/repository.ts';
import { SimCluster } from '../../../src/testing/index.ts';

const BACKUPS: Pick<Repository, 'addressOf' | 'list'> = {
  addressOf: () => '/backups',
  async *list() {
    yield '000042-20261220T113905Z-8439032774132724849.kvorum';
  },
};

/** Returns the warnings of the first 10 s, and checks that no more follow. */
async function warningsOf(options: NodeOptions): Promise<string[]> {
  const warnings: string[] = [];
  const cluster = new SimCluster({
    nodes: 1,
    platform: (_, platform) => ({
      ...platform,
      warn: (text) => void warnings.push(text),
      openRepository: () => Promise.resolve(BACKUPS as Repository),
      createTransport: (given) => (given.listen === 'typo:1' ? new Promise(() => {}) : platform.createTransport(given)),
    }),
  });
  onTestFinished(() => cluster.close());
  const n1 = cluster.node('n1');
  n1.options = { ...n1.options, initialCluster: undefined, ...options };
  void n1.start();
  await cluster.advance('10s');
  const early = warnings.splice(0);
  await cluster.advance('20s');
  expect(warnings).toEqual([]);
  return early;
}

test.each<[NodeOptions, RegExp]>([
  [{ backup: { to: '/backups' } }, /has backups.*kvorum snapshot restore \/backups/],
  [{ listen: 'typo:1' }, /typo:1 resolves.*correct listen/],
  [{ join: ['n2:1'] }, /n2:1: connection refused.*Start a member/],
  [{ join: ['n2:1'], role: 'agent' }, /n2:1: connection refused.*Start a member/],
  [{ join: ['n2:1'], voters: 3 }, /kvorum found \[BACKUP\] --join n2:1/],
  [{ initialCluster: { n1: 'n1:1', n2: 'n2:1' } }, /first members: n2.*Start them/],
])('a node without a logger warns once if it waits: %j', async (options, reason) => {
  expect(await warningsOf(options)).toEqual([expect.stringMatching(reason)]);
});

test('a node with a logger, or one that starts by itself, emits no warning', async () => {
  expect(await warningsOf({ join: ['n2:1'], logger: { debug() {}, info() {}, warn() {}, error() {} } })).toEqual([]);
  expect(await warningsOf({})).toEqual([]);
});
