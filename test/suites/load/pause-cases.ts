/** Measures the longest pause of the event loop under growing load, and at huge entries. */
import { setTimeout as sleep } from 'node:timers/promises';

import { Driver } from './driver.ts';
import { LOCK_TTL_MS, longest, ObservedCluster, type Pause } from './observed-cluster.ts';
import { APIS, partOf, type Action, type ApiName, type Keys, type Kind, type Round } from './steps.ts';
import { mebibytes, milliseconds, printTable, seconds } from './table.ts';

/** A pause stays the same if it grows by at most half, or stays within two turns of 50 ms. */
const MAX_GROWTH = 1.5;
const SHORT_PAUSE_MS = 100;
/** The median of this many runs counts, since a collection of garbage may lengthen one pause. */
const REPETITIONS = 3;
/** The held locks of etcd's API are keys too. */
const ALMOST_NONE = 10;

const keysOf = (count: number, valueBytes: number): Keys => ({ prefix: 'keys/', first: 0, count, valueBytes });

interface CaseBase {
  readonly about: string;
  readonly kind: Kind;
  /** Keys that are filled first, in this order. */
  readonly stored: readonly Keys[];
  /** Further arguments of the members. */
  readonly args?: readonly string[];
}

/** Load whose pauses must not grow with its size. */
interface GrowingCase extends CaseBase {
  readonly apis: readonly ApiName[];
  readonly size: number;
  /** Keys that the actions delete, and that are filled before each run. */
  readonly refilled?: Keys;
  readonly actions: (size: number) => Action[];
}

/** One entry that may pause a member, but must cost neither the leader nor a lock. */
interface HugeCase extends CaseBase {
  readonly action: Action;
  /** Metric that the action lowers to almost 0 on each member. */
  readonly metric: string;
}

const RANGE = keysOf(200_000, 500);
const PREFIX = keysOf(20_000, 100);
const LEASED = keysOf(100_000, 16);

export const PAUSE_CASES: Readonly<Record<string, GrowingCase | HugeCase>> = {
  range: {
    about: 'a range of 20,000 and 200,000 keys with 500 bytes',
    kind: 'ranges',
    stored: [RANGE],
    apis: APIS,
    size: RANGE.count / 10,
    actions: (size) => [{ type: 'ranges', calls: 1, keys: partOf(RANGE, 0, size) }],
  },
  backlog: {
    about: '30 and 300 transactions at once, which each put a key and sort 20,000 keys',
    kind: 'sorting',
    stored: [PREFIX],
    apis: ['grpc', 'gateway'],
    size: 30,
    actions: (calls) => [
      {
        type: 'transactions',
        calls,
        operations: [
          { type: 'put', keys: { ...keysOf(1, 16), prefix: 'workers/' } },
          { type: 'range', keys: PREFIX, limit: 1, sort: 'modRevision' },
        ],
      },
    ],
  },
  watchers: {
    about: '10 and 100 watchers of a deletion of 20,000 keys',
    kind: 'key-deletion',
    stored: [],
    refilled: PREFIX,
    apis: APIS,
    size: 10,
    actions: (calls) => [
      { type: 'watches', calls, prefix: PREFIX.prefix },
      { type: 'delete', prefix: PREFIX.prefix },
    ],
  },
  deletion: {
    about: 'a deletion of a million keys',
    kind: 'key-deletion',
    stored: [keysOf(1_000_000, 16)],
    metric: 'kvorum_kv_keys',
    action: { type: 'delete', prefix: PREFIX.prefix },
  },
  lease: {
    about: 'the end of a lease with 100,000 keys',
    kind: 'leases',
    stored: [],
    metric: 'kvorum_kv_keys',
    action: { type: 'lease', keys: LEASED, ttlMs: 10_000, end: 'revoke' },
  },
  compaction: {
    about: 'a compaction of a million versions',
    kind: 'compaction',
    stored: Array.from({ length: 11 }, () => LEASED),
    metric: 'kvorum_kv_old_versions',
    args: ['--keep-versions', '2000000'],
    action: { type: 'compact' },
  },
};

