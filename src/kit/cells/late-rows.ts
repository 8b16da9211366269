/**
 * LateRows gives the relay of a cell the rows that producers of an earlier set add to the outbox
 * after a move. No fence stops such a producer, since `tx` needs no shard.
 */
import { KvorumError } from '../../errors.ts';
import type { Sql } from '../database/types.ts';
import type { KitContext } from '../types.ts';
import { cellsOfSet, nameInCell, type CellInSet } from './cell-place.ts';

/** Time after a start or a late row in which each look of the relay includes late rows. */
const EXPECTED_MS = 600_000;
/** Interval of the looks after that time. */
const RARE_MS = 60_000;

/**
 * Value of the column `service` in the rows of kit_position that list the moves. `topic` has the id
 * of a move, and `position` the number of cells that the service has left.
 */
export function movesName(service: string): string {
  return `${service}#moves`;
}

/** Returns the earlier names of the outbox, and whether `kvorum cells move` has moved it. */
export async function formerOutboxes(
  sql: Sql,
  service: string,
  cell: CellInSet | undefined,
): Promise<{ readonly names: readonly string[]; readonly hasMoved: boolean }> {
  const { rows } = await sql.query<{ readonly position: unknown }>(
    'select position from kit_position where service = $1',
    [movesName(service)],
  );
  // A start on cells moves a service from one cluster without a row.
  const counts = new Set([1, ...rows.map(({ position }) => Number(position))]);
  counts.delete(cell?.count ?? 1);
  const names = [...counts].flatMap(cellsOfSet).map((each) => nameInCell(service, each));
  return { names, hasMoved: rows.length > 0 };
}

export class LateRows {
  readonly #context: KitContext;
  #names: readonly string[] = [];
  #expectedUntil = -Infinity;
  #nextLook = Infinity;

  constructor(context: KitContext) {
    this.#context = context;
  }

  /** Precedes the first shard: a wait must not time out while its message is a late row. */
  async start(): Promise<void> {
    const { cell, database, environment, service } = this.#context;
    if (database === null) return;
    const { names, hasMoved } = await formerOutboxes(database, service, cell);
    if (names.length === 0) return;
    this.#names = names;
    this.#nextLook = environment.now() + RARE_MS;
    if (!hasMoved) return;
    this.#expectedUntil = environment.now() + EXPECTED_MS;
    await this.adopt(database);
  }

  /** Whether the relay has to call `adopt` before it takes new rows. */
  get isDue(): boolean {
    const now = this.#context.environment.now();
    return now < this.#expectedUntil || now >= this.#nextLook;
  }

  /** Reports rows that come unexpectedly, since newer rows may have overtaken them. */
  async adopt(sql: Sql): Promise<void> {
    const { cell, environment, service } = this.#context;
    const { index = 0, count = 1 } = cell ?? {};
    const names = this.#names;
    const late = `service in (${names.map((_, i) => `$${i + 1}`).join(', ')}) and position = 0 and shard % ${count} = ${index}`;
    const now = environment.now();
    // An update without rows would take the write lock of SQLite.
    const found = await sql.query(`select id from kit_outbox where ${late} limit 1`, names);
    this.#nextLook = now + RARE_MS;
    if (found.rowCount === 0) return;
    const update = `update kit_outbox set service = $${names.length + 1} where ${late}`;
    const { rowCount } = await sql.query(update, [...names, nameInCell(service, cell)]);
    const isExpected = now < this.#expectedUntil;
    this.#expectedUntil = now + EXPECTED_MS;
    if (isExpected) return;
    const message =
      `an instance of ${service} that uses an earlier cluster or set of cells has added rows to the outbox after the ` +
      `move. They are published late and out of order (rows: ${rowCount}): stop that instance`;
    this.#context.report(new KvorumError('ERR_CONFIG', message, { details: { rows: rowCount } }), { part: 'relay' });
  }
}
