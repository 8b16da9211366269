/** Operations and results of every kind, with random contents. */
import type { KvEntry } from '../../src/kv/types.ts';
import { FEATURE_LEVEL } from '../../src/machine/feature-level.ts';
import type { CommandResult, Operation } from '../../src/machine/types.ts';
import { Random } from '../../src/testing/random.ts';
import { endArbitrary, keyArbitrary, operationArbitrary, txnArbitrary, valueArbitrary } from '../kv/arbitraries.ts';
import { randomTxn } from '../support/kv/steps.ts';
import * as fc from '../support/property.ts';

const count = fc.constantFrom(0, 1, 127, 128, 2 ** 32, Number.MAX_SAFE_INTEGER);
const text = fc.constantFrom('', 'a', '\ufeffa', 'a\0b', '#:', 'ünï𝔽', `\ufeff${'x'.repeat(70)}`);
const textOrNull = fc.option(text);
const lease = fc.constantFrom('1', '18446744073709551615');
const kind = fc.constantFrom('lock', 'semaphore', 'election', 'barrier');
const expiry = { lease, counter: count };

const coordination: fc.Arbitrary<Operation> = fc.oneof(
  fc.record({ type: fc.constant('compact'), revision: count }),
  fc.record({ type: fc.constant('leaseGrant'), ttlMs: count, owner: textOrNull }),
  fc.record({ type: fc.constant('leaseGrantAs'), id: fc.oneof(lease, textOrNull), ttlMs: count }),
  fc.record({ type: fc.constant('leaseRenew'), leases: fc.array(lease, { maxLength: 20 }) }),
  fc.record({ type: fc.constant('leaseRevoke'), lease }),
  fc.record({ type: fc.constant('leaseExpire'), term: count, leases: fc.array(fc.record(expiry)) }),
  fc.record({
    type: fc.constant('leaseCheckpoint'),
    term: count,
    leases: fc.array(fc.record({ ...expiry, remainingMs: count })),
  }),
  fc.record({
    type: fc.constant('lockAcquire'),
    name: text,
    kind,
    lease: fc.oneof(lease, fc.record({ ttlMs: count })),
    mode: fc.constantFrom('read', 'write'),
    limit: count,
    delayMs: count,
    owner: textOrNull,
    value: textOrNull,
    wait: fc.boolean(),
  }),
  fc.record({
    type: fc.constant('lockRelease'),
    name: text,
    kind,
    holder: fc.oneof(fc.record({ lease }), fc.record({ token: count })),
  }),
  fc.record({ type: fc.constant('lockCancel'), name: text, lease, waitId: count }),
  fc.record({ type: fc.constant('lockBreak'), name: text }),
  fc.record({ type: fc.constant('lockBreakHolder'), name: text, token: count }),
  fc.record({ type: fc.constant('lockDelayEnd'), names: fc.array(text) }),
  fc.record({ type: fc.constant('electionProclaim'), name: text, token: count, value: textOrNull }),
  fc.record({
    type: fc.constant('counterAdd'),
    name: text,
    delta: fc.oneof(
      count,
      count.filter((n) => n > 0).map((n) => -n),
    ),
  }),
  fc.record({ type: fc.constant('counterDelete'), name: text }),
  fc.record({ type: fc.constant('heapLimit'), bytes: count }),
  fc.record({
    type: fc.constant('settings'),
    keepRevisions: fc.option(count),
    keepMs: fc.option(count),
    quotaBytes: fc.option(count),
  }),
  fc.record({ type: fc.constant('upgrade'), level: fc.nat(FEATURE_LEVEL) }),
);

const ownerships = fc.array(fc.record({ shard: count, token: count }), { maxLength: 5 });
const settings = {
  drainTimeoutMs: fc.option(count),
  stabilizationMs: fc.option(count),
  maxMovingRatio: fc.constantFrom(null, 0.1, 1),
  paused: fc.option(fc.boolean()),
};

const sharding: fc.Arbitrary<Operation> = fc.oneof(
  fc.record({ type: fc.constant('shardsCreate'), space: text, shards: count, ...settings }),
  fc.record({ type: fc.constant('shardsConfigure'), space: text, ...settings }),
  fc.record({ type: fc.constant('shardsDelete'), space: text }),
  fc.record({
    type: fc.constant('shardsJoin'),
    space: text,
    ttlMs: count,
    shards: fc.option(count),
    name: text,
    address: textOrNull,
    appVersion: textOrNull,
    weight: count,
    drainTimeoutMs: fc.option(count),
  }),
  fc.record({ type: fc.constant('shardsLeave'), space: text, lease, abandon: fc.boolean() }),
  fc.record({
    type: fc.constant('shardsSync'),
    syncs: fc.array(
      fc.record({ space: text, lease, seenVersion: count, released: ownerships, leaving: fc.boolean() }),
      { maxLength: 4 },
    ),
  }),
  fc.record({ type: fc.constant('shardsRevoke'), term: count, space: text, shards: ownerships }),
  fc.record({ type: fc.constant('shardsBalance'), term: count, spaces: fc.array(text) }),
  fc.record({ type: fc.constant('shardsMove'), space: text, shard: count, to: text }),
  fc
    .tuple(txnArbitrary, fc.array(fc.record({ space: text, shard: count, token: count }), { maxLength: 3 }))
    .map(([txn, owned]) => ({ ...txn, type: 'shardsTxn' as const, owned })),
);

