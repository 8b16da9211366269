/** Tests the access policy, and its checks in the state machine. */
import { describe, expect, test, vi } from 'vitest';
import { finish } from '../../../src/kv/slices.ts';
import { prefixEnd, REGISTRY_PREFIX, textToKey } from '../../../src/kv/keys.ts';
import { servicePrefix } from '../../../src/client/services/instance.ts';
import { needKey, needName, needRange, needsOf } from '../../../src/machine/access/needs.ts';
import {
  ACCESS_KEY,
  AccessRules,
  parsePolicy,
  type Need,
  type PrincipalRules,
} from '../../../src/machine/access/policy.ts';
import { PrefixSet } from '../../../src/machine/access/prefix-set.ts';
import type { Operation } from '../../../src/machine/types.ts';
import * as fc from '../../support/property.ts';
import { ACQUIRE, Driver } from '../harness.ts';

const ORDERS = { name: 'orders', tokenId: null };

function rulesOf(rules: PrincipalRules): AccessRules {
  return new AccessRules({ policy: { enforce: true, principals: { orders: rules } }, revoked: {} });
}

function put(key: string, value: string): Operation {
  const bytes = new TextEncoder().encode(value);
  return {
    type: 'put',
    key: textToKey(key),
    value: bytes,
    contentType: null,
    lease: null,
    prev: false,
    condition: null,
  };
}

