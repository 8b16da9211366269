/** Arguments for each call of the call table. */
import type { ArgumentTypes } from '../../../src/api/call-table.ts';

export const PLANTED = 'a planted value';

const NESTED_PUT = { type: 'put', key: 'a', lease: null, prev: false, keepValue: false, keepLease: false } as const;

export const ARGUMENTS: ArgumentTypes = {
  name: 'service/a',
  lease: '1',
  member: 'n9',
  by: 'n8',
  space: 'a',
  shard: 1,
  key: 'a',
  value: PLANTED,
  kvKey: 'a',
  timeMs: 1_800_000_000_000,
  span: { prefix: 'a' },
  txn: { then: [{ put: { key: 'a', value: PLANTED } }] },
  nestedTxn: { compare: [], then: [{ ...NESTED_PUT, value: Buffer.from(PLANTED) }], otherwise: [] },
  revision: 1,
  leaseRequest: { id: '77', ttlMs: 60_000 },
  successor: undefined,
  delta: 1,
  holder: { token: 1 },
  holderToken: { token: 1 },
  proclamation: { token: 1, value: PLANTED },
  newMember: { name: 'n9', peerId: 'unknown', address: '127.0.0.1:1' },
  target: 'a',
  shardSettings: {},
  shardSync: { lease: '1', seenVersion: 0 },
  shardMove: { shard: 0, to: '1' },
};
/** Options that some calls need. The others ignore them. */
export const OPTIONS = { timeoutMs: 1000, value: PLANTED, parties: 1, name: 'i', owner: PLANTED };
