/**
 * The shard space of a cell numbers its shards from 0. Keys and tables of the kit use the number of
 * the shard in the whole service.
 */
import { owned, type Guard, type Shard } from '../../client/index.ts';
import type { CellInSet } from './cell-place.ts';

/**
 * Begins the names of fences in the database. Tokens of different clusters are not comparable, so a
 * cell must not meet the fences of the cluster that the service has used before.
 */
export const FENCE_SCOPE = '#cells/';

export interface CellShard extends Shard {
  /** Number in the shard space of the cell. Absent for a service on one cluster. */
  readonly numberInCell?: number | undefined;
}

/** Returns a shard of a cell's space under its number in the service. */
export function cellShard(granted: Shard, { index, count }: CellInSet): CellShard {
  const { space, number, token, draining } = granted;
  return {
    space,
    scope: FENCE_SCOPE,
    number: number * count + index,
    numberInCell: number,
    token,
    draining,
    // Each read checks the lease.
    get signal() {
      return granted.signal;
    },
    guard: () => granted.guard(),
    release: () => granted.release(),
    countWork: (units) => granted.countWork(units),
  };
}

/** Condition that the shard still has this owner. The kit uses it in place of `owned`. */
export function ownedShard(shard: CellShard): Guard<never> {
  const { space, numberInCell, token } = shard;
  return owned(numberInCell === undefined ? shard : { space, number: numberInCell, token });
}
