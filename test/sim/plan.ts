/**
 * Plan of one seed, drawn before the clock starts: the cluster, its limits, its clients, the state
 * of the network, and every fault with its time. The fault rates themselves are drawn (swarm
 * testing: Groce et al., ISSTA 2012), so that a kind of fault is absent in some runs and frequent
 * in others. Every fault has a random generator of its own. So removing one does not change the
 * others, and a failing plan can be shrunk.
 */
import type { Slicing } from '../../src/node/platform/platform.ts';
import { Random } from '../../src/testing/random.ts';
import { MEMBER_KINDS, type MemberKind } from './member-faults.ts';
import { MOMENTS, SHARD_MOMENTS, type Moment } from './coverage-marks.ts';
import { STATE_KINDS, type StateKind } from './state-faults.ts';

export const FAULT_KINDS = [
  'crash',
  'kill',
  'power-out',
  'close',
  'pause',
  'sleep',
  'starve',
  'wipe',
  'disk-stall',
  'disk-slow',
  'disk-eio',
  'disk-full',
  'disk-flip',
  'isolate',
  'halves',
  'ring',
  'bridge',
  'pair',
  'one-way',
  'flap',
  'reset',
  'loss',
  'delay',
  'clock-jump',
  'transfer',
] as const;

export type FaultKind = (typeof FAULT_KINDS)[number] | MemberKind | StateKind | 'sick-leader';

/**
 * Faults that may damage the disk of a node for good. If members come and go, such a node looks
 * like one that was removed. Beside damaged states, it could leave no healthy majority.
 */
const NOT_WITH_CHURN: readonly FaultKind[] = ['wipe', 'disk-flip'];

/** Faults that may strike at a moment; the first ones more often. */
const AT_MOMENTS: readonly FaultKind[] = [
  ...(['crash', 'crash', 'crash', 'isolate', 'isolate', 'pause', 'pause'] as const),
  ...(['kill', 'power-out', 'one-way', 'reset', 'halves', 'starve', 'close', 'transfer'] as const),
  ...(['disk-stall', 'disk-slow', 'disk-eio', 'disk-full'] as const),
];

/** Moments while a cluster starts. */
const AT_BIRTH: readonly Moment[] = ['opening', 'binding', 'adopting', 'candidate'];
/** Faults after which followers need snapshots, and moments of these transfers. */
const LAG_MAKERS: readonly FaultKind[] = ['crash', 'isolate', 'pair'];
const BREAKING: readonly FaultKind[] = ['crash', 'crash', 'kill', 'reset', 'isolate', 'close', 'disk-eio', 'pause'];
const AT_SNAPSHOT = MOMENTS.filter((moment) => moment.startsWith('snapshot'));

/** Rare situations that some seeds focus on. */
interface Themes {
  readonly early: boolean;
  readonly lagging: boolean;
  /** Leaders that are paused, and deposed when they continue. */
  readonly sleepy: boolean;
}

export interface PlannedFault {
  /** Place in the whole plan, by which a shrunk plan names the fault. */
  readonly number: number;
  readonly kind: FaultKind;
  /** Virtual milliseconds after the start of the fault phase. */
  readonly atMs: number;
  /** Moment that the fault waits for from `atMs` on; null: it strikes at `atMs`. */
  readonly moment: Moment | null;
  /** Seed of the fault's own random generator. */
  readonly seed: number;
}

/** Number of clients of each kind, beside those that use single keys. */
export interface Coordination {
  readonly transactions: number;
  readonly watchers: number;
  readonly leases: number;
  readonly locks: number;
  readonly increments: number;
  /** Clients with nested transactions and chosen ids of leases. */
  readonly nested: number;
  /** Instances of a service with a shard space. */
  readonly shards: number;
  /** Mean time between two operations of a client. */
  readonly thinkMs: number;
  /** Number of revisions for which superseded versions are kept; null: the default time. */
  readonly keepRevisions: number | null;
}

