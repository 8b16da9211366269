import { describe, expect, it } from 'vitest';
import type { Round } from '../../bench/result.ts';
import { shapeTable, summarizeShapes } from '../../bench/shape-report.ts';

function pair(shape: string, ours: number, theirs: number, failed = 0): Round {
  return {
    shape,
    kvorum: { cpuSeconds: ours, p50Ms: 1, p99Ms: 9, failed, peakRssMiB: 100 + ours },
    other: { cpuSeconds: theirs, p50Ms: 2, p99Ms: 3, failed: 0, peakRssMiB: 50 },
  };
}

const rounds = [pair('get', 1, 2, 1), pair('get', 2, 1), pair('get', 3, 6, 2), pair('count', 8, 1)];

describe('the report of shapes', () => {
  it('has the medians of the ratios, the sums of the failed calls, and a summary', () => {
    expect(shapeTable(summarizeShapes(rounds)).split('\n')).toEqual([
      'shape  CPU s  etcd  ratio  p50 ms  etcd  ratio  p99 ms  etcd  ratio  failed  etcd',
      'get     2.00  2.00   0.50     1.0   2.0   0.50     9.0   3.0   3.00       3     0',
      'count   8.00  1.00   8.00     1.0   2.0   0.50     9.0   3.0   3.00       0     0',
      '',
      'CPU ÷ etcd: geometric mean 2.00, worst 8.00 (count)',
      'peak memory of a member: 108 MiB, etcd 50 MiB',
    ]);
  });

  it('has no mean if a shape has no ratio', () => {
    expect(summarizeShapes([...rounds, pair('lease', 1, 0)]).cpu).toBeNull();
  });

  it('without etcd shows Kvorum alone', () => {
    expect(shapeTable(summarizeShapes([{ ...pair('get', 1, 2), other: null }])).split('\n')).toEqual([
      'shape  CPU s  p50 ms  p99 ms  failed',
      'get     1.00     1.0     9.0       0',
      '',
      'peak memory of a member: 101 MiB',
    ]);
  });
});
