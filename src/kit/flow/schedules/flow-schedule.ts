/**
 * Starts the runs of a scheduled flow. The owner of the flow's shard does this, and notes the time
 * up to which it has done so.
 *
 * A run may belong to another cell than that note. If only the run's cell is restored before the
 * run has a copy, the note would hide that the run is lost. So the service repeats such a
 * start at each look, and notes its time only when the run has ended. As with missed times, the
 * next time takes its place.
 */
import { pause } from '../../../base/environment.ts';
import { put, type Shard } from '../../../client/index.ts';
import { keepTrying } from '../../keep-trying.ts';
import type { KitContext } from '../../types.ts';
import { writeOwned } from '../shard/owned-writes.ts';
import { ensureRun } from '../requests/requests.ts';
import { scheduledRunId } from '../stored/run-id.ts';
import type { Schedule } from './schedule.ts';

export interface ScheduledFlow {
  readonly name: string;
  readonly schedule: Schedule;
  /** Expression and time zone. After a change, earlier times do not count as missed. */
  readonly text: string;
}

interface ScheduleRecord {
  readonly schedule: string;
  /** Time up to which runs were started, in milliseconds since 1970. */
  readonly until: number;
}

/** Longest time between two looks at the clock, which may be set meanwhile. */
const LOOK_MS = 60_000;

/** Runs until `stop` aborts. Never rejects. `knowsEnds`: kit_runs keeps a run from repeating. */
export async function runSchedule(
  context: KitContext,
  shard: Shard,
  flow: ScheduledFlow,
  knowsEnds: boolean,
  stop: AbortSignal,
): Promise<void> {
  await keepTrying(context, { part: `schedule of ${flow.name}`, signal: stop }, async () => {
    await followSchedule(context, shard, flow, knowsEnds, stop);
    return true;
  });
}

async function followSchedule(
  context: KitContext,
  shard: Shard,
  flow: ScheduledFlow,
  knowsEnds: boolean,
  stop: AbortSignal,
): Promise<void> {
  const { environment, client, keys } = context;
  const key = keys.schedule(flow.name);
  const write = (until: number): Promise<boolean> => {
    const record: ScheduleRecord = { schedule: flow.text, until };
    return writeOwned(context, shard, () => [put(key, JSON.stringify(record))]);
  };
  const entry = await client.get(key);
  const stored = entry === null ? null : (JSON.parse(entry.value) as ScheduleRecord);
  let until = environment.wallNow();
  if (stored?.schedule === flow.text) until = stored.until;
  else if (!(await write(until))) return;
  while (!stop.aborted) {
    const now = environment.wallNow();
    // An owner whose clock was ahead may have stored a later time. The ids prevent a second run.
    until = Math.min(until, now);
    const due = flow.schedule.last(until, now);
    if (due !== null) {
      // A second start of the same id has no effect.
      const id = runIdOf(flow.name, due);
      const start = { flow: flow.name, id, input: new Date(due).toISOString(), mayRepeat: true };
      // The run may belong to another cell. Its outage must not delay the handoff of this shard.
      const cell = context.cell?.contextOf(id);
      const { result } = await ensureRun(
        cell ?? context,
        { ...start, ...(cell && { signal: stop }) },
        scheduledRunId(id),
      );
      const mayBeLost = result === null && cell !== undefined && cell.client !== client;
      if (!(mayBeLost && knowsEnds)) {
        until = due;
        if (!(await write(until))) return;
        continue;
      }
    }
    const next = flow.schedule.next(now);
    const leftMs = (next ?? Infinity) - environment.wallNow();
    environment.expectWork?.(leftMs);
    await pause(environment, Math.min(LOOK_MS, Math.max(1, leftMs)), stop);
  }
}

/** Id of the run for a scheduled time, for example `report@2026-12-20T02:00Z`. */
export function runIdOf(flow: string, time: number): string {
  return `${flow}@${new Date(time).toISOString().replace(/(?::00)?\.000Z$/u, 'Z')}`;
}
