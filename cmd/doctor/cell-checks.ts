/** `kvorum doctor` on cells: a line for each cell, the worst first, and then their problems. */
import type { CellList } from '../cells/cells-option.ts';
import { statusOf, type CellStatus } from '../cells/cells-status.ts';
import { survey, type CellValues } from '../cells/cells-client.ts';
import type { Connection } from '../requests/client.ts';
import { UsageError } from '../exit.ts';
import { nullIfUnavailable } from '../requests/unreachable.ts';
import { isPeerPort } from '../parsing/parse.ts';
import type { Finding, Level } from './checks.ts';

/** `cell` is null for endpoints that have not said which cell of the set they are. */
export type CellFinding = Finding & { readonly cell: number | null };

const LEVELS: readonly Level[] = ['fail', 'warn', 'ok'];

const HELP: Readonly<Partial<Record<CellStatus['health'], string>>> = {
  down: 'start the nodes of this cell; the other cells go on meanwhile',
  refused: 'correct the endpoints in --cells or KVORUM_CELLS, or the token',
  missing: 'add its endpoints to --cells or KVORUM_CELLS',
};

/** `examine` checks one cluster. */
export async function examineCells(
  list: CellList,
  values: CellValues,
  examine: (connection: Connection) => Promise<readonly Finding[]>,
): Promise<{ readonly summaries: readonly CellFinding[]; readonly findings: readonly CellFinding[] }> {
  const peerPort = list.flat().find((endpoint) => isPeerPort(new URL(endpoint)));
  if (peerPort !== undefined) {
    throw new UsageError(`--cells: ${peerPort} names a peer port, and this command needs the HTTP API`);
  }
  const surveyed = await survey(list, values);
  const cells = await Promise.all(
    statusOf(surveyed).cells.map(async (status) => {
      const { connection } = surveyed.find(({ endpoints }) => endpoints === status.endpoints) ?? {};
      const canBeAsked = connection !== undefined && HELP[status.health] === undefined;
      // The cell may have stopped since the survey.
      const found = canBeAsked ? await examine(connection).catch(nullIfUnavailable) : null;
      const findings = (found ?? []).map((finding) => ({ ...finding, cell: status.index }));
      return { summary: found === null ? failureOf(status) : summaryOf(status, found), findings };
    }),
  );
  cells.sort((a, b) => LEVELS.indexOf(a.summary.level) - LEVELS.indexOf(b.summary.level));
  return { summaries: cells.map(({ summary }) => summary), findings: cells.flatMap(({ findings }) => findings) };
}

function failureOf({ index, health, problem }: CellStatus): CellFinding {
  const state = HELP[health] === undefined ? 'down' : health;
  const message = `${state}: ${problem ?? 'no node answers'}`;
  return { check: 'cell', cell: index, level: 'fail', message, help: HELP[state]! };
}

function summaryOf({ index, leader, members }: CellStatus, findings: readonly Finding[]): CellFinding {
  const checksWith = (level: Level): string[] => [
    ...new Set(findings.filter((finding) => finding.level === level).map(({ check }) => check)),
  ];
  const parts = [
    `${leader === null ? 'no leader' : `${leader} leads`}, ${members!.alive} of ${members!.all} members alive`,
    ...(checksWith('fail').length === 0 ? [] : [`failed: ${checksWith('fail').join(', ')}`]),
    ...(checksWith('warn').length === 0 ? [] : [`warnings: ${checksWith('warn').join(', ')}`]),
  ];
  const level = LEVELS.find((each) => checksWith(each).length > 0) ?? 'ok';
  return { check: 'cell', cell: index, level, message: parts.join('; '), help: null };
}
