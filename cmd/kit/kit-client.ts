/** The clients of `kvorum kit` commands, which fail with exit code 3 for an unknown name. */
import type { Client } from '../../src/client/index.ts';
import { KvorumError } from '../../src/errors.ts';
import { CELLS_OPTION, checkOneTarget, chosenCells } from '../cells/cells-option.ts';
import { withClient } from '../requests/cluster-client.ts';
import type { Invocation } from '../command.ts';
import { CLIENT_OPTIONS } from '../requests/connection.ts';
import { EXIT, exitCodeOf, type ExitCode } from '../exit.ts';
import type { KitCells } from './kit-cells.ts';
import { option, type Option, type Options } from '../parsing/options.ts';
import { texts } from '../parsing/parse.ts';
import { printAnswer } from '../output/output.ts';
import { nullIfUnavailable } from '../requests/unreachable.ts';

export const KIT_OPTIONS = { ...CELLS_OPTION, ...CLIENT_OPTIONS } satisfies Options;

export type KitInvocation = Pick<Invocation<typeof KIT_OPTIONS>, 'values' | 'given'>;

export interface KitScope {
  /** Names that must be known. */
  readonly service?: string | undefined;
  readonly topic?: string | undefined;
  /** The command checks the names itself. */
  readonly checksNames?: boolean;
  /** The command only lists, so it may show a part of the cells. */
  readonly isList?: true;
}

/** Runs `use` with the cluster of `--endpoints`, or with all cells of `--cells`. */
export async function withKit<T>(
  { values, given }: KitInvocation,
  scope: KitScope,
  use: (cells: KitCells) => Promise<T>,
): Promise<T> {
  const { KitCells } = await import('./kit-cells.ts');
  const checked = async (cells: KitCells): Promise<T> => {
    if (scope.checksNames !== true) await checkNames(cells, scope);
    return await use(cells);
  };
  const list = chosenCells(values, given);
  checkOneTarget(given);
  if (list !== null) {
    const { withCells } = await import('../cells/cells-client.ts');
    return await withCells(list, values, (cells) => checked(new KitCells(cells.all, (index) => cells.describe(index))));
  }
  return await withClient(values, async (client) => {
    const cells = new KitCells([client]);
    for (const index of await otherCells(client, scope)) cells.missing.add(index);
    return await checked(cells);
  });
}

/** Returns the cells that have the rest of the data. Rejects if the command needs them. */
async function otherCells(client: Client, { service, isList }: KitScope): Promise<number[]> {
  const { readCellRecord } = await import('../../src/client/cells/cell-tools.ts');
  const { shardCountOf, SHARDS, unlessForbidden } = await import('../../src/kit/tools.ts');
  const record = await readCellRecord(client);
  if (record === null || record.count === 1) return [];
  if (service !== undefined && (await unlessForbidden(shardCountOf(client, service))) === SHARDS) return [];
  const place = `the endpoints belong to cell ${record.index} of ${record.count}`;
  const advice = 'give all cells with --cells or KVORUM_CELLS, in place of --endpoints';
  if (isList !== true) throw new KvorumError('ERR_CONFIG', `${place}, and this command needs the whole set: ${advice}`);
  console.error(`kvorum: warning: ${place}, and the list lacks the other cells: ${advice}`);
  return Array.from({ length: record.count }, (_, index) => index).filter((index) => index !== record.index);
}

/** Prints a list. If it lacks cells, the JSON names them, and the exit code is 5. */
export async function printList(
  { values }: KitInvocation,
  { missing }: KitCells,
  answer: object,
  text: string,
): Promise<ExitCode> {
  await printAnswer(values, missing.size === 0 ? answer : { ...answer, missingCells: [...missing] }, text);
  return missing.size === 0 ? EXIT.ok : EXIT.unavailable;
}

/** Rejects with ERR_NOT_FOUND, which lists the known names, if no cell knows a name. */
export async function checkNames(cells: KitCells, { service, topic }: KitScope): Promise<void> {
  if (cells.missing.size > 0) return;
  const { checkService, checkTopic } = await import('../../src/kit/tools.ts');
  if (service !== undefined) await anyCell(cells, (client) => checkService(client, service));
  if (topic !== undefined) await anyCell(cells, (client) => checkTopic(client, topic));
}

/** Resolves with the first success, so a cell that is down causes no delay. */
async function anyCell(cells: KitCells, check: (client: Client) => Promise<void>): Promise<void> {
  await Promise.any(cells.all.map(check)).catch(({ errors }: AggregateError) => {
    const failures = errors as unknown[];
    // The command itself reports a cell that is down, and that cell may know the name.
    const isDown = (error: unknown): boolean => exitCodeOf(error) === EXIT.unavailable;
    if (failures.some(isDown) && !failures.every(isDown)) return;
    throw failures[0];
  });
}

/** Rejects with ERR_NOT_FOUND for a flow that the code lacks. Call it only if no run was found. */
export async function checkFlowName(cells: KitCells, service: string, flow: string | undefined): Promise<void> {
  if (flow === undefined || cells.missing.size > 0) return;
  const { checkFlow } = await import('../../src/kit/tools.ts');
  // The declaration only improves an error, so the home cell may be down.
  const home = await cells.home(service).catch(nullIfUnavailable);
  if (home !== null) await checkFlow(home, service, flow);
}

/** Warns if the service has no instance in this cluster. The caller has unfinished runs. */
export async function warnIfNoInstance(client: Client, service: string, waiting: string): Promise<void> {
  const { instancesOf, unlessForbidden } = await import('../../src/kit/tools.ts');
  // A service that has never started has no shard space.
  const count = await unlessForbidden(instancesOf(client, service).then((instances) => instances?.length ?? 0));
  if (count === 0) console.error(`kvorum: warning: no instance of the service is running, so ${waiting}`);
}

export function nameOption(flags: string, description: string): Option<readonly string[]> {
  return option({ flags, description, parse: texts, fallback: [], callOnly: true });
}