describe('the policy', () => {
  test.each([
    [{ principals: [] }, /principals must be an object/u],
    [{ principals: { a: { wirte: ['x'] } } }, /principals.a has the unknown field "wirte"/u],
    [{ principals: { 'a b': {} } }, /"a b" must be/u],
    [{ principals: { a: { roles: ['root'] } } }, /root is none of monitor, operate, admin/u],
    [{ principals: { a: { read: 'x' } } }, /a.read must be a list/u],
    [{ principals: { a: { rate: 0 } } }, /a.rate must be a number of requests a second, 1 to 1000000/u],
    [{ principals: { a: { rate: '500' } } }, /a.rate must be/u],
    [{ enforce: 'yes', principals: {} }, /enforce must be/u],
    [{ principals: { a: { write: ['\ud800'] } } }, /a.write must be a list/u],
  ])('%j is refused', (policy, message) => {
    expect(() => parsePolicy(policy)).toThrow(message);
  });

  test('agrees with a naive model for random prefixes, keys and prefixes of ranges', async () => {
    const text = fc.string({ unit: fc.constantFrom('a', 'b', '/', 'ü', '\u{10ffff}'), maxLength: 4 });
    const prefixes = fc.array(text, { maxLength: 3 });
    await fc.assert(
      fc.property(prefixes, prefixes, text, fc.constantFrom('read', 'write'), (read, write, key, access) => {
        const allowed = [...write, ...(access === 'read' ? read : [])].some((prefix) => key.startsWith(prefix));
        const rules = rulesOf({ read, write });
        const start = textToKey(key);
        expect(rules.missing(ORDERS, [needKey(access, start)]) === null).toBe(allowed);
        expect(rules.missing(ORDERS, [needRange(access, start, prefixEnd(start))]) === null).toBe(allowed);
      }),
    );
  });

  test('a range is allowed if one prefix has all its keys', async () => {
    const key = fc.string({ unit: fc.constantFrom('a', 'b', '\u00ff'), maxLength: 3 });
    const sample = fc.record({ prefixes: fc.array(key, { maxLength: 4 }), start: key, end: fc.option(key) });
    await fc.assert(
      fc.property(sample, ({ prefixes, start, end }) => {
        const allowed = prefixes.some((prefix) => {
          const limit = prefixEnd(prefix);
          return start.startsWith(prefix) && (limit === null || (end !== null && end <= limit));
        });
        const set = new PrefixSet(prefixes);
        expect(set.hasRange(start, end)).toBe(allowed);
        expect(set.has(start)).toBe(prefixes.some((prefix) => start.startsWith(prefix)));
        // The set remembers the last prefix.
        expect(set.has('b')).toBe(prefixes.some((prefix) => 'b'.startsWith(prefix)));
      }),
    );
  });

  test('rules match services by their names, which may have slashes and percent signs', () => {
    const allows = (prefix: string, service: string): boolean => {
      const start = textToKey(`${servicePrefix(service)}i1`);
      const range = textToKey(servicePrefix(service));
      const rules = rulesOf({ write: [prefix] });
      const [one, all] = [needKey('write', start), needRange('write', range, prefixEnd(range))];
      expect(rules.missing(ORDERS, [one]) === null).toBe(rules.missing(ORDERS, [all]) === null);
      return rules.missing(ORDERS, [one]) === null;
    };
    for (const service of ['orders', 'orders/api', 'orders/50%']) expect(allows('orders/', service)).toBe(true);
    expect(allows('orders/a', 'orders/api')).toBe(true);
    expect(allows('', 'orders/api')).toBe(true);
    for (const service of ['orders-2', 'stock/orders/', 'orders%2Fapi']) expect(allows('orders/', service)).toBe(false);
    const need = needKey('write', textToKey(`${servicePrefix('orders/api')}i1`));
    expect(rulesOf({}).explain(ORDERS, need)).toMatch(/may not write orders\/api\/i1; .*"write": \["orders\/api\/"\]/u);
  });

  test('a range that ends before it starts needs a permission for its start', () => {
    const rules = rulesOf({ read: ['orders/'] });
    expect(rules.missing(ORDERS, [needRange('read', 'stock/', 'a')])).not.toBeNull();
    expect(rules.missing(ORDERS, [needRange('read', 'orders/7', 'orders/5')])).toBeNull();
  });

  test('roles include weaker ones, and admin everything', () => {
    const missing = (roles: PrincipalRules['roles'], role: 'monitor' | 'operate' | 'admin'): boolean =>
      rulesOf({ roles: roles! }).missing(ORDERS, [{ role }]) !== null;
    expect(missing(['operate'], 'monitor')).toBe(false);
    expect(missing(['monitor'], 'operate')).toBe(true);
    expect(missing(['operate'], 'admin')).toBe(true);
    expect(rulesOf({ roles: ['admin'] }).missing(ORDERS, [needName('write', 'x')])).toBeNull();
  });

  test('a transaction needs the permissions of all its parts, and a service instance those of its name', () => {
    const rules = rulesOf({ write: ['orders'] });
    const operation = (key: string): Operation => ({
      type: 'txn',
      compare: [{ target: 'version', key: textToKey('orders/1'), operator: '=', value: 0 }],
      then: [{ type: 'get', key: textToKey(key) }],
      otherwise: [],
    });
    expect(rules.missing(ORDERS, needsOf(operation('orders/2')))).toBeNull();
    expect(rules.missing(ORDERS, needsOf(operation('stock/2')))).not.toBeNull();
    expect(rules.missing(ORDERS, needsOf(put('_kvorum/services/orders/i1', '')))).toBeNull();
    expect(rules.missing(ORDERS, needsOf(put('_kvorum/access', '')))).toEqual({ role: 'admin' });
  });
});

