/** Invariants of the state of every replica after every entry, under any fault. */
import { finish } from '../../src/kv/slices.ts';
import type { Machine } from '../../src/machine/machine.ts';
import type { Space } from '../../src/shard/space.ts';
import type { LockKind, LockRecord } from '../../src/lock/types.ts';
import type { ReplicaApi } from '../../src/node/api/replica-api.ts';

const ALL = 1_000_000;

function demand(condition: boolean, what: string): asserts condition {
  if (!condition) throw new Error(`state: ${what}`);
}

/** Checks the state of a machine. */
export function checkState({ kv, coordinator }: Machine): void {
  const { leases, locks } = coordinator;
  for (const name of locks.names('', null, ALL)) {
    const record = locks.get(name);
    demand(record !== undefined, `the lock ${name} is in use and there is no record of it`);
    const queue = locks.queue(name);
    checkHolders(name, record);
    for (const { lease } of [...record.holders, ...queue]) {
      demand(leases.has(lease), `lease ${lease} holds ${name} or waits for it, and is gone`);
      demand(locks.namesOf(lease).includes(name), `lease ${lease} does not know that it holds or waits for ${name}`);
    }
    const waitIds = queue.map(({ waitId }) => waitId);
    demand(isRising(waitIds), `the queue of ${name} is not in the order of its waitIds: ${waitIds.join(' ')}`);
    const [next] = queue;
    const idle = next !== undefined && record.lockDelayUntil === 0 && mayEnter(record, next.mode, queue.length);
    demand(!idle, `somebody waits for ${name} although there is room`);
  }
  for (const { id, remainingMs, ttlMs } of leases.all()) {
    demand(remainingMs > 0 && remainingMs <= ttlMs, `lease ${id} has ${remainingMs} of ${ttlMs} ms left`);
    for (const key of finish(kv.keysOf(id)))
      demand(kv.meta(key)?.lease === id, `${key} hangs on lease ${id} and does not know`);
  }
  const { table } = coordinator.shards;
  for (const name of table.names()) checkSpace(table.get(name) as Space, (lease) => leases.has(String(lease)));
}

/** Last checked version of each space. */
const checked = new WeakMap<Space, number>();

/** An instance that has left or died owns no shard, and gets none. */
function checkSpace(space: Space, isAlive: (lease: number) => boolean): void {
  const { name, instances, shards, record } = space;
  if (checked.get(space) === record.version) return;
  checked.set(space, record.version);
  for (const { lease, leaving } of instances.values()) {
    demand(isAlive(lease), `lease ${lease} is an instance of ${name}, and is gone`);
    demand(!leaving || space.tally.owned(lease) > 0, `instance ${lease} of ${name} has left, and is there`);
  }
  for (const [shard, { owner, next, pinned }] of shards.entries()) {
    for (const lease of [owner, next, pinned]) {
      demand(lease === 0 || instances.has(lease), `shard ${shard} of ${name} names instance ${lease}, which is gone`);
    }
    demand(instances.get(next)?.leaving !== true, `shard ${shard} of ${name} is to go to ${next}, which leaves`);
  }
}

function checkHolders(name: string, { kind, limit, holders, floor }: LockRecord): void {
  const writers = holders.filter(({ mode }) => mode === 'write').length;
  demand(holders.length <= MOST[kind](limit), `${holders.length} hold the ${kind} ${name} of ${limit}`);
  const exclusive = kind === 'lock' || kind === 'election';
  demand(!exclusive || writers === 0 || holders.length === 1, `${name} is held by a writer and by others`);
  const tokens = holders.map(({ token }) => token);
  demand(isRising(tokens), `the tokens of ${name} do not rise: ${tokens.join(' ')}`);
  for (const { token, waitId } of holders) {
    demand(token <= floor && waitId <= floor, `${name} has given token ${token} and waitId ${waitId} above ${floor}`);
  }
}

const MOST: Readonly<Record<LockKind, (limit: number) => number>> = {
  lock: () => Infinity,
  semaphore: (limit) => limit,
  election: () => 1,
  barrier: () => 0,
};

function mayEnter({ kind, limit, holders }: LockRecord, mode: 'read' | 'write', waiting: number): boolean {
  if (kind === 'barrier') return waiting >= limit;
  if (kind === 'semaphore') return holders.length < limit;
  return holders.length === 0 || (mode === 'read' && holders.every((holder) => holder.mode === 'read'));
}

function isRising(numbers: readonly number[]): boolean {
  return numbers.every((number, at) => at === 0 || (numbers[at - 1] as number) < number);
}

/** Checks the tables of a node beside its machine, between two turns. */
export function checkServices({ coordinator }: Machine, { lessor }: ReplicaApi): void {
  demand(
    lessor.size === coordinator.leaseCount,
    `the node counts ${lessor.size} leases, and there are ${coordinator.leaseCount}`,
  );
  for (const { id } of coordinator.leases.all()) {
    demand(lessor.remainingMs(id, 0) !== null, `nobody counts how long lease ${id} has left`);
  }
}
