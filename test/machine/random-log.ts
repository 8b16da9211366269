/**
 * Random logs with every kind of operation. A step names its target by a number. The machine that
 * applies the log while it is created maps the number to an existing lease, lock or sequence, so
 * most commands have an effect.
 */
import { FEATURE_LEVEL } from '../../src/machine/feature-level.ts';
import type { Machine } from '../../src/machine/machine.ts';
import type { HolderRef } from '../../src/lock/types.ts';
import type { AppliedEntry, Once, Operation } from '../../src/machine/types.ts';
import type { Ownership } from '../../src/shard/types.ts';
import { Random } from '../../src/testing/random.ts';
import { endArbitrary, keyArbitrary, operationArbitrary, txnArbitrary, valueArbitrary } from '../kv/arbitraries.ts';
import { randomTxn } from '../support/kv/steps.ts';
import * as fc from '../support/property.ts';
import { command, configuration, entry } from './harness.ts';

/** Chooses an existing object, a former one, or one that never existed. */
type Pick = number;

type Scene = { readonly machine: Machine; readonly index: number; readonly term: number; readonly random: Pick };

export interface Step {
  readonly what: 'noop' | { readonly learners: number } | ((scene: Scene) => Operation);
  readonly once: 'key' | 'session' | null;
  readonly random: Pick;
  readonly passMs: number;
  readonly newTerm: boolean;
  /** Action of the tested replica after the step: see machine.test.ts. */
  readonly then: 'nothing' | 'write' | 'crash' | 'snapshot';
}

const NAMES = ['a', 'b', '\ufeffa', 'a\0b', 'ünï#:'];

function pick<T>(from: readonly T[], random: Pick): T | undefined {
  return from[random % Math.max(1, from.length)];
}

function leasesOf({ machine }: Scene): string[] {
  return [...machine.coordinator.leases.all()].map(({ id }) => id).toSorted((a, b) => Number(a) - Number(b));
}

function someLease(scene: Scene): string {
  if (scene.random % 13 === 0) return String(1 + (scene.random % Math.max(1, scene.index)));
  return pick(leasesOf(scene), scene.random >> 4) ?? '1';
}

function someName({ random }: Scene): string {
  return pick(NAMES, random >> 12) ?? 'a';
}

function someHolder(scene: Scene): { name: string; holder: HolderRef } {
  const { machine, random } = scene;
  const { locks } = machine.coordinator;
  const name = pick(locks.names('', null, 10), random >> 12) ?? 'a';
  const holder = pick(locks.get(name)?.holders ?? [], random >> 8);
  if (holder === undefined || random % 11 === 0) return { name, holder: { lease: someLease(scene) } };
  return { name, holder: random % 2 === 0 ? { lease: holder.lease } : { token: holder.token } };
}

/** The term of the log, sometimes the one before it. */
function someTerm({ term, random }: Scene): number {
  return random % 10 === 0 ? Math.max(0, term - 1) : term;
}

function counterOf({ machine }: Scene, lease: string, random: Pick): number {
  return (machine.coordinator.leases.get(lease)?.counter ?? 0) + (random % 7 === 0 ? 1 : 0);
}

const scenes = (make: (scene: Scene) => Operation) => fc.constant(make);

const acquire = scenes((scene) => {
  const { random } = scene;
  const kind = pick(['lock', 'lock', 'semaphore', 'election', 'barrier'] as const, random >> 16) ?? 'lock';
  return {
    type: 'lockAcquire',
    // Few names, so that many callers wait. Most names are of one kind.
    name: random % 19 === 0 ? someName(scene) : `${random % 7 === 0 ? '\ufeff' : ''}${kind}`,
    kind,
    lease: random % 3 === 0 ? { ttlMs: 100 + (random % 50) } : someLease(scene),
    mode: (kind === 'lock' && random % 2 === 0) || random % 31 === 0 ? 'read' : 'write',
    limit: kind === 'lock' || kind === 'election' ? 1 : 2 + ((random >> 20) % 2),
    delayMs: random % 4 === 0 ? 50 : 0,
    owner: random % 2 === 0 ? null : '{"name":"ünï"}',
    value: kind === 'election' ? 'v' : null,
    wait: random % 5 !== 0,
  };
});

