/**
 * ShardTable has the shard spaces, and assigns shards to instances while an entry is applied.
 *
 * The entry that frees a shard also grants it to its next owner, so no shard waits for a second
 * commit. Each change of a space takes one number from a counter that all spaces share. That number
 * is the new version of the space, and the fencing token of every shard that the entry grants.
 *
 * Pure: state-machine time comes with each call.
 */
import { invariant, KvorumError } from '../errors.ts';
import { numberOfPart, spaceOfPart } from './keys.ts';
import { assign, balance, isBalanced, PLANNER_VERSION, type Movable } from './planner.ts';
import {
  balanceAt,
  earlyLosses,
  firstGrantAt,
  grantedAt,
  MAX_LOSSES,
  newestInstance,
  newestVersion,
  waitAfter,
} from './shard-waits.ts';
import { FREE, Space, type Instance, type Records } from './space.ts';
import type {
  At,
  EndedOwnership,
  InstanceRecord,
  JoinRequest,
  LeaseNumber,
  Ownership,
  OwnershipEnd,
  Shard,
  ShardEffect,
  SpaceRecord,
  SpaceSettings,
} from './types.ts';

export const DEFAULT_SETTINGS: SpaceSettings = {
  drainTimeoutMs: 10_000,
  stabilizationMs: 3000,
  maxMovingRatio: 0.1,
  paused: false,
};

/**
 * Shorter wait if more shards wait than one that crashes its owners can take along. Then the
 * instances are at fault, for example after a bad release or on overloaded machines.
 */
const COMMON_BACKOFF_MS = 1000;
/** Up to this many shards always have the long wait, however many instances there are. */
const MIN_COMMON = 3;
/** The year 2200. Until then, a number is at least the state-machine time in microseconds. */
const MAX_MICROSECONDS_TIME_MS = 7_258_118_400_000;
/** Limit on a number that is derived from a clock. Leaves room for 10^15 changes. */
const MAX_REACHED = 8e15;

const NOBODY: ReadonlyMap<number, LeaseNumber> = new Map();

/** Name of the record that stores the largest version of deleted spaces. */
const DELETED = '';

export interface InstanceSync {
  readonly lease: LeaseNumber;
  readonly seenVersion: number;
  readonly released: readonly Ownership[];
  /** The instance leaves, as by `leave`. */
  readonly leaving: boolean;
}

export class ShardTable {
  /** False at the feature levels whose replicas let every new instance settle first. */
  prefersSuccessors = true;
  readonly #records: Records;
  readonly #spaces = new Map<string, Space>();
  readonly #spaceOfLease = new Map<LeaseNumber, Space>();
  /** Largest number assigned so far. */
  #last = 0;
  /** Largest version of a deleted space, as stored. */
  #deletedVersion = 0;
  #shardCount = 0;
  #effects: ShardEffect[] = [];
  /** Ownerships that the current command has ended. */
  #ended: EndedOwnership[] = [];
  /** Instances that left and own no shards any more. Their leases have to end. */
  #finished: LeaseNumber[] = [];

  constructor(records: Records) {
    this.#records = records;
  }