const nestedTxn: fc.Arbitrary<Operation> = fc
  .tuple(fc.nat(), fc.constantFrom(0, 5, 2 ** 40), lease)
  .map(([seed, revision, id]) => ({ ...randomTxn(new Random(seed), { revision, leases: [id] }), type: 'nestedTxn' }));

export const anyOperation: fc.Arbitrary<Operation> = fc.oneof(
  { weight: 4, arbitrary: nestedTxn },
  { weight: 8, arbitrary: sharding },
  { weight: 3, arbitrary: operationArbitrary },
  { weight: 4, arbitrary: txnArbitrary },
  { weight: 15, arbitrary: coordination },
  { weight: 1, arbitrary: fc.record({ type: fc.constant('deleteRange'), start: keyArbitrary, end: endArbitrary }) },
);

const entry: fc.Arbitrary<KvEntry> = fc.record({
  key: keyArbitrary,
  value: valueArbitrary,
  createRevision: count,
  modRevision: count,
  version: count,
  lease: fc.constantFrom(null, '9'),
  contentType: fc.constantFrom(null, 'text/plain', 'x/ünïcode'),
});

const keyEntry = entry.map(({ key, createRevision, modRevision, version, lease: of }) => {
  return { key, createRevision, modRevision, version, lease: of };
});

function success<T>(more: Record<string, fc.Arbitrary<T>>) {
  return fc.record(
    { ok: fc.constant(true as const), revision: count, prev: fc.option(entry), ...more },
    { requiredKeys: ['ok', 'revision', ...Object.keys(more)] as never[] },
  );
}

function answer(type: string, more: Record<string, fc.Arbitrary<unknown>>): fc.Arbitrary<object> {
  const fields: Record<string, fc.Arbitrary<unknown>> = { type: fc.constant(type), revision: count, ...more };
  return fc.record({ ok: fc.constant<unknown>(true), ...fields });
}

const change = { prev: fc.option(entry) };

const response = fc.oneof(
  fc.record(
    { type: fc.constant('put'), created: fc.boolean(), ...change },
    { requiredKeys: ['type', 'created'] as never[] },
  ),
  fc.record(
    { type: fc.constant('delete'), deleted: fc.nat(1), ...change },
    { requiredKeys: ['type', 'deleted'] as never[] },
  ),
  fc.record({ type: fc.constant('get'), entry: fc.option(entry) }),
  fc.record({ type: fc.constant('range'), entries: fc.array(fc.oneof(entry, keyEntry), { maxLength: 4 }), count }),
);

const nestedLeaf = fc.oneof(
  fc.record({ type: fc.constant('put'), revision: count, ...change }),
  fc.record({ type: fc.constant('delete'), revision: count, deleted: count, prev: fc.array(entry, { maxLength: 2 }) }),
  fc.record({
    type: fc.constant('range'),
    revision: count,
    entries: fc.array(fc.oneof(entry, keyEntry), { maxLength: 2 }),
    count,
    more: fc.boolean(),
  }),
);

function outcome(step: fc.Arbitrary<unknown>): Record<string, fc.Arbitrary<unknown>> {
  return { succeeded: fc.boolean(), responses: fc.array(step, { maxLength: 3 }) };
}

const nestedResponse = fc.oneof(nestedLeaf, fc.record({ type: fc.constant('txn'), ...outcome(nestedLeaf) }));

const refusal = fc.record(
  {
    ok: fc.constant(false),
    code: fc.constantFrom('ERR_QUOTA', 'ERR_LOCK_HELD', 'ERR_LEASE_NOT_FOUND'),
    revision: count,
    message: text,
    details: fc.constantFrom(
      {},
      { entered: 2, holder: null },
      { holder: { token: 9, lease: '7', mode: 'write', owner: '{"name":"ünï"}', since: 1_700_000_000_000.5 } },
    ),
  },
  { requiredKeys: ['ok', 'code', 'revision', 'message'] },
);

export const anyResult = fc
  .tuple(
    fc.oneof(
      success({ created: fc.boolean() }),
      success({ deleted: fc.nat() }),
      fc.record({
        ok: fc.constant(false),
        code: fc.constant('ERR_CAS_FAILED'),
        revision: count,
        current: fc.option(entry),
      }),
      refusal,
      answer('txn', { succeeded: fc.boolean(), responses: fc.array(response, { maxLength: 4 }) }),
      answer('nestedTxn', outcome(nestedResponse)),
      answer('compacted', { compactedRevision: count }),
      answer('lease', { id: lease, ttlMs: count }),
      answer('renewed', { ttlMs: fc.array(fc.option(count)) }),
      answer('ended', { leases: count, deleted: count }),
      answer('lock', { token: fc.option(count), waitId: count, lease, ttlMs: count }),
      answer('count', { count }),
      answer('counter', { value: fc.oneof(count, fc.constant(Number.MIN_SAFE_INTEGER)) }),
      answer('settings', {}),
      answer('upgraded', { featureLevel: count }),
      answer('shardsJoined', { lease, ttlMs: count, shards: count, version: count, drainTimeoutMs: count }),
      answer('shardsSynced', {
        time: count,
        answers: fc.array(fc.option(fc.record({ ttlMs: count, version: count })), { maxLength: 3 }),
      }),
    ),
    fc.boolean(),
  )
  .map(([result, replayed]) => (replayed ? { ...result, replayed } : result)) as fc.Arbitrary<CommandResult>;