const coordination: fc.Arbitrary<(scene: Scene) => Operation> = fc.oneof(
  { weight: 4, arbitrary: scenes(({ random }) => ({ type: 'leaseGrant', ttlMs: 1 + (random % 99), owner: null })) },
  {
    weight: 2,
    arbitrary: scenes((scene) => ({ type: 'leaseRenew', leases: [someLease(scene), '404', someLease(scene)] })),
  },
  {
    weight: 2,
    arbitrary: scenes((scene) => {
      const next = String(scene.machine.appliedNumber + 2);
      const id = pick([null, '7', '18446744073709551615', next, someLease(scene)], scene.random >> 2) ?? null;
      return { type: 'leaseGrantAs', id, ttlMs: 1 + (scene.random % 99) };
    }),
  },
  {
    weight: 1,
    arbitrary: scenes((scene) => ({ type: 'leaseGrant', ttlMs: 9, owner: null, shared: someLease(scene) })),
  },
  { weight: 1, arbitrary: scenes((scene) => ({ type: 'leaseRevoke', lease: someLease(scene) })) },
  {
    weight: 2,
    arbitrary: scenes((scene) => ({
      type: 'leaseExpire',
      term: someTerm(scene),
      leases: [someLease(scene), ...leasesOf(scene).slice(0, 2)].map((lease) => ({
        lease,
        counter: counterOf(scene, lease, scene.random),
      })),
    })),
  },
  {
    weight: 2,
    arbitrary: scenes((scene) => ({
      type: 'leaseCheckpoint',
      term: someTerm(scene),
      leases: [someLease(scene)].map((lease) => ({
        lease,
        counter: counterOf(scene, lease, scene.random),
        remainingMs: scene.random % 120,
      })),
    })),
  },
  { weight: 10, arbitrary: acquire },
  {
    weight: 4,
    arbitrary: scenes((scene) => {
      const { name, holder } = someHolder(scene);
      const kind = scene.machine.coordinator.locks.get(name)?.kind ?? 'lock';
      return { type: 'lockRelease', name, kind: kind === 'semaphore' ? 'lock' : kind, holder };
    }),
  },
  {
    weight: 2,
    arbitrary: scenes((scene) => {
      const { name } = someHolder(scene);
      const waiter = pick(scene.machine.coordinator.locks.queue(name), scene.random >> 8);
      const { lease, waitId } = waiter ?? { lease: someLease(scene), waitId: scene.index - 1 };
      return { type: 'lockCancel', name, lease, waitId };
    }),
  },
  { weight: 1, arbitrary: scenes((scene) => ({ type: 'lockBreak', name: someHolder(scene).name })) },
  {
    weight: 1,
    arbitrary: scenes((scene) => {
      const { name } = someHolder(scene);
      return { type: 'lockBreakHolder', name, token: scene.machine.coordinator.locks.token(name) };
    }),
  },
  { weight: 1, arbitrary: scenes((scene) => ({ type: 'lockDelayEnd', names: ['gone', someHolder(scene).name] })) },
  {
    weight: 1,
    arbitrary: scenes((scene) => {
      const { name } = someHolder(scene);
      const token = scene.machine.coordinator.locks.token(name);
      return { type: 'electionProclaim', name, token, value: scene.random % 2 === 0 ? null : 'p' };
    }),
  },
  {
    weight: 2,
    arbitrary: scenes((scene) => {
      const delta = (scene.random % 9) - 4;
      return { type: 'counterAdd', name: someName(scene), delta: delta === 4 ? Number.MAX_SAFE_INTEGER : delta };
    }),
  },
  { weight: 1, arbitrary: scenes((scene) => ({ type: 'counterDelete', name: someName(scene) })) },
);

