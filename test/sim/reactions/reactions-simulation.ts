/**
 * The layer `reactions` checks that no reaction makes trouble worse.
 *
 * Kvorum retries, hedges, withdraws and hands over. That helps against one sick host. But if all
 * members pause, each client would send each call again, and the members would never catch up. So
 * a seed plays one trouble twice, with the reactions and without them, and compares the runs.
 */
import { describePlan, drawTroublePlan, type TroublePlan } from './trouble-plan.ts';
import { TroubleRun, WINDOW_S, type Measurements } from './trouble-run.ts';

export class ReactionsFailure extends Error {}

/** Most connections that the short calls of one client may have at once. */
const MAX_CONNECTIONS = 128;

export interface ReactionsReport {
  readonly virtualMs: number;
  readonly ok: number;
  readonly failed: number;
  readonly elections: number;
  readonly faults: Record<string, number>;
  readonly marks: Record<string, number>;
}

/** Throws a `ReactionsFailure` with all rules that the seed breaks. */
export async function simulateReactions(
  seed: number,
  write: ((line: string) => void) | null = null,
): Promise<ReactionsReport> {
  const plan = drawTroublePlan(seed);
  write?.(`${describePlan(plan)}\nwith reactions:`);
  const on = await new TroubleRun(plan, true, write).run();
  const { failedCalls, lostLeases, movedShards } = on.trouble;
  // If nothing has failed or moved, a run without reactions cannot be better.
  const isUnharmed = failedCalls + lostLeases + movedShards + on.leaderChanges + on.idleShardSeconds === 0;
  if (!isUnharmed) write?.('without reactions:');
  const off = isUnharmed ? on : await new TroubleRun(plan, false, write).run();
  const isAtLimit = isStatedLimit(plan) && on.trouble.lostLeases > off.trouble.lostLeases;
  const violations = [
    ...stillness(plan, on, off, isAtLimit),
    ...bounds(plan, on),
    ...recovery(plan, on),
    ...harm(plan, on, off, isAtLimit),
  ];
  if (violations.length > 0) {
    throw new ReactionsFailure([`seed ${seed}: ${describePlan(plan)}`, ...violations].join('\n  '));
  }
  return {
    virtualMs: on.virtualMs + (isUnharmed ? 0 : off.virtualMs),
    ok: on.trouble.calls,
    failed: on.trouble.failedCalls,
    elections: on.leaderChanges,
    faults: { [plan.kind]: 1 },
    marks: {
      'trouble of all parts': Number(plan.hit === plan.parts),
      'starved members lost short leases': Number(isAtLimit),
      'reactions moved the lead': Number(on.leaderChanges > off.leaderChanges),
      'reactions moved shards': Number(plan.kind === 'check' && on.trouble.movedShards > 0),
    },
  };
}

/**
 * While all members starve, hedged calls can cost leases of 5 s: see
 * docs/reference/limits.md#starved-members. That excuses lost leases and their shards, and no more.
 */
function isStatedLimit({ kind, hit, parts, ttlMs }: TroublePlan): boolean {
  return kind === 'starved' && hit === parts && ttlMs <= 5000;
}

/**
 * Trouble that hits all alike moves no shard and no lead. Elections and expired leases are no
 * reactions: if they happen without reactions too, `harm` compares their numbers.
 */
function* stillness(
  { hit, parts, kind }: TroublePlan,
  on: Measurements,
  off: Measurements,
  isAtLimit: boolean,
): Iterable<string> {
  if ((hit > 0 && hit < parts) || kind === 'down' || kind === 'small-pod') return;
  const { movedShards } = on.trouble;
  if (movedShards > 0 && off.trouble.lostLeases === 0 && !isAtLimit)
    yield `all were hit alike, and ${movedShards} shards moved`;
  if (on.leaderChanges > 0 && off.leaderChanges === 0) yield 'all were hit alike, and the lead moved';
}

/** While the trouble lasts, requests and connections stay bounded. */
function* bounds({ kind, shards }: TroublePlan, on: Measurements): Iterable<string> {
  // The grant and the first read of a shard are work that the trouble has not caused.
  const grants = kind === 'small-pod' ? shards : Math.min(shards, on.trouble.movedShards);
  if (on.mostRequests >= 2 * on.before.requests + grants) {
    yield `${on.mostRequests} requests in ${WINDOW_S} s, where ${on.before.requests} are usual`;
  }
  if (on.mostConnections > MAX_CONNECTIONS) yield `one client had ${on.mostConnections} connections for short calls`;
  if (kind !== 'down' && on.trouble.abandonedWrites > 0) {
    yield `${on.trouble.abandonedWrites} writes ended as unknown before their deadline, although no link broke`;
  }
  if (kind === 'small-pod' && on.trouble.shardErrors + on.trouble.lostLeases > 0) {
    yield `a start with little CPU gave ${on.trouble.shardErrors} errors of shards, and lost ${on.trouble.lostLeases} leases`;
  }
}

/** After the time for recovery, everything is as before. */
function* recovery({ shards, instances }: TroublePlan, { before, after, ...state }: Measurements): Iterable<string> {
  const meanMs = ({ callMs, calls }: typeof after): number => Math.round(callMs / calls);
  const { withdrawn, shares, deafWatches } = state;
  if (withdrawn > 0) yield `after the recovery, ${withdrawn} instances are still out`;
  if (shares.some((share) => Math.abs(share - shards / instances) >= 1)) {
    yield `after the recovery, the instances own ${shares.join(', ')} shards`;
  }
  if (deafWatches !== 0) yield `after the recovery, ${deafWatches} watches miss a change`;
  for (const name of ['failedCalls', 'lostLeases', 'movedShards', 'shardErrors'] as const) {
    if (after[name] > 0) yield `after the recovery, ${name} is ${after[name]} in ${WINDOW_S} s`;
  }
  if (after.requests > 1.5 * before.requests) {
    yield `after the recovery, ${after.requests} requests in ${WINDOW_S} s, where ${before.requests} are usual`;
  }
  // A client stays with the member that has answered last, so a member can have more clients.
  if (!(meanMs(after) <= 3 * meanMs(before) + 250)) {
    yield `after the recovery, a call takes ${meanMs(after)} ms, where ${meanMs(before)} ms are usual`;
  }
}

/** No case is clearly worse than without reactions: by half, and by more than chance explains. */
function* harm(
  { clients, shards }: TroublePlan,
  on: Measurements,
  off: Measurements,
  isAtLimit: boolean,
): Iterable<string> {
  const compared: readonly (readonly [what: string, count: (run: Measurements) => number, chance: number])[] = [
    ['failed calls', ({ trouble }) => trouble.failedCalls, 0.02 * off.trouble.calls],
    ['lost leases', ({ trouble }) => trouble.lostLeases, Math.max(2, 0.1 * clients)],
    ['idle seconds of shards', ({ idleShardSeconds }) => idleShardSeconds, 5 * shards],
  ];
  for (const [what, count, chance] of compared) {
    if (isAtLimit && what !== 'failed calls') continue;
    if (count(on) > 1.5 * count(off) + chance) yield `${count(on)} ${what}, and only ${count(off)} without reactions`;
  }
}
