import { expect, test } from 'vitest';
import type { ApiGate } from '../../../src/api/api-gate.ts';
import { ServerState } from '../../../src/etcd/serving/server-state.ts';

test('after a node has started over, the header names its new cluster', () => {
  const node = { id: '7', clusterId: '', budget: {}, limits: {}, head: () => ({ revision: 1, term: 1 }) };
  const server = new ServerState({ node } as unknown as ApiGate, { services: [], electionTimeoutMs: 1000 });
  const ids = ['', '11', '', '12'].map((clusterId) => {
    node.clusterId = clusterId;
    return server.header(undefined).clusterId;
  });
  expect(ids).toEqual([0n, 11n, 11n, 12n]);
});