/** Runs each case on a new cluster, prints its table, and resolves with the reasons of failures. */
export async function runPauseCases(names: readonly string[], budgetBytes: number): Promise<string[]> {
  const failures: string[] = [];
  for (const name of names) {
    const pauseCase = PAUSE_CASES[name]!;
    console.log(`\n${name}: ${pauseCase.about}`);
    const cluster = await ObservedCluster.start({ budgetBytes, args: pauseCase.args ?? [] });
    try {
      const [driver, rows] = [new Driver(cluster), [] as string[][]];
      const problems: string[] = [];
      await cluster.during(async () => {
        for (const keys of pauseCase.stored) await driver.store(keys);
        if ('action' in pauseCase) await measureHuge(pauseCase, cluster, driver, rows);
        else await measureGrowth(pauseCase, cluster, driver, rows, problems);
      });
      printTable(rows);
      const peaks = [...cluster.peaks.values()].map(({ anonymousBytes }) => anonymousBytes);
      const gapMs = Math.max(0, ...cluster.renewalGapsMs.values());
      console.log(`highest RssAnon ${mebibytes(Math.max(0, ...peaks))}, renewals at most ${milliseconds(gapMs)} apart`);
      problems.push(...cluster.problems.map(({ text }) => text), ...driver.withoutProgress());
      failures.push(...problems.map((problem) => `${name}: ${problem}`));
    } finally {
      await cluster.destroy();
    }
  }
  return failures;
}

async function measureGrowth(
  { kind, apis, size, refilled, actions }: GrowingCase,
  cluster: ObservedCluster,
  filler: Driver,
  rows: string[][],
  problems: string[],
): Promise<void> {
  rows.push(['API', 'CPU TIME AT 1', 'AT 10', 'WALL TIME AT 1', 'AT 10', 'VERDICT', 'CALLS']);
  for (const api of apis) {
    const driver = new Driver(cluster);
    const measure = async (factor: number): Promise<{ cpuMs: number; wallMs: number }> => {
      const runs: Pause[][] = [];
      for (let run = 0; run < REPETITIONS; run++) {
        if (refilled !== undefined) await filler.store(refilled);
        const fromMs = Date.now();
        await driver.run([{ kind, api, member: 0, actions: actions(factor * size) }]);
        runs.push(cluster.members.flatMap((member) => cluster.pauses(member, fromMs)));
      }
      const [cpuMs, wallMs] = (['cpuMs', 'wallMs'] as const).map((time) =>
        median(runs.map((pauses) => longest(pauses, time)[time])),
      );
      return { cpuMs: cpuMs!, wallMs: wallMs! };
    };
    const [small, large] = [await measure(1), await measure(10)];
    const grows = large.cpuMs > Math.max(SHORT_PAUSE_MS, MAX_GROWTH * small.cpuMs);
    const times = [small.cpuMs, large.cpuMs, small.wallMs, large.wallMs].map(milliseconds);
    const outcomes = driver.tallies
      .filter(({ action }) => action !== 'fill')
      .flatMap(({ action, outcomes }) => [...outcomes].map(([code, count]) => `${action}: ${count} ${code}`));
    rows.push([api, ...times, grows ? 'GROWS' : 'same', outcomes.join(', ')]);
    if (grows) problems.push(`the longest pause grows from ${times[0]} to ${times[1]} (${api})`);
    problems.push(...driver.withoutProgress());
  }
}

async function measureHuge(
  { kind, action, metric }: HugeCase,
  cluster: ObservedCluster,
  driver: Driver,
  rows: string[][],
): Promise<void> {
  const { members } = cluster;
  const round: Round = [{ kind, api: 'http', member: 0, actions: [action] }];
  await driver.run(round);
  const fromMs = driver.times[0]!.lastFillMs;
  // One compaction drops a limited number of versions, and leaves the others to later entries.
  for (let before = Infinity; ; await driver.run(round)) {
    const left = Math.max(...(await Promise.all(members.map(({ api }) => api.metric(metric)))));
    if (left < ALMOST_NONE) break;
    if (action.type !== 'compact' || left >= before) throw new Error(`${metric} stays at ${left}`);
    before = left;
  }
  const tookMs = Date.now() - fromMs;
  // A lock that the entry has cost ends within its TTL.
  await sleep(LOCK_TTL_MS);
  rows.push(['MEMBER', 'LONGEST PAUSE, CPU TIME', 'WALL TIME']);
  for (const [at, member] of members.entries()) {
    const pauses = cluster.pauses(member, fromMs);
    const times = [longest(pauses, 'cpuMs').cpuMs, longest(pauses, 'wallMs').wallMs].map(milliseconds);
    rows.push([at === 0 ? `${member.name} (leader)` : member.name, ...times]);
  }
  console.log(`done on all members after ${seconds(tookMs)}; calls: ${driver.times.length}`);
}

function median(numbers: readonly number[]): number {
  return numbers.toSorted((a, b) => a - b)[numbers.length >> 1]!;
}
