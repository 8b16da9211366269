import { describe, expect, it } from 'vitest';
import { figuresAroundFault, longestGapMs, percentile, type Call } from '../../bench/hosts/calls.ts';
import { planRuns } from '../../bench/hosts/host-plan.ts';
import { hostTables, summarize, type Measurement } from '../../bench/hosts/host-report.ts';

const call = (dueAtMs: number, ms: number, hasFailed = false): Call => ({ dueAtMs, ms, hasFailed });

describe('figures of calls', () => {
  it('separates the calls before a fault, in its first 10 s, and later', () => {
    const calls = [call(0, 9), call(995, 800), call(5000, 400), call(10_999, 300), call(11_000, 12)];
    expect(figuresAroundFault(calls, 1000)).toMatchObject({
      healthyP99Ms: 9,
      firstP50Ms: 400,
      firstP99Ms: 800,
      laterP99Ms: 12,
      longestMs: 800,
      calls: 4,
    });
  });

  it('counts a quick refusal with the time-out', () => {
    expect(percentile([call(0, 9), call(1, 2, true), call(2, 3, true)], 0.5)).toBe(5000);
  });

  it('gives no figure for a phase without calls', () => {
    expect(() => figuresAroundFault([call(0, 9), call(2000, 9)], 1000)).toThrow('no call');
  });

  it('ends a gap at an acknowledgement or at the last call, and not at a failure', () => {
    const calls = [call(0, 10), call(1000, 10), call(1100, 500, true), call(2500, 10), call(3000, 5, true)];
    expect(longestGapMs(calls, 900)).toBe(1500);
    expect(longestGapMs([...calls, call(9000, 5, true)], 900)).toBe(6490);
  });
});

describe('selection of runs', () => {
  it('gives both services one cluster, and measures etcd only on demand', () => {
    const systemsOf = (selection: object) => planRuns({ case: ['link-cut'], ...selection }).map((run) => run.systems);
    expect(systemsOf({})).toEqual([['kvorum'], ['http', 'stream']]);
    expect(systemsOf({ vs: 'etcd' })).toEqual([['kvorum'], ['etcd'], ['http', 'stream']]);
    expect(systemsOf({ system: ['etcd', 'stream'] })).toEqual([['etcd'], ['stream']]);
  });

  it('refuses unknown names, and a selection that measures nothing', () => {
    expect(() => planRuns({ case: ['moon'] })).toThrow('there is no case "moon": use zones, regions');
    expect(() => planRuns({ system: ['consul'] })).toThrow('there is no system "consul"');
    expect(() => planRuns({ case: ['regions'], system: ['http'] })).toThrow('regions: not measured on http');
  });
});

describe('tables', () => {
  const round = (gapMs: number, newLeaderMs: number | null, more: Partial<Measurement> = {}): Measurement => ({
    case: 'leader-vanishes',
    system: 'kvorum',
    scale: 1,
    figures: { gapMs, newLeaderMs, failed: 0 },
    ...more,
  });

  it('shows the median and the range, and counts "never" as the longest time', () => {
    const rounds = [round(1900, null), round(1200.4, 1100), round(8.25, null), round(2000, null, { system: 'etcd' })];
    expect(hostTables(summarize(rounds), 'markdown').split('\n').slice(4)).toEqual([
      "| `leader-vanishes`: the leader's host vanishes | kvorum | 3 | - | - | - | - | - | - | 0 | 1,200 ms (8.3 to 1,900) | never (1,100 to never) | - |",
      '| | etcd | 1 | - | - | - | - | - | - | 0 | 2,000 ms | never | - |',
    ]);
  });

  it('keeps the rounds of different scales apart', () => {
    const summaries = summarize([round(30, 1, { scale: 1.5 }), round(10, 1), round(20, 1)]);
    expect(summaries.map(({ scale, figures }) => [scale, figures['gapMs']?.median])).toEqual([
      [1, 15],
      [1.5, 30],
    ]);
    expect(hostTables(summaries, 'text')).toContain('leader-vanishes × 1.5');
  });
});
