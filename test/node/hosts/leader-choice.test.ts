/** The choice of the leader, its limiter and its frames, on generated measurements. */
import { describe, expect, test } from 'vitest';

import { FRAME, packFrame } from '../../../src/node/peers/frame-kinds.ts';
import { HandoverLimiter } from '../../../src/node/replica/hosts/handover-limiter.ts';
import { decodeHostMessage, encodeHostMessage } from '../../../src/node/replica/hosts/host-frames.ts';
import { HostMeter } from '../../../src/node/replica/hosts/host-meter.ts';
import { chooseLeader, type HostReport, type Hosts } from '../../../src/node/replica/hosts/leader-choice.ts';
import { WorstTimes, type Spread } from '../../../src/node/replica/hosts/worst-times.ts';
import * as fc from '../../support/property.ts';

const RUNS = { numRuns: 500 };
const IDS = ['n1', 'n2', 'n3', 'n4', 'n5'];
const ZERO: Spread = { low: 0, high: 0 };

const times = fc.oneof(
  { weight: 4, arbitrary: fc.integer({ min: 0, max: 6 }) },
  { weight: 1, arbitrary: fc.integer({ min: 0, max: 600 }) },
);
const spreads = fc.tuple(times, times).map(([low, more]): Spread => ({ low, high: low + more }));
const voterLists = fc.constantFrom(3, 4, 5).map((count) => IDS.slice(0, count));

function reportsOf(id: string, voters: readonly string[]): fc.Arbitrary<HostReport> {
  const links = voters
    .filter((other) => other !== id)
    .map((other) => fc.tuple(fc.constant(other), fc.option(spreads, { freq: 8 })));
  return fc.record({
    disk: spreads,
    pause: spreads,
    load: fc.oneof(fc.constant(ZERO), spreads),
    links: fc.tuple(...links).map((pairs) => new Map(pairs)),
  });
}

const anyHosts = voterLists.chain((voters) =>
  fc
    .tuple(...voters.map((id) => fc.tuple(fc.constant(id), reportsOf(id, voters))))
    .map((pairs): Hosts => ({ voters, reports: new Map(pairs) })),
);

/** Time of a commit by the definition: the earliest moment at which a majority has the entry. */
function commitMs({ voters, reports }: Hosts, leader: string, bound: keyof Spread): number {
  const { disk, pause, links } = reports.get(leader)!;
  const ownMs = Math.max(disk[bound], pause[bound]);
  const stored = voters.map((id) =>
    id === leader ? ownMs : (links.get(id)?.[bound] ?? Infinity) + reports.get(id)!.disk[bound],
  );
  const hasMajority = (ms: number): boolean => 2 * stored.filter((each) => each <= ms).length > voters.length;
  return Math.min(...stored.filter((ms) => ms >= ownMs && hasMajority(ms)));
}

describe('the choice of the leader', () => {
  test('equal hosts keep their leader, however slow they are', async () => {
    await fc.assert(
      fc.property(voterLists, spreads, spreads, spreads, spreads, (voters, disk, pause, load, link) => {
        const linksOf = (id: string) => new Map(voters.filter((other) => other !== id).map((other) => [other, link]));
        const reports = new Map(voters.map((id) => [id, { disk, pause, load, links: linksOf(id) }]));
        expect(chooseLeader({ voters, reports }, 'n1', voters)).toBeNull();
      }),
      RUNS,
    );
  });

  test('a candidate is much faster even in its bad seconds, or reaches more voters', async () => {
    let choices = 0;
    await fc.assert(
      fc.property(anyHosts, (hosts) => {
        const choice = chooseLeader(hosts, 'n1', hosts.voters);
        if (choice === null) return;
        choices++;
        const silent = (id: string): number =>
          Array.from(hosts.reports.get(id)!.links).filter(([to, link]) => link === null && to !== choice.to).length;
        const [ownMs, candidateMs] = [commitMs(hosts, 'n1', 'low'), commitMs(hosts, choice.to, 'high')];
        const isFaster = ownMs >= 3 * candidateMs && ownMs - candidateMs >= 20;
        expect(isFaster || silent(choice.to) < silent('n1')).toBe(true);
      }),
      RUNS,
    );
    expect(choices).toBeGreaterThan(25);
  });

  test('the same measurements never hand the lead back', async () => {
    await fc.assert(
      fc.property(anyHosts, (hosts) => {
        const to = chooseLeader(hosts, 'n1', hosts.voters)?.to;
        expect(to === undefined ? null : chooseLeader(hosts, to, ['n1'])).toBeNull();
      }),
      RUNS,
    );
  });

  test('a voter that is not offered, or has sent no report, is not chosen', async () => {
    await fc.assert(
      fc.property(anyHosts, ({ voters, reports }) => {
        const known = new Map(Array.from(reports).filter(([id]) => id !== 'n2'));
        const offered = voters.filter((id) => id !== 'n3');
        expect(chooseLeader({ voters, reports: known }, 'n1', offered)?.to).toBeOneOf([undefined, 'n4', 'n5']);
      }),
      RUNS,
    );
  });
});

