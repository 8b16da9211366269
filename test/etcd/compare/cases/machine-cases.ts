/** Cases for the state machine: random nested transactions, and hashes of the history. */
import { allSteps, isReadOnly } from '../../../../src/kv/nested/check.ts';
import type { NestedStep, NestedTxn, RangeCompare } from '../../../../src/kv/nested/types.ts';
import type { KeyRange } from '../../../../src/kv/types.ts';
import { Random } from '../../../../src/testing/random.ts';
import { text } from '../../../support/kv/memory-view.ts';
import { randomTxn } from '../../../support/kv/steps.ts';
import type { Message } from '../grpc-client.ts';
import type { Case, Side } from '../side.ts';

const LEASES = ['71', '9007199254740993', '18446744073709551615'];
const TARGETS = { key: 'Key', value: 'Value', version: 'Version', createRevision: 'Create', modRevision: 'Mod' };
const ORDERS = { none: 'None', ascend: 'Ascend', descend: 'Descend' };
const OPERATORS = { '=': 'Equal', '!=': 'NotEqual', '<': 'Less', '>': 'Greater' };

export const MACHINE_CASES: readonly Case[] = [
  { name: 'KV: 150 random nested transactions', run: (side) => sendRandomTxns(side, 1, 150) },
  { name: 'KV: 3,000 random nested transactions', isSlow: true, run: (side) => sendRandomTxns(side, 2, 3000) },
  { name: 'Maintenance: hashes', run: compareHashes },
];

async function sendRandomTxns(side: Side, seed: number, count: number): Promise<void> {
  const random = new Random(seed);
  for (const id of LEASES) await side.call('Lease.LeaseGrant', { ID: signed(id), TTL: 600 });
  let revision = (await side.call('KV.Put', { key: 'e1' }))['header'].revision as number;
  const first = revision;
  for (let i = 0; i < count; i++) {
    const txn = randomTxn(random, { revision, leases: [...LEASES, ...LEASES, '404'] });
    if (canStopEtcd(txn) || canSplitEtcd(txn, first, revision)) continue;
    revision = ((await side.call('KV.Txn', requestOf(txn)))['header']?.revision as number | undefined) ?? revision;
  }
}

/** etcd panics if a put keeps the value or the lease of a key that an earlier step has deleted. */
function canStopEtcd(txn: NestedTxn): boolean {
  const steps = allSteps(txn);
  return (
    steps.some((step) => step.type === 'put' && (step.keepValue || step.keepLease)) &&
    steps.some((step) => step.type === 'delete' && step.end === null)
  );
}

/**
 * The members of etcd diverge if a transaction writes, and is refused for the revision of a range.
 * Only the asked member checks the ranges. `first` and `last`: revisions that can be read.
 */
function canSplitEtcd(txn: NestedTxn, first: number, last: number): boolean {
  const isRefused = (step: NestedStep): boolean =>
    step.type === 'range' && step.revision !== 0 && (step.revision < first || step.revision > last);
  return !isReadOnly(txn) && [...txn.then, ...txn.otherwise].some(isRefused);
}

async function compareHashes(side: Side): Promise<void> {
  const hashes = async (what: string, name: string, request: Message = {}): Promise<number> => {
    const answers = await Promise.all(
      side.clients.map(async (client) => {
        // A linearizable read lets the member catch up.
        await client.call('KV.Range', { key: 'a' });
        return await client.call(name, request);
      }),
    );
    side.record(
      what,
      answers.map(({ hash, ...rest }) => ({ ...rest, hasHash: hash !== undefined })),
    );
    if (name.endsWith('KV')) side.record(`${what}: different hashes`, new Set(answers.map(({ hash }) => hash)).size);
    return answers[0]!['hash'] as number;
  };
  await side.call('KV.Put', { key: 'a', value: '1' });
  const revision = (await side.call('KV.Put', { key: 'a', value: '2' }))['header'].revision as number;
  // After a compaction at revision 0, etcd answers a request without a revision with that old hash.
  const first = await hashes('current', 'Maintenance.HashKV', { revision });
  await side.call('KV.Put', { key: 'a', value: '3' });
  const second = await hashes('after a write', 'Maintenance.HashKV', { revision: revision + 1 });
  side.record('a write changes the hash', first !== second);
  side.record('an old hash stays', first === (await hashes('old', 'Maintenance.HashKV', { revision })));
  await hashes('future', 'Maintenance.HashKV', { revision: revision + 2 });
  await side.call('KV.Compact', { revision, physical: true });
  // etcd waits only for the asked member, and the others hash a half-compacted store. The repeated
  // request is refused, but only after that member has finished.
  for (const client of side.clients) await client.call('KV.Compact', { revision, physical: true });
  for (const at of [revision - 1, revision, revision + 1]) {
    await hashes(`at ${at}, after a compaction`, 'Maintenance.HashKV', { revision: at });
  }
  await hashes('whole store', 'Maintenance.Hash');
}

function signed(lease: string | null): string {
  return String(BigInt.asIntN(64, BigInt(lease ?? 0)));
}

function requestOf({ compare, then, otherwise }: NestedTxn): Message {
  return { compare: compare.map(compareOf), success: then.map(operationOf), failure: otherwise.map(operationOf) };
}

function keysOf({ start, end }: KeyRange): Message {
  return { key: start, range_end: end === `${start}\0` ? '' : (end ?? '\0') };
}

function compareOf(compare: RangeCompare): Message {
  const head = { ...keysOf(compare), result: OPERATORS[compare.operator] };
  if (compare.target === 'lease') return { ...head, target: 'Lease', lease: signed(compare.value) };
  if (compare.target === 'value') return { ...head, target: 'Value', value: text(compare.value) };
  return { ...head, target: TARGETS[compare.target], [compare.target.replace('R', '_r')]: compare.value };
}

function operationOf(step: NestedStep): Message {
  if (step.type === 'txn') return { request_txn: requestOf(step) };
  if (step.type === 'delete') return { request_delete_range: { ...keysOf(step), prev_kv: step.prev } };
  if (step.type === 'put') {
    const flags = { prev_kv: step.prev, ignore_value: step.keepValue, ignore_lease: step.keepLease };
    return { request_put: { key: step.key, value: text(step.value), lease: signed(step.lease), ...flags } };
  }
  return {
    request_range: {
      ...keysOf(step),
      limit: step.limit,
      revision: step.revision,
      keys_only: step.keysOnly,
      count_only: step.countOnly,
      sort_target: TARGETS[step.sortTarget],
      sort_order: ORDERS[step.sortOrder],
      min_mod_revision: step.minModRevision,
      max_mod_revision: step.maxModRevision,
      min_create_revision: step.minCreateRevision,
      max_create_revision: step.maxCreateRevision,
    },
  };
}
