/** Validation of the arguments of shard spaces, instances and routing. */
import { MAX_TTL_MS, MAX_WEIGHT, MIN_TTL_MS } from '../../api/client-limits.ts';
import { durationMs } from '../../base/duration-option.ts';
import type { ClientEnvironment } from '../../base/environment.ts';
import { randomId } from '../../base/random-id.ts';
import { invalidOption } from '../../errors.ts';
import type { ShardsJoinRequest, ShardSpaceSettings } from './messages.ts';
import { checkText, type ShardJoinOptions, type ShardSpaceOptions } from './options.ts';

export function checkKey(key: unknown): string {
  if (typeof key !== 'string')
    throw invalidOption('key', `must be a string, not ${key === null ? 'null' : `a ${typeof key}`}`);
  return key;
}

/** A caller that guesses the secret can choose its address. */
const MIN_SECRET_LENGTH = 16;

export function checkForwardSecret(secret: unknown): string | undefined {
  if (secret === undefined || (typeof secret === 'string' && secret.length >= MIN_SECRET_LENGTH)) return secret;
  throw invalidOption('forwardSecret', `must be a string of at least ${MIN_SECRET_LENGTH} characters`);
}

export function joinRequest(
  space: string,
  options: ShardJoinOptions,
  environment: Pick<ClientEnvironment, 'random'>,
): ShardsJoinRequest {
  const { instance = randomId(environment), ttl = '5s', weight } = options;
  const ttlMs = durationMs('ttl', ttl);
  if (ttlMs < MIN_TTL_MS || ttlMs > MAX_TTL_MS) throw invalidOption('ttl', "must be from '1s' to '24h'");
  return {
    space,
    name: checkText('instance', instance),
    ttlMs,
    ...given('shards', options.shards, checkShards),
    ...given('address', options.address, (value) => checkText('address', value)),
    ...given('appVersion', options.version, (value) => checkText('version', value)),
    ...given('weight', weight, (value) => {
      if (Number.isInteger(value) && value >= 1 && value <= MAX_WEIGHT) return value;
      throw invalidOption('weight', `must be a whole number from 1 to ${MAX_WEIGHT}`);
    }),
    ...given('drainTimeoutMs', options.drainTimeout, (value) => durationMs('drainTimeout', value)),
  };
}

function checkShards(shards: unknown): number {
  const isPower = typeof shards === 'number' && Number.isInteger(shards) && (shards & (shards - 1)) === 0;
  if (!isPower || shards < 16 || shards > 16_384)
    throw invalidOption('shards', 'must be a power of two from 16 to 16384');
  return shards;
}

/** Validates a shard number. The cluster refuses numbers beyond the size of the space. */
export function checkShard(shard: unknown): number {
  if (typeof shard === 'number' && Number.isInteger(shard) && shard >= 0) return shard;
  throw invalidOption('shard', 'must be the number of a shard');
}

/**
 * Returns an object with the validated option, or an empty one if it is absent: absent options are
 * not sent.
 */
function given<K extends string, V, R>(
  name: K,
  value: V | undefined,
  check: (value: V) => R,
): { readonly [N in K]?: R } {
  return value === undefined ? {} : ({ [name]: check(value) } as { readonly [N in K]: R });
}

export function settingsOf(
  options: ShardSpaceOptions & { readonly shards?: number | undefined },
): Partial<ShardSpaceSettings> & {
  readonly shards?: number | undefined;
} {
  return {
    ...given('shards', options.shards, checkShards),
    ...given('drainTimeoutMs', options.drainTimeout, (value) => durationMs('drainTimeout', value)),
    ...given('stabilizationMs', options.stabilizationTime, (value) => durationMs('stabilizationTime', value)),
    ...given('maxMovingRatio', options.maxMovingRatio, (ratio) => {
      if (typeof ratio === 'number' && ratio > 0 && ratio <= 1) return ratio;
      throw invalidOption('maxMovingRatio', 'must be above 0 and up to 1');
    }),
  };
}