const SPACES = ['orders', 'ünï'];

function someSpace({ random }: Scene): string {
  return pick(SPACES, random >> 14) ?? 'orders';
}

/** An instance of the space, or a lease without one. */
function someInstance(scene: Scene): string {
  const space = scene.machine.coordinator.shards.table.get(someSpace(scene));
  const lease = pick([...(space?.instances.keys() ?? [])], scene.random >> 3);
  return lease === undefined || scene.random % 17 === 0 ? someLease(scene) : String(lease);
}

/** Shards that the lease owns, mostly draining ones. */
function someShards(scene: Scene, lease: string): Ownership[] {
  const { random } = scene;
  const shards = scene.machine.coordinator.shards.table.get(someSpace(scene))?.shards ?? [];
  return [...shards.entries()]
    .filter(([, { owner, drainVersion }]) => String(owner) === lease && (drainVersion !== 0 || random % 9 === 0))
    .slice(random % 3, 20)
    .map(([shard, { token }]) => ({ shard, token: token - (random % 29 === 0 ? 1 : 0) }));
}

/** Creates the space, mostly with time limits that pass within a log, or joins it. */
function createOrJoin(scene: Scene): Operation {
  const { machine, random } = scene;
  const space = someSpace(scene);
  if (machine.coordinator.shards.table.get(space) === undefined && random % 5 !== 0) {
    const settings = { drainTimeoutMs: 10, stabilizationMs: random % 30, maxMovingRatio: null, paused: null };
    return { type: 'shardsCreate', space, shards: 64, ...settings };
  }
  return {
    type: 'shardsJoin',
    space,
    ttlMs: 100,
    shards: pick([null, null, 64, 128], random >> 5) ?? null,
    name: `i${random % 5}`,
    address: null,
    appVersion: random % 7 === 0 ? '2' : null,
    weight: 1 + (random % 3),
    drainTimeoutMs: random % 3 === 0 ? 10 : null,
  };
}

const sharding: fc.Arbitrary<(scene: Scene) => Operation> = fc.oneof(
  { weight: 6, arbitrary: scenes(createOrJoin) },
  {
    weight: 10,
    arbitrary: scenes((scene) => {
      const lease = someInstance(scene);
      const { version = 0 } = scene.machine.coordinator.shards.table.get(someSpace(scene))?.record ?? {};
      const sync = {
        space: someSpace(scene),
        lease,
        seenVersion: version,
        released: someShards(scene, lease),
        leaving: scene.random % 7 === 0,
      };
      const other = { space: someSpace(scene), lease: someLease(scene), seenVersion: 0, released: [], leaving: false };
      return { type: 'shardsSync', syncs: scene.random % 3 === 0 ? [other, sync, sync] : [sync] };
    }),
  },
  {
    weight: 3,
    arbitrary: scenes((scene) => ({
      type: 'shardsLeave',
      space: someSpace(scene),
      lease: someInstance(scene),
      abandon: scene.random % 4 === 0,
    })),
  },
  {
    weight: 3,
    arbitrary: scenes((scene) => ({
      type: 'shardsRevoke',
      term: someTerm(scene),
      space: someSpace(scene),
      shards: someShards(scene, someInstance(scene)),
    })),
  },
  {
    weight: 4,
    arbitrary: scenes((scene) => ({
      type: 'shardsBalance',
      term: someTerm(scene),
      spaces: SPACES,
    })),
  },
  {
    weight: 2,
    arbitrary: scenes((scene) => ({
      type: 'shardsMove',
      space: someSpace(scene),
      shard: scene.random % 70,
      to: scene.random % 2 === 0 ? someInstance(scene) : `i${scene.random % 5}`,
    })),
  },
  {
    weight: 1,
    arbitrary: scenes((scene) => ({
      type: 'shardsConfigure',
      space: someSpace(scene),
      drainTimeoutMs: null,
      stabilizationMs: pick([null, 0, 20, 200], scene.random >> 7) ?? null,
      maxMovingRatio: pick([null, 0.1, 1], scene.random >> 9) ?? null,
      paused: pick([null, true, false], scene.random >> 11) ?? null,
    })),
  },
  { weight: 1, arbitrary: scenes((scene) => ({ type: 'shardsDelete', space: someSpace(scene) })) },
  {
    weight: 2,
    arbitrary: txnArbitrary.map((txn) => (scene: Scene): Operation => {
      const shard = scene.random % 64;
      const space = someSpace(scene);
      const token = scene.machine.coordinator.shards.table.token(space, shard);
      const owned = [{ space, shard, token: token + (scene.random % 5 === 0 ? 1 : 0) }];
      return { ...txn, type: 'shardsTxn', owned };
    }),
  },
);