describe('a command that was proposed under an older policy', () => {
  const record = (write: string[], revoked = {}): string =>
    JSON.stringify({ policy: { enforce: true, principals: { orders: { write } } }, revoked });

  function driver(level: number): Driver {
    const d = new Driver();
    d.do({ type: 'upgrade', level });
    d.do(put(ACCESS_KEY, record(['orders/'])));
    return d;
  }

  test('is refused if the new policy does not allow it, or if its token was revoked', () => {
    const d = driver(4);
    const by = { principal: 'orders#0123456789abcdef', authRevision: d.machine.accessRevision };
    expect(d.do(put('orders/1', 'a'), null, by)).toMatchObject({ ok: true });
    d.do(put(ACCESS_KEY, record(['stock/'])));
    expect(d.do(put('orders/1', 'b'), null, by)).toMatchObject({ ok: false, code: 'ERR_FORBIDDEN' });
    expect(d.do(put('stock/1', 'b'), null, by)).toMatchObject({ ok: true });
    d.do(put(ACCESS_KEY, record(['stock/'], { '0123456789abcdef': 1 })));
    expect(d.do(put('stock/1', 'c'), null, by)).toMatchObject({
      ok: false,
      message: expect.stringContaining('was revoked'),
    });
    d.restart();
    expect(d.do(put('stock/1', 'c'), null, by)).toMatchObject({ ok: false, code: 'ERR_FORBIDDEN' });
  });

  test.each(['key', 'session'])('is refused without a result for its retries by %s', (kind) => {
    const d = driver(4);
    const by = (): object => ({ principal: 'orders#0123456789abcdef', authRevision: d.machine.accessRevision });
    const lease = d.do({ type: 'leaseGrant', ttlMs: 5000, owner: null }, null, by()) as unknown as { id: string };
    const once = kind === 'key' ? { key: 'k' } : { session: lease.id, sequence: 1, lowestUnanswered: 1 };
    const underWay = by();
    const read = { type: 'txn', compare: [], then: [{ type: 'get', key: 'orders/1' }], otherwise: [] } as const;
    d.do(put(ACCESS_KEY, record(['stock/'])));
    expect(d.do(read, once, underWay)).toMatchObject({ ok: false, code: 'ERR_FORBIDDEN' });
    d.do(put(ACCESS_KEY, record(['orders/'])));
    expect(d.do(read, once, by())).toMatchObject({ ok: true, responses: [{ type: 'get' }] });
    const allowed = by();
    expect(d.do(read, once, allowed)).toMatchObject({ ok: true, replayed: true });
    d.do(put(ACCESS_KEY, record(['orders/'], { '0123456789abcdef': 1 })));
    expect(d.do(read, once, allowed)).toMatchObject({ ok: false, code: 'ERR_FORBIDDEN' });
  });

  test('is applied below feature level 4, where older replicas ignore the caller', () => {
    const by = { principal: 'orders', authRevision: 0 };
    expect(driver(3).do(put('stock/1', 'a'), null, by)).toMatchObject({ ok: true });
  });

  test.each([
    'not JSON',
    'null',
    '{"policy":{"enforce":true,"principals":null},"revoked":{}}',
    '{"policy":{"enforce":false,"principals":{"orders":null}},"revoked":{}}',
    '{"policy":{"enforce":false,"principals":{"orders":{"write":5}}},"revoked":{}}',
    '{"policy":{"enforce":false,"principals":{"orders":{"write":["\\ud800"]}}},"revoked":{}}',
    '{"policy":{"enforce":false,"principals":{}},"revoked":7}',
  ])('is refused if the policy is %s', (value) => {
    const d = driver(4);
    d.do(put(ACCESS_KEY, value));
    expect(d.do(put('orders/1', 'a'), null, { principal: 'orders', authRevision: 0 })).toMatchObject({ ok: false });
  });
});

describe('an idempotency key', () => {
  const enforced = JSON.stringify({
    policy: { enforce: true, principals: { orders: { write: [''] }, none: {} } },
    revoked: {},
  });
  const by = (principal: string, d: Driver): object => ({ principal, authRevision: d.machine.accessRevision });
  const add = { type: 'counterAdd', name: 'c', delta: 1 } as const;

  test('belongs to its principal: another one cannot take it', () => {
    const d = new Driver();
    d.do({ type: 'upgrade', level: 4 });
    d.do(put(ACCESS_KEY, enforced));
    const once = { key: 'order-17' };
    d.do({ type: 'leaseRevoke', lease: '1' }, once, by('none', d));
    expect(d.do(add, once, by('orders', d))).toMatchObject({ ok: true, value: 1 });
    d.restart();
    expect(d.do(add, once, by('orders', d))).toMatchObject({ value: 1, replayed: true });
    const other = d.do({ ...add, delta: 2 }, once, by('orders', d));
    expect(other).toMatchObject({ code: 'ERR_IDEMPOTENCY_MISMATCH' });
  });

  test('has one effect, also if the policy is introduced, enforced or relaxed before the retry', () => {
    const d = new Driver();
    d.do({ type: 'upgrade', level: 4 });
    const counted = enforced.replace('true', 'false');
    const policies = [null, counted, enforced, counted, enforced];
    policies.forEach((policy, index) => {
      if (policy !== null) d.do(put(ACCESS_KEY, policy));
      const first = policy === enforced ? 'orders' : 'anonymous';
      expect(d.do(add, { key: `${index}` }, by(first, d))).toMatchObject({ value: index + 1 });
      for (let earlier = 0; earlier <= index; earlier++) {
        expect(d.do(add, { key: `${earlier}` }, by('orders', d))).toMatchObject({ value: earlier + 1, replayed: true });
      }
    });
  });
});

