/**
 * Checks the records of a run against the rules of work sharding (docs/coordinate/sharding.md), and
 * prints its figures.
 */
import { writeFileSync } from 'node:fs';
import path from 'node:path';

import type { Stage } from '../scenarios/stage.ts';
import {
  compareCalls,
  findLateWrites,
  findLostUpdates,
  findOverlaps,
  gapsOf,
  type Gap,
  type Restart,
} from './checks.ts';
import type { Lateness } from './lateness.ts';
import type { MapHistory } from './map-history.ts';
import type { StoredOrders } from './order-store.ts';
import type { CallRecord, Ownership } from './records.ts';
import type { WorkerProcess } from './worker-process.ts';

export interface RunRecords {
  /** All workers that ever ran. */
  readonly workers: readonly WorkerProcess[];
  readonly ownerships: readonly Ownership[];
  readonly stored: readonly StoredOrders[];
  readonly calls: readonly CallRecord[];
  readonly history: MapHistory;
  /**
   * Times at which a new term was seen: a new leader counts the TTL of each lease from the start.
   */
  readonly termsUs: readonly number[];
  readonly lateness: Lateness;
}

/**
 * Longest time of a shard without an owner: TTL, drain timeout and stabilization time, with the
 * defaults of `join`.
 */
const MAX_GAP_MS = 5000 + 10_000 + 3000;
/** On a busy machine, most calls may wait for an owner until their time is over. */
const MIN_ANSWERED = 100;
const MAX_SHOWN = 5;

export function checkRun(stage: Stage, records: RunRecords, { isDefective }: { readonly isDefective: boolean }): void {
  const { workers, ownerships, stored, calls, lateness } = records;
  const must = (what: string, problems: readonly string[]): void => {
    stage.must(problems.length === 0, what);
    for (const problem of problems.slice(0, MAX_SHOWN)) stage.say(`  ${problem}`);
    if (problems.length > MAX_SHOWN) stage.say(`  and ${problems.length - MAX_SHOWN} more`);
  };
  must('no two workers passed guard() for a shard at the same time', findOverlaps(ownerships));
  for (const orders of stored) {
    const { database } = orders;
    must(`${database}: no write of an earlier owner after the claim of the next one`, findLateWrites(orders));
    must(`${database}: each balance follows from the one before`, findLostUpdates(orders));
  }
  must('each call was answered once, and had its effect at most once', compareCalls(calls, stored));
  const gaps = gapsOf(ownerships, restartsOf(records));
  const isLong = ({ endUs, countedUs }: Gap): boolean => {
    const aboveUs = countedUs - MAX_GAP_MS * 1000;
    return aboveUs > 0 && aboveUs > lateness.during(endUs - countedUs, endUs);
  };
  must(
    `each shard had an owner again within ${MAX_GAP_MS / 1000} s`,
    gaps.filter(isLong).map(({ shard, worker, countedUs }) => {
      return `shard ${shard} had no owner for ${toSeconds(countedUs)} s after ${worker}`;
    }),
  );
  must(
    'workers end only when they are told to, and the client library calls their functions in order',
    workers.flatMap(({ problems }) => problems),
  );
  sayFigures(stage, records, gaps);
  stage.needs(calls.filter(({ outcome }) => outcome === 'done').length >= MIN_ANSWERED, 'calls are answered');
  stage.needs(isDefective || workers.some(({ refused }) => refused > 0), 'the fence refuses a late write');
  if (stage.violations.length > 0) keepRecords(stage.out, records);
}

/** When the time without an owner started again. */
function restartsOf({ workers, ownerships, history, termsUs }: RunRecords): Restart[] {
  const begun = new Set(ownerships.map(({ shard, token }) => `${shard}/${token}`));
  const byAddress = new Map(workers.map((worker) => [worker.address, worker]));
  const dead = history.grants.flatMap(({ shard, token, address, atUs }) => {
    if (begun.has(`${shard}/${token}`)) return [];
    const crashes = byAddress.get(address)?.crashesUs ?? [];
    return crashes.filter((crashUs) => crashUs > atUs).map((crashUs) => ({ shard, atUs: crashUs }));
  });
  const waits = history.backoffs.map(({ shard, endUs }) => ({ shard, atUs: endUs }));
  return [...dead, ...waits, ...termsUs.map((atUs) => ({ shard: null, atUs }))];
}

function sayFigures(stage: Stage, records: RunRecords, gaps: readonly Gap[]): void {
  const { workers, ownerships, stored, calls, history, termsUs } = records;
  const crashes = new Map(workers.map(({ name, crashesUs }) => [name, crashesUs]));
  const hasCrashed = ({ worker, endUs, totalUs }: Gap): boolean =>
    (crashes.get(worker) ?? []).some((atUs) => atUs >= endUs - totalUs && atUs <= endUs);
  const timesOf = (some: readonly Gap[]): string => spread(some.map(({ totalUs }) => totalUs));
  const count = (outcome: CallRecord['outcome']): number => calls.filter((call) => call.outcome === outcome).length;
  const done = calls.filter(({ outcome }) => outcome === 'done');
  const writes = stored.map(({ database, log }) => `${log.filter(({ name }) => name !== null).length} in ${database}`);
  const refused = workers.reduce((sum, worker) => sum + worker.refused, 0);
  stage.say(`${workers.length} worker processes, ${ownerships.length} ownerships, ${termsUs.length} new terms`);
  stage.say(`writes: ${writes.join(', ')}; ${refused} late ones refused by the fence`);
  stage.say(
    `calls: ${count('done')} done, ${count('none')} without effect, ${count('unknown')} with an unknown outcome`,
  );
  stage.say(`time of a call: ${spread(done.map(({ startUs, endUs }) => endUs - startUs))}`);
  stage.say(`shards without an owner after a crash or pause: ${timesOf(gaps.filter(hasCrashed))}`);
  stage.say(`shards without an owner otherwise: ${timesOf(gaps.filter((gap) => !hasCrashed(gap)))}`);
  stage.say(`shards that waited after repeated losses: ${history.backoffs.length}`);
}

/** Keeps the records, to search for the cause. */
function keepRecords(directory: string, { stored, ownerships, history }: RunRecords): void {
  const keep = (name: string, rows: readonly unknown[]): void => {
    writeFileSync(path.join(directory, `${name}.jsonl`), rows.map((row) => `${JSON.stringify(row)}\n`).join(''));
  };
  for (const { database, log } of stored) keep(`log-${database}`, log);
  keep('ownerships', ownerships);
  keep('grants', history.grants);
  keep('backoffs', history.backoffs);
}

function toSeconds(us: number): string {
  return (us / 1_000_000).toFixed(3);
}

function spread(timesUs: readonly number[]): string {
  const sorted = timesUs.toSorted((a, b) => a - b);
  const at = (part: number): string => toSeconds(sorted[Math.floor((sorted.length - 1) * part)] ?? 0);
  return `${sorted.length}, median ${at(0.5)} s, 99 % ${at(0.99)} s, longest ${at(1)} s`;
}
