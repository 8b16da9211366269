/**
 * Planner: which instance gets which shard. Rendezvous hashing with exact quotas ("bounded loads"):
 * an instance gets the shards for which its hash is highest, and never more than its share.
 *
 * Every replica computes the plan while it applies an entry. So the planner uses whole numbers
 * only, and its result depends on nothing but its arguments. A change of its results needs a new
 * PLANNER_VERSION.
 */
import { bisect } from '../base/bisect.ts';
import { mix32 } from '../base/xxh32.ts';
import type { LeaseNumber } from './types.ts';

export const PLANNER_VERSION = 1;

/** Marks a shard with a new owner, in place of the index of a candidate. */
const MOVED = -1;

/** Number of possible hashes. */
const HASHES = 2 ** 32;

/** An instance that can get shards. Lists of candidates are in the order of their leases. */
export interface Candidate {
  readonly lease: LeaseNumber;
  /**
   * Hash of the instance's name. A process that returns under its name gets most of its shards
   * back.
   */
  readonly hash: number;
  readonly weight: number;
  /** Number of shards that the instance owns and keeps, or is the planned next owner of. */
  readonly load: number;
  /** Number of them that an operator moved to the instance. */
  readonly pinned: number;
}

export interface Assignment {
  readonly shard: number;
  readonly lease: LeaseNumber;
}

/** A shard with an owner, as `balance` sees it. */
export interface Movable {
  readonly shard: number;
  readonly lease: LeaseNumber;
}

/** `a * b / c`, rounded down. Exact, since all products are below 2^53. */
function share(a: number, b: number, c: number): number {
  const product = a * b;
  return (product - (product % c)) / c;
}

/**
 * Number of `shards` that each candidate should have: its share by weight, rounded down or up.
 *
 * Candidates that have more than the lower number are rounded up first, so that the fewest shards
 * move. A candidate with more pinned shards than its share keeps them, and the others divide the
 * rest.
 */
export function quotas(candidates: readonly Candidate[], shards: number): number[] {
  const quota = candidates.map(() => 0);
  let rest = shards;
  let open = candidates.map((candidate, at) => ({ candidate, at }));
  let weight = open.reduce((sum, { candidate }) => sum + candidate.weight, 0);
  for (;;) {
    const over = open.filter(({ candidate }) => candidate.pinned > share(rest, candidate.weight, weight) + 1);
    if (over.length === 0) break;
    for (const { candidate, at } of over) {
      quota[at] = candidate.pinned;
      rest -= candidate.pinned;
      weight -= candidate.weight;
    }
    open = open.filter((one) => !over.includes(one));
  }
  let left = rest;
  const rounded = open.map(({ candidate, at }) => {
    const least = share(rest, candidate.weight, weight);
    quota[at] = least;
    left -= least;
    return { candidate, at, least, remainder: (rest * candidate.weight) % weight };
  });
  const upwards = rounded
    .filter(({ remainder }) => remainder > 0)
    .toSorted(
      (a, b) =>
        Number(b.candidate.pinned > b.least) - Number(a.candidate.pinned > a.least) ||
        Number(b.candidate.load > b.least) - Number(a.candidate.load > a.least) ||
        b.remainder - a.remainder ||
        a.candidate.lease - b.candidate.lease,
    );
  for (const { at, least } of upwards.slice(0, left)) quota[at] = least + 1;
  return quota;
}

/**
 * Divides `amount` shards so that all candidates come as close to the same load per weight as
 * possible, none above its cap. The sum is less than `amount` if all caps are reached.
 */
export function fill(candidates: readonly Candidate[], amount: number, caps: readonly number[]): number[] {
  const scale = candidates.reduce((most, { weight }) => Math.max(most, weight), 1);
  /**
   * Number of shards for a candidate if every load is raised to `level / scale` shards for each
   * unit of weight.
   */
  const given = (at: number, level: number): number => {
    const { load, weight } = candidates[at] as Candidate;
    return Math.max(0, Math.min(share(level, weight, scale), caps[at] as number) - load);
  };
  const total = (level: number): number => candidates.reduce((sum, _, at) => sum + given(at, level), 0);
  const highest = scale * (amount + candidates.reduce((most, { load }) => Math.max(most, load), 0) + 1);
  const reached = bisect(1, highest + 1, (level) => total(level) <= amount) - 1;
  const result = candidates.map((_, at) => given(at, reached));
  let left = amount - result.reduce((sum, one) => sum + one, 0);
  for (let at = 0; at < result.length && left > 0; at++) {
    // One level more gives each candidate at most one shard more.
    if (given(at, reached + 1) === result[at]) continue;
    result[at] = (result[at] as number) + 1;
    left--;
  }
  return result;
}

/**
 * Gives unowned shards to candidates.
 *
 * While application versions are mixed, `newest` returns whether a candidate runs the newest one.
 * These candidates come first, but none of them gets more than 1.25 times its share. Null: the
 * versions are equal.
 */
