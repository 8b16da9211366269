/** Cases of Txn. */
import type { Message } from '../grpc-client.ts';
import type { Case } from '../side.ts';
import { ALL, deleteOp, getOp, LONG_TTL, MAX_INT64, put, putOp, putSample, txnOp } from './requests.ts';

const times = (count: number, make: (key: string) => Message): Message[] =>
  Array.from({ length: count }, (_, at) => make(`k${at}`));
const FALSE = { key: 'missing', target: 'VERSION', result: 'GREATER', version: 0 };

export const TXN_CASES: readonly Case[] = [
  {
    name: 'Txn: conditions',
    async run(side) {
      await side.call('Lease.LeaseGrant', { ID: 7, TTL: LONG_TTL });
      await side.call('Lease.LeaseGrant', { ID: -7, TTL: LONG_TTL });
      const first = await put(side, 'a', '1', { lease: 7 });
      await put(side, 'b', '', { lease: -7 });
      const operands = [
        ...[0, 1, -1, MAX_INT64].map((version) => ({ target: 'VERSION', version })),
        { target: 'CREATE', create_revision: first },
        { target: 'MOD', mod_revision: first + 1 },
        ...['', '1'].map((value) => ({ target: 'VALUE', value })),
        ...[0, 7, -7].map((lease) => ({ target: 'LEASE', lease })),
        // Operands of another target, none, and an unknown target.
        { target: 'MOD', version: 1 },
        { target: 'VALUE' },
        { target: 9 },
      ];
      const spans = [
        { key: 'a' },
        { key: 'b' },
        { key: 'x' },
        { key: 'a', range_end: 'c' },
        { key: 'x', range_end: '\0' },
      ];
      for (const span of spans) {
        for (const operand of operands) {
          // The deletion has no effect, but the transaction runs as a command.
          const requests = ['EQUAL', 'NOT_EQUAL', 'GREATER', 'LESS', 9].map((result) => ({
            compare: [{ ...span, ...operand, result }],
            success: [deleteOp('missing')],
          }));
          const answers = await Promise.all(requests.map((request) => side.client.call('KV.Txn', request)));
          side.record(`all operators of ${JSON.stringify({ ...span, ...operand })}`, answers);
        }
      }
    },
  },
  {
    name: 'Txn: steps and their revisions',
    async run(side) {
      const now = await putSample(side);
      const branches = [
        [],
        [getOp('a'), getOp('x'), getOp('a', { keys_only: true }), getOp('a', { count_only: true })],
        [getOp('a', { serializable: true })],
        [
          getOp('a'),
          deleteOp('x'),
          putOp('a', 'new', { prev_kv: true }),
          getOp('a'),
          putOp('n', '', { prev_kv: true }),
        ],
        [getOp('b', { min_mod_revision: now }), deleteOp('b', { prev_kv: true }), deleteOp('b'), getOp('b')],
        [{ request_range: ALL }, putOp('g', 'g'), { request_range: { ...ALL, limit: 2, sort_order: 'DESCEND' } }],
        [putOp('g', '', { ignore_value: true }), getOp('a', { revision: now - 8 }), getOp('g')],
        [deleteOp('c', { range_end: 'e' }), deleteOp('a', { range_end: 'f', prev_kv: true }), { request_range: ALL }],
        [putOp('z', '1'), deleteOp('h', { range_end: '\0' }), getOp('z')],
        [deleteOp('h', { range_end: '\0' }), putOp('z', '2'), getOp('z')],
        [deleteOp('z', { range_end: '\0' }), putOp('z', '3'), getOp('z')],
        [deleteOp('z', { range_end: 'a' }), putOp('m'), putOp('z')],
      ];
      for (const steps of branches) {
        await side.call('KV.Txn', { success: steps, failure: [putOp('never')] });
        await side.call('KV.Txn', { compare: [FALSE], failure: steps });
      }
      await side.call('KV.Txn', { compare: [FALSE] });
      await side.call('KV.Range', ALL);
    },
  },
  {
    name: 'Txn: nesting',
    async run(side) {
      const isNew = { key: 'a', target: 'VERSION', result: 'EQUAL', version: 0 };
      const inner = txnOp({
        compare: [isNew],
        success: [putOp('b', 'then'), getOp('a')],
        failure: [putOp('b', 'else')],
      });
      for (let round = 0; round < 2; round++) {
        await side.call('KV.Txn', { success: [putOp('a', '1'), inner, txnOp({}), getOp('b')] });
      }
      await side.call('KV.Txn', {
        success: [txnOp({ success: [txnOp({ compare: [FALSE], failure: [getOp('a')] })] })],
      });
      await side.call('KV.Txn', { success: [txnOp({ success: [putOp('c')] }), txnOp({ success: [deleteOp('c')] })] });
      let deep: Message = { success: [putOp('deep')] };
      for (let level = 1; level < 20; level++) deep = { success: [txnOp(deep)] };
      await side.call('KV.Txn', deep);
      await side.call('KV.Range', ALL);
    },
  },
  {
    name: 'Txn: refusals',
    async run(side) {
      await put(side, 'a');
      const now = await put(side, 'a');
      await side.call('KV.Compact', { revision: now });
      const branches = [
        [putOp('a'), putOp('a')],
        [putOp('a'), deleteOp('a')],
        [deleteOp('a', { range_end: 'c' }), putOp('b')],
        [putOp('a'), txnOp({ failure: [putOp('a')] })],
        [txnOp({ success: [deleteOp('a')] }), txnOp({ failure: [putOp('a')] })],
        [putOp('')],
        [getOp('')],
        [deleteOp('')],
        [{}],
        [txnOp({ compare: [{}] })],
        [putOp('a'), putOp('a'), putOp('')],
        [putOp('a', 'x', { ignore_value: true })],
        [putOp('a', '', { ignore_lease: true, lease: 1 })],
        [putOp('b'), putOp('c', '', { ignore_value: true })],
        [putOp('b'), putOp('c', '', { lease: 99 })],
        // With a write that has an effect, the members of etcd 3.4 would diverge: only the member
        // that answers checks the ranges.
        [deleteOp('missing'), getOp('a', { revision: now + 100 })],
        [deleteOp('missing'), getOp('a', { revision: now - 1 })],
        [getOp('a', { revision: now - 1 })],
        [getOp('a', { revision: now - 1 }), putOp('c', '', { lease: 99 })],
      ];
      for (const steps of branches) {
        await side.call('KV.Txn', { success: steps });
        await side.call('KV.Txn', { failure: steps });
      }
      await side.call('KV.Txn', { compare: [{ key: '' }] });
      await side.call('KV.Range', ALL);
    },
  },
  {
    name: 'Txn: number of operations',
    async run(side) {
      const differs = (key: string): Message => ({ key, target: 'VALUE', result: 'NOT_EQUAL', value: 'x' });
      for (const count of [128, 129]) {
        await side.call('KV.Txn', { success: times(count, putOp) });
        await side.call('KV.Txn', { failure: times(count, getOp) });
        await side.call('KV.Txn', { compare: times(count, differs), success: [putOp('a')] });
        await side.call('KV.Txn', { success: [txnOp({ success: times(count - 1, putOp) })] });
        await side.call('KV.Txn', { success: times(count, (key) => getOp(key, { range_end: 'l', limit: 20 })) });
        await side.call('KV.Txn', { success: times(count, () => deleteOp('\0', { range_end: '\0' })) });
      }
    },
  },
];
