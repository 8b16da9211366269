/** Cases of `npm run bench -- hosts`: distance between members, sick hosts, returning members. */
import { setTimeout as sleep } from 'node:timers/promises';
import type { Figures } from '../result.ts';
import { countFailed, figuresAroundFault, FIRST_MS, percentile, type Call } from './calls.ts';
import type { HostCluster, Roles, Setup, SteadyLoad } from './host-cluster.ts';

/**
 * `kvorum` and `etcd` get the same calls from etcd's Go client. `http` and `stream` are services on
 * Kvorum with its own client.
 */
export const SYSTEMS = ['kvorum', 'etcd', 'http', 'stream'] as const;
export type System = (typeof SYSTEMS)[number];

export const isService = (system: System): system is 'http' | 'stream' => system === 'http' || system === 'stream';

export interface HostCase {
  readonly kind: 'distance' | 'lone' | 'fault' | 'return';
  readonly systems: readonly System[];
  /** `scale` multiplies delays and losses. */
  readonly title: (scale: number) => string;
  /** Returns the figures of each system. Only services share a cluster. */
  measure(cluster: HostCluster, scale: number, systems: readonly System[]): Promise<Figures[]>;
}

interface Fault {
  readonly title: (scale: number) => string;
  readonly inject: (cluster: HostCluster, roles: Roles, scale: number) => void;
  /** Default: all. */
  readonly systems?: readonly System[];
  readonly setup?: Setup;
  /** Members that the Go client calls. Default: both followers. */
  readonly at?: (roles: Roles) => readonly number[];
}

const SERVERS: readonly System[] = ['kvorum', 'etcd'];
const SERVICES: readonly System[] = ['http', 'stream'];
const KIB = 1024;
const ZONES = { roundTripMs: 2 };
const CUT = { ...ZONES, loss: 1 };
const REGIONS_MS = 40;
const FAR_MS = 30;
const SLOW_LINK_MS = 300;
const SLOW_DISK_MS = 400;
const PAUSE_MS = 400;
const LOSS = 0.1;
const PARTITION_MS = 35_000;
const MISSED = { mib: 190, valueBytes: 32 * KIB, mbit: 200 };
const DISTANCE_PHASE_MS = 4000;
const HEALTHY_MS = 3000;
const LATER_MS = 5000;
/** Services are watched for longer, so that a lease can expire and its shards can move. */
const SERVICE_LATER_MS = 10_000;
const POLL_MS = 100;

const scaled = (value: number, scale: number): number => Number((value * scale).toPrecision(6));

export const HOST_CASES = {
  zones: distance(ZONES.roundTripMs, 2),
  regions: distance(REGIONS_MS),
  'follower-near': loneCaller(ZONES.roundTripMs, 61),
  'follower-far': loneCaller(FAR_MS, 21),
  'leader-vanishes': fault({
    title: () => "the leader's host vanishes",
    inject: ({ network }, { leader }) => network.setLinksOf(leader, CUT),
  }),
  'leader-slow-disk': fault({
    title: (scale) => `the leader's disk takes ${scaled(SLOW_DISK_MS, scale)} ms`,
    setup: { ...ZONES, diskMs: 0 },
    inject: (cluster, { leader }, scale) => cluster.setDiskDelay(leader, SLOW_DISK_MS * scale),
  }),
  'leader-slow-link': fault({
    title: (scale) => `the leader's links take ${scaled(SLOW_LINK_MS, scale)} ms`,
    inject: ({ network }, { leader }, scale) => network.setLinksOf(leader, { roundTripMs: SLOW_LINK_MS * scale }),
  }),
  'leader-starved': fault({
    title: (scale) => `the leader runs for 20 ms, then pauses for ${scaled(PAUSE_MS, scale)} ms`,
    inject: (cluster, { leader }, scale) => cluster.starve(leader, PAUSE_MS * scale),
  }),
  'leader-loses-packets': fault({
    title: (scale) => `the leader loses ${scaled(LOSS * 100, scale)} % of its packets`,
    inject: ({ network }, { leader }, scale) => network.setLinksOf(leader, { ...ZONES, loss: LOSS * scale }),
  }),
  'link-cut': fault({
    title: () => 'the link from the leader to a follower is cut',
    inject: ({ network }, { leader, followers }) => network.setLink(leader, followers[0], CUT),
    at: ({ followers }) => [followers[0]],
  }),
  'follower-vanishes': fault({
    title: () => "a follower's host vanishes",
    systems: SERVICES,
    inject: ({ network }, { followers }) => network.setLinksOf(followers[0], CUT),
  }),
  'follower-cut-off': fault({
    title: () => 'a follower reaches only its clients',
    systems: SERVICES,
    inject: ({ network }, { leader, followers: [follower, other] }) => {
      for (const member of [leader, other]) network.setLink(follower, member, CUT);
    },
  }),
  'follower-starved': fault({
    title: (scale) => `a follower runs for 20 ms, then pauses for ${scaled(PAUSE_MS, scale)} ms`,
    systems: SERVICES,
    inject: (cluster, { followers }, scale) => cluster.starve(followers[0], PAUSE_MS * scale),
  }),
  healed: {
    kind: 'return',
    systems: SERVERS,
    title: () => `a partition of ${PARTITION_MS / 1000} s ends`,
    measure: measureHealed,
  },
  'catch-up': {
    kind: 'return',
    systems: SERVERS,
    title: (scale) => `${MISSED.mib} MiB were missed; ${MISSED.mbit} Mbit/s, ${scaled(REGIONS_MS, scale)} ms`,
    measure: measureCatchUp,
  },
} as const satisfies Record<string, HostCase>;

