/** `kvorum cells move`: connects to both sets and to the databases, and shows the progress. */
import { existsSync } from 'node:fs';
import { createRequire } from 'node:module';
import path from 'node:path';

import { REAL_ENVIRONMENT } from '../../src/base/environment.ts';
import { formatCells } from '../../src/client/cells/cell-tools.ts';
import { KvorumError, type Client } from '../../src/client/index.ts';
import { abortMove, counted, moveSet, postgres, sqlite } from '../../src/kit/tools.ts';
import type { Database, MoveEvent, Names, PostgresPool } from '../../src/kit/tools.ts';
import type { CellList } from './cells-option.ts';
import { callJson, type Connection } from '../requests/client.ts';
import { UsageError } from '../exit.ts';
import { printable, printAnswer } from '../output/output.ts';
import { answeringEndpoints, withClients } from './cells-changes.ts';
import { survey, type CellValues } from './cells-client.ts';

const BAR_WIDTH = 30;
const ENVIRONMENT = { ...REAL_ENVIRONMENT, wallNow: () => Date.now() };

export interface MoveValues extends CellValues {
  readonly from: CellList;
  readonly to: CellList | undefined;
  readonly database: readonly string[];
  readonly names: string | undefined;
  readonly withoutTransact: boolean;
  readonly wait: number;
}

interface Sets extends Pick<Names, 'countersOf'> {
  readonly from: readonly Client[];
  readonly to: readonly Client[];
}

export async function move(values: MoveValues & { readonly to: CellList }): Promise<void> {
  const nameOf = values.names === undefined ? null : loadNames(path.resolve(values.names));
  const toText = formatCells(values.to);
  const closers: (() => unknown)[] = [];
  try {
    const databases = await openDatabases(values.database, closers);
    const { count, services, keys, counters, keysLeft } = await withSets(values, ({ from, to, countersOf }) =>
      moveSet({
        from,
        to,
        toText,
        databases,
        isWithoutTransact: values.withoutTransact,
        waitMs: values.wait,
        onEvent: show,
        names: nameOf === null ? null : { nameOf, countersOf },
        environment: ENVIRONMENT,
      }),
    );
    const moved = services.map(({ name }) => name);
    const what = [counted(keys, 'key'), ...(nameOf === null ? [] : [counted(counters, 'counter')])].join(' and ');
    await printAnswer(
      values,
      { cells: count, services: moved, keys, counters, keysLeft },
      `moved ${what} to ${count === 1 ? 'one cluster' : `${count} cells`}\n` +
        (keysLeft === 0 ? '' : `only the old set has ${counted(keysLeft, 'key')} outside of the kit\n`) +
        `start ${printable(moved.join(', ')) || 'the programs'} with:\n\n` +
        `export ${count === 1 ? 'KVORUM_ENDPOINTS' : 'KVORUM_CELLS'}='${toText}'\n`,
    );
  } finally {
    for (const close of closers) await close();
  }
}

export async function abort(values: MoveValues): Promise<void> {
  const emptied = await withSets(values, (sets) => abortMove({ ...sets, environment: ENVIRONMENT }));
  const aborted = emptied !== null;
  const rest =
    emptied === values.to?.length ? 'The new set is empty' : 'Delete the data of the new set before you use it';
  const text = aborted ? `gave the move up: the old set is open. ${rest}` : 'the old set has no move';
  await printAnswer(values, { aborted }, `${text}\n`);
}

async function withSets<T>(values: MoveValues, use: (sets: Sets) => Promise<T>): Promise<T> {
  const surveyed = [...(await survey(values.from, values)), ...(values.to ? await survey(values.to, values) : [])];
  return await withClients(answeringEndpoints(surveyed), surveyed, values, (clients) =>
    use({
      from: clients.slice(0, values.from.length),
      to: clients.slice(values.from.length),
      countersOf: (client) => listCounters(surveyed[clients.indexOf(client)]!.connection),
    }),
  );
}

