/**
 * Measures the claims of the SWIM paper (Das et al. 2002, §3 and §4) at any size, and the merge of
 * two halves after a long partition.
 */
import { Random } from '../../../../src/testing/random.ts';
import { bootstrap, deviation, mean, median, percentile, type Interval } from '../statistics.ts';
import { GossipSimulation } from './simulation.ts';

export const SIZES = [128, 1000, 10_000] as const;

const PERIOD_MS = 1000;
const ROUND_MS = 200;

export interface Load {
  readonly members: number;
  readonly periods: number;
  /** Messages sent in one period, on average over the members. */
  readonly mean: number;
  readonly deviation: number;
}

/**
 * Messages of a member in a period without faults: a ping and an ack for each probe, at any size.
 */
export function measureLoad(
  members: number,
  seed: number,
  neighbours = Infinity,
): { load: Load; memoryBytesPerPair: number } {
  const before = memory();
  const sim = new GossipSimulation({ nodes: members, seed, settings: { neighbours } });
  const memoryBytesPerPair = (memory() - before) / members ** 2;
  const periods = members >= 10_000 ? 8 : 30;
  const counts: number[] = [];
  // The first period begins at a random phase of each member.
  sim.run(2 * PERIOD_MS);
  let sent = total(sim);
  for (let i = 0; i < periods; i++) {
    sim.run(sim.nowMs + PERIOD_MS);
    counts.push((total(sim) - sent) / members);
    sent = total(sim);
  }
  return { load: { members, periods, mean: mean(counts), deviation: deviation(counts) }, memoryBytesPerPair };
}

export interface Detection {
  readonly members: number;
  /** Number of crashed members. */
  readonly crashes: number;
  /** Protocol periods from the crash until the first suspicion. */
  readonly mean: number;
  readonly interval: Interval;
  readonly median: number;
  readonly p99: number;
}

/**
 * Time until the first detection. `aligned`: all members begin their periods together, as in SWIM's
 * analysis, and crashes happen just before a period. Then the expected value is e/(e − 1) periods,
 * including the one with the detection. Otherwise each member has its own phase, and crashes happen
 * at any time.
 */
export function measureDetection(
  members: number,
  seed: number,
  aligned: boolean,
  least: number,
  neighbours = Infinity,
): Detection {
  const perRun = Math.max(1, Math.floor(members / 25));
  const periods: number[] = [];
  const random = new Random(seed);
  for (let run = 0; periods.length < least; run++) {
    const first = new Map<string, number>();
    const crashedAt = new Map<string, number>();
    const sim = new GossipSimulation({
      nodes: members,
      seed: random.uint32(),
      // Suspicions are not passed on, because only the first one is measured.
      settings: { stagger: !aligned, gossipPeers: 0, neighbours },
      onMember: (_, { event, id }, nowMs) => {
        if (event === 'suspect' && !first.has(id)) first.set(id, nowMs);
      },
    });
    const victims = new Set<number>();
    while (victims.size < perRun) victims.add(random.between(0, members - 1));
    for (const victim of victims) {
      // Crashes at one time would not affect each other's detection, but a crashed member no longer
      // probes the others.
      const atMs = aligned ? 3 * PERIOD_MS - 1 : 2 * PERIOD_MS + random.float() * PERIOD_MS;
      sim.at(atMs, () => sim.crash(victim));
      crashedAt.set(sim.node(victim).id, aligned ? 3 * PERIOD_MS : atMs);
    }
    sim.run(3 * PERIOD_MS);
    if (!sim.runUntil(() => first.size === victims.size, 60_000, PERIOD_MS))
      throw new Error('a crash was not detected');
    for (const [id, atMs] of crashedAt) periods.push(((first.get(id) ?? Number.NaN) - atMs) / PERIOD_MS);
  }
  return {
    members,
    crashes: periods.length,
    mean: mean(periods),
    interval: bootstrap(periods, mean, { seed }),
    median: median(periods),
    p99: percentile(periods, 99),
  };
}

export interface Dissemination {
  readonly members: number;
  readonly runs: number;
  /** Rounds until 99 % of the members have the update. */
  readonly mean: number;
  readonly deviation: number;
  /** Share of the members with the update, by round, over all runs. */
  readonly curve: readonly number[];
  /** Smallest final share of members with the update. */
  readonly least: number;
}

