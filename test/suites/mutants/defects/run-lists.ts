/** Seeded defects of `service.runs`: each lists a wrong run, or leaves a run out. */
import { inArea } from '../types.ts';

const RECORD = 'src/kit/flow/record';

export const runLists = inArea('kit', [
  {
    name: 'hint-counts-as-match',
    file: `${RECORD}/run-pages.ts`,
    about: 'Only the present state of a run decides whether it matches.',
    find: 'matches(run, query) && positionOf(run) > after',
    replace: 'positionOf(run) > after',
  },
  {
    name: 'stale-hint-lists-run-again',
    file: `${RECORD}/run-pages.ts`,
    about: 'A restarted run is listed only at its newest start.',
    find: 'matches(run, query) && positionOf(run) > after',
    replace: 'matches(run, query)',
  },
  {
    name: 'oldest-row-decides',
    file: `${RECORD}/runs-table.ts`,
    about: 'The newest row of an id is its state.',
    find: 'new Map(rows.toReversed().map(',
    replace: 'new Map(rows.map(',
  },
  {
    name: 'tag-without-value-is-dropped',
    file: `${RECORD}/find-runs.ts`,
    about: 'A filter with an undefined tag is refused.',
    find: 'if (missing !== undefined) throw',
    replace: 'if (missing === null) throw',
  },
  {
    name: 'tags-survive-keep-runs',
    file: `${RECORD}/old-runs.ts`,
    about: 'Tags are deleted after keepRuns.',
    find: 'deleteOldTags(database, service, now - keepMs, limit)',
    replace: 'deleteOldTags(database, service, 0, limit)',
  },
]);