describe('a principal that takes as much as it gets leaves room for others', () => {
  const policy = (enforce: boolean): string =>
    JSON.stringify({
      policy: { enforce, principals: { greedy: { write: [''] }, orders: { write: [''] } } },
      revoked: {},
    });
  const by = (principal: string, d: Driver): object => ({ principal, authRevision: d.machine.accessRevision });
  const grant = { type: 'leaseGrant', ttlMs: 86_400_000, owner: null } as const;

  function driver(): Driver {
    const d = new Driver();
    d.do({ type: 'upgrade', level: 4 });
    d.do(put(ACCESS_KEY, policy(true)));
    return d;
  }

  test('of the leases', () => {
    const d = driver();
    const acquire = { ...ACQUIRE, name: 'orders/1' };
    for (let i = 0; i < 3; i++) d.do(grant, null, by('greedy', d));
    d.do(acquire, null, by('orders', d));
    const counts = (): number[] => ['greedy', 'orders'].map((principal) => d.leases.countOf(principal));
    expect(counts()).toEqual([3, 1]);
    const last = d.do(grant, null, by('greedy', d)) as unknown as { id: string };
    expect(counts()).toEqual([4, 1]);
    d.expire(last.id);
    d.restart();
    expect(counts()).toEqual([3, 1]);

    const many = vi
      .spyOn(d.leases, 'countOf')
      .mockImplementation((principal) => (principal === 'greedy' ? 199_996 : 1));
    expect(d.do(grant, null, by('greedy', d))).toMatchObject({
      code: 'ERR_OVERLOADED',
      message: 'greedy has 199996 leases, and only 199996 are free',
    });
    expect(d.do({ ...acquire, name: 'a' }, null, by('greedy', d))).toMatchObject({ code: 'ERR_OVERLOADED' });
    expect(d.do({ ...acquire, name: 'a' }, null, by('orders', d))).toMatchObject({ ok: true });
    // The refusal is not stored, since a retry may find free leases.
    const once = { key: 'retried' };
    expect(d.do(grant, once, by('greedy', d))).toMatchObject({ code: 'ERR_OVERLOADED' });
    many.mockReturnValueOnce(1);
    expect(d.do(grant, once, by('greedy', d))).toMatchObject({ ok: true });
    // Callers with full access, and all while the policy only counts, have no share.
    expect(d.do(grant).ok).toBe(true);
    d.do(put(ACCESS_KEY, policy(false)));
    expect(d.do(grant, null, by('greedy', d)).ok).toBe(true);
    many.mockRestore();
  });

  test('of the memory for results of sessions', () => {
    const d = driver();
    d.do(put('large', 'x'.repeat(200_000)));
    const read = { type: 'txn', compare: [], then: [{ type: 'get', key: 'large' }], otherwise: [] } as const;
    const session = (principal: string): string =>
      (d.do(grant, null, by(principal, d)) as unknown as { id: string }).id;
    const fill = (principal: string, id: string, from = 1): number => {
      let sequence = from;
      while (d.do(read, { session: id, sequence, lowestUnanswered: 1 }, by(principal, d)).ok) sequence++;
      return sequence - from;
    };
    const greedy = session('greedy');
    const count = fill('greedy', greedy);
    expect(count).toBe(168);
    d.restart();
    expect(fill('greedy', session('greedy'))).toBe(0);
    const orders = session('orders');
    expect(fill('orders', orders)).toBe(84);
    // Acknowledged results make room.
    const once = { session: greedy, sequence: count + 1, lowestUnanswered: count + 1 };
    expect(d.do(read, once, by('greedy', d)).ok).toBe(true);
    d.expire(greedy);
    expect(fill('greedy', session('greedy'))).toBeGreaterThan(100);
  });

  test('of the memory for results of keys, and of that for its own sessions', () => {
    const d = driver();
    d.do(put('large', 'x'.repeat(200_000)));
    const read = { type: 'txn', compare: [], then: [{ type: 'get', key: 'large' }], otherwise: [] } as const;
    let count = 0;
    while (d.do(read, { key: `${count}` }, by('greedy', d)).ok) count++;
    expect(count).toBe(168);
    const { id } = d.do(grant, null, by('greedy', d)) as unknown as { id: string };
    expect(d.do(put('a', 'x'), { session: id, sequence: 1, lowestUnanswered: 1 }, by('greedy', d)).ok).toBe(true);
    expect(d.do(read, { key: 'other' }, by('orders', d)).ok).toBe(true);
  });
});

