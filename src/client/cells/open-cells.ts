/** Opens the cells of a set: asks all endpoints for their cell, and makes a client of each cell. */
import { Backoff } from '../../base/backoff.ts';
import { durationMs } from '../../base/duration-option.ts';
import { sleep } from '../../base/environment.ts';
import { isTransient } from '../../base/retry.ts';
import { invalid, KvorumError } from '../../errors.ts';
import { readVariable } from '../../base/user-input.ts';
import { createClient } from '../client.ts';
import { text } from '../codec.ts';
import { fromEnvironment } from '../from-environment.ts';
import { CONNECT_OPTIONS, type ConnectOptions } from '../options.ts';
import type { Discovery } from '../transport/endpoints.ts';
import { checkNames } from '../calls/unknown-options.ts';
import { checkComplete, checkDistinct, checkIsCell, checkOneCluster, checkOneSet } from './cell-checks.ts';
import { CellDirectory, type CellGroup } from './cell-directory.ts';
import { checkCellCount, parseCells, type CellEndpoints } from './cell-list.ts';
import { laterDiscovery, openersOf, type CellOpener } from './cell-opener.ts';
import { probeOptionsOf, surveyCells, type CellSurvey, type ProbeOptions } from './cell-survey.ts';
import { Cells } from './cells.ts';

/** Implements `connectCells`. */
export function connectCells(given: CellEndpoints | undefined, chosen: ConnectOptions): Promise<Cells> {
  checkNames('connectCells', chosen, CONNECT_OPTIONS);
  const cells = given === undefined ? parseCells(cellsVariable()) : listOf(given);
  const options = given === undefined ? fromEnvironment(chosen, cells.flat()).options : chosen;
  return openCells(openersOf(cells, options), options);
}

export async function openCells(openers: readonly CellOpener[], options: ConnectOptions): Promise<Cells> {
  const probing = probeOptionsOf(options);
  const groups = await findGroups(openers, probing, durationMs('timeout', options.timeout ?? '10s'));
  const answered = groups.flatMap(({ report }) => report ?? []);
  const known = checkOneSet(answered);
  checkDistinct(answered);
  checkComplete(answered, groups.length);

  const directory = new CellDirectory(groups, known, probing);
  const clients = groups.map((_, index) => {
    const opened = new Map(directory.candidates(index).map((group) => [group, openers[groups.indexOf(group)]!.open()]));
    const transports = [...opened].flatMap(([group, each]) => directory.guard(index, group, each.transports));
    const ownDiscovery = (): Discovery => opened.get(directory.candidates(index)[0]!)!.discovery!;
    const discovery = options.discover === true ? laterDiscovery(ownDiscovery) : null;
    return createClient(transports, text, options, { discovery });
  });
  return new Cells(known.record.set, clients, (index) => {
    const candidates = directory.candidates(index);
    return candidates.length === 1 ? candidates[0]!.endpoints : [];
  });
}

/** Repeats the survey until one cell has answered. The other cells may be down. */
async function findGroups(
  openers: readonly CellOpener[],
  probing: ProbeOptions,
  timeoutMs: number,
): Promise<CellGroup[]> {
  const { environment } = probing;
  const deadline = environment.now() + timeoutMs;
  const backoff = new Backoff(environment, {});
  for (;;) {
    const leftMs = Math.max(1, Math.ceil(deadline - environment.now()));
    const surveys = await surveyCells(openers, { environment, timeoutMs: Math.min(probing.timeoutMs, leftMs) });
    const groups = surveys.map(groupOf);
    if (groups.some(({ report }) => report !== null)) return groups;
    const delayMs = backoff.next();
    if (environment.now() + delayMs >= deadline) {
      const cause = surveys[0]!.failures[0]!;
      throw new KvorumError('ERR_UNAVAILABLE', `no cell has answered within ${timeoutMs} ms: ${cause.message}`, {
        cause,
      });
    }
    await sleep(environment, delayMs);
  }
}

function groupOf({ endpoints, reports, failures }: CellSurvey): CellGroup {
  const lasting = failures.find((error) => !isTransient(error));
  if (lasting !== undefined) throw lasting;
  checkOneCluster(reports);
  const [report] = reports;
  if (report === undefined) return { endpoints, report: null };
  checkIsCell(report);
  return { endpoints, report };
}

function listOf(given: CellEndpoints): readonly (readonly string[])[] {
  if (typeof given === 'string') return parseCells(given, 'the argument of connectCells()');
  const cells = Array.isArray(given) ? given.map((cell: unknown) => [cell].flat()) : [[given]];
  // The message does not show the argument: it may be the options, with a token.
  if (!cells.every((cell): cell is string[] => cell.length > 0 && cell.every((each) => typeof each === 'string'))) {
    const message = 'connectCells() takes a list with the URLs of each cell, and then the options';
    throw invalid(message);
  }
  checkCellCount(cells.length, 'the argument of connectCells()');
  return cells;
}

function cellsVariable(): string {
  const { process } = globalThis as { readonly process?: { readonly env?: Record<string, string | undefined> } };
  const value = readVariable(process?.env ?? {}, 'KVORUM_CELLS');
  if (value !== undefined) return value;
  const message = 'pass the cells, or set KVORUM_CELLS="http://10.0.0.1:7101;http://10.0.0.1:7111"';
  throw new KvorumError('ERR_CONFIG', message, { details: { variable: 'KVORUM_CELLS' } });
}
