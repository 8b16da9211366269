/** Plans a world of races: its restarts, and its cases. A case is a changing flow and one run. */
import { Random } from '../../../../../src/testing/index.ts';
import { excused } from '../excuses.ts';
import { addChange, addPromise } from './race-edits.ts';
import { RaceProgramWriter, rowsOf, rowsOutsideRaces } from './race-programs.ts';
import type { Row } from './race-programs.ts';
import { storeFragileWinners } from './stored-winners.ts';

export interface RaceCase {
  /** Name of the flow, and id of its run. */
  readonly id: string;
  readonly program: Row;
  readonly startMinute: number;
}

/** The process that runs from a restart on. */
export interface Deployment {
  /** Version of the flows, from 1 to 3. The flows do not use the option `version`. */
  readonly version: number;
  readonly hasReleasedKit: boolean;
  /** The slow promises of the flows take 25 s. */
  readonly isSlow: boolean;
  /** The process has no room for waiting runs, so it replays a run whenever that continues. */
  readonly evictsRuns: boolean;
}

export interface Restart extends Deployment {
  readonly minute: number;
  /** Otherwise the earlier process hands its runs over. */
  readonly isCrash: boolean;
  /** `work`: while steps are under way. `winner`: just after a function has got a winner. */
  readonly moment: 'quiet' | 'work' | 'winner';
}

export interface RacePlan {
  readonly seed: number;
  readonly hasDatabase: boolean;
  readonly first: Deployment;
  readonly restarts: readonly Restart[];
  readonly cases: readonly RaceCase[];
}

export interface RacePlanOptions {
  /** `upgrade`: a released kit begins the runs. `rollback`: a released kit finishes them. */
  readonly kitChange?: 'upgrade' | 'rollback' | undefined;
  readonly shareOfShortFlows?: number;
}

interface CaseLimits extends Pick<RacePlanOptions, 'kitChange'> {
  readonly shareOfShortFlows: number;
  readonly hasDatabase: boolean;
  readonly hasRollback: boolean;
  readonly hasSlowPromises: boolean;
}

/** Versions of the processes of a world, by its seed. Half of the worlds have a rollback. */
const HISTORIES = [
  [1, 1, 2, 2, 1, 2, 3, 3],
  [1, 1, 1, 2, 2, 3, 3, 3],
  [1, 1, 2, 3, 3, 2, 3, 3],
  [1, 1, 2, 2, 2, 2, 3, 3],
] as const;
const MINUTES_BETWEEN_RESTARTS = 3;
const LAST_START_MINUTE = 17;

export function planRaces(seed: number, count: number, options: RacePlanOptions = {}): RacePlan {
  const { kitChange, shareOfShortFlows = 0.5 } = options;
  const random = new Random(seed);
  const versions: readonly number[] = HISTORIES[seed % HISTORIES.length]!;
  const deployments = versions.map((version, at): Deployment => ({
    version,
    hasReleasedKit: kitChange === 'upgrade' ? at < 2 : kitChange === 'rollback' && at >= versions.length - 2,
    // The last process replays the runs that a slow promise has held.
    isSlow: at < versions.length - 1 && random.chance(0.6),
    evictsRuns: random.chance(0.3),
  }));
  const restarts = deployments.slice(1).map((deployment, at): Restart => ({
    ...deployment,
    minute: (at + 1) * MINUTES_BETWEEN_RESTARTS,
    isCrash: random.chance(0.6),
    moment: random.pick(['quiet', 'work', 'winner', 'winner'] as const),
  }));
  const limits = {
    kitChange,
    shareOfShortFlows,
    hasDatabase: seed % 3 === 0,
    hasRollback: versions.some((version, at) => version < (versions[at - 1] ?? 0)),
    hasSlowPromises: !excused('A promise takes more than 10 s', kitChange !== undefined),
  };
  const cases = Array.from({ length: count }, (_, i) => planCase(random.fork(), `race case ${i}`, limits));
  return { seed, hasDatabase: limits.hasDatabase, first: deployments[0]!, restarts, cases };
}

function planCase(random: Random, id: string, limits: CaseLimits): RaceCase {
  const { hasDatabase, hasRollback, hasSlowPromises, kitChange, shareOfShortFlows } = limits;
  const writer = new RaceProgramWriter(random, hasDatabase);
  const isShort = random.chance(shareOfShortFlows);
  const program = isShort ? writer.writeShort() : writer.write();
  // The first row is the function itself, and the others are its branches.
  const allRows = rowsOf(program).slice(Number(isShort));
  // A released kit may change the winner of a race that has a promise or a changed call.
  const promiseRows = kitChange === undefined ? allRows : rowsOutsideRaces(program);
  const changedRows = kitChange === 'rollback' ? rowsOutsideRaces(program) : allRows;
  const isSlow = random.chance(isShort ? 0.6 : 0.3) && hasSlowPromises;
  for (let left = random.between(0, 3); left > 0; left--) addPromise(random, promiseRows, isSlow && random.chance(0.7));
  for (const version of random.chance(0.7) ? [2, 3] : []) {
    for (let left = random.between(1, 2); left > 0; left--) addChange(random, changedRows, writer, version);
  }
  storeFragileWinners(program, hasRollback, kitChange !== undefined);
  return { id, program, startMinute: random.between(0, LAST_START_MINUTE) };
}