describe('ranges leave out the policy', () => {
  const all = { start: '', end: null };
  const within = { start: '_kvorum/', end: '_kvorum0' };

  function driver(level: number): Driver {
    const d = new Driver();
    d.do({ type: 'upgrade', level });
    for (const key of ['_kvorum/a', ACCESS_KEY, '_kvorum/z', 'orders/1']) d.do(put(key, '{}'));
    return d;
  }

  test('when they delete keys, alone and in transactions, also after a restart', () => {
    const d = driver(4);
    const { accessRevision } = d.machine;
    expect(d.do({ type: 'deleteRange', ...within })).toMatchObject({ ok: true, deleted: 2 });
    d.restart();
    const then = [{ type: 'deleteRange', ...all }] as const;
    const result = d.do({ type: 'txn', compare: [], then, otherwise: [] });
    expect(result).toMatchObject({ ok: true, responses: [{ type: 'delete', deleted: 1 }] });
    expect(d.machine.accessRevision).toBe(accessRevision);
  });

  test('when they list keys and folders, now and in the past', () => {
    const { kv } = driver(4).machine;
    const query = { ...all, limit: 10, after: null, keysOnly: true, countOnly: false, maxBytes: 1000 };
    const keys = ['_kvorum/a', '_kvorum/z', 'orders/1'];
    for (const revision of [kv.revision, kv.revision - 1]) {
      const { entries, count } = kv.range(query, revision);
      const expected = revision === kv.revision ? keys : keys.slice(0, 2);
      expect([entries.map(({ key }) => key), count]).toEqual([expected, expected.length]);
    }
    const folders = (prefix: string): unknown => {
      const page = finish(kv.folders({ ...query, prefix, delimiter: '/' }));
      return [page.entries.map(({ key }) => key), page.folders, page.count];
    };
    expect(folders('_kvorum/')).toEqual([['_kvorum/a', '_kvorum/z'], [], 2]);
    expect(folders('')).toEqual([
      [],
      [
        { prefix: '_kvorum/', count: 2 },
        { prefix: 'orders/', count: 1 },
      ],
      3,
    ]);
  });

  test('but not below feature level 4, where older replicas delete it', () => {
    const d = driver(3);
    expect(d.do({ type: 'deleteRange', ...within })).toMatchObject({ ok: true, deleted: 3 });
    expect(d.machine.accessRevision).toBe(0);
  });
});