const storeCommands: fc.Arbitrary<(scene: Scene) => Operation> = fc.oneof(
  {
    weight: 4,
    arbitrary: scenes((scene) => ({
      ...randomTxn(new Random(scene.random), { revision: scene.machine.revision, leases: [someLease(scene)] }),
      type: 'nestedTxn',
    })),
  },
  {
    weight: 8,
    arbitrary: operationArbitrary.map(
      (operation) => (): Operation => (operation.type === 'put' ? { ...operation, lease: null } : operation),
    ),
  },
  {
    weight: 5,
    arbitrary: fc
      .record({ key: keyArbitrary, value: valueArbitrary, prev: fc.boolean() })
      .map((more) => (scene: Scene): Operation => ({
        type: 'put',
        ...more,
        contentType: null,
        lease: someLease(scene),
        condition: null,
      })),
  },
  {
    weight: 4,
    arbitrary: txnArbitrary.map((txn) => (scene: Scene): Operation => {
      const lease = someLease(scene);
      const { name } = someHolder(scene);
      const operator = scene.random % 3 === 0 ? '!=' : '=';
      const token = scene.machine.coordinator.locks.token(name);
      return {
        type: 'txn',
        compare: [...txn.compare, { target: 'token', lock: name, operator, value: token }],
        // oxlint-disable-next-line unicorn/no-thenable
        then: txn.then.map((step) => (step.type === 'put' && step.lease !== null ? { ...step, lease } : step)),
        otherwise: txn.otherwise,
      };
    }),
  },
  {
    weight: 1,
    arbitrary: fc.integer({ min: -1, max: 12 }).map((back) => ({ machine }: Scene): Operation => ({
      type: 'compact',
      revision: Math.max(0, machine.revision - back),
    })),
  },
  {
    weight: 1,
    arbitrary: fc
      .record({
        keepRevisions: fc.constantFrom(null, 0, 3, 15),
        keepMs: fc.constantFrom(null, 0, 1, 100, 1000),
        quotaBytes: fc.constantFrom(null, 0, 700, 30_000),
      })
      .map((settings) => (): Operation => ({ type: 'settings', ...settings })),
  },
  {
    weight: 1,
    arbitrary: fc.constantFrom(0, 3000, 100_000).map((limit) => (): Operation => ({ type: 'heapLimit', bytes: limit })),
  },
  {
    weight: 1,
    arbitrary: fc.nat(FEATURE_LEVEL).map((level) => (): Operation => ({ type: 'upgrade', level })),
  },
  {
    weight: 1,
    arbitrary: endArbitrary.map((end) => (): Operation => ({ type: 'deleteRange', start: 'a', end })),
  },
);

