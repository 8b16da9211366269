/** Checks that a move is possible. Each refusal says what to do. */
import { KIT_PREFIX } from '../../base/kit-prefix.ts';
import type { Client } from '../../client/index.ts';
import { KvorumError } from '../../errors.ts';
import { CELL_COUNTS } from '../cells/cell-place.ts';
import { counted } from '../start-move/drain-check.ts';
import { closedSize, readMovedMark } from '../cells/moved-mark.ts';
import { spaceOf } from '../cells/service-space.ts';
import type { Database } from '../database/types.ts';
import { NEVER } from '../flow/stored/repair-request.ts';
import { endOf, ServiceKeys, SHARDS } from '../keys.ts';
import { foldersOf, listTopicNames, servicesOfTopic, shardCountOf } from '../names/known-names.ts';
import { checkDatabase } from './database-move.ts';
import { countNamedKeys, type Names } from './named-copy.ts';

/** Timers of a list that looks for repairs. The list skips the rest of its last shard. */
const TIMER_PAGE = 32;

export function refusal(message: string): KvorumError {
  return new KvorumError('ERR_CONFIG', message);
}

/** Returns the services that have keys or topics in a set. Other shard spaces are no services. */
export async function servicesOf(cells: readonly Client[]): Promise<string[]> {
  const names = new Set<string>();
  for (const client of cells) {
    for (const name of await foldersOf(client, 'kit/s/')) names.add(name);
    for (const topic of await listTopicNames(client)) {
      const { publisher, subscribers } = await servicesOfTopic(client, topic);
      for (const name of [publisher ?? [], subscribers].flat()) names.add(name);
    }
  }
  return [...names].toSorted();
}

export interface ServiceCheck {
  readonly move: string;
  /** The move has its record, so it may have closed shard spaces. */
  readonly hasBegun: boolean;
  readonly from: readonly Client[];
  readonly count: number;
  readonly databases: ReadonlyMap<string, Database | null>;
  /** The operator has confirmed that no service calls `transact` in the new set. */
  readonly isWithoutTransact: boolean;
}

/** Returns the services of the old set. */
export async function checkServices(check: ServiceCheck): Promise<string[]> {
  const { from, count, databases } = check;
  const services = await servicesOf(from);
  const unknown = [...databases.keys()].filter((name) => !services.includes(name));
  if (unknown.length > 0) {
    throw refusal(`the old set has no service ${unknown.join(', ')}; it has: ${services.join(', ') || 'none'}`);
  }
  if (services.length > 0 && !CELL_COUNTS.includes(count)) {
    throw refusal(`services cannot run on ${count} cells: give the new set 1, 2, 4, 8 or 16`);
  }
  for (const service of services) {
    for (const client of from) await checkIsOnSet(client, service, check);
  }
  const unnamed = services.filter((name) => !databases.has(name));
  if (unnamed.length > 0) {
    throw refusal(
      `all services of a set move together: name the database of ${unnamed.join(', ')} with ` +
        `--database ${unnamed[0]}=URL, or with --database ${unnamed[0]}=none if the service has none`,
    );
  }
  for (const service of services) await checkDatabase(service, databases.get(service)!, from);
  for (const service of services) await checkNoTransact(service, check);
  return services;
}

/** A service loses `transact` when it moves to cells. Its `once` records show the calls. */
async function checkNoTransact(service: string, check: ServiceCheck): Promise<void> {
  const { from, count, hasBegun, isWithoutTransact } = check;
  if (isWithoutTransact || from.length > 1 || count === 1) return;
  const records = await from[0]!.count({ prefix: new ServiceKeys(service).onceRecords });
  if (records === 0) return;
  throw refusal(
    `${service} has ${counted(records, 'record')} of recent \`service.transact\` calls. On ${count} cells, each such ` +
      'call fails with ERR_CONFIG, because a transaction cannot span clusters. Replace the calls with `service.tx` or ' +
      '`cells.of(name).transact`, and then repeat the command with --without-transact' +
      (hasBegun ? '. To stay in the old set, give the move up with --abort' : ''),
  );
}

async function checkIsOnSet(client: Client, service: string, { move, hasBegun, from }: ServiceCheck): Promise<void> {
  const count = from.length;
  const mark = await readMovedMark(client, service);
  if (mark !== null && mark.move !== move) {
    if (mark.to === null) throw refusal(`the move of ${service} to the old set has not finished: complete it first`);
    throw refusal(
      mark.move === undefined
        ? `${service} has moved to ${mark.to} before: delete its remainder and its topics with \`kvorum kit reset\``
        : `another move has closed ${service}: give all cells in --from, and run the command with --abort until it finds no move`,
    );
  }
  const shards = await shardCountOf(client, service);
  if (shards === null || shards === SHARDS / count || (hasBegun && shards === closedSize(count))) return;
  throw refusal(
    `${service} runs on ${counted(SHARDS / shards, 'cell')}, but --from names ${count}: give all of its cells. ` +
      'All services of the old set must use the same cells',
  );
}

