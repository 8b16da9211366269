/**
 * Passes a long time for simulated services. Simulating each heartbeat of ten days would take
 * hours, but one jump would end only the first of three sleeps, because the second sleep begins
 * after the jump. So time is simulated while the services work, and the clocks jump from the end of
 * that work to just before the next time at which work is due.
 */
import type { ProcessGroup } from './processes/process-group.ts';
import type { StoredRuns } from './processes/stored-runs.ts';
import type { SimCell } from './sim-cell.ts';
import type { VirtualTime } from './virtual-time.ts';

/** Part of a `SimCluster` that a skip uses. */
interface Cluster {
  readonly cells: readonly SimCell[];
  readonly time: VirtualTime;
  advance(ms: number): Promise<void>;
}

/** Time after a jump in which the members tell each other their new time. Timers wait for it. */
export const AFTER_JUMP_MS = 500;
/** Distance from a jump's end to the due time, in which the owners read their timers. */
const LEAD_MS = AFTER_JUMP_MS + 200;
/** The services are idle after this time without a write, commit or request. */
const QUIET_MS = 1000;
/** Further time before the first jump, because a service that has just started has no shards. */
const START_MS = 2000;
/**
 * Time that an overdue run gets to continue, for example from a slow step. It is limited, because a
 * stuck run stays overdue.
 */
const PATIENCE_MS = 30_000;

/** Reads in each cell that has a leader. Resolves with null if a leader cannot serve the read. */
export async function readCells<T>(cluster: Cluster, read: (runs: StoredRuns) => Promise<T[]>): Promise<T[] | null> {
  // Tests without services do not load the kit.
  const { StoredRuns } = await import('./processes/stored-runs.ts');
  const reads = cluster.cells.flatMap(({ leader }) => (leader === null ? [] : [read(new StoredRuns(leader.node))]));
  // A node serves a large read in several turns of its event loop.
  const results = await cluster.time.settle(Promise.all(reads), QUIET_MS).catch(() => null);
  return results?.flat() ?? null;
}

export async function skipTime(cluster: Cluster, group: ProcessGroup, ms: number): Promise<void> {
  const end = group.wallNow + ms;
  let writtenAt = group.wallNow;
  for (let leadMs = START_MS; group.wallNow < end;) {
    const { revision, state } = group;
    await cluster.advance(Math.min(leadMs + QUIET_MS, end - group.wallNow));
    leadMs = 0;
    const now = group.wallNow;
    if (group.revision !== revision) writtenAt = now;
    let next = Math.min(end, group.nextWork());
    if (group.state !== state || cluster.time.now < group.recoveredAt || next - now <= QUIET_MS) continue;
    const dueTimes = await readCells(cluster, (runs) => runs.dueTimes());
    const isElecting = cluster.cells.some(({ leader, nodes }) => leader === null && nodes.some(({ alive }) => alive));
    // Timers that cannot be read count as overdue.
    let isBusy = (dueTimes === null || isElecting) && now < writtenAt + PATIENCE_MS;
    for (const due of dueTimes ?? []) {
      if (due > now) next = Math.min(next, due);
      else isBusy ||= now < Math.max(due, writtenAt) + PATIENCE_MS;
    }
    if (isBusy || next - group.wallNow <= QUIET_MS) continue;
    group.jump(Math.floor(next - group.wallNow - LEAD_MS), AFTER_JUMP_MS + 1);
    leadMs = LEAD_MS;
  }
}