export const stepArbitrary: fc.Arbitrary<Step> = fc.record({
  what: fc.oneof(
    { weight: 10, arbitrary: storeCommands },
    { weight: 20, arbitrary: coordination },
    { weight: 10, arbitrary: sharding },
    { weight: 1, arbitrary: fc.constant('noop' as const) },
    { weight: 1, arbitrary: fc.record({ learners: fc.nat(3) }) },
  ),
  once: fc.oneof(
    { weight: 6, arbitrary: fc.constant(null) },
    { weight: 2, arbitrary: fc.constant('key' as const) },
    { weight: 3, arbitrary: fc.constant('session' as const) },
  ),
  random: fc.nat(2 ** 24),
  passMs: fc.oneof(
    { weight: 20, arbitrary: fc.nat(40) },
    { weight: 1, arbitrary: fc.constantFrom(-5000, 0.5, 4_000_000) },
  ),
  newTerm: fc.nat(15).map((n) => n === 0),
  // oxlint-disable-next-line unicorn/no-thenable
  then: fc.oneof(
    { weight: 10, arbitrary: fc.constant('nothing' as const) },
    { weight: 5, arbitrary: fc.constant('write' as const) },
    { weight: 1, arbitrary: fc.constant('crash' as const) },
    { weight: 1, arbitrary: fc.constant('snapshot' as const) },
  ),
});

/**
 * A log while it is created: each entry depends on the machine that has applied the earlier ones.
 */
export class RandomLog {
  readonly entries: AppliedEntry[] = [];
  readonly #sequences = new Map<string, number>();
  #repeatable: { once: Once; operation: Operation }[] = [];
  readonly #afterIndex: number;
  #time = 1_800_000_000_000;
  #term: number;

  /** Continues the log of a machine at this time; by default an empty one. */
  constructor(machine?: Machine, timeMs?: number) {
    this.#afterIndex = machine?.appliedIndex ?? 0;
    this.#term = machine?.appliedTerm ?? 1;
    this.#time = timeMs ?? this.#time;
  }

  next({ what, once, random, passMs, newTerm }: Step, machine: Machine): AppliedEntry {
    const index = this.#afterIndex + this.entries.length + 1;
    if (newTerm) this.#term++;
    this.#time += passMs;
    // Most clusters are new: their first members raise the feature level before the first time
    // stamp.
    const isNew = index === 1 && random % 4 !== 0;
    const made = isNew
      ? entry(index, 'command', command({ type: 'upgrade', level: FEATURE_LEVEL }), this.#term)
      : this.#entry(what, once, { machine, index, term: this.#term, random });
    this.entries.push(made);
    return made;
  }

  #entry(what: Step['what'], kind: Step['once'], scene: Scene): AppliedEntry {
    const { index } = scene;
    if (what === 'noop') return entry(index, 'noop', undefined, this.#term);
    if (typeof what === 'object') {
      const learners = ['7', '8', '9'].slice(0, what.learners);
      return entry(index, 'config', configuration(learners), this.#term);
    }
    const chosen = this.#once(kind, what(scene), scene);
    return entry(index, 'command', command(chosen.operation, { time: this.#time, once: chosen.once }), this.#term);
  }

  #once(kind: Step['once'], operation: Operation, scene: Scene): { once: Once | null; operation: Operation } {
    const { random } = scene;
    if (kind === null) return { once: null, operation };
    const repeated = random % 3 === 0 ? pick(this.#repeatable, random >> 6) : undefined;
    // Sometimes reuses the number for another request.
    if (repeated !== undefined)
      return { once: repeated.once, operation: random % 10 === 0 ? operation : repeated.operation };
    const once = kind === 'key' ? { key: `k${random % 50}` } : this.#sequence(scene);
    this.#repeatable = [...this.#repeatable.slice(-6), { once, operation }];
    return { once, operation };
  }

  #sequence(scene: Scene): Once {
    const { random } = scene;
    const session = someLease(scene);
    const sequence = (this.#sequences.get(session) ?? 0) + 1 + (random % 17 === 0 ? 2 : 0);
    this.#sequences.set(session, sequence);
    return { session, sequence, lowestUnanswered: Math.max(0, sequence - (random % 5)) };
  }
}