/**
 * Rounds of gossip until 99 % of the members have an update. Each member pushes it to three others
 * in each round, without probes and push/pull.
 */
export function measureDissemination(
  members: number,
  seed: number,
  runs: number,
  neighbours = Infinity,
): Dissemination {
  let heard = 0;
  const sim = new GossipSimulation({
    nodes: members,
    seed,
    settings: {
      stagger: false,
      probeIntervalMs: 1e9,
      pushPullIntervalMs: 1e9,
      deadRetryIntervalMs: 1e9,
      neighbours,
    },
    onMember: (_, { event }) => {
      if (event === 'updated') heard++;
    },
  });
  const rounds: number[] = [];
  const sums: number[] = [];
  let least = 1;
  for (let run = 0; run < runs; run++) {
    // Long after earlier updates have left the queues. A member sends an update about itself at
    // once: that is the first round.
    const beginMs = Math.ceil((sim.nowMs + 10 * ROUND_MS) / ROUND_MS) * ROUND_MS;
    sim.run(beginMs);
    heard = 1;
    sim.act(run, (core) => core.setDetails({ metadata: Uint8Array.of(run) }));
    let needed: number | null = null;
    for (let round = 1; round <= 24; round++) {
      sim.run(beginMs + round * ROUND_MS - 1);
      sums[round] = (sums[round] ?? 0) + heard / members;
      if (needed === null && heard >= 0.99 * members) needed = round;
    }
    if (needed === null) throw new Error('less than 99 % have heard');
    rounds.push(needed);
    least = Math.min(least, heard / members);
  }
  const curve = [1 / members, ...sums.slice(1).map((sum) => sum / runs)];
  return { members, runs, mean: mean(rounds), deviation: deviation(rounds), curve, least };
}

export interface Merge {
  readonly members: number;
  readonly splitSeconds: number;
  /** Seconds of each run until every member sees all others alive. */
  readonly seconds: readonly number[];
  /** Members declared dead after the healing. There must be none. */
  readonly deaths: number;
  /** Number of members seen alive, by member and second after the healing, in the first run. */
  readonly curve: readonly number[];
}

/** The partition lasts longer than dead members stay in the partial view. */
export function measureMerge(members: number, seed: number, runs: number, neighbours = Infinity): Merge {
  const splitSeconds = 600;
  const seconds: number[] = [];
  const curve: number[] = [];
  let deaths = 0;
  for (let run = 0; run < runs; run++) {
    let healed = false;
    const sim = new GossipSimulation({
      nodes: members,
      seed: seed + run,
      settings: { neighbours },
      onMember: (_, { event }) => {
        if (healed && event === 'dead') deaths++;
      },
    });
    sim.run(10_000);
    sim.split(({ index }) => index % 2);
    sim.run(10_000 + splitSeconds * 1000);
    const half = members / 2;
    for (const { core } of sim.nodes) {
      const { alive, dead } = core.stats();
      if (alive !== half || dead !== half) throw new Error('the halves are not apart');
    }
    sim.split(null);
    healed = true;
    const healedMs = sim.nowMs;
    const living = (): number => mean(sim.nodes.map(({ core }) => core.stats().alive));
    if (run === 0) curve.push(living());
    const whole = sim.runUntil(
      () => {
        if (run === 0 && (sim.nowMs - healedMs) % 500 === 0 && sim.nowMs > healedMs) curve.push(living());
        return sim.agrees();
      },
      healedMs + 600_000,
      100,
    );
    if (!whole) throw new Error(`the halves did not merge, seed ${seed + run}`);
    seconds.push((sim.nowMs - healedMs) / 1000);
    if (run === 0) curve.push(living());
    // Continues for a minute, to count late declarations.
    sim.run(sim.nowMs + 60_000);
  }
  return { members, splitSeconds, seconds, deaths, curve };
}

function total(sim: GossipSimulation): number {
  return sim.nodes.reduce((sum, { sent }) => sum + sent, 0);
}

function memory(): number {
  const { heapUsed, arrayBuffers } = process.memoryUsage();
  return heapUsed + arrayBuffers;
}
