/**
 * Checks at compile time that the answers of an embedded node match those of a transport, because
 * the client has its own types.
 */
import { expectTypeOf, test } from 'vitest';

import type * as client from '../../src/client/transport/api.ts';
import type { NodeShards } from '../../src/client/shards/node-shards.ts';
import type { Once } from '../../src/machine/types.ts';
import type { Barriers, Coordination, Elections, Leases, Locks } from '../../src/api/coordination.ts';
import type { Shards } from '../../src/api/shards.ts';
import type * as node from '../../src/api/kvorum-node.ts';

type Answer<F extends (...args: never[]) => unknown> = Awaited<ReturnType<F>>;

test('answers', () => {
  expectTypeOf<node.GetAnswer>().toExtend<client.GetAnswer>();
  expectTypeOf<node.PutAnswer>().toExtend<client.PutAnswer>();
  expectTypeOf<node.DeleteAnswer>().toExtend<client.DeleteAnswer>();
  expectTypeOf<node.ListAnswer>().toExtend<client.ListAnswer>();
  expectTypeOf<node.ClusterInfo>().toExtend<client.ClusterInfo>();
  expectTypeOf<Answer<Coordination['txn']>>().toExtend<client.TxnAnswer>();
  expectTypeOf<Answer<Leases['grant']>>().toExtend<client.LeaseAnswer>();
  expectTypeOf<Answer<Leases['get']>>().toExtend<client.LeaseInfo>();
  expectTypeOf<Answer<Locks['acquire']>>().toExtend<client.Grant>();
  expectTypeOf<Answer<Locks['get']>>().toExtend<client.LockInfo>();
  expectTypeOf<Answer<Elections['get']>>().toExtend<client.ElectionInfo>();
  expectTypeOf<Answer<Barriers['get']>>().toExtend<client.BarrierInfo>();
});

test('shards', () => {
  expectTypeOf<Shards>().toExtend<NodeShards>();
});

test('requests', () => {
  expectTypeOf<client.Once>().toEqualTypeOf<Once>();
  expectTypeOf<client.Key>().toEqualTypeOf<node.Key>();
  expectTypeOf<client.Value>().toEqualTypeOf<node.Value>();
  expectTypeOf<client.Condition>().toExtend<NonNullable<node.WriteOptions['condition']>>();
  expectTypeOf<client.Compare>().toExtend<NonNullable<Parameters<Coordination['txn']>[0]['if']>[number]>();
});