export function assign(
  shards: readonly number[],
  candidates: readonly Candidate[],
  newest: ((candidate: Candidate) => boolean) | null,
): Assignment[] {
  if (candidates.length === 0 || shards.length === 0) return [];
  const total = shards.length + candidates.reduce((sum, { load }) => sum + load, 0);
  const weight = candidates.reduce((sum, one) => sum + one.weight, 0);
  const exact = quotas(candidates, total);
  const gets = candidates.map(() => 0);
  let left = shards.length;
  const give = (caps: readonly number[]): void => {
    const loaded = candidates.map((one, at) => ({ ...one, load: one.load + (gets[at] as number) }));
    for (const [at, more] of fill(loaded, left, caps).entries()) {
      gets[at] = (gets[at] as number) + more;
      left -= more;
    }
  };
  if (newest !== null) {
    const most = candidates.map((one, at) => Math.max(exact[at] as number, share(5 * total, one.weight, 4 * weight)));
    give(candidates.map((one, at) => (newest(one) ? (most[at] as number) : 0)));
    if (left > 0) give(most);
  }
  if (left > 0) give(exact);
  // Loads above the quota leave the other candidates without room for all shards.
  if (left > 0) give(candidates.map(() => total));
  return byHighestHash(shards, candidates, gets);
}

/** Each shard goes to the candidate with the highest hash that still has room. */
function byHighestHash(
  shards: readonly number[],
  candidates: readonly Candidate[],
  room: readonly number[],
): Assignment[] {
  const open = candidates.map((_, at) => at).filter((at) => (room[at] as number) > 0);
  // Plain arrays of numbers, since with all candidates new this looks at each pair of shard and
  // candidate.
  const hashes = open.map((at) => (candidates[at] as Candidate).hash | 0);
  const left = open.map((at) => room[at] as number);
  const assignments: Assignment[] = [];
  for (const shard of shards) {
    let best = -1;
    let highest = -1;
    for (let at = 0; at < hashes.length; at++) {
      const hash = mix32(hashes[at] as number, shard);
      if (hash <= highest) continue;
      highest = hash;
      best = at;
    }
    if (best === -1) break;
    assignments.push({ shard, lease: (candidates[open[best] as number] as Candidate).lease });
    left[best] = (left[best] as number) - 1;
    if (left[best] !== 0) continue;
    for (const list of [open, hashes, left]) list.splice(best, 1);
  }
  return assignments;
}

/** Whether every candidate has its quota. */
export function isBalanced(candidates: readonly Candidate[]): boolean {
  const total = candidates.reduce((sum, { load }) => sum + load, 0);
  const quota = quotas(candidates, total);
  return candidates.every(({ load }, at) => load === quota[at]);
}

/**
 * Returns the fewest moves that lead to the quotas, at most `limit`: from candidates above their
 * quota to candidates below it. `movable`: shards that may move.
 */
export function balance(candidates: readonly Candidate[], movable: readonly Movable[], limit: number): Assignment[] {
  const total = candidates.reduce((sum, { load }) => sum + load, 0);
  const quota = quotas(candidates, total);
  const surplus = candidates.map(({ load }, at) => Math.max(0, load - (quota[at] as number)));
  const missing = candidates.reduce((sum, { load }, at) => sum + Math.max(0, (quota[at] as number) - load), 0);
  const gets = fill(candidates, Math.min(limit, missing), quota);
  const places = new Map(candidates.map(({ lease }, at) => [lease, at]));
  // Plain arrays of numbers, since in a large space this looks at each shard for each instance
  // below its quota.
  const open = movable.filter(({ lease }) => (surplus[places.get(lease) ?? -1] ?? 0) > 0);
  const givers = open.map(({ lease }) => places.get(lease) as number);
  const moves: Assignment[] = [];
  for (const [at, { lease, hash }] of candidates.entries()) {
    let room = gets[at] as number;
    const take = (least: number, below: number): void => {
      const ranked: number[] = [];
      for (let place = 0; place < open.length; place++) {
        const giver = givers[place] as number;
        if (giver === MOVED || surplus[giver] === 0) continue;
        const rank = mix32(hash, (open[place] as Movable).shard);
        // One number that sorts by hash. The position takes 14 bits.
        if (rank >= least && rank < below) ranked.push(rank * 2 ** 14 + place);
      }
      ranked.sort((a, b) => b - a);
      for (const one of ranked) {
        const place = one % 2 ** 14;
        const giver = givers[place] as number;
        if (room === 0) return;
        if (surplus[giver] === 0) continue;
        surplus[giver] = (surplus[giver] as number) - 1;
        givers[place] = MOVED;
        moves.push({ shard: (open[place] as Movable).shard, lease });
        room--;
      }
    };
    if (room === 0) continue;
    // Sorting all shards for each instance would take seconds in a large space. About twice as many
    // as needed are above this bound.
    const bound = Math.floor(Math.max(0, 1 - (2 * room + 16) / open.length) * HASHES);
    take(bound, HASHES);
    if (room > 0) take(0, bound);
  }
  return moves;
}
