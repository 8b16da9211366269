/**
 * The cell of each shard: shard n of every service and topic is in cell n mod C. The functions
 * also take `undefined` for the cell, which stands for a service on one cluster.
 */
import { shardOf, SHARDS } from '../keys.ts';

/** Numbers of cells that a service can use. A shard space has at least 16 shards. */
export const CELL_COUNTS: readonly number[] = [1, 2, 4, 8, 16];

export interface CellInSet {
  /** From 0 to `count` - 1, which `parseCellRecord` has checked. Cell 0 is the home cell. */
  readonly index: number;
  readonly count: number;
}

const ALL_SHARDS = Array.from({ length: SHARDS }, (_, shard) => shard);

export function cellOfShard(shard: number, count: number): number {
  return shard % count;
}

/** Returns the cell of a user's key, for example of the id of a run. */
export function cellOfKey(key: string, count: number): number {
  return cellOfShard(shardOf(key), count);
}

export function hasShard(cell: CellInSet | undefined, shard: number): boolean {
  return cell === undefined || cellOfShard(shard, cell.count) === cell.index;
}

export function shardsOf(cell: CellInSet | undefined): readonly number[] {
  return ALL_SHARDS.filter((shard) => hasShard(cell, shard));
}

/** Returns the shard whose owner runs the relay and the cleaners of a cell. */
export function firstShardOf(cell: CellInSet | undefined): number {
  return cell?.index ?? 0;
}

/**
 * Returns the value of the column `service` for the rows that belong to one cell, such as those of
 * the outbox. So the relay of a cell never scans the backlog of another cell.
 */
export function nameInCell(service: string, cell: CellInSet | undefined): string {
  return cell === undefined ? service : `${service}#${cell.index}/${cell.count}`;
}

/** Returns each cell of a set. */
export function cellsOfSet(count: number): readonly (CellInSet | undefined)[] {
  return count === 1 ? [undefined] : Array.from({ length: count }, (_, index) => ({ index, count }));
}