test('each version names the principal that wrote it, if there was a policy', () => {
  const d = new Driver();
  d.do({ type: 'upgrade', level: 4 });
  const as = (name: string, operation: Operation): void => {
    const by = { principal: name, authRevision: d.machine.accessRevision };
    expect(d.do(operation, null, by)).toMatchObject({ ok: true });
  };
  as('orders', put('k', 'before the policy'));
  const rules = { write: [''] };
  const policy = { enforce: true, principals: { orders: rules, stock: rules } };
  d.do(put(ACCESS_KEY, JSON.stringify({ policy, revoked: {} })));
  as('orders', put('k', '1'));
  as('stock', { type: 'delete', key: 'k', prev: false, condition: null });
  as('stock', { type: 'txn', compare: [], then: [put('k', '2') as Operation & { type: 'put' }], otherwise: [] });
  d.do(put('k', 'by a caller with full access'));
  const authors = (): unknown => d.machine.kv.versions('k', 10).versions.map(({ author }) => author);
  const expected = [null, 'stock', 'stock', 'orders', null];
  expect(authors()).toEqual(expected);
  d.restart();
  expect(authors()).toEqual(expected);
});

describe('a lease', () => {
  const policy = { enforce: true, principals: { orders: {}, stock: {}, root: { roles: ['operate'] } } };
  const by = (principal: string, d: Driver): object => ({ principal, authRevision: d.machine.accessRevision });

  test('is revoked and used as session only by its principal, or with a role', () => {
    const d = new Driver();
    d.do({ type: 'upgrade', level: 4 });
    d.do(put(ACCESS_KEY, JSON.stringify({ policy, revoked: {} })));
    const grant = (principal: string | null): string => {
      const author = principal === null ? {} : by(principal, d);
      return (d.do({ type: 'leaseGrant', ttlMs: 5000, owner: null }, null, author) as unknown as { id: string }).id;
    };
    const [own, other, full] = [grant('orders'), grant('stock'), grant(null)] as const;
    d.restart();
    const revoke = (lease: string, principal: string): unknown =>
      d.do({ type: 'leaseRevoke', lease }, null, by(principal, d));
    for (const lease of [other, full]) {
      expect(revoke(lease, 'orders')).toMatchObject({ ok: false, code: 'ERR_FORBIDDEN' });
      const once = { session: lease, sequence: 1, lowestUnanswered: 1 };
      const used = d.do({ type: 'leaseGrant', ttlMs: 5000, owner: null }, once, by('orders', d));
      expect(used).toMatchObject({ ok: false, code: 'ERR_FORBIDDEN' });
    }
    expect(revoke(own, 'orders')).toMatchObject({ ok: true });
    expect(revoke(other, 'root')).toMatchObject({ ok: true });
  });

  test('of an instance of a shard space is ended only by its principal, or with a role', () => {
    const d = new Driver();
    d.do({ type: 'upgrade', level: 4 });
    const write = ['jobs'];
    const principals = { orders: { write }, stock: { write }, root: { write, roles: ['operate'] } };
    d.do(put(ACCESS_KEY, JSON.stringify({ policy: { enforce: true, principals }, revoked: {} })));
    const join = (): string => {
      const instance = { name: 'a', address: null, appVersion: null, weight: 1, drainTimeoutMs: null };
      const operation = { type: 'shardsJoin', space: 'jobs', shards: null, ttlMs: 5000, ...instance } as const;
      const joined = d.do(operation, null, by('orders', d));
      return (joined as unknown as { lease: string }).lease;
    };
    for (const abandon of [true, false]) {
      const lease = join();
      const leave = { type: 'shardsLeave', space: 'jobs', lease, abandon } as const;
      expect(d.do(leave, null, by('stock', d))).toMatchObject({ ok: false, code: 'ERR_FORBIDDEN' });
      expect(d.leases.has(lease)).toBe(true);
      expect(d.do(leave, null, by('orders', d))).toMatchObject({ ok: true, count: 1 });
      expect(d.do({ ...leave, lease: join() }, null, by('root', d))).toMatchObject({ ok: true, count: 1 });
    }
  });

  test('of another principal takes no keys and locks, except keys that it has already', () => {
    const d = new Driver();
    d.do({ type: 'upgrade', level: 4 });
    const writers = { orders: { write: [''] }, stock: { write: [''] }, root: { write: [''], roles: ['operate'] } };
    d.do(put(ACCESS_KEY, JSON.stringify({ policy: { enforce: true, principals: writers }, revoked: {} })));
    const granted = d.do({ type: 'leaseGrant', ttlMs: 5000, owner: null }, null, by('orders', d));
    const { id: lease } = granted as unknown as { id: string };
    const attach = (key: string) => ({ ...put(key, 'a'), lease }) as Operation & { type: 'put' };
    const none = { compare: [], then: [], otherwise: [] };
    const uses: readonly Operation[] = [
      attach('a'),
      { type: 'txn', ...none, then: [attach('b')] },
      { type: 'txn', ...none, otherwise: [attach('b')] },
      { type: 'shardsTxn', ...none, owned: [], then: [attach('b')] },
      {
        type: 'lockAcquire',
        name: 'l',
        kind: 'lock',
        mode: 'write',
        limit: 1,
        delayMs: 0,
        owner: null,
        value: null,
        wait: false,
        lease,
      },
    ];
    for (const operation of uses) {
      expect(d.do(operation, null, by('stock', d))).toMatchObject({
        code: 'ERR_FORBIDDEN',
        message: 'stock may not use leases of orders; that needs the role operate',
      });
    }
    for (const operation of uses) expect(d.do(operation, null, by('orders', d))).toMatchObject({ ok: true });
    expect(d.do(attach('a'), null, by('stock', d))).toMatchObject({ ok: true });
    expect(d.do(attach('c'), null, by('root', d))).toMatchObject({ ok: true });
    expect(d.do(attach('d'))).toMatchObject({ ok: true });
  });

  test('keeps its locks and keys if another principal releases them or proclaims a value', () => {
    const d = new Driver();
    d.do({ type: 'upgrade', level: 4 });
    const writers = {
      orders: { write: [''] },
      stock: { write: ['shared/'] },
      root: { write: [''], roles: ['operate'] },
    };
    d.do(put(ACCESS_KEY, JSON.stringify({ policy: { enforce: true, principals: writers }, revoked: {} })));
    const hold = (name: string, kind: 'lock' | 'election'): { lease: string; token: number } => {
      const rest = { mode: 'write', limit: 1, delayMs: 0, owner: null, value: null, wait: false } as const;
      const held = d.do({ type: 'lockAcquire', name, kind, ...rest, lease: { ttlMs: 5000 } }, null, by('orders', d));
      return held as unknown as { lease: string; token: number };
    };
    const [lock, election] = [hold('shared/l', 'lock'), hold('shared/e', 'election')];
    d.do({ ...put('orders/1', 'a'), lease: lock.lease } as Operation, null, by('orders', d));
    const releases: readonly Operation[] = [
      { type: 'electionProclaim', name: 'shared/e', token: election.token, value: 'x' },
      { type: 'lockRelease', name: 'shared/e', kind: 'election', holder: { token: election.token } },
      { type: 'lockRelease', name: 'shared/l', kind: 'lock', holder: { token: lock.token } },
      { type: 'lockRelease', name: 'shared/l', kind: 'lock', holder: { lease: lock.lease } },
    ];
    for (const operation of releases) {
      expect(d.do(operation, null, by('stock', d))).toMatchObject({
        code: 'ERR_FORBIDDEN',
        message: 'stock may not use leases of orders; that needs the role operate',
      });
    }
    expect(d.machine.kv.get('orders/1')).not.toBeNull();
    for (const operation of releases.slice(0, 2)) {
      expect(d.do(operation, null, by('orders', d))).toMatchObject({ ok: true, count: 1 });
    }
    expect(d.do(releases[2]!, null, by('root', d))).toMatchObject({ ok: true, count: 1 });
    expect(d.do(releases[3]!, null, by('stock', d))).toMatchObject({ ok: true, count: 0 });
  });

  test('from before feature level 4 is still used by callers without an access token', () => {
    const d = new Driver();
    const acquire = (name: string): { name: string; token: number } => {
      const options = { mode: 'write', limit: 1, delayMs: 0, owner: null, value: null, wait: false } as const;
      const held = d.do({ type: 'lockAcquire', name, kind: 'lock', ...options, lease: { ttlMs: 5000 } });
      return { name, token: (held as unknown as { token: number }).token };
    };
    const before = ['a', 'b'].map(acquire);
    d.do({ type: 'upgrade', level: 4 });
    const full = acquire('c');
    const rules = { write: [''] };
    const principals = { anonymous: rules, agents: rules, orders: rules };
    d.do(put(ACCESS_KEY, JSON.stringify({ policy: { enforce: true, principals }, revoked: {} })));
    d.restart();
    const release = ({ name, token }: typeof full, principal: string): unknown =>
      d.do({ type: 'lockRelease', name, kind: 'lock', holder: { token } }, null, by(principal, d));
    for (const [at, principal] of ['anonymous', 'agents'].entries()) {
      expect(release(full, principal)).toMatchObject({ code: 'ERR_FORBIDDEN' });
      expect(release(before[at]!, 'orders')).toMatchObject({ code: 'ERR_FORBIDDEN' });
      expect(release(before[at]!, principal)).toMatchObject({ ok: true, count: 1 });
    }
  });

  test('has no principal below feature level 4, where older replicas could not read it', () => {
    const d = new Driver();
    d.do({ type: 'leaseGrant', ttlMs: 5000, owner: null }, null, { principal: 'orders', authRevision: 0 });
    expect([...d.leases.all()]).toEqual([expect.not.objectContaining({ principal: expect.anything() })]);
  });
});

