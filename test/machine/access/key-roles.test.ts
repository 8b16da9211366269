/** Tests key roles, open policies and tokens for passwords, also in the state machine. */
import { describe, expect, test } from 'vitest';
import type { NestedStep } from '../../../src/kv/nested/types.ts';
import { byteKeyOf, policyKeyOf, type KeyPermission } from '../../../src/machine/access/key-roles.ts';
import { blind, needKey, needRange, needsOf } from '../../../src/machine/access/needs.ts';
import { ACCESS_KEY, AccessRules, parsePolicy, readRecord } from '../../../src/machine/access/policy.ts';
import type { AccessRecord, PrincipalRules } from '../../../src/machine/access/policy.ts';
import type { Operation } from '../../../src/machine/types.ts';
import * as fc from '../../support/property.ts';
import { ACQUIRE, Driver, put } from '../harness.ts';

const ALICE = { name: 'alice', tokenId: null };
const PASSWORDS = { alice: { id: 'aa', hash: 'hash' } };

function recordOf(permissions: readonly KeyPermission[], rules: PrincipalRules = {}): AccessRecord {
  const principals = { alice: { ...rules, keyRoles: ['shop'] } };
  return { policy: parsePolicy({ enforce: true, principals, keyRoles: { shop: permissions } }), revoked: {} };
}

function nested(step: NestedStep): Operation {
  const inner = { type: 'txn', compare: [], then: [], otherwise: [step] } as const;
  return { type: 'nestedTxn', compare: [], then: [inner], otherwise: [] };
}

const NESTED_PUT = { ...put('a'), keepValue: false, keepLease: false };

describe('key roles', () => {
  test.each([
    [{ keyRoles: [] }, /keyRoles must be an object/u],
    [{ keyRoles: { 'a\n': [] } }, /"a\\n" must be 1 to 128 characters/u],
    [{ keyRoles: { r: {} } }, /keyRoles.r must be a list/u],
    [{ keyRoles: { r: [{ access: 'all', key: 'a' }] } }, /keyRoles.r\[0\].access must be one of read, write/u],
    [{ keyRoles: { r: [{ access: 'read' }] } }, /keyRoles.r\[0\].key must be text/u],
    [{ keyRoles: { r: [{ access: 'read', key: 'a', end: { hex: 'f' } }] } }, /end must be text/u],
    [{ keyRoles: { r: [{ access: 'read', key: 'a'.repeat(4097) }] } }, /at most 4096 bytes/u],
    [{ keyRoles: { r: [{ access: 'read', prefix: 'a' }] } }, /unknown field "prefix"/u],
    [{ principals: { a: { keyRoles: ['constructor'] } }, keyRoles: {} }, /no key role "constructor"/u],
    [{ principals: { a: { password: 'x' } } }, /unknown field "password"/u],
    [{ enforce: true, open: true }, /an open policy cannot be enforced/u],
  ])('a malformed policy is refused (%#)', (fields, message) => {
    expect(() => parsePolicy({ principals: {}, ...fields })).toThrow(message);
  });

  test('every key has a form in the policy that survives JSON', async () => {
    const keys = fc.oneof(
      fc.uint8Array({ maxLength: 6 }),
      fc.string({ unit: 'binary' }).map((text) => Buffer.from(`\ufeff${text}`)),
    );
    await fc.assert(
      fc.property(keys, (bytes) => {
        const key = Buffer.from(bytes).toString('latin1');
        const stored = readRecord(Buffer.from(JSON.stringify(recordOf([{ access: 'read', key: policyKeyOf(key) }]))));
        expect(byteKeyOf(stored.policy.keyRoles!['shop']![0]!.key)).toBe(key);
      }),
    );
  });

  test('a range is allowed if and only if each of its keys is', async () => {
    const letter = fc.constantFrom('a', 'b', 'c', 'd', 'e');
    const allKeys = ['a', 'b', 'c', 'd', 'e', 'f'].flatMap((first) => [first, `${first}x`]);
    const permission = fc.record(
      { access: fc.constantFrom('read', 'write', 'readwrite'), key: letter, end: fc.option(letter) },
      { requiredKeys: ['access', 'key'] },
    );
    const access = fc.constantFrom('read', 'write');
    const isIn = (key: string, start: string, end: string | null): boolean =>
      key >= start && (end === null || key < end);
    await fc.assert(
      fc.property(
        fc.array(permission, { minLength: 1, maxLength: 5 }),
        fc.array(letter, { maxLength: 1 }),
        fc.tuple(access, letter, fc.option(letter)),
        (permissions, read, [wanted, start, end]) => {
          fc.pre(end === null || start < end);
          const rules = new AccessRules(recordOf(permissions, { read }));
          const may = (key: string): boolean =>
            (wanted === 'read' && read.some((prefix) => key.startsWith(prefix))) ||
            permissions.some(
              (p) => p.access.includes(wanted) && (p.end === undefined ? key === p.key : isIn(key, p.key, p.end)),
            );
          for (const key of allKeys)
            expect(rules.missing(ALICE, [blind(needKey(wanted, key))]) === null).toBe(may(key));
          const allowsRange = rules.missing(ALICE, [blind(needRange(wanted, start, end))]) === null;
          expect(allowsRange).toBe(allKeys.filter((key) => isIn(key, start, end)).every(may));
        },
      ),
      { numRuns: 500 },
    );
  });

  test("etcd's range of all keys allows a list of all keys, and not the key of the policy", () => {
    const rules = new AccessRules(recordOf([{ access: 'readwrite', key: '\0', end: null }]));
    expect(rules.missing(ALICE, [needRange('read', '', null)])).toBeNull();
    expect(rules.missing(ALICE, [needKey('read', ACCESS_KEY)])).toEqual({ role: 'admin' });
  });

  test('a role that only writes allows no write that returns what is stored', () => {
    const rules = new AccessRules(recordOf([{ access: 'write', key: '\0', end: null }]));
    const allows = (operation: Operation): boolean => rules.missing(ALICE, needsOf(operation)) === null;
    const txn = (prev: boolean): Operation => ({
      type: 'txn',
      compare: [],
      then: [{ ...put('a'), prev }],
      otherwise: [],
    });
    const writes = (prev: boolean): Operation[] => [
      { ...put('a'), prev },
      { type: 'delete', key: 'a', prev, condition: null },
      txn(prev),
      nested({ ...NESTED_PUT, prev }),
      nested({ type: 'delete', start: 'a', end: 'b', prev }),
    ];
    expect(writes(false).map(allows)).not.toContain(false);
    expect(allows({ type: 'deleteRange', start: 'a', end: 'b' })).toBe(true);
    expect(writes(true).map(allows)).not.toContain(true);
    expect(allows({ ...put('a'), condition: { type: 'absent' } })).toBe(false);
    expect(allows(ACQUIRE)).toBe(false);
  });
});