async function listCounters(connection: Connection): Promise<Map<string, number>> {
  const values = new Map<string, number>();
  let after: string | undefined;
  do {
    const page = (await callJson(connection, { method: 'GET', path: '/v1/counters', query: { after } })) as {
      readonly counters: readonly { readonly name: string; readonly value: number | null }[];
      readonly next: string | null;
    };
    for (const { name, value } of page.counters) {
      if (value === null) throw new KvorumError('ERR_FORBIDDEN', `the token may not read the counter ${name}`);
      values.set(name, value);
    }
    after = page.next ?? undefined;
  } while (after !== undefined);
  return values;
}

function loadNames(file: string): Names['nameOf'] {
  if (!existsSync(file)) throw new UsageError(`--names: there is no file ${file}`);
  const { default: nameOf } = createRequire(file)(file) as { readonly default?: unknown };
  if (typeof nameOf === 'function') return nameOf as Names['nameOf'];
  throw new UsageError(`--names: ${file} must have a function from key to name as its default export`);
}

/** Messages name the service only, since a URL may have a password. */
async function openDatabases(given: readonly string[], closers: (() => unknown)[]) {
  const databases = new Map<string, Database | null>();
  for (const each of given) {
    const [, service, location] = /^([^=]+)=(.+)$/su.exec(each) ?? [];
    if (service === undefined || location === undefined || service.includes('://')) {
      throw new UsageError('--database needs SERVICE=URL, SERVICE=FILE or SERVICE=none');
    }
    if (databases.has(service)) throw new UsageError(`--database names ${service} twice`);
    const database = location === 'none' ? null : await openDatabase(service, location, closers);
    await database?.query('select 1 from kit_position limit 1').catch((error: unknown) => {
      const message = `cannot read the tables of the kit in the database of ${service}: ${(error as Error).message}`;
      throw new KvorumError(database.isUnavailable(error) ? 'ERR_UNAVAILABLE' : 'ERR_CONFIG', message, {
        cause: error,
      });
    });
    databases.set(service, database);
  }
  return databases;
}

async function openDatabase(service: string, location: string, closers: (() => unknown)[]): Promise<Database> {
  if (/^postgres(?:ql)?:\/\//iu.test(location)) {
    const pool = new (loadPg().Pool)({ connectionString: location, max: 2 });
    closers.push(() => pool.end());
    // If this query fails, so does the caller's first one, which reports the error.
    const onPath = await pool.query("select 1 where to_regclass('kit_position') is not null").catch(() => null);
    return postgres(pool, onPath?.rowCount === 0 ? { schema: 'kvorum' } : {});
  }
  // SQLite would create the file.
  if (!existsSync(location)) {
    throw new UsageError(`the database of ${service} is neither a postgres:// URL nor an existing SQLite file`);
  }
  const connection = new (await import('node:sqlite')).DatabaseSync(location);
  closers.push(() => connection.close());
  return sqlite(connection);
}

/** Kvorum ships no driver, so the command uses that of the service. */
function loadPg(): { Pool: new (options: object) => PostgresPool & { end(): Promise<void> } } {
  try {
    return createRequire(path.resolve('package.json'))('pg') as ReturnType<typeof loadPg>;
  } catch (error) {
    const message = 'PostgreSQL needs the package pg: run the command in the folder of a service, or `npm install pg`';
    throw new KvorumError('ERR_CONFIG', message, { cause: error });
  }
}

function show(event: MoveEvent): void {
  const { stderr } = process;
  if (event.type === 'copying') {
    const bar = '#'.repeat(Math.floor((BAR_WIDTH * event.done) / event.total)).padEnd(BAR_WIDTH, '.');
    if (stderr.isTTY) stderr.write(`\r[${bar}]${event.done === event.total ? '\r\u001B[K' : ''}`);
    return;
  }
  console.error(printable(lineOf(event)));
}

function lineOf(event: Exclude<MoveEvent, { type: 'copying' }>): string {
  switch (event.type) {
    case 'copied':
      return event.isLast
        ? `compared ${counted(event.keys, 'key')}, and copied ${counted(event.written, 'change')}`
        : `copied ${counted(event.keys, 'key')} ahead`;
    case 'waiting':
      return `stop now: ${event.running.join(', ')}`;
    case 'closed':
      return 'closed the old set';
    case 'decided':
      return 'decided the move: if the command fails from now on, repeat it';
    case 'warning':
      return `kvorum: warning: ${event.message}`;
  }
}
