/** Feature level 5 in the state machine: the empty revision, and leases with chosen ids. */
import { describe, expect, test } from 'vitest';

import { decodeCommand, faultOfCommand } from '../../src/machine/command.ts';
import { ETCD_FEATURE_LEVEL } from '../../src/machine/feature-level.ts';
import { decodeResult, encodeResult } from '../../src/machine/result.ts';
import type { Operation } from '../../src/machine/types.ts';
import * as nested from '../support/kv/steps.ts';
import { command, Driver, plain, put } from './harness.ts';

const NOW = 1_800_000_000_000;
const DAY = 86_400_000;
const UPGRADE = { type: 'upgrade', level: ETCD_FEATURE_LEVEL } as const;

/** A new cluster: its first entries have no time. */
function cluster(level = ETCD_FEATURE_LEVEL): Driver {
  const d = new Driver();
  d.do({ type: 'upgrade', level }, null, { time: 0 });
  d.time = NOW;
  return d;
}

function grantAs(id: string | null, ttlMs = 10_000): Operation {
  return { type: 'leaseGrantAs', id, ttlMs };
}

describe('the empty revision', () => {
  test('can be read and has no changes, also after a restart; the first put gets revision 2', () => {
    const d = cluster();
    d.restart();
    expect(d.machine.revision).toBe(1);
    expect(d.do(put('a'))).toMatchObject({ revision: 2 });
    d.restart();
    const { kv } = d.machine;
    expect([kv.getAt('a', 1), kv.changes(1), kv.changes(2).length, kv.compactedRevision]).toEqual([null, [], 1, 0]);
  });

  test('does not grow old in a store without writes', () => {
    const d = cluster();
    d.do(UPGRADE, null, { time: 0 });
    d.grant();
    d.time += 3 * DAY;
    d.do(put('a'));
    expect(d.machine.kv.changes(1)).toEqual([]);
  });

  test('comes with the upgrade only if nothing was written', () => {
    const [empty, written] = [cluster(4), cluster(4)];
    written.do(put('a'));
    expect([empty.machine.revision, written.machine.revision]).toEqual([0, 1]);
    for (const d of [empty, written]) expect(d.do(UPGRADE)).toMatchObject({ revision: 1 });
    expect([empty.machine.kv.changes(1).length, written.machine.kv.changes(1).length]).toEqual([0, 1]);
  });
});

describe('a lease with a chosen id', () => {
  test.each(['1', '9007199254740993', '18446744073709551615'])('%s holds keys until it ends', (id) => {
    const d = cluster();
    expect(d.do(grantAs(id, 9e12))).toMatchObject({ id, ttlMs: 9e12 });
    d.do(put('a', 'v', id));
    d.restart();
    expect(d.do(grantAs(id))).toMatchObject({ code: 'ERR_CAS_FAILED', details: { lease: id } });
    expect(d.expire(id)).toMatchObject({ leases: 1, deleted: 1 });
    expect(d.do(grantAs(id))).toMatchObject({ id });
  });

  test('differs from its neighbour above 2^53', () => {
    const d = cluster();
    for (const id of ['9007199254740992', '9007199254740993']) d.done('lease', grantAs(id));
    d.do({ type: 'leaseRevoke', lease: '9007199254740992' });
    expect([...d.leases.all()].map(({ id }) => id)).toEqual(['9007199254740993']);
  });

  test.each([
    ...['0', '07', '-1', '1e3', '', '18446744073709551616'].map((id) => grantAs(id)),
    ...[0, 9e12 + 1].map((ttlMs) => grantAs('1', ttlMs)),
  ])('is refused as %j', (operation) => {
    expect(cluster().do(operation)).toMatchObject({ code: 'ERR_INVALID_ARGUMENT' });
  });

  test('is refused below its feature level', () => {
    expect(cluster(4).do(grantAs('1'))).toMatchObject({ code: 'ERR_FEATURE_LEVEL' });
  });

  test('is not ended or shortened by a late command for an earlier lease with its id', () => {
    const d = cluster();
    d.do(grantAs('7'));
    const late = { lease: '7', counter: d.leases.get('7')!.counter };
    d.do({ type: 'leaseRevoke', lease: '7' });
    d.do(grantAs('7'));
    d.do({ type: 'leaseCheckpoint', term: d.term, leases: [{ ...late, remainingMs: 1 }] });
    d.do({ type: 'leaseExpire', term: d.term, leases: [late] });
    expect(d.leases.get('7')).toMatchObject({ remainingMs: 10_000 });
  });

  test('is no session and holds no lock, also after a restart', () => {
    const d = cluster();
    d.do(grantAs('7'));
    d.restart();
    const once = { session: '7', sequence: 1, lowestUnanswered: 1 };
    expect(d.do(put('a'), once)).toMatchObject({ code: 'ERR_SESSION_EXPIRED' });
    expect(d.acquire('l', { lease: '7' })).toMatchObject({ code: 'ERR_LEASE_NOT_FOUND' });
  });

  test('cannot take the id of an ended lease of a lock, but that of an ended lease for keys', () => {
    const d = cluster();
    const ended = [d.hold('l').lease, d.done('lease', grantAs(null)).id];
    d.expire(...ended);
    expect(ended.map((id) => d.do(grantAs(id)).ok)).toEqual([false, true]);
  });

  const join = { space: 's', ttlMs: 1000, shards: null, name: 'i', address: null, appVersion: null, weight: 1 };
  test.each<[string, (d: Driver) => string]>([
    ['a grant', (d) => d.grant()],
    ['a grant without an id', (d) => d.done('lease', grantAs(null)).id],
    ['a lock', (d) => d.hold(`l${d.machine.appliedIndex}`).lease],
    ['a shard instance', (d) => d.done('shardsJoined', { type: 'shardsJoin', ...join, drainTimeoutMs: null }).lease],
  ])('is skipped by %s, whose numbers keep rising', (_, grant) => {
    const d = cluster();
    const first = BigInt(grant(d));
    const taken = [3n, 4n].map((ahead) => String(first + ahead));
    for (const id of taken) d.done('lease', grantAs(id, 77));
    expect(grant(d)).toBe(String(first + 5n));
    d.restart();
    expect(grant(d)).toBe(String(first + 6n));
    expect(taken.map((id) => d.leases.get(id)?.ttlMs)).toEqual([77, 77]);
  });
});

describe('the deepest nested transaction', () => {
  const deep = (depth: number): Operation => {
    let txn = nested.txn([]);
    for (let i = 0; i < depth; i++) txn = nested.txn([txn]);
    return { ...txn, type: 'nestedTxn' };
  };

  test('is encoded and applied, and so is its result', () => {
    expect(decodeCommand(command(deep(128))).operation).toEqual(deep(128));
    const result = cluster().done('nestedTxn', deep(128));
    expect(plain(decodeResult(encodeResult(result)))).toEqual(plain(result));
  });

  test('is the deepest that may enter the log', () => {
    expect(faultOfCommand(command(deep(129)), 0)).toMatchObject({ code: 'ERR_INVALID_ARGUMENT' });
  });
});