describe('a policy that is not enforced', () => {
  const policy = { enforce: false, principals: {} };
  const needs = [needKey('read', 'a'), needKey('read', ACCESS_KEY)];

  test('refuses a read of its key only if it has passwords', () => {
    expect(new AccessRules({ policy, revoked: {} }).refusal(ALICE, needs)).toBeNull();
    const rules = new AccessRules({ policy, revoked: {}, passwords: {} });
    expect(rules.refusal(ALICE, needs)).toMatch(/alice needs the role admin/u);
    expect(rules.refusal(ALICE, needs.slice(0, 1))).toBeNull();
  });

  test('allows everything if it is open', () => {
    const rules = new AccessRules({ policy: { ...policy, open: true }, revoked: {}, passwords: PASSWORDS });
    expect(rules.missing(ALICE, needs)).toBeNull();
  });
});

describe('a command that was proposed under an older policy', () => {
  const allowing = { ...recordOf([{ access: 'readwrite', key: 'a' }]), passwords: PASSWORDS };

  test.each<[string, AccessRecord, RegExp]>([
    ['its permission was revoked', { ...recordOf([]), passwords: PASSWORDS }, /alice may not write a/u],
    ['the password has changed', { ...allowing, passwords: { alice: { id: 'bb', hash: 'hash' } } }, /was revoked/u],
    ['the password was deleted', { ...allowing, passwords: {} }, /was revoked/u],
  ])('is refused if %s', (_, next, message) => {
    const d = new Driver();
    d.do({ type: 'upgrade', level: 5 });
    d.do(put(ACCESS_KEY, JSON.stringify(allowing)));
    const by = { principal: 'alice#0123456789abcdef-aa', authRevision: d.machine.accessRevision };
    const operations = [put('a'), nested(NESTED_PUT)];
    d.do(put(ACCESS_KEY, JSON.stringify(allowing)));
    for (const operation of operations) expect(d.do(operation, null, by)).toMatchObject({ ok: true });
    d.do(put(ACCESS_KEY, JSON.stringify(next)));
    d.restart();
    const refusal = { code: 'ERR_FORBIDDEN', message: expect.stringMatching(message) };
    for (const operation of operations) expect(d.do(operation, null, by)).toMatchObject(refusal);
  });
});
