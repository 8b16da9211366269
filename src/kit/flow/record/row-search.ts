/** Suggests ended runs for a page, from the tables kit_runs and kit_run_tags. See run-pages.ts. */
import type { Sql } from '../../database/types.ts';
import type { RunName } from '../stored/records.ts';
import type { RunFilter } from './run-filter.ts';
import { positionOf, type RunSource } from './run-pages.ts';
import { withoutNul } from './runs-table.ts';

/** As in the index kit_runs_failed. Rows of the first releases have no start. */
const START = 'coalesce(started_at, 0)';

export function tagSource(sql: Sql, service: string, term: string): RunSource {
  return async (after, count) => {
    const { rows } = await sql.query<{ readonly position: string }>(
      'select position from kit_run_tags where service = $1 and tag = $2 and position > $3 order by position limit $4',
      [withoutNul(service), withoutNul(term), after, count],
    );
    return { positions: rows.map(({ position }) => position), hasMore: rows.length === count };
  };
}

/** The database cannot sort by position, so each statement reads whole milliseconds. */
export function rowSource(sql: Sql, service: string, { flow, state, idPrefix, since = 0 }: RunFilter): RunSource {
  const values: unknown[] = [withoutNul(service), since];
  const text = (value: string): string => `cast($${values.push(withoutNul(value))} as text)`;
  const prefix = idPrefix === undefined ? null : text(idPrefix);
  const conditions = [
    `service = $1 and ${START} >= $2`,
    ...(flow === undefined ? [] : [`flow = ${text(flow)}`]),
    // Only a literal lets the planner use the partial index.
    ...(state === undefined ? [] : [`state = ${state === 'failed' ? "'failed'" : text(state)}`]),
    ...(prefix === null ? [] : [`substr(id, 1, length(${prefix})) = ${prefix}`]),
  ];
  const [from, latest] = [`from kit_runs where ${conditions.join(' and ')}`, `$${values.length + 1}`];
  const oldest = `select ${START} ${from} and ${START} < ${latest} order by ${START} desc limit 1 offset $${values.length + 2}`;
  return async (after, count) => {
    const at = Number.MAX_SAFE_INTEGER - Number(after.slice(0, 16));
    const { rows } = await sql.query<RunName & { readonly at: number | string }>(
      `select flow, id, ${START} as at ${from} and ${START} between coalesce((${oldest}), 0) and ${latest}`,
      [...values, at, count - 1],
    );
    const all = rows.map((row) => positionOf({ ...row, startedAt: Number(row.at) }));
    const hasMore = rows.filter((row) => Number(row.at) < at).length >= count;
    return { positions: all.filter((position) => position > after).toSorted(), hasMore };
  };
}