export const COORDINATION_KINDS = [
  'transactions',
  'watchers',
  'leases',
  'locks',
  'increments',
  'shards',
  'nested',
] as const;

export interface Plan {
  readonly seed: number;
  readonly nodes: number;
  readonly faultPhaseMs: number;
  readonly timing: {
    readonly tickMs: number;
    readonly heartbeatMs: number;
    readonly electionTimeoutMs: number;
    readonly crashHintMs: number;
  };
  readonly limits: {
    readonly logKeepBytes: number;
    readonly maxOverlayBytes: number;
    readonly maxUncommittedBytes: number;
    readonly maxPending: number;
  };
  /** Slices so small that most transactions, lists and ends of leases take several turns. */
  readonly slicing?: Slicing | undefined;
  readonly network: { readonly delayMs: number; readonly jitterMs: number; readonly loss: number };
  readonly disk: { readonly writeMs: number; readonly jitterMs: number };
  /** Rate of each node's clock. */
  readonly clockRates: readonly number[];
  readonly clients: number;
  readonly thinkMs: number;
  readonly keys: number;
  /** Maximum number of operations of one client. */
  readonly operations: number;
  readonly largeValues: boolean;
  /** Size of extra values that are written so that a snapshot has many chunks; 0: none. */
  readonly ballastBytes: number;
  /**
   * True: the fault phase begins with the first start of the first node, before there is a cluster.
   * False: it begins when all nodes have joined.
   */
  readonly early: boolean;
  /**
   * Nodes that start before this time have a version that supports only feature level 2; null: all
   * nodes have the current version.
   */
  readonly upgradeAtMs: number | null;
  readonly coordination: Coordination;
  readonly faults: readonly PlannedFault[];
}

/** Restrictions that shrink a plan. */
export interface Cut {
  readonly nodes?: number | undefined;
  readonly clients?: number | undefined;
  readonly operations?: number | undefined;
  readonly faultPhaseMs?: number | undefined;
  /** Kinds of coordination clients to keep. */
  readonly kinds?: readonly string[] | undefined;
  /** Numbers of the faults to keep. */
  readonly faults?: readonly number[] | undefined;
}

export function drawPlan(seed: number): Plan {
  const random = new Random(seed);
  const shape = random.fork();
  const rates = random.fork();
  const times = random.fork();
  const coordination = random.fork();
  const churn = random.fork();
  const nodes = shape.pick([1, 2, 3, 3, 3, 3, 3, 4, 5, 5, 5, 7]);
  const faultPhaseMs = shape.pick([5000, 10_000, 20_000, 40_000]);
  const tickMs = shape.pick([10, 10, 20, 50]);
  const early = shape.chance(0.3);
  const lagging = shape.chance(0.3);
  const sleepy = shape.chance(0.2);
  const drift = shape.pick([0, 0, 0.01, 0.1]);
  const others = withChurn(drawFaults(rates, times, faultPhaseMs, { early, lagging, sleepy }), churn, faultPhaseMs);
  const damage = new Random(seed + 0.3125 * 2 ** 32);
  const brief = nodes >= 3 && damage.chance(0.4) ? withDamage(others, damage, faultPhaseMs) : others;
  const faults = [...brief, ...drawSickness(new Random(seed + 0.1875 * 2 ** 32), faultPhaseMs, brief.length)];
  return {
    seed,
    nodes,
    faultPhaseMs,
    timing: {
      tickMs,
      heartbeatMs: shape.pick([100, 100, 200]),
      electionTimeoutMs: shape.pick([500, 1000, 1000]),
      crashHintMs: shape.pick([0, 50, 50]),
    },
    limits: {
      logKeepBytes: lagging ? 1024 : shape.pick([1024, 3000, 20_000, 64 * 1024 * 1024]),
      maxOverlayBytes: shape.pick([2000, 20_000, 32 * 1024 * 1024]),
      maxUncommittedBytes: shape.pick([2000, 64 * 1024 * 1024, 64 * 1024 * 1024]),
      maxPending: shape.pick([2, 16_384, 16_384, 16_384]),
    },
    network: {
      delayMs: shape.pick([0.1, 0.5, 0.5, 5, 25]),
      jitterMs: shape.pick([0.1, 1, 10]),
      loss: shape.pick([0, 0, 0, 0.005, 0.03]),
    },
    disk: { writeMs: shape.pick([0.1, 0.3, 0.3, 2, 10]), jitterMs: shape.pick([0, 0.5, 5]) },
    clockRates: Array.from({ length: nodes }, () => 1 + drift * (2 * shape.float() - 1)),
    clients: shape.between(2, 8),
    // A long fault phase has as many operations as a short one: operations cost time, but faults
    // find errors.
    thinkMs: (shape.pick(lagging ? [3, 5, 10] : [3, 5, 10, 20, 100]) * faultPhaseMs) / 5000,
    keys: shape.between(1, 4),
    operations: Infinity,
    largeValues: shape.chance(lagging ? 0.5 : 0.2),
    ballastBytes: shape.pick(lagging ? [2000, 100_000, 100_000] : [0, 0, 0, 0, 0, 100_000]),
    early,
    slicing: drawSlicing(new Random(seed + 0.4375 * 2 ** 32)),
    upgradeAtMs: drawUpgrade(new Random(seed + 0.375 * 2 ** 32), faultPhaseMs, faults),
    coordination: drawCoordination(coordination, faultPhaseMs),
    faults,
  };
}

