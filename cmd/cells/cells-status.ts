/** `kvorum cells status` and `kvorum status --cells`: a line for each cell, the worst first. */
import { isTransient } from '../../src/base/retry.ts';
import {
  checkDistinct,
  checkIsCell,
  checkOneCluster,
  checkSameSet,
  usualCell,
  type CellReport,
} from '../../src/client/cells/cell-checks.ts';
import type { CellSurvey } from '../../src/client/cells/cell-survey.ts';
import { KvorumError } from '../../src/errors.ts';
import type { CellList } from './cells-option.ts';
import { EXIT, type ExitCode } from '../exit.ts';
import { printable, printAnswer, table } from '../output/output.ts';
import { survey, type CellValues } from './cells-client.ts';

/** States of a cell, the worst first, each with its exit code. */
const EXIT_CODES = {
  down: EXIT.unavailable,
  'no leader': EXIT.unavailable,
  refused: EXIT.usage,
  missing: EXIT.usage,
  degraded: EXIT.ok,
  ok: EXIT.ok,
} as const;

type Health = keyof typeof EXIT_CODES;

export interface CellStatus {
  /** Null: these endpoints are no cell of the set, or have not said which one. */
  readonly index: number | null;
  readonly endpoints: readonly string[];
  readonly clusterId: string | null;
  readonly leader: string | null;
  readonly revision: number | null;
  /** Members without agents: those that are alive, and all. */
  readonly members: { readonly alive: number; readonly all: number } | null;
  readonly health: Health;
  readonly problem: string | null;
}

export interface CellsStatus {
  /** Id of the set and number of its cells; null if no cell has answered. */
  readonly set: string | null;
  readonly count: number | null;
  readonly cells: readonly CellStatus[];
}

const UNKNOWN = { index: null, clusterId: null, leader: null, revision: null, members: null } as const;

export async function showCells(list: CellList, values: CellValues): Promise<ExitCode> {
  const status = statusOf(await survey(list, values));
  await printAnswer(values, status, textOf(status));
  return EXIT_CODES[status.cells[0]!.health];
}

export function statusOf(surveys: readonly CellSurvey[]): CellsStatus {
  const usual = usualCell(surveys.flatMap(({ reports }) => reports.slice(0, 1)));
  const accepted: CellReport[] = [];
  const cells = surveys.map((each) => statusOfCell(each, usual, accepted));
  const count = usual?.record.count ?? null;
  const unseen = Array.from({ length: count ?? 0 }, (_, index) => index).filter(
    (index) => !accepted.some(({ record }) => record.index === index),
  );
  const unplaced = cells.filter(({ index }) => index === null);
  if (unplaced.length === 1 && unseen.length === 1 && unplaced[0]!.health === 'down') {
    cells[cells.indexOf(unplaced[0]!)] = { ...unplaced[0]!, index: unseen[0]! };
  }
  // If other endpoints are down or refused, it is unknown which of these cells they stand for.
  for (const index of unseen.slice(unplaced.length)) {
    const problem = `the set has ${count} cells: add the endpoints of this one`;
    cells.push({ ...UNKNOWN, index: unplaced.length === 0 ? index : null, endpoints: [], health: 'missing', problem });
  }
  const rank = ({ health }: CellStatus): number => Object.keys(EXIT_CODES).indexOf(health);
  cells.sort((a, b) => rank(a) - rank(b) || (a.index ?? -1) - (b.index ?? -1));
  return { set: usual?.record.set ?? null, count, cells };
}

/** Adds the report of a cell of the set to `accepted`. */
function statusOfCell(cell: CellSurvey, usual: CellReport | null, accepted: CellReport[]): CellStatus {
  const { endpoints, reports, failures } = cell;
  const lasting = failures.find((error) => !isTransient(error));
  if (lasting !== undefined) return { ...UNKNOWN, endpoints, health: 'refused', problem: lasting.message };
  const [first] = reports;
  if (first === undefined) return { ...UNKNOWN, endpoints, health: 'down', problem: failures[0]!.message };
  try {
    checkOneCluster(reports);
    checkIsCell(first);
    checkSameSet(first, usual!);
    checkDistinct([...accepted, first]);
  } catch (error) {
    if (!KvorumError.is(error, 'ERR_CONFIG')) throw error;
    return { ...UNKNOWN, endpoints, clusterId: first.clusterId, health: 'refused', problem: error.message };
  }
  accepted.push(first);

  const views = reports.map(({ cluster }) => cluster).toSorted((a, b) => b.term - a.term || b.revision - a.revision);
  const newest = views[0]!;
  const leader = views.find((view) => view.term === newest.term && view.leader !== null)?.leader ?? null;
  const members = (views.find(({ name }) => name === leader) ?? newest).members.filter(({ role }) => role !== 'agent');
  const ailing = members.filter(({ health }) => health !== 'alive');
  const problems = [
    ...ailing.map(({ name, health }) => `${name} is ${health}`),
    ...failures.map(({ message }) => message),
  ];
  return {
    index: first.record.index,
    endpoints,
    clusterId: first.clusterId,
    leader,
    revision: newest.revision,
    members: { alive: members.length - ailing.length, all: members.length },
    health: leader === null ? 'no leader' : problems.length > 0 ? 'degraded' : 'ok',
    problem: problems.length > 0 ? problems.join('; ') : null,
  };
}

function textOf({ set, count, cells }: CellsStatus): string {
  const rows = cells.map(({ index, endpoints, leader, revision, members, health, problem }) =>
    [
      String(index ?? '?'),
      endpoints[0] ?? '-',
      leader ?? '-',
      members === null ? '-' : `${members.alive}/${members.all}`,
      String(revision ?? '-'),
      problem === null ? health : `${health} (${problem})`,
    ].map(printable),
  );
  const head = set === null ? '' : `set ${printable(set)} of ${count} ${count === 1 ? 'cell' : 'cells'}\n\n`;
  return head + table(['CELL', 'ENDPOINT', 'LEADER', 'MEMBERS', 'REVISION', 'HEALTH'], rows);
}
