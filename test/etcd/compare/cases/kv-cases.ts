/** Cases of Put, Range, DeleteRange and Compact. */
import type { Case } from '../side.ts';
import { ALL, deleteOp, exchange, getOp, LONG_TTL, MAX_INT64, MIN_INT64, put, putMany, putSample } from './requests.ts';

const SPANS = [
  { key: 'a' },
  { key: 'missing' },
  { key: 'b', range_end: 'e' },
  { key: 'b', range_end: 'b' },
  { key: 'e', range_end: 'b' },
  { key: 'b', range_end: 'b\0' },
  { key: 'c', range_end: '\0' },
  { key: 'c', range_end: '\0\0' },
  { key: '\0' },
  ALL,
  { key: '' },
  { key: '', range_end: '\0' },
];
const MIB = 1024 * 1024;

export const KV_CASES: readonly Case[] = [
  {
    name: 'KV: a new cluster',
    async run(side) {
      await side.call('KV.Range', { key: 'a' });
      await side.call('KV.Range', { ...ALL, revision: 1 });
      await side.call('KV.Range', { ...ALL, revision: 2 });
      await side.call('KV.DeleteRange', { key: 'a' });
      await put(side, 'a', '1');
      await side.call('KV.Range', { key: 'a' });
      await side.call('KV.Range', { key: 'a', revision: 1 });
      for (const revision of [0, 1, 1, 0]) await side.call('KV.Compact', { revision });
    },
  },
  {
    name: 'KV: put',
    async run(side) {
      await side.call('Lease.LeaseGrant', { ID: 7, TTL: LONG_TTL });
      const options = [
        { ignore_value: true },
        { ignore_lease: true },
        { ignore_value: true, lease: 8 },
        { value: '1', prev_kv: true },
        { value: '2', prev_kv: true, lease: 7 },
        { value: '3', lease: 8 },
        { value: '4', ignore_lease: true, prev_kv: true },
        { ignore_value: true, ignore_lease: true },
        { ignore_value: true, prev_kv: true },
        { ignore_value: true, lease: 7 },
        { ignore_value: true, lease: 8 },
        { value: 'x', ignore_value: true },
        { lease: 7, ignore_lease: true },
        { lease: -1 },
        {},
        { key: '' },
        { key: '', value: 'x', ignore_value: true },
      ];
      for (const option of options) {
        await side.call('KV.Put', { key: 'a', ...option });
        await side.call('KV.Range', { key: 'a' });
      }
    },
  },
  {
    name: 'KV: each member shows the writes that it has answered',
    async run(side) {
      for (const member of side.clients.keys()) {
        side.member = member;
        // This member may not have applied the last write of the member before it.
        await side.call('KV.Range', { key: 'a' });
        const stream = side.stream('Watch.Watch');
        await exchange(side, stream, { create_request: { key: 'other' } });
        for (const value of '123') {
          await put(side, 'a', value);
          await side.call('KV.Range', { key: 'a', serializable: true }, { metadata: { hasleader: 'true' } });
          await put(side, 'a', value);
          await exchange(side, stream, { progress_request: {} });
        }
      }
    },
  },
  {
    name: 'KV: binary keys and values',
    async run(side) {
      const bytes = String.fromCharCode(...Array.from({ length: 256 }, (_, byte) => byte));
      const keys = ['\0', '\0\0', '\x7f', '\x80', '\xc3\x28', '\xff', '\xff\xff', '\xff\0', '__proto__', bytes];
      for (const key of [...keys, 'k'.repeat(4096)]) {
        await put(side, key, bytes);
        await side.call('KV.Range', { key });
        await side.call('KV.Range', { key, range_end: '\0', keys_only: true });
        await side.call('KV.Range', { key: `${key}\0`, range_end: '\0', count_only: true });
        await side.call('KV.Txn', { success: [getOp(key), deleteOp(key, { prev_kv: true })] });
        await put(side, key, key);
      }
      await side.call('KV.Range', { ...ALL, sort_target: 'VALUE', sort_order: 'DESCEND' });
    },
  },
  {
    name: 'KV: forms of ranges',
    async run(side) {
      const now = await putSample(side);
      await side.call('KV.DeleteRange', { key: 'd' });
      const options = [
        {},
        { keys_only: true },
        { count_only: true },
        { serializable: true },
        { count_only: true, limit: 1 },
        ...[1, 2, 5, -1, MAX_INT64].map((limit) => ({ limit })),
        ...[now - 6, now, now + 1, now + 2, -1, MAX_INT64, MIN_INT64].map((revision) => ({ revision })),
      ];
      for (const span of SPANS) for (const option of options) await side.call('KV.Range', { ...span, ...option });
    },
  },
  {
    name: 'KV: sorts and filters',
    async run(side) {
      const now = await putSample(side);
      for (const sort_target of ['KEY', 'VERSION', 'CREATE', 'MOD', 'VALUE']) {
        for (const sort_order of ['NONE', 'ASCEND', 'DESCEND']) {
          for (const more of [{}, { limit: 2, keys_only: true }, { limit: 1, min_mod_revision: -1 }, { limit: 6 }]) {
            await side.call('KV.Range', { ...ALL, sort_target, sort_order, ...more });
          }
        }
      }
      for (const filter of ['min_mod_revision', 'max_mod_revision', 'min_create_revision', 'max_create_revision']) {
        for (const bound of [now - 6, now - 1, -1, MAX_INT64]) {
          for (const more of [ALL, { ...ALL, limit: 2 }, { ...ALL, count_only: true }, { key: 'a' }]) {
            await side.call('KV.Range', { ...more, [filter]: bound });
          }
        }
      }
    },
  },
  {
    name: 'KV: ranges of several pages',
    async run(side) {
      await putMany(side, 'k', 2100);
      const now = await put(side, 'k00007', 'new');
      const options = [
        {},
        { revision: now - 2 },
        { limit: 1000 },
        { limit: 2099 },
        { limit: 2100, serializable: true },
        { limit: 3, sort_order: 'DESCEND' },
        { limit: 3, sort_target: 'VALUE', sort_order: 'DESCEND', keys_only: true },
        { limit: 1500, sort_target: 'VALUE' },
        { limit: 2, min_mod_revision: now - 1 },
      ];
      for (const option of options) await side.call('KV.Range', { ...ALL, ...option });
      const body = JSON.stringify({ key: 'AA==', range_end: 'AA==', limit: 2050 });
      const response = await fetch(`${side.urls[side.member]}/v3/kv/range`, { method: 'POST', body });
      side.record('a long range through the gateway', await response.json());
      await side.call('KV.Txn', { success: [{ request_range: ALL }, deleteOp('k00001')] });
      await side.call('KV.DeleteRange', { ...ALL, prev_kv: true });
    },
  },
  {
    name: 'KV: delete',
    async run(side) {
      for (const span of SPANS) {
        for (const prev_kv of [false, true]) {
          for (const key of 'abcde') await put(side, key, key);
          await side.call('KV.DeleteRange', { ...span, prev_kv });
          await side.call('KV.Range', ALL);
        }
      }
    },
  },
  {
    name: 'KV: compact',
    async run(side) {
      const now = await putSample(side);
      for (const revision of [now + 1, now + 2, MAX_INT64, now - 5, now - 5, now - 6, 0, -1, now - 4, now]) {
        await side.call('KV.Compact', { revision, physical: revision === now });
        for (const read of [now - 6, now - 5, now - 4]) {
          await side.call('KV.Range', { key: 'a', revision: read });
          await side.call('KV.Range', { ...ALL, revision: read });
        }
      }
    },
  },
  {
    name: 'KV: sizes',
    isSlow: true,
    async run(side) {
      const attempt = async (what: string, name: string, request: object): Promise<void> => {
        side.record(what, (await side.client.call(name, request))['error'] ?? 'accepted');
      };
      for (const key of 'abcdefghi') await attempt('1 MiB', 'KV.Put', { key, value: 'v'.repeat(MIB) });
      await side.call('KV.Range', ALL);
      await attempt('9 MiB in a transaction', 'KV.Txn', { success: [{ request_range: ALL }] });
      await attempt('1.75 MiB', 'KV.Put', { key: 'a', value: 'v'.repeat(1.75 * MIB) });
    },
  },
  {
    name: 'KV: limits of keys and values',
    async run(side) {
      for (const request of [
        { key: 'k'.repeat(4097) },
        ...[1.49, 1.51].map((size) => ({ key: 'a', value: 'v'.repeat(size * MIB) })),
      ]) {
        side.record('a large put', (await side.client.call('KV.Put', request))['error'] ?? 'accepted');
      }
    },
  },
  {
    name: 'KV: reserved keys',
    async run(side) {
      await put(side, '_kvorum/note');
      await put(side, 'a');
      side.record('delete all keys', (await side.client.call('KV.DeleteRange', ALL))['deleted']);
      await side.client.call('KV.DeleteRange', { key: '_kvorum/', range_end: '_kvorum0' });
      side.record('remaining keys', (await side.client.call('KV.Range', ALL))['count']);
      const answer = await side.client.call('KV.Put', { key: '_kvorum/access' });
      side.record('put the key of the access policy', answer['error'] ?? 'accepted');
    },
  },
];