/** A sickness that lasts until the leader hands over. `number`: the number of the fault. */
function drawSickness(random: Random, faultPhaseMs: number, number: number): PlannedFault[] {
  if (faultPhaseMs < 10_000 || !random.chance(0.3)) return [];
  const atMs = random.float() * (faultPhaseMs - 8000);
  return [{ number, kind: 'sick-leader', atMs, moment: null, seed: random.uint32() }];
}

function drawSlicing(random: Random): Slicing | undefined {
  return random.chance(0.4) ? { stepWork: random.pick([1, 4, 16]), sliceMs: random.pick([0.05, 0.2, 1]) } : undefined;
}

/** A member that is lost for good would block the upgrade for ever. */
function drawUpgrade(random: Random, faultPhaseMs: number, faults: readonly PlannedFault[]): number | null {
  if (!random.chance(0.25) || faults.some(({ kind }) => kind === 'disk-flip')) return null;
  return random.float() * random.pick([0.1, 1, 1.2]) * faultPhaseMs;
}

/**
 * Small cluster whose only clients are instances with a shard space. Many seeds run in little time.
 */
export function drawShardPlan(seed: number): Plan {
  const plan = drawPlan(seed);
  const random = new Random(seed + 0.75 * 2 ** 32);
  const none = { transactions: 0, watchers: 0, leases: 0, locks: 0, increments: 0, nested: 0 };
  const nodes = random.pick([1, 3, 3, 3, 3]);
  const faultPhaseMs = random.pick([5000, 8000, 12_000]);
  const cut = cutPlan(plan, { nodes, faultPhaseMs, clients: 0 });
  return {
    ...cut,
    largeValues: false,
    ballastBytes: 0,
    upgradeAtMs: null,
    coordination: { ...plan.coordination, ...none, shards: random.between(1, 4), thinkMs: random.pick([50, 200]) },
    faults: [...cut.faults, ...drawHandoffFaults(random, faultPhaseMs, plan.faults.length)],
  };
}

