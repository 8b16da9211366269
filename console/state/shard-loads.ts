/** Load of shards and instances, and the owners that a shard has had. */
import type { PastShardOwner } from '../../src/api/inspect.ts';

/** Units of work per second by shard; null: unknown. */
export type Loads = readonly (number | null)[];

/** Groups shards by the lease of their owner; null: without one. */
export function byOwner<S extends { readonly lease: string | null }>(
  shards: readonly S[],
): ReadonlyMap<string | null, S[]> {
  const groups = new Map<string | null, S[]>();
  for (const shard of shards) {
    const group = groups.get(shard.lease);
    if (group === undefined) groups.set(shard.lease, [shard]);
    else group.push(shard);
  }
  return groups;
}

/** Sum of the known loads; null if none is known. */
export function sumOfLoads(loads: Loads, shards: readonly { readonly shard: number }[]): number | null {
  const known = shards.map(({ shard }) => loads[shard] ?? null).filter((load) => load !== null);
  return known.length === 0 ? null : known.reduce((sum, load) => sum + load, 0);
}

/**
 * Returns the strength of a cell's colour in percent, in four steps. The busiest shard has 100.
 * The scale is a square root, so that a single busy shard does not make all others look idle. Null
 * if the load is unknown.
 */
export function shadeOf(load: number | null | undefined, most: number): number | null {
  if (load === null || load === undefined) return null;
  return most === 0 ? 0 : Math.ceil(Math.sqrt(load / most) * 4) * 25;
}

export const ENDS: Readonly<Record<PastShardOwner['end'], string>> = {
  left: 'Left',
  moved: 'Moved by an operator',
  balanced: 'Balanced',
  released: 'Released by its owner',
  timeout: 'Not released in time',
  expired: 'Lease ended',
};

/** Grant of an ownership, ms since the epoch. Tokens are about the microseconds since 1970. */
export function grantedAt(token: number): number {
  return token / 1000;
}
