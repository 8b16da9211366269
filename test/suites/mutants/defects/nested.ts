/** Defects in nested transactions, leases with chosen ids, and the empty revision. */
import { inArea } from '../types.ts';

const DRAFT = 'src/kv/nested/draft.ts';
const EVALUATION = 'src/kv/nested/evaluation.ts';
const COORDINATOR = 'src/machine/coordinator.ts';

export const nested = inArea('machine', [
  {
    name: 'nested-range-misses-earlier-writes',
    file: DRAFT,
    about: 'A range of a transaction sees the writes of earlier steps.',
    find: 'revision === 0 && this.writes.length > 0;',
    replace: 'revision === 0 && this.writes.length > 1;',
  },
  {
    name: 'nested-condition-needs-one-key',
    file: EVALUATION,
    about: 'A condition on a range holds only if every key meets it.',
    find: 'yield* draft.meter.each(versions, isMet)',
    replace: 'versions.some(isMet)',
  },
  {
    name: 'nested-put-loses-its-lease',
    file: EVALUATION,
    about: 'A put that keeps the lease leaves the key attached to it.',
    find: 'keepLease ? (before?.lease ?? null) : step.lease',
    replace: 'step.lease',
  },
  {
    name: 'nested-put-takes-an-ended-lease',
    file: EVALUATION,
    about: 'No key is attached to a lease that has ended.',
    find: 'lease === null || context.leaseExists(lease)',
    replace: 'lease === null || context.leaseExists(lease) || !keepValue',
  },
  {
    name: 'nested-limit-before-sort',
    file: EVALUATION,
    about: 'A sorted range is cut to its limit after the sort.',
    find: "hasFilter || sortOrder === 'descend' ||",
    replace: 'hasFilter ||',
  },
  {
    name: 'nested-read-is-stale',
    file: 'src/node/api/etcd/etcd-api.ts',
    about: 'A transaction without writes is linearizable.',
    find: 'options,\n      ({ kv }) => kv.estimate().nestedTxn(txn),',
    replace: "{ ...options, consistency: 'stale' },\n      ({ kv }) => kv.estimate().nestedTxn(txn),",
  },
  {
    name: 'late-expiry-ends-reused-id',
    file: COORDINATOR,
    about: 'The expiry of a lease does not end a later lease with the same id.',
    find: 'this.leases.grant(id, given, at.index)',
    replace: 'this.leases.grant(id, given, 0)',
  },
  {
    name: 'grant-overwrites-chosen-id',
    file: COORDINATOR,
    about: 'The cluster gives no id that a caller has chosen for a lease.',
    find: "type === 'leaseGrant' || type === 'lockAcquire'",
    replace: "type === 'lockAcquire'",
  },
  {
    name: 'empty-store-has-revision-0',
    file: 'src/kv/store.ts',
    about: 'From feature level 5 on, an empty store has revision 1.',
    find: 'if (this.lastRevision === 0) this.lastRevision = EMPTY_REVISION;',
    replace: '',
  },
]);