/** Short plan with few calls, and with damage in any case. Many seeds run in little time. */
export function drawDamagePlan(seed: number): Plan {
  const plan = drawPlan(seed);
  const random = new Random(seed + 0.875 * 2 ** 32);
  const faultPhaseMs = 5000;
  const nodes = random.pick([3, 3, 3, 3, 3, 4, 5]);
  const kinds = [random.pick(['transactions', 'watchers', 'leases', 'locks', 'increments'])];
  const cut = cutPlan(plan, { faultPhaseMs, clients: 2, kinds });
  let { faults } = cut;
  while (!faults.some(({ kind }) => kind.startsWith('state-') && kind !== 'state-in-repair')) {
    faults = withDamage([...faults], random, faultPhaseMs);
  }
  return {
    ...cut,
    nodes,
    clockRates: Array.from({ length: nodes }, (_, at) => plan.clockRates[at] ?? 1),
    timing: { ...plan.timing, tickMs: 50 },
    thinkMs: 100,
    largeValues: false,
    upgradeAtMs: null,
    coordination: { ...cut.coordination, thinkMs: 300 },
    faults,
  };
}

/** Faults in the middle of a handoff, in some seeds. `first`: number of the first fault. */
function drawHandoffFaults(random: Random, faultPhaseMs: number, first: number): PlannedFault[] {
  if (random.chance(0.5)) return [];
  return Array.from({ length: random.between(1, 6) }, (_, at) => ({
    number: first + at,
    kind: random.pick(AT_MOMENTS),
    atMs: random.float() * faultPhaseMs,
    moment: random.pick(SHARD_MOMENTS),
    seed: random.uint32(),
  }));
}

/** Each seed has some kinds of clients; few seeds have all. */
function drawCoordination(random: Random, faultPhaseMs: number): Coordination {
  const clients = (most: number, share = 0.5): number => (random.chance(share) ? random.between(1, most) : 0);
  return {
    transactions: clients(2),
    watchers: clients(4),
    leases: clients(5, 0.7),
    locks: clients(5, 0.7),
    increments: clients(3),
    thinkMs: faultPhaseMs / random.pick([50, 100, 200]),
    keepRevisions: random.pick([null, null, 5, 30, 200]),
    shards: random.chance(0.35) ? random.between(1, 5) : 0,
    nested: clients(3, 0.4),
  };
}

function drawFaults(rates: Random, times: Random, faultPhaseMs: number, themes: Themes): PlannedFault[] {
  const faults: Omit<PlannedFault, 'number'>[] = [];
  // From no faults over a few kinds to all of them. The more kinds, the rarer each is, or no write
  // would ever be acknowledged. A theme needs a cluster that works between its faults.
  const share = themes.sleepy || themes.lagging ? 0.03 : rates.pick([0, 0.05, 0.1, 0.2, 0.2, 0.4, 0.7]);
  const between = rates.pick([500, 1500, 4000]) * (1 + 10 * share);
  const keen = themes.sleepy || themes.lagging ? 0 : rates.pick([0, 0.15, 0.3, 0.6]);
  const betweenMoments = rates.pick([100, 300, 1000]) * (1 + 10 * keen);
  for (const kind of FAULT_KINDS) {
    const themed = (themes.lagging && LAG_MAKERS.includes(kind)) || (themes.sleepy && kind === 'sleep');
    const wanted = rates.chance(themed ? 0.8 : share);
    const meanMs = (themed ? 2000 : between) * rates.pick([0.5, 1, 3]);
    const own = times.fork();
    if (!wanted) continue;
    for (let at = 0; ;) {
      at += -Math.log(1 - own.float()) * meanMs;
      if (at >= faultPhaseMs) break;
      faults.push({ kind, atMs: at, moment: null, seed: own.uint32() });
    }
  }
  for (const moment of MOMENTS) {
    const themed = (themes.early && AT_BIRTH.includes(moment)) || (themes.lagging && AT_SNAPSHOT.includes(moment));
    const wanted = rates.chance(themed ? 0.6 : keen);
    const meanMs = betweenMoments * rates.pick([0.5, 1, 3]);
    const own = times.fork();
    if (!wanted) continue;
    // The first fault waits from the beginning, for moments that happen only once.
    for (let at = 0; at < faultPhaseMs; at += -Math.log(1 - own.float()) * meanMs) {
      const kind = own.pick(AT_SNAPSHOT.includes(moment) ? BREAKING : AT_MOMENTS);
      faults.push({ kind, atMs: at, moment, seed: own.uint32() });
    }
  }
  faults.sort((a, b) => a.atMs - b.atMs);
  return faults.map((fault, number) => ({ number, ...fault }));
}