test.each([
  { seconds: [2, 2, 2, 2, 2, 900], low: 2 },
  { seconds: [2, 2, 900, 900, 900, 900], low: 2 },
  { seconds: [900, 900, 2, 900, 900, 900], low: 900 },
  { seconds: [900, 900, 900, 900], low: 0 },
])('a time counts as slow after five of six seconds: $seconds', ({ seconds, low }) => {
  const worst = new WorstTimes();
  for (const ms of seconds) {
    worst.record(ms);
    worst.record(1);
    worst.endSecond();
  }
  expect(worst.spread.low).toBe(low);
});

test('a member reports a late timer to a starved leader, even if it takes the delay for load', () => {
  let cpuMs = 0;
  const stats = { batches: 0, syncedBatches: 0, bytesWritten: 0, lastSyncMs: 0, maxSyncMs: 0, pendingWriteMs: 0 };
  const meter = new HostMeter({ now: () => 0, cpuMs: () => (cpuMs += 40) }, { stats: () => stats });
  meter.woke(150);
  expect(meter.delayMs).toBe(150);
});

describe('the limiter', () => {
  const own = () => ({ ms: 400, silentVoters: 0 });

  /** Returns the seconds between the handovers, if each leader wants to hand over at once. */
  function waits(count: number, isCalmBefore: (handover: number) => boolean = () => false): number[] {
    const result: number[] = [];
    let limiter = new HandoverLimiter();
    let nowMs = 0;
    for (let term = 1; term <= count; term++) {
      if (isCalmBefore(term)) nowMs += 3_600_000;
      const startMs = nowMs;
      while (!limiter.permits(term, own, nowMs)) nowMs += 1000;
      result.push((nowMs - startMs) / 1000);
      limiter.handedOver(term, nowMs);
      // The clock of the next leader has another origin.
      const last = limiter.last(nowMs)!;
      nowMs -= 86_400_000;
      limiter = new HandoverLimiter();
      limiter.learn(last, nowMs);
    }
    return result;
  }

  test('each handover doubles the wait of the next leader, up to 64 minutes', () => {
    expect(waits(11)).toEqual([0, 30, 60, 120, 240, 480, 960, 1920, 3840, 3840, 3840]);
  });

  test('a failed transfer is repeated soon, and each failure doubles that wait', () => {
    const limiter = new HandoverLimiter();
    const attempts: number[] = [];
    for (let nowMs = 0; nowMs <= 60_000; nowMs += 500) {
      if (!limiter.permits(1, own, nowMs)) continue;
      attempts.push(nowMs / 1000);
      limiter.handedOver(1, nowMs);
    }
    expect(attempts).toEqual([0, 1.5, 4.5, 10.5, 22.5, 46.5]);
    expect(limiter.last(60_000)).toMatchObject({ doublings: 0 });
  });

  test('a calm hour brings back the first wait', () => {
    expect(waits(6, (handover) => handover === 5)).toEqual([0, 30, 60, 120, 0, 30]);
  });
});

describe('the frames', () => {
  test('a report arrives as it was sent', async () => {
    await fc.assert(
      fc.property(reportsOf('n1', IDS), fc.constantFrom('disk', null), (report, sickness) => {
        const message = { type: 'report', report, sickness, handover: { term: 7, doublings: 1, ageMs: 0.5 } } as const;
        expect(decodeHostMessage(Buffer.concat(encodeHostMessage(message)))).toEqual(message);
      }),
      { numRuns: 50 },
    );
  });

  test.each([
    { fields: [9] },
    { fields: [0, Number.NaN] },
    { fields: [1, -1] },
    { fields: [3, 'one'] },
    { fields: [2, [0, 0], [0, 0], [0], [], null, null] },
    { fields: [2, [0, 0], [0, 0], [0, 0], [[1, null]], null, null] },
    { fields: [2, [0, 0], [0, 0], [0, 0], [], null, [1, 1]] },
  ])('a malformed frame is refused: $fields', ({ fields }) => {
    expect(() => decodeHostMessage(Buffer.concat(packFrame(FRAME.hosts, fields)))).toThrow(
      expect.objectContaining({ code: 'ERR_INVALID_ARGUMENT' }),
    );
  });
});

test.each([
  ['a steady rhythm', '..pppp', 150],
  ['a rhythm that has just ended', 'pppppp..', 150],
  ['a rhythm that has ended three seconds ago', 'pppppp...', 0],
  ['occasional pauses', 'p.p.p.p.p', 0],
  ['steady work', 'wwwwww', 0],
])('%s (%s) gives the timer of the probes a worst pause of %i ms', (_, seconds, high) => {
  let [nowMs, cpuMs] = [0, 0];
  const stats = { batches: 0, syncedBatches: 0, bytesWritten: 0, lastSyncMs: 0, maxSyncMs: 0, pendingWriteMs: 0 };
  const meter = new HostMeter({ now: () => nowMs, cpuMs: () => cpuMs }, { stats: () => stats });
  const watch = meter.pauseWatcher(50);
  for (const second of seconds) {
    nowMs += second === '.' ? 50 : 200;
    if (second === 'w') cpuMs += 150;
    watch();
    meter.endSecond([], false);
  }
  expect(meter.report().pause).toEqual({ low: 0, high });
});