describe('the advice of a refusal', () => {
  const adviceFor = (need: Need): string => rulesOf({}).explain(ORDERS, need).split('. Add ')[1]!;
  const below = (access: 'read' | 'write', prefix: string): Need => needRange(access, prefix, prefixEnd(prefix));

  test.each([
    [needKey('write', 'kit/s/orders/declared'), 'kit/s/orders/'],
    [below('read', 'kit/s/orders/f/12/'), 'kit/s/orders/'],
    [needKey('write', 'kit/t/orders/e/12/7'), 'kit/t/orders/'],
    [needKey('write', 'kit/t/orders/c/billing/12'), 'kit/t/orders/c/billing/'],
    [needKey('read', 'kit/t/orders/c/billing/12'), 'kit/t/orders/'],
    [needKey('read', 'kit/move-out'), 'kit/move-out'],
    [needKey('write', 'tenants/7/name'), 'tenants/7/'],
    [needName('write', 'nightly'), 'nightly'],
    [below('read', 'tenants/7'), 'tenants/7'],
    [needRange('read', 'stock/17', 'stock0'), 'stock/'],
    [needRange('read', '', null), ''],
    [needKey('write', `${servicePrefix('shop/orders')}pod%2F1`), 'shop/orders/'],
    [below('read', REGISTRY_PREFIX), REGISTRY_PREFIX],
  ])('%j needs %j', (need, prefix) => {
    expect(adviceFor(need)).toBe(`"${'access' in need && need.access}": ["${prefix}"]`);
  });

  test.each([needRange('read', 'a', 'c'), needRange('read', 'a', null), needKey('read', '\xff')])(
    '%j needs a key role, and not all keys',
    (need) => expect(adviceFor(need)).toBe('a key role for these keys'),
  );

  test('an advised prefix allows the call', async () => {
    const parts = ['kit/', 's/', 't/', 'c/', 'a', 'b', '/', '0', '%2F', '\xc3\xa4', '\xff', REGISTRY_PREFIX];
    const keys = fc.array(fc.constantFrom(...parts), { minLength: 1, maxLength: 7 }).map((each) => each.join(''));
    await fc.assert(
      fc.property(keys, keys, fc.constantFrom('read', 'write'), (key, other, access) => {
        const [start, end] = [key, `${other}0`].toSorted() as [string, string];
        for (const need of [needKey(access, key), below(access, key), needRange(access, start, end)]) {
          const advice = adviceFor(need);
          if (advice.startsWith('a key role')) continue;
          expect(rulesOf(JSON.parse(`{${advice}}`) as PrincipalRules).missing(ORDERS, [need])).toBeNull();
          expect(advice).not.toContain('[""]');
        }
      }),
    );
  });
});
