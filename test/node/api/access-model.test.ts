/** The guarded node against a naive model of the permissions, with random rules and calls. */
import { expect, test } from 'vitest';

import { KvorumError } from '../../../src/errors.ts';
import { ROLES, type PrincipalRules, type Role } from '../../../src/machine/access/policy.ts';
import { guardNode } from '../../../src/node/api/access/guarded-node.ts';
import { runAs } from '../../../src/node/platform/caller.ts';
import { accessOf } from '../../../src/api/access.ts';
import type { KvorumNode } from '../../../src/api/kvorum-node.ts';
import { simCluster } from '../../../src/testing/sim-cluster.ts';
import * as fc from '../../support/property.ts';

/** Permissions of a principal, as docs/operate/access-control.md describes them. */
interface Model {
  reads(beginning: string): boolean;
  writes(beginning: string): boolean;
  has(role: Role): boolean;
}

function modelOf({ read = [], write = [], roles = [] }: PrincipalRules): Model {
  const isAdmin = roles.includes('admin');
  const begins = (prefixes: readonly string[], text: string): boolean =>
    isAdmin || prefixes.some((prefix) => text.startsWith(prefix));
  return {
    reads: (text) => begins([...read, ...write], text),
    writes: (text) => begins(write, text),
    has: (role) => ROLES.slice(ROLES.indexOf(role)).some((one) => roles.includes(one)),
  };
}

type Row = readonly [
  call: (node: KvorumNode, text: string) => unknown,
  isAllowed: (by: Model, text: string) => boolean,
];

const reads = (by: Model, text: string): boolean => by.reads(text);
const writes = (by: Model, text: string): boolean => by.writes(text);
const role =
  (name: Role) =>
  (by: Model): boolean =>
    by.has(name);
const everybody = (): boolean => true;

/** `text` is a key, a name or a prefix. */
const CALLS: Readonly<Record<string, Row>> = {
  put: [(node, text) => node.put(text, 'a'), writes],
  get: [(node, text) => node.get(text), reads],
  delete: [(node, text) => node.delete(text), writes],
  deleteRange: [(node, prefix) => node.deleteRange({ prefix }), writes],
  list: [(node, prefix) => node.list({ prefix }), reads],
  listAll: [(node) => node.list(), (by) => by.reads('')],
  watch: [async (node, prefix) => (await node.watch({ prefix })).close(), reads],
  txnOfReads: [(node, key) => node.txn({ then: [{ get: { key } }] }), reads],
  txnOfWrites: [
    (node, key) => node.txn({ then: [{ get: { key: 'a' } }, { put: { key, value: 'a' } }] }),
    (by, key) => by.reads('a') && by.writes(key),
  ],
  compact: [(node) => node.compact(1), role('operate')],
  transferLeadership: [(node) => node.transferLeadership('n9'), role('operate')],
  cluster: [(node) => node.cluster(), everybody],
  'leases.grant': [({ leases }) => leases.grant(), everybody],
  'leases.list': [({ leases }) => leases.list(), role('monitor')],
  'locks.acquire': [({ locks }, name) => locks.acquire(name), writes],
  'locks.get': [({ locks }, name) => locks.get(name), reads],
  'locks.list': [({ locks }, prefix) => locks.list({ prefix }), reads],
  'locks.listAll': [({ locks }) => locks.list(), role('monitor')],
  'locks.break': [({ locks }, name) => locks.break(name), role('operate')],
  'elections.campaign': [({ elections }, name) => elections.campaign(name, { value: 'a' }), writes],
  'elections.get': [({ elections }, name) => elections.get(name), reads],
  'barriers.get': [({ barriers }, name) => barriers.get(name), reads],
  'counters.add': [({ counters }, name) => counters.add(name), writes],
  'counters.get': [({ counters }, name) => counters.get(name), reads],
  'counters.delete': [({ counters }, name) => counters.delete(name), writes],
  'members.list': [({ members }) => members.list(), everybody],
  'members.remove': [({ members }) => members.remove('n9'), role('operate')],
  'members.replace': [({ members }) => members.replace('n9', 'n8'), role('admin')],
  'members.createToken': [({ members }) => members.createToken(), role('admin')],
  'members.createToken of an agent': [({ members }) => members.createToken({ role: 'agent' }), role('operate')],
  'shards.create': [({ shards }, space) => shards.create(space), role('operate')],
  'shards.get': [({ shards }, space) => shards.get(space), reads],
  'shards.list': [({ shards }) => shards.list(), role('monitor')],
  'inspect.stats': [({ inspect }) => inspect.stats(), role('monitor')],
  'inspect.events': [({ inspect }) => inspect.events(), role('monitor')],
  'inspect.versions': [({ inspect }, key) => inspect.versions(key), reads],
  'inspect.usage': [({ inspect }, prefix) => inspect.usage({ prefix }), reads],
  'inspect.leases': [({ inspect }) => inspect.leases(), role('monitor')],
  'inspect.locks': [({ inspect }, prefix) => inspect.locks({ prefix }), reads],
  'inspect.locks of all': [({ inspect }) => inspect.locks(), role('monitor')],
  'inspect.counters': [({ inspect }, prefix) => inspect.counters({ prefix }), reads],
  'inspect.counters of all': [({ inspect }) => inspect.counters(), role('monitor')],
};

const text = fc.string({ unit: fc.constantFrom('a', 'b', '/'), minLength: 1, maxLength: 3 });
const prefixes = fc.array(fc.oneof(text, fc.constant('')), { maxLength: 2 });
const rules = fc.record({ read: prefixes, write: prefixes, roles: fc.subarray([...ROLES], { maxLength: 1 }) });
const calls = fc.array(fc.tuple(fc.constantFrom(...Object.keys(CALLS)), text), { minLength: 20, maxLength: 60 });
const allCallsAs = (...roles: Role[]): [{ read: string[]; write: string[]; roles: Role[] }, [string, string][]] => [
  { read: [], write: [], roles },
  Object.keys(CALLS).map((name) => [name, 'a']),
];

test('the guarded node allows the calls that a naive model allows', async () => {
  const cluster = await simCluster({ nodes: 1 });
  try {
    const { node } = cluster.node('n1');
    const guarded = guardNode(node);
    const isRefused = async (name: string, given: string): Promise<boolean> => {
      try {
        await cluster.run(runAs({ name: 'caller', tokenId: null }, async () => await CALLS[name]![0](guarded, given)));
        return false;
      } catch (error) {
        if (!KvorumError.is(error)) throw error;
        return error.code === 'ERR_FORBIDDEN';
      }
    };
    const outcomes = new Set<string>();
    await fc.assert(
      fc.property(rules, calls, async (caller, made) => {
        await cluster.run(accessOf(node)!.apply({ enforce: true, principals: { caller } }));
        const model = modelOf(caller);
        for (const [name, given] of made) {
          const isAllowed = CALLS[name]![1](model, given);
          expect(await isRefused(name, given), `${name} ${given}`).toBe(!isAllowed);
          outcomes.add(`${name}: ${isAllowed ? 'allowed' : 'refused'}`);
        }
      }),
      // Chance alone may miss an outcome, so an admin and a caller without rights make all calls.
      { numRuns: 52, examples: [allCallsAs('admin'), allCallsAs()] },
    );
    for (const [name, [, isAllowed]] of Object.entries(CALLS)) {
      expect(outcomes).toContain(`${name}: allowed`);
      if (isAllowed !== everybody) expect(outcomes).toContain(`${name}: refused`);
    }
  } finally {
    cluster.close();
  }
});