/** In a quarter of the seeds members come and go. The rest of the plan stays the same. */
function withChurn(faults: PlannedFault[], random: Random, faultPhaseMs: number): PlannedFault[] {
  if (!random.chance(0.25)) return faults;
  const meanMs = random.pick([300, 1000, 3000]);
  const kinds = MEMBER_KINDS.filter(() => random.chance(0.6));
  const moments = random.chance(0.5);
  const coming: Omit<PlannedFault, 'number'>[] = [];
  for (let at = 0; kinds.length > 0;) {
    at += -Math.log(1 - random.float()) * meanMs;
    if (at >= faultPhaseMs) break;
    const moment = moments && random.chance(0.3) ? random.pick(MOMENTS) : null;
    coming.push({ kind: random.pick(kinds), atMs: at, moment, seed: random.uint32() });
  }
  return joined(faults, coming);
}

/** The state of a minority is damaged, and faults strike at its repair. */
function withDamage(faults: PlannedFault[], random: Random, faultPhaseMs: number): PlannedFault[] {
  const meanMs = random.pick([500, 1500, 4000]);
  const kinds = STATE_KINDS.filter(() => random.chance(0.6));
  const disturbed = random.pick([0, 0.3, 0.8]);
  const coming: Omit<PlannedFault, 'number'>[] = [];
  for (let atMs = 0; ;) {
    atMs += -Math.log(1 - random.float()) * meanMs;
    if (atMs >= faultPhaseMs) break;
    coming.push({
      kind: random.pick(kinds.length > 0 ? kinds : ['state-flip']),
      atMs,
      moment: null,
      seed: random.uint32(),
    });
    if (!random.chance(disturbed)) continue;
    const kind = random.pick<FaultKind>([...BREAKING, 'power-out', 'transfer']);
    const moment = random.pick(AT_SNAPSHOT);
    coming.push({ kind, atMs, moment, seed: random.uint32() });
  }
  return joined(faults, coming);
}

function joined(faults: PlannedFault[], coming: Omit<PlannedFault, 'number'>[]): PlannedFault[] {
  const staying = faults.filter(({ kind }) => !NOT_WITH_CHURN.includes(kind));
  return [...staying, ...coming].toSorted((a, b) => a.atMs - b.atMs).map((fault, number) => ({ ...fault, number }));
}

export function cutPlan(plan: Plan, cut: Cut): Plan {
  const kept = cut.faults === undefined ? null : new Set(cut.faults);
  const faultPhaseMs = Math.min(plan.faultPhaseMs, cut.faultPhaseMs ?? Infinity);
  return {
    ...plan,
    nodes: cut.nodes ?? plan.nodes,
    clients: cut.clients ?? plan.clients,
    operations: cut.operations ?? plan.operations,
    faultPhaseMs,
    coordination: cutCoordination(plan.coordination, cut.kinds),
    faults: plan.faults.filter(({ number, atMs }) => (kept === null || kept.has(number)) && atMs < faultPhaseMs),
  };
}

function cutCoordination(coordination: Coordination, kinds: readonly string[] | undefined): Coordination {
  if (kinds === undefined) return coordination;
  const left = COORDINATION_KINDS.filter((kind) => !kinds.includes(kind)).map((kind) => [kind, 0]);
  return { ...coordination, ...(Object.fromEntries(left) as Partial<Coordination>) };
}