export type HostCaseName = keyof typeof HOST_CASES;
export const HOST_CASE_NAMES = Object.keys(HOST_CASES) as readonly HostCaseName[];

function distance(roundTripMs: number, diskMs?: number): HostCase {
  const disk = diskMs === undefined ? '' : `, syncs ${diskMs} ms slower`;
  return {
    kind: 'distance',
    systems: SERVERS,
    title: (scale) => `round trip of ${scaled(roundTripMs, scale)} ms${disk}`,
    measure: async (cluster, scale) => {
      await cluster.start({ roundTripMs: roundTripMs * scale, ...(diskMs === undefined ? {} : { diskMs }) });
      const phases: Readonly<Record<string, (roles: Roles) => SteadyLoad>> = {
        leaderPut: ({ leader }) => ({ op: 'put', perSecond: 200, at: [leader] }),
        followerPut: ({ followers }) => ({ op: 'put', perSecond: 200, at: followers }),
        leaderRead: ({ leader }) => ({ op: 'get', perSecond: 200, at: [leader] }),
        followerRead: ({ followers }) => ({ op: 'get', perSecond: 200, at: followers }),
        largePut: ({ followers }) => ({ op: 'put', perSecond: 64, valueBytes: 128 * KIB, at: followers }),
      };
      const term = await cluster.term();
      const figures: Record<string, number> = {};
      let failed = 0;
      for (const [phase, loadOf] of Object.entries(phases)) {
        const calls = await cluster.runLoad(loadOf(await cluster.roles()), DISTANCE_PHASE_MS);
        figures[`${phase}P50Ms`] = percentile(calls, 0.5);
        figures[`${phase}P99Ms`] = percentile(calls, 0.99);
        failed += countFailed(calls);
      }
      return [{ ...figures, failed, elections: (await cluster.term()) - term }];
    },
  };
}

function loneCaller(roundTripMs: number, samples: number): HostCase {
  return {
    kind: 'lone',
    systems: SERVERS,
    title: (scale) => `one caller at a follower, round trip of ${scaled(roundTripMs, scale)} ms`,
    measure: async (cluster, scale) => {
      const { followers } = await cluster.start({ roundTripMs: roundTripMs * scale });
      return [await cluster.callOneByOne(followers, samples)];
    },
  };
}

function fault({
  title,
  inject,
  systems = SYSTEMS,
  setup = ZONES,
  at = ({ followers }) => followers,
}: Fault): HostCase {
  return {
    kind: 'fault',
    systems,
    title,
    measure: async (cluster, scale, measured) => {
      const roles = await cluster.start(setup);
      const term = await cluster.term();
      const finishers = await Promise.all(
        measured.map(async (system) => {
          if (isService(system)) return await cluster.startService(system);
          const finish = await cluster.startLoad({ op: 'put', perSecond: 100, at: at(roles) });
          return async () => ({ calls: await finish() });
        }),
      );
      await sleep(HEALTHY_MS);
      if ((await cluster.roles()).leader !== roles.leader) throw new Error('the leader changed before the fault');

      const faultAtMs = Date.now();
      inject(cluster, roles, scale);
      const endMs = faultAtMs + FIRST_MS + (measured.some(isService) ? SERVICE_LATER_MS : LATER_MS);
      let newLeaderMs: number | null = null;
      while (Date.now() < endMs) {
        if (newLeaderMs === null && (await cluster.leaderAmong(roles.followers)) !== null) {
          newLeaderMs = Date.now() - faultAtMs;
        }
        await sleep(POLL_MS);
      }
      const results = await Promise.all(finishers.map((finish) => finish()));
      const elections = (await cluster.term()) - term;
      return results.map(({ calls, ...losses }) => ({
        ...figuresAroundFault(calls, faultAtMs),
        ...losses,
        newLeaderMs,
        elections,
      }));
    },
  };
}

async function measureHealed(cluster: HostCluster): Promise<Figures[]> {
  const { leader, followers } = await cluster.start(ZONES);
  cluster.network.setLinksOf(followers[0], CUT);
  const finish = await cluster.startLoad({ op: 'put', perSecond: 20, at: [leader] });
  await sleep(PARTITION_MS);
  cluster.network.setLinksOf(followers[0], ZONES);
  return [figuresOfReturn(await cluster.untilReads(followers[0]), await finish())];
}

async function measureCatchUp(cluster: HostCluster, scale: number): Promise<Figures[]> {
  const { leader, followers } = await cluster.start(ZONES);
  const [absent] = followers;
  await cluster.killMember(absent);
  await cluster.fill(leader, (MISSED.mib * KIB * KIB) / MISSED.valueBytes, MISSED.valueBytes);
  const roundTripMs = REGIONS_MS * scale;
  cluster.network.setLinksBetweenMembers({ roundTripMs });
  cluster.network.setLinksOf(absent, { roundTripMs, mbit: MISSED.mbit });
  const finish = await cluster.startLoad({ op: 'put', perSecond: 100, valueBytes: 8 * KIB, at: [leader] });
  cluster.startMember(absent);
  return [figuresOfReturn(await cluster.untilReads(absent), await finish())];
}

function figuresOfReturn(readsAgainMs: number, puts: readonly Call[]): Figures {
  return { readsAgainMs, p50Ms: percentile(puts, 0.5), p99Ms: percentile(puts, 0.99), failed: countFailed(puts) };
}