/** Returns a line for each service with instances, and for held locks if `hasNames`. */
export async function runningOn(
  from: readonly Client[],
  services: readonly string[],
  hasNames: boolean,
): Promise<string[]> {
  const running: string[] = [];
  for (const service of services) {
    const spaces = await Promise.all(from.map((client) => spaceOf(client, service)));
    const instances = Math.max(...spaces.map((space) => space?.instances ?? 0));
    if (instances > 0) running.push(`${counted(instances, 'instance')} of ${service}`);
  }
  for (const client of hasNames ? from : []) {
    const [lock] = await client.locks.list();
    if (lock !== undefined) running.push(`the holder of the lock ${JSON.stringify(lock.name)}`);
  }
  return running;
}

export function stillRunning(running: readonly string[]): KvorumError {
  const message =
    `the old set is in use by ${running.join(', ')}. Stop them, and repeat the command, or let it wait with --wait. ` +
    'Producers, and instances that have called `close()`, may go on with `tx`. A killed instance counts for 5 s';
  return new KvorumError('ERR_SHARDS_IN_USE', message, { details: { running } });
}

/** A slow command that has given an earlier move up may have opened a cell. */
export async function checkClosed(from: readonly Client[], services: readonly string[], move: string): Promise<void> {
  for (const service of services) {
    for (const client of from) {
      const isMarked = (await readMovedMark(client, service))?.move === move;
      if (isMarked && (await shardCountOf(client, service)) === closedSize(from.length)) continue;
      throw refusal(`another command has opened the old set for ${service} during the copy: repeat the command`);
    }
  }
}

/** A request names the revision of its run, which differs in the new set. */
export async function checkNoRepairs(from: readonly Client[], services: readonly string[]): Promise<void> {
  for (const service of services) {
    const keys = new ServiceKeys(service);
    for (const client of from) {
      const request = await firstRepair(client, keys.allTimers);
      if (request === null) continue;
      const [flow, id] = request.map(decodeURIComponent);
      throw refusal(
        `a repair of the run ${id} of ${flow} waits: let ${service} run on the old set until ` +
          `\`kvorum kit run ${service} ${flow} ${id}\` shows no requested repair, and repeat the command. If the ` +
          'service cannot start there, give the move up with --abort first',
      );
    }
  }
}

/** Returns the flow and the id of a request, as in its key. Requests sort first in their shard. */
async function firstRepair(client: Client, prefix: string): Promise<string[] | null> {
  for (let start = prefix; ;) {
    const { entries, nextCursor } = await client.keys({ start, end: endOf(prefix), limit: TIMER_PAGE });
    const timers = entries.map(({ key }) => key.slice(prefix.length).split('/'));
    const request = timers.find(([, due]) => due === NEVER);
    if (request !== undefined || nextCursor === null) return request?.slice(2, 4) ?? null;
    start = endOf(`${prefix}${timers.at(-1)![0]}/`);
  }
}

export async function checkEmpty(client: Client, index: number, names: Names | null): Promise<void> {
  const keys = (await client.count({ start: KIT_PREFIX, end: endOf(KIT_PREFIX) })) + (await countNamedKeys([client]));
  const spaces = (await client.shardSpaces()).length;
  const counters = (await names?.countersOf(client))?.size ?? 0;
  if (keys + spaces + counters === 0) return;
  const data =
    keys > 0 ? counted(keys, 'key') : spaces > 0 ? counted(spaces, 'shard space') : counted(counters, 'counter');
  throw refusal(`cell ${index} of the new set has ${data} already: move into clusters with empty data directories`);
}

/** A move deletes all keys of the kit in a new cell that the old set lacks. */
export async function checkOnlyMoved(client: Client): Promise<void> {
  for (const service of await servicesOf([client])) {
    if ((await readMovedMark(client, service)) !== null) continue;
    throw refusal(
      `the service ${service} has used the new set since the move began. Stop it and run \`kvorum kit reset ` +
        `${service}\`, or give the move up with --abort and without --to`,
    );
  }
}

/**
 * Returns a number above the fencing tokens of the old set, and below those of the new set. Ids of
 * leases come from the same sequence as tokens.
 */
export async function tokenBetween(from: readonly Client[], to: readonly Client[]): Promise<number> {
  const nextToken = async (client: Client): Promise<number> => {
    const lease = await client.lease();
    await lease.close();
    return Number(lease.id);
  };
  const lowest = Math.min(...(await Promise.all(to.map(nextToken))));
  const highest = Math.max(...(await Promise.all(from.map(nextToken))));
  if (lowest > highest) return lowest;
  throw refusal(
    `the fencing tokens of the new set (${lowest}) are not above those of the old set (${highest}), so databases ` +
      'would refuse its owners. Tokens begin at the clock: check it, and create the new clusters again',
  );
}