  /**
   * Builds the state from the tables. Call it once, before any other method, if the tables are not
   * empty.
   */
  restored(): void {
    for (const [name, record] of this.#records.spaces.entries()) {
      this.#last = Math.max(this.#last, record.version);
      if (name === DELETED) {
        this.#deletedVersion = record.version;
        continue;
      }
      if (record.planner !== PLANNER_VERSION) {
        throw new KvorumError(
          'ERR_DATA_VERSION',
          `Shard space ${name} needs planner version ${record.planner}; this version has ${PLANNER_VERSION}`,
        );
      }
      this.#add(new Space(name, record, this.#records, true));
    }
    const instances = [...this.#records.instances.entries()].map(([key, record]) => ({
      space: this.#part(key),
      lease: numberOfPart(key),
      record,
    }));
    for (const { space, lease, record } of instances.toSorted((a, b) => a.lease - b.lease)) {
      space.restoreInstance(lease, record);
      this.#spaceOfLease.set(lease, space);
    }
    for (const [key, shards] of this.#records.chunks.entries()) {
      this.#part(key).restoreChunk(numberOfPart(key), shards);
    }
  }

  #part(key: string): Space {
    const space = this.#spaces.get(spaceOfPart(key));
    invariant(space !== undefined, `a shard record belongs to ${spaceOfPart(key)}, which does not exist`);
    return space;
  }

  #add(space: Space): void {
    this.#spaces.set(space.name, space);
    this.#shardCount += space.record.shards;
  }

  // Views

  get spaceCount(): number {
    return this.#spaces.size;
  }

  /** Number of shards in all spaces. */
  get shardCount(): number {
    return this.#shardCount;
  }

  get(space: string): Space | undefined {
    return this.#spaces.get(space);
  }

  /** Names of all spaces, in order. */
  names(): readonly string[] {
    return [...this.#spaces.keys()].toSorted((a, b) => (a < b ? -1 : 1));
  }

  /** Space to which the instance with this lease belongs. */
  spaceOf(lease: LeaseNumber): Space | undefined {
    return this.#spaceOfLease.get(lease);
  }

  /** Fencing token of the shard's owner; 0 if it has none. */
  token(space: string, shard: number): number {
    const found = this.#spaces.get(space)?.shards[shard];
    return found === undefined || found.owner === 0 ? 0 : found.token;
  }

  /**
   * State-machine time at which `balance` may have something to do; null: not before the next
   * change.
   *
   * Only the leader calls it, and the state does not depend on it. Times that had passed when the
   * space was last settled do not count. Later times count, even if they have passed by now.
   */
  nextCheck(name: string): number | null {
    const space = this.#spaces.get(name);
    if (space === undefined) return null;
    if (space.isBalanceDue) return space.settledAt;
    const { record } = space;
    const staying = [...space.instances.values()].filter(({ leaving }) => !leaving);
    if (staying.length === 0) return null;
    const times = [...space.tally.undecided].map((shard) => (space.shards[shard] as Shard).waitUntil);
    times.push(firstGrantAt(record, staying), balanceAt(record, staying));
    const later = times.filter((one) => one > space.settledAt);
    return later.length === 0 ? null : later.reduce((least, one) => Math.min(least, one));
  }

  /** Returns the changes since the last call. */
  takeEffects(): readonly ShardEffect[] {
    const effects = this.#effects;
    if (effects.length > 0) this.#effects = [];
    return effects;
  }

  /** Returns the leases that have to end, because their instances have left. */
  takeFinished(): readonly LeaseNumber[] {
    const finished = this.#finished;
    if (finished.length > 0) this.#finished = [];
    return finished;
  }

  // Spaces

  /** Creates a space, which must not exist. */
  create(name: string, shards: number, settings: SpaceSettings, at: At): Space {
    invariant(name !== DELETED && !this.#spaces.has(name), `shard space ${name} is created once`);
    const { drainTimeoutMs, stabilizationMs, maxMovingRatio, paused } = settings;
    const record: SpaceRecord = {
      drainTimeoutMs,
      stabilizationMs,
      maxMovingRatio,
      paused,
      shards,
      planner: PLANNER_VERSION,
      version: 0,
      instancesChangedAt: at.time,
    };
    const space = new Space(name, record, this.#records, false);
    this.#add(space);
    this.#store(space, at);
    return space;
  }

  configure(space: Space, settings: Partial<SpaceSettings>, at: At): void {
    space.configure(settings);
    this.#settle(space, at);
  }

  /** Deletes a space, which must not have instances. */
  delete(space: Space): void {
    space.drop();
    this.#spaces.delete(space.name);
    this.#shardCount -= space.record.shards;
    this.#keepNumber(space.record.version);
    this.#effects.push({ space: space.name, version: 0, ended: [] });
  }

  // Instances

  join(space: Space, lease: LeaseNumber, request: Omit<JoinRequest, 'shards'>, at: At): Instance {
    const { name, address, appVersion, weight, drainTimeoutMs } = request;
    const record: InstanceRecord = {
      name,
      address,
      appVersion,
      weight,
      joinedAt: at.time,
      drainTimeoutMs: drainTimeoutMs ?? space.record.drainTimeoutMs,
      leaving: false,
      seenVersion: 0,
    };
    space.addInstance(lease, record);
    this.#spaceOfLease.set(lease, space);
    space.configure({ instancesChangedAt: at.time });
    this.#settle(space, at);
    return space.instances.get(lease) as Instance;
  }

  /** Drains all shards of the instance. It is removed once it has released them. */
  leave(space: Space, lease: LeaseNumber, at: At): void {
    const instance = space.instances.get(lease);
    invariant(instance !== undefined, `${space.name} has no instance with lease ${lease}`);
    if (instance.leaving) return;
    this.#setLeaving(space, [lease], at);
    this.#settle(space, at);
  }

  /** Drains all shards of these instances. */
  #setLeaving(space: Space, leases: readonly LeaseNumber[], at: At): void {
    if (leases.length === 0) return;
    const leaving = new Set(leases);
    for (const lease of leaving) space.setLeaving(lease);
    space.configure({ instancesChangedAt: at.time });
    this.#forgetPlans(space, leaving);
    const version = this.#next(at);
    for (const [shard, { owner, drainVersion }] of space.shards.entries()) {
      if (leaving.has(owner) && drainVersion === 0) space.setShard(shard, { drainVersion: version, next: 0 });
    }
  }

  /**
   * Handles acknowledgements, releases and departures of several instances of one space. All
   * releases come before any shard is assigned. The departures come first, so that no shard is
   * granted to an instance that leaves.
   */
  sync(space: Space, syncs: readonly InstanceSync[], at: At): void {
    /**
     * Owners that gave up a shard without being asked. Another instance may be able to work on it.
     */
    const avoid = new Map<number, LeaseNumber>();
    const leaving = syncs.filter((sync) => sync.leaving && space.instances.get(sync.lease)?.leaving === false);
    this.#setLeaving(
      space,
      leaving.map(({ lease }) => lease),
      at,
    );
    for (const { lease, seenVersion, released } of syncs) {
      const instance = space.instances.get(lease);
      invariant(instance !== undefined, `${space.name} has no instance with lease ${lease}`);
      const seen = Math.min(seenVersion, space.record.version);
      if (seen > instance.seenVersion) space.acknowledge(lease, seen);
      for (const { shard, token } of released) {
        const found = space.shards[shard];
        if (found === undefined || found.owner !== lease || found.token !== token) continue;
        if (found.drainVersion === 0) avoid.set(shard, lease);
        this.#release(space, shard, at, reasonOf(found, instance));
      }
    }
    if (space.isChanged) this.#settle(space, at, avoid);
  }

  /**
   * Whether an instance does not react: it renews its lease, but has not acknowledged for a long
   * time that one of its shards drains.
   *
   * No timer runs for such a shard, so no other instance could ever get it. Each sync acknowledges
   * the version in the previous answer, so two TTLs are enough for an instance that works.
   */
  isUnresponsive(
    space: Space,
    lease: LeaseNumber,
    sync: { readonly seenVersion: number; readonly ttlMs: number },
    at: At,
  ): boolean {
    const instance = space.instances.get(lease);
    const seen = Math.max(instance?.seenVersion ?? 0, sync.seenVersion);
    if (instance === undefined || space.tally.draining === 0 || seen >= space.record.version) return false;
    const since = at.time - 2 * sync.ttlMs - instance.drainTimeoutMs;
    return space.shards.some(
      ({ owner, drainVersion }) => owner === lease && drainVersion > seen && grantedAt(drainVersion) < since,
    );
  }

  /**
   * Takes shards from owners whose drain timeout has passed on the leader's clock. An owner that
   * has not acknowledged the drain keeps its shard: its own timer does not run yet.
   */
  revoke(space: Space, ownerships: readonly Ownership[], at: At): number {
    let count = 0;
    for (const { shard, token } of ownerships) {
      const found = space.shards[shard];
      if (found === undefined || found.owner === 0 || found.token !== token || found.drainVersion === 0) continue;
      if ((space.instances.get(found.owner) as Instance).seenVersion < found.drainVersion) continue;
      this.#release(space, shard, at, 'timeout');
      count++;
    }
    this.#settle(space, at);
    return count;
  }

  /** Assigns and balances shards whose waiting time has passed. */
  balance(space: Space, at: At): void {
    this.#settle(space, at);
  }

  /**
   * Moves a shard to an instance. It stays there until the instance leaves or the shard is moved
   * again.
   */
  move(space: Space, shard: number, to: LeaseNumber, at: At): void {
    const { owner, drainVersion } = space.shards[shard] as Shard;
    if (owner === to && drainVersion === 0) space.setShard(shard, { pinned: to });
    else if (owner === 0) this.#grant(space, shard, to, at, to);
    else {
      const since = drainVersion === 0 ? this.#next(at) : drainVersion;
      space.setShard(shard, { pinned: to, next: to, drainVersion: since });
    }
    this.#settle(space, at);
  }

  /**
   * Removes all instances whose leases end by one entry. None of their shards goes to another one
   * of them.
   */
  leasesEnded(leases: readonly LeaseNumber[], at: At): void {
    /** Names of the instances by lease. */
    const ended = new Map<Space, Map<LeaseNumber, string>>();
    for (const lease of leases) {
      const space = this.#spaceOfLease.get(lease);
      if (space === undefined) continue;
      const { name } = space.instances.get(lease) as Instance;
      ended.getOrInsert(space, new Map()).set(lease, name);
    }
    for (const [space, gone] of ended) {
      for (const lease of gone.keys()) this.#removeInstance(space, lease);
      space.configure({ instancesChangedAt: at.time });
      this.#forgetPlans(space, gone);
      this.#lose(space, gone, at);
      this.#settle(space, at);
    }
  }

  // Shards

  /** Cancels planned owners and manual moves that refer to these instances. */
  #forgetPlans(space: Space, leases: Pick<ReadonlySet<LeaseNumber>, 'has'>): void {
    for (const [shard, { next, pinned }] of space.shards.entries()) {
      if (!leases.has(next) && !leases.has(pinned)) continue;
      space.setShard(shard, { next: leases.has(next) ? 0 : next, pinned: leases.has(pinned) ? 0 : pinned });
    }
  }

  #release(space: Space, shard: number, at: At, end: OwnershipEnd): void {
    const { owner, drainVersion, next, pinned, token, losses: before } = space.shards[shard] as Shard;
    this.#ended.push({ shard, token, owner, instance: (space.instances.get(owner) as Instance).name, end });
    // An owner that gives up a shard soon after the grant, without being asked, could not work on
    // it. That counts as a loss.
    const isLoss = drainVersion === 0;
    const losses = earlyLosses(token, before + (isLoss ? 1 : 0), at);
    const waitUntil = isLoss ? waitAfter(losses, at) : 0;
    space.setShard(shard, { ...FREE, token, pinned, losses, waitUntil });
    if (next !== 0) this.#grant(space, shard, next, at, pinned);
  }

  /** Frees the shards of owners that ended without releasing them. */
  #lose(space: Space, owners: ReadonlyMap<LeaseNumber, string>, at: At): void {
    for (const [shard, { owner, next, pinned, token, losses: before }] of space.shards.entries()) {
      const instance = owners.get(owner);
      if (instance === undefined) continue;
      this.#ended.push({ shard, token, owner, instance, end: 'expired' });
      const losses = earlyLosses(token, before + 1, at);
      space.setShard(shard, { ...FREE, token, pinned, losses, waitUntil: waitAfter(losses, at) });
      if (losses < MAX_LOSSES && next !== 0) this.#grant(space, shard, next, at, pinned);
    }
  }

  /**
   * Shortens the wait after repeated losses to a second if many shards are waiting.
   *
   * The shards of a lost owner are spread over the other instances. So hardly any shard has the
   * same three owners in a row as one that crashes them, unless there are very few instances.
   */
  #shortenWaits(space: Space, at: At): void {
    const others = Math.max(1, space.instances.size - 1);
    const few = Math.max(MIN_COMMON, space.record.shards / (2 * others));
    const { undecided } = space.tally;
    if (undecided.size <= few) return;
    const waiting = [...undecided].filter((shard) => (space.shards[shard] as Shard).waitUntil > at.time);
    if (waiting.length <= few) return;
    const most = at.time + COMMON_BACKOFF_MS;
    for (const shard of waiting) {
      if ((space.shards[shard] as Shard).waitUntil > most) space.setShard(shard, { waitUntil: most });
    }
  }

  #grant(space: Space, shard: number, to: LeaseNumber, at: At, pinned: LeaseNumber): void {
    const { losses } = space.shards[shard] as Shard;
    space.setShard(shard, { ...FREE, owner: to, token: this.#next(at), pinned: pinned === to ? to : 0, losses });
  }

  /** Assigns unowned shards, balances, and stores the changes of the command. */
  #settle(space: Space, at: At, avoid: ReadonlyMap<number, LeaseNumber> = NOBODY): void {
    space.settledAt = at.time;
    space.isBalanceDue = false;
    this.#shortenWaits(space, at);
    const staying = [...space.instances.values()].filter(({ leaving }) => !leaving);
    if (staying.length > 0) {
      this.#assign(space, staying, at, avoid);
      this.#balance(space, staying, at);
    }
    this.#finishLeaving(space);
    if (space.isChanged) this.#store(space, at);
  }

  #assign(space: Space, staying: readonly Instance[], at: At, avoid: ReadonlyMap<number, LeaseNumber>): void {
    if (space.tally.undecided.size === 0) return;
    const { stabilizationMs } = space.record;
    const settled = new Set(
      staying.filter(({ joinedAt }) => joinedAt + stabilizationMs <= at.time).map(({ lease }) => lease),
    );
    if (settled.size === 0 && firstGrantAt(space.record, staying) > at.time) return;
    const open = [...space.tally.undecided]
      .filter((shard) => (space.shards[shard] as Shard).waitUntil <= at.time)
      .toSorted((a, b) => a - b);
    if (open.length === 0) return;
    // Once balancing may begin, shards beyond the quotas would move again.
    const isWaiting = balanceAt(space.record, staying) > at.time;
    const newest = isWaiting ? newestVersion(staying) : null;
    const give = (shards: readonly number[], avoided: LeaseNumber, takers = settled): void => {
      const ready = space.candidates().filter(({ lease }) => settled.size === 0 || takers.has(lease));
      const candidates = ready.length > 1 ? ready.filter(({ lease }) => lease !== avoided) : ready;
      for (const { shard, lease } of assign(shards, candidates, newest)) {
        if ((space.shards[shard] as Shard).owner === 0) this.#grant(space, shard, lease, at, 0);
        else space.setShard(shard, { next: lease });
      }
    };
    for (const shard of open) if (avoid.has(shard)) give([shard], avoid.get(shard) as LeaseNumber);
    const { appVersion } = newestInstance(staying);
    const successors = staying.filter((one) => one.appVersion === appVersion).map(({ lease }) => lease);
    const isEarly = this.prefersSuccessors && settled.size > 0 && successors.some((lease) => !settled.has(lease));
    const replaced = new Set(isEarly ? this.#leftByOtherVersions(space, open, appVersion) : []);
    const rest = open.filter((shard) => !avoid.has(shard) && !replaced.has(shard));
    if (rest.length > 0) give(rest, 0);
    if (replaced.size > 0) give([...replaced], 0, new Set([...settled, ...successors]));
  }

  /**
   * Returns the shards that a leaving instance of another version owns, or has just released.
   *
   * In a rolling update, an old instance leaves as soon as its successor has joined. If that had to
   * settle first, the shards would go to other old instances, and move again with them.
   */
  #leftByOtherVersions(space: Space, shards: readonly number[], appVersion: string | null): readonly number[] {
    const released = new Map(this.#ended.map(({ shard, owner }) => [shard, owner]));
    return shards.filter((shard) => {
      const owner = space.instances.get(released.get(shard) ?? (space.shards[shard] as Shard).owner);
      return owner?.leaving === true && owner.appVersion !== appVersion;
    });
  }

  #balance(space: Space, staying: readonly Instance[], at: At): void {
    const { maxMovingRatio, paused, shards } = space.record;
    if (paused || balanceAt(space.record, staying) > at.time) return;
    const most = Math.max(1, Math.floor(shards * maxMovingRatio));
    const { draining } = space.tally;
    // In batches, since a plan for each release would cost as much as one for all.
    if (draining > most / 2) return;
    const limit = most - draining;
    const candidates = space.candidates();
    if (isBalanced(candidates)) return;
    const movable: Movable[] = [];
    let hasGranted = false;
    for (const [shard, { owner, token, drainVersion, pinned }] of space.shards.entries()) {
      if (owner === 0 || drainVersion !== 0 || pinned !== 0) continue;
      // No change both grants and drains a shard: a shard that was given up would return at once.
      if (token === this.#number) hasGranted = true;
      else movable.push({ shard, lease: owner });
    }
    const moves = balance(candidates, movable, limit);
    if (moves.length === 0) {
      // Without a drain, no release would continue the balancing.
      space.isBalanceDue = hasGranted && draining === 0;
      return;
    }
    const drainVersion = this.#next(at);
    for (const { shard, lease } of moves) space.setShard(shard, { drainVersion, next: lease });
  }

  /** Removes leaving instances that own no shards any more. */
  #finishLeaving(space: Space): void {
    const leaving = [...space.instances.values()].filter((instance) => instance.leaving);
    for (const { lease } of leaving) {
      if (space.tally.owned(lease) > 0) continue;
      this.#removeInstance(space, lease);
      this.#finished.push(lease);
    }
  }

  #removeInstance(space: Space, lease: LeaseNumber): void {
    space.removeInstance(lease);
    this.#spaceOfLease.delete(lease);
  }

  // Numbers

  /**
   * Returns a number that the cluster of this state cannot have exceeded in `elapsedMs` since its
   * command of `timeMs`. The last number may be ahead of that time, as after an earlier restore.
   */
  numberAfter(timeMs: number, elapsedMs: number): number {
    return Math.min(MAX_REACHED, Math.max(this.#last, microsecondsOf(timeMs)) + Math.ceil(elapsedMs * 1000));
  }

  /**
   * Makes every later number larger than `number`. For a state that continues in another cluster.
   */
  raiseNumber(number: number): void {
    if (number <= this.#last) return;
    this.#last = number;
    this.#keepNumber(number);
  }

  /** Stores a number that no space has any more. */
  #keepNumber(number: number): void {
    this.#deletedVersion = Math.max(this.#deletedVersion, number);
    this.#records.spaces.set(DELETED, {
      ...DEFAULT_SETTINGS,
      shards: 0,
      planner: PLANNER_VERSION,
      version: this.#deletedVersion,
      instancesChangedAt: 0,
    });
  }

  /** Number of the current change, the same until it is stored. */
  #number: number | null = null;

  #next({ time }: At): number {
    return (this.#number ??= Math.max(this.#last + 1, microsecondsOf(time)));
  }

  #store(space: Space, at: At): void {
    const version = this.#next(at);
    this.#last = version;
    this.#number = null;
    space.store(version);
    this.#effects.push({ space: space.name, version, ended: this.#ended });
    // The effect keeps its array, even an empty one.
    this.#ended = [];
  }
}

function microsecondsOf(timeMs: number): number {
  return timeMs < MAX_MICROSECONDS_TIME_MS ? Math.floor(timeMs * 1000) : 0;
}

/** Reason for which an owner releases a shard. */
function reasonOf({ drainVersion, next, pinned }: Shard, { leaving }: Instance): OwnershipEnd {
  if (drainVersion === 0) return 'released';
  if (leaving) return 'left';
  return next !== 0 && next === pinned ? 'moved' : 'balanced';
}
