/**
 * A service is closed in a cluster that it has left, and in a cell that a move still fills. The
 * mark refuses the start of an instance, and each start, message or event of a process without a
 * shard. The shard space of a closed service also has a size that no instance can join.
 *
 * A start on cells sets a second mark in the single cluster of the service, which may be one of the
 * cells. That mark only refuses the work of processes that still use the cluster alone.
 */
import { get, json, missing } from '../../client/index.ts';
import type { Client, Entry, GetOperation, Guard, ReadOptions } from '../../client/index.ts';
import { KvorumError } from '../../errors.ts';
import { ServiceKeys, SHARDS } from '../keys.ts';
import { shardCountOf } from '../names/known-names.ts';
import type { RequestContext } from '../types.ts';

/** Value of `ServiceKeys.moved` and `ServiceKeys.movedToCells`. */
export interface MovedMark {
  /** Id of the move of `kvorum cells move`. Absent after a start with `previousCluster`. */
  readonly move?: string;
  /** Endpoints or description of the new set. Null in the new set itself. */
  readonly to: string | null;
}

export async function readMovedMark(client: Client, service: string): Promise<MovedMark | null> {
  return (await client.with(json<MovedMark>()).get(new ServiceKeys(service).moved))?.value ?? null;
}

/** Rejects with ERR_CONFIG if the service is closed in the cluster. */
export async function checkNotMoved({ client, keys }: RequestContext, options?: ReadOptions): Promise<void> {
  throwIfMoved([{ entry: await client.get(keys.moved, options) }]);
}

/**
 * Like `checkNotMoved`, for an instance on one cluster. Resolves with true if an interrupted start
 * on cells has left its mark, which the instance deletes when it has joined.
 */
export async function checkStartOnCluster({ client, keys }: RequestContext): Promise<boolean> {
  const { entries } = await client.list({ prefix: keys.moved });
  throwIfMoved(entries.filter(({ key }) => key === keys.moved).map((entry) => ({ entry })));
  return entries.some(({ key }) => key === keys.movedToCells);
}

/** Conditions of each start, message or event that a process writes without a shard. */
export function notMoved(keys: ServiceKeys): Guard<never>[] {
  return marksOf(keys).map((key) => missing(key));
}

/** Reads for `throwIfMoved`. */
export function getMarks(keys: ServiceKeys): GetOperation[] {
  return marksOf(keys).map((key) => get(key));
}

/** Returns the keys of the marks that refuse such work. */
export function marksOf(keys: ServiceKeys): string[] {
  return keys.isInCell ? [keys.moved] : [keys.moved, keys.movedToCells];
}

/** Throws ERR_CONFIG if a response to `getMarks` has a mark. */
export function throwIfMoved(responses: readonly { readonly entry: Pick<Entry, 'key' | 'value'> | null }[]): void {
  const [entry] = responses.flatMap((response) => response.entry ?? []);
  if (entry === undefined) return;
  const service = decodeURIComponent(entry.key.split('/').at(-2)!);
  const mark = JSON.parse(entry.value) as MovedMark;
  const repeat = 'repeat `kvorum cells move`, or give the move up with `--abort`';
  const message =
    mark.to === null
      ? `the move of ${service} to these endpoints has not finished: wait for its end, or ${repeat}`
      : `${service} has moved to ${mark.to}: pass those endpoints in the option \`cluster\`` +
        (mark.move === undefined ? '' : `. If the move was interrupted, ${repeat}`);
  throw new KvorumError('ERR_CONFIG', message, { details: { option: 'cluster' } });
}

/**
 * Returns the size of a closed space in a set of `count` cells. It is below SHARDS, because earlier
 * releases delete a larger space of a cell as that of a single cluster.
 */
export function closedSize(count: number): number {
  return SHARDS / count === 16 ? 32 : 16;
}

/** Resolves with false if an instance is in the space. */
export async function closeSpace(client: Client, service: string, count: number): Promise<boolean> {
  const shards = closedSize(count);
  const space = client.shards(service);
  if ((await shardCountOf(client, service)) === shards) return true;
  try {
    await space.delete();
    await space.create({ shards });
    return true;
  } catch (error) {
    // The second error: an instance has created the space between the two calls.
    if (KvorumError.is(error, 'ERR_SHARDS_IN_USE') || KvorumError.is(error, 'ERR_INVALID_ARGUMENT')) return false;
    throw error;
  }
}
