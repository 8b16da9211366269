import { describe, expect, test } from 'vitest';
import { RequestHandler } from '../../../src/node/api/request-handler.ts';
import type { Proposal } from '../../../src/node/replica/proposals.ts';
import type { PendingRead } from '../../../src/node/replica/reads.ts';
import type { Replica } from '../../../src/node/replica/replica.ts';
import { VirtualTime } from '../../../src/testing/virtual-time.ts';
import { storeOf } from '../../kv/store-of.ts';
import { trustOf } from '../trusted.ts';

/** Replica of a cluster at level 1; transactions need a later level. */
function replicaAt(levels: { own: number; cluster: number }) {
  const proposed: Proposal[] = [];
  const machine = { featureLevel: levels.own, kv: storeOf().store };
  const replica = {
    machine,
    loading: false,
    trust: trustOf(),
    read: ({ done }: PendingRead) => {
      machine.featureLevel = levels.cluster;
      done(null);
    },
    propose: (proposal: Proposal) => {
      proposed.push(proposal);
      proposal.done(null, { ok: true, type: 'txn', revision: 1, succeeded: true, responses: [] });
    },
  };
  const limits = { maxKeyBytes: 100, maxValueBytes: 100 } as ConstructorParameters<typeof RequestHandler>[2];
  const calls = new RequestHandler(
    replica as unknown as Replica,
    new VirtualTime().process(() => 0.5),
    limits,
  );
  return { calls, proposed };
}

const txn = { type: 'txn', compare: [], then: [], otherwise: [] } as const;

describe('a command above the feature level of the cluster', () => {
  test('is not proposed, and the error names a remedy', async () => {
    const { calls, proposed } = replicaAt({ own: 1, cluster: 1 });
    await expect(calls.propose(txn)).rejects.toMatchObject({
      code: 'ERR_FEATURE_LEVEL',
      outcome: 'none',
      message: expect.stringContaining('kvorum upgrade --finish') as string,
    });
    expect(proposed).toEqual([]);
  });

  test('is proposed by a node that did not know of the upgrade yet', async () => {
    const { calls, proposed } = replicaAt({ own: 1, cluster: 2 });
    await expect(calls.propose(txn)).resolves.toMatchObject({ type: 'txn' });
    expect(proposed).toHaveLength(1);
  });
});
