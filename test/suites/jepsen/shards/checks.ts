/**
 * Checks of what a run of the order service has left behind. Each returns the problems that it
 * finds.
 */
import type { StoredOrders } from './order-store.ts';
import type { CallRecord, LogRow, Ownership } from './records.ts';

const seconds = (us: number): string => `${(us / 1_000_000).toFixed(3)} s`;

function groupBy<K, V>(items: Iterable<V>, keyOf: (item: V) => K): ReadonlyMap<K, V[]> {
  const groups = new Map<K, V[]>();
  for (const item of items) {
    const key = keyOf(item);
    const group = groups.get(key);
    if (group === undefined) groups.set(key, [item]);
    else group.push(item);
  }
  return groups;
}

/**
 * Two owners of a shard passed `guard()` at the same time, or tokens did not grow. An ownership
 * lasts at least from the end of its first `guard()` to the start of its last one.
 */
export function findOverlaps(ownerships: readonly Ownership[]): string[] {
  const problems: string[] = [];
  for (const [shard, all] of groupBy(ownerships, (one) => one.shard)) {
    let latest: Ownership | null = null;
    for (const next of all.toSorted((a, b) => a.token - b.token)) {
      if (latest?.token === next.token) problems.push(`shard ${shard}: token ${next.token} was granted twice`);
      if (latest !== null && latest.lastUs > next.firstUs) {
        const lateness = seconds(latest.lastUs - next.firstUs);
        problems.push(
          `shard ${shard}: ${latest.worker} passed guard() with token ${latest.token} ${lateness} after ` +
            `${next.worker} with token ${next.token}`,
        );
      }
      if (latest === null || next.lastUs > latest.lastUs) latest = next;
    }
  }
  return problems;
}

/** A write of an owner whose claim is not the newest one. */
export function findLateWrites({ database, log }: StoredOrders): string[] {
  const problems: string[] = [];
  const claimed = new Map<number, number>();
  for (const { position, shard, token, name, worker } of log) {
    const newest = claimed.get(shard) ?? 0;
    if (name !== null && token !== newest) {
      problems.push(
        `${database}: ${worker} has written to shard ${shard} with token ${token} after the claim of token ` +
          `${newest} (position ${position})`,
      );
    }
    if (name === null && token < newest) {
      problems.push(`${database}: token ${token} has claimed shard ${shard} after token ${newest}`);
    }
    if (name === null) claimed.set(shard, Math.max(newest, token));
  }
  return problems;
}

/** A balance that does not follow from the one before. */
export function findLostUpdates({ database, log, balances }: StoredOrders): string[] {
  const problems: string[] = [];
  const current = new Map<string, number>();
  for (const { position, name, worker, amount, balance } of log) {
    if (name === null) continue;
    const before = current.get(name) ?? 0;
    if (balance !== before + (amount ?? 0)) {
      problems.push(
        `${database}: ${worker} has made balance ${balance} of order ${name} by adding ${amount} to ${before} ` +
          `(position ${position})`,
      );
    }
    current.set(name, balance ?? 0);
  }
  for (const [name, balance] of balances) {
    const logged = current.get(name) ?? 0;
    if (balance !== logged) problems.push(`${database}: order ${name} has balance ${balance}, its log ${logged}`);
  }
  return problems;
}

/** A call whose answer does not agree with the log, or that had its effect twice. */
export function compareCalls(calls: readonly CallRecord[], stored: readonly StoredOrders[]): string[] {
  const problems: string[] = [];
  const effects = groupBy(
    stored.flatMap(({ log }) => log.filter(({ call }) => call !== null)),
    ({ call }) => call,
  );
  const answered = groupBy(calls, ({ id }) => id);
  for (const [id, records] of answered) {
    if (records.length > 1) problems.push(`${id} was answered ${records.length} times`);
  }
  for (const { id, name, outcome, balance, reason } of calls) {
    const rows: readonly LogRow[] = effects.get(id) ?? [];
    const [row] = rows;
    if (rows.length > 1) problems.push(`${id} for order ${name} had its effect ${rows.length} times`);
    if (outcome === 'done' && row === undefined) problems.push(`${id} for order ${name} was answered without effect`);
    if (outcome === 'done' && row !== undefined && (row.balance !== balance || row.name !== name)) {
      problems.push(`${id} for order ${name} got balance ${balance}, the log has ${row.balance} of order ${row.name}`);
    }
    if (outcome === 'none' && row !== undefined) {
      problems.push(`${id} for order ${name} had an effect, but was answered as without: ${reason}`);
    }
  }
  for (const id of effects.keys()) if (id !== null && !answered.has(id)) problems.push(`${id} was never answered`);
  return problems;
}

/**
 * The time without an owner starts again, for example because the next owner has died before it
 * began.
 */
export interface Restart {
  /** Null: all shards. */
  readonly shard: number | null;
  readonly atUs: number;
}

/**
 * Time in which a shard had no owner: from the last `guard()` of an owner to the first one of the
 * next owner.
 */
export interface Gap {
  readonly shard: number;
  /** Last owner. */
  readonly worker: string;
  readonly endUs: number;
  readonly totalUs: number;
  /** Since the last restart of the time. */
  readonly countedUs: number;
}

export function gapsOf(ownerships: readonly Ownership[], restarts: readonly Restart[]): Gap[] {
  const gaps: Gap[] = [];
  const byShard = groupBy(restarts, ({ shard }) => shard);
  for (const [shard, all] of groupBy(ownerships, (one) => one.shard)) {
    const times = [...(byShard.get(shard) ?? []), ...(byShard.get(null) ?? [])].map(({ atUs }) => atUs);
    let last: Ownership | null = null;
    for (const next of all.toSorted((a, b) => a.token - b.token)) {
      if (last !== null) {
        const { lastUs, worker } = last;
        const endUs = next.firstUs;
        const sinceUs = times.reduce((since, atUs) => (atUs > since && atUs < endUs ? atUs : since), lastUs);
        gaps.push({ shard, worker, endUs, totalUs: endUs - lastUs, countedUs: endUs - sinceUs });
      }
      last = next;
    }
  }
  return gaps;
}
