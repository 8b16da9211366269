/** Opens the cells of a set: asks all endpoints for their cell, and makes a client of each cell. */
import { KvorumError } from '../../errors.ts';
import { readVariable } from '../../outside-text.ts';
import { Backoff } from '../calls/backoff.ts';
import { isTransient } from '../calls/retry.ts';
import { createClient } from '../client.ts';
import { text } from '../codec.ts';
import { openEndpoints } from '../connect.ts';
import { durationMs } from '../duration.ts';
import { REAL_ENVIRONMENT, sleep } from '../environment.ts';
import { fromEnvironment } from '../from-environment.ts';
import type { ConnectOptions } from '../options.ts';
import type { ClientTransport } from '../transport/api.ts';
import { checkComplete, checkDistinct, checkIsCell, checkOneCluster, checkOneSet } from './cell-checks.ts';
import type { CellReport } from './cell-checks.ts';
import { CellDirectory, probe } from './cell-directory.ts';
import type { CellGroup, ProbeOptions } from './cell-directory.ts';
import { checkCellCount, parseCells } from './cell-list.ts';
import type { CellEndpoints } from './cell-list.ts';
import { Cells } from './cells.ts';

/** Opens new transports to the endpoints that were configured as one cell. */
export type CellOpener = () => ReturnType<typeof openEndpoints>;

/** Implements `connectCells`. */
export function connectCells(given: CellEndpoints | undefined, chosen: ConnectOptions): Promise<Cells> {
  const cells = given === undefined ? parseCells(cellsVariable()) : listOf(given);
  const options = given === undefined ? fromEnvironment(chosen, cells.flat()).options : chosen;
  return openCells(
    cells.map((endpoints) => () => openEndpoints(endpoints, options)),
    options,
  );
}

export async function openCells(openers: readonly CellOpener[], options: ConnectOptions): Promise<Cells> {
  const { environment = REAL_ENVIRONMENT, timeout = '10s', attemptTimeout = '3s' } = options;
  const timeoutMs = durationMs('timeout', timeout);
  const attemptMs = Math.ceil(Math.min(60_000, timeoutMs, durationMs('attemptTimeout', attemptTimeout)));
  const probing = { environment, timeoutMs: attemptMs };
  // These transports serve only the survey: it is not known yet which client gets which endpoints.
  const surveyed = openers.map((open) => open().transports);
  let reports: readonly (CellReport | null)[];
  try {
    reports = await survey(surveyed, probing, timeoutMs);
  } finally {
    await Promise.all(surveyed.flat().map((transport) => transport.close()));
  }
  const answered = reports.filter((report) => report !== null);
  const known = checkOneSet(answered);
  checkDistinct(answered);
  checkComplete(answered, openers.length);

  const groups = surveyed.map<CellGroup>((transports, at) => ({
    endpoints: transports.map(({ endpoint }) => endpoint),
    report: reports[at]!,
  }));
  const directory = new CellDirectory(groups, known, probing);
  const clients = groups.map((_, index) => {
    const opened = directory.candidates(index).map((group) => ({ group, ...openers[groups.indexOf(group)]!() }));
    const transports = opened.flatMap((each) => directory.guard(index, each.group, each.transports));
    return createClient(transports, text, options, { discovery: opened[0]!.discovery });
  });
  return new Cells(known.record.set, clients, (index) => {
    const candidates = directory.candidates(index);
    return candidates.length === 1 ? candidates[0]!.endpoints : [];
  });
}

/** Returns a report of each cell, or null if it is down. Repeats until one cell has answered. */
async function survey(
  cells: readonly (readonly ClientTransport[])[],
  probing: ProbeOptions,
  timeoutMs: number,
): Promise<(CellReport | null)[]> {
  const { environment } = probing;
  const deadline = environment.now() + timeoutMs;
  const backoff = new Backoff(environment, {});
  for (;;) {
    const results = await Promise.all(
      cells.map((transports) => Promise.allSettled(transports.map((transport) => probe(transport, probing)))),
    );
    const failures = results.flat().flatMap((each) => (each.status === 'rejected' ? [each.reason as Error] : []));
    const lasting = failures.find((error) => !KvorumError.is(error) || !isTransient(error));
    if (lasting !== undefined) throw lasting;
    const reports = results.map((settled) => {
      const answers = settled.flatMap((each) => (each.status === 'fulfilled' ? [each.value] : []));
      checkOneCluster(answers);
      const [report] = answers;
      if (report === undefined) return null;
      checkIsCell(report);
      return report;
    });
    if (reports.some((report) => report !== null)) return reports;
    const delayMs = backoff.next();
    if (environment.now() + delayMs >= deadline) {
      const [cause] = failures;
      throw new KvorumError('ERR_UNAVAILABLE', `no cell has answered within ${timeoutMs} ms: ${cause!.message}`, {
        cause,
      });
    }
    await sleep(environment, delayMs);
  }
}

function listOf(given: CellEndpoints): readonly (readonly string[])[] {
  if (typeof given === 'string') return parseCells(given, 'the argument of connectCells()');
  const cells = Array.isArray(given) ? given.map((cell: unknown) => [cell].flat()) : [[given]];
  // The message does not show the argument: it may be the options, with a token.
  if (!cells.every((cell): cell is string[] => cell.length > 0 && cell.every((each) => typeof each === 'string'))) {
    const message = 'connectCells() takes a list with the URLs of each cell, and then the options';
    throw new KvorumError('ERR_INVALID_ARGUMENT', message);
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
