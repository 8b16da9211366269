/** Lets `claimFence` and `checkFence` use the clients and transactions of ORMs on PostgreSQL. */
import { utf8 } from '../../base/utf8.ts';
import { invalidOption } from '../../errors.ts';
import { hasMethod, isInTransaction, type PostgresDatabase } from './sql-drivers.ts';

type Send = (...args: unknown[]) => PromiseLike<readonly unknown[]>;

/** The public members that tell the ORMs apart. Each ORM has only some of them. */
interface Orm extends Readonly<Record<'$queryRawUnsafe' | 'executeQuery' | 'raw' | 'execute' | 'query', Send>> {
  readonly isTransaction?: boolean;
  readonly $client?: object;
}

const PARAMETER = /\$(\d)/gu;

/** Returns a connection for an ORM. Throws ERR_INVALID_ARGUMENT for any other value. */
export function connectionOfOrm(db: unknown): PostgresDatabase {
  const orm = db as Orm;
  const has = (name: string): boolean => hasMethod(db, name);
  const connection = (isTransaction: boolean, query: (text: string, values: unknown[]) => ReturnType<Send>) => ({
    isTransaction,
    query,
  });

  const isPrisma = has('$queryRawUnsafe');
  if (isPrisma) return connection(!has('$connect'), (text, values) => orm.$queryRawUnsafe(text, ...values));

  const isKysely = has('selectFrom') && has('executeQuery');
  if (isKysely) {
    return connection(orm.isTransaction === true, (sql, parameters) => {
      const query = { kind: 'RawNode', sqlFragments: [sql], parameters: [] };
      return orm.executeQuery({ sql, parameters, query, queryId: { queryId: 'kvorum-fence' } });
    });
  }

  const isKnex = has('raw') && has('queryBuilder');
  if (isKnex)
    return connection(orm.isTransaction === true, (text, values) => orm.raw(text.replaceAll(PARAMETER, '?'), values));

  const isDrizzle = has('execute') && has('selectDistinctOn');
  if (isDrizzle) {
    return connection(has('rollback') || isInTransaction(orm.$client ?? {}) === true, (text, values) =>
      orm.execute(text.replaceAll(PARAMETER, (_, number: string) => literalOf(values[Number(number) - 1]))),
    );
  }

  const isSequelize = has('getDialect');
  if (isSequelize) return connection(false, (text, bind) => orm.query(text, { bind }));

  throw invalidOption(
    'db',
    'must be a connection of pg, postgres or SQLite, or a client or transaction of Drizzle, Kysely, Prisma, TypeORM ' +
      'or Knex on PostgreSQL. For anything else, pass { query: (text, values) => rows }',
  );
}

/** Drizzle takes parameters only through its own module. Hex digits need no escaping. */
function literalOf(value: unknown): string {
  if (typeof value !== 'string') return String(Number(value));
  const hex = Array.from(utf8(value), (byte) => byte.toString(16).padStart(2, '0')).join('');
  return `convert_from(decode('${hex}', 'hex'), 'UTF8')`;
}
