/** Validation of the arguments of instances and routing. Loaded with them, on first use. */
import { MAX_TTL_MS, MAX_WEIGHT, MIN_TTL_MS } from '../../api/limits.ts';
import { durationMs } from '../duration.ts';
import type { ClientEnvironment } from '../environment.ts';
import { randomId } from '../random-id.ts';
import type { ShardsJoinRequest } from './messages.ts';
import { checkShards, checkText, given, invalid, type ShardJoinOptions } from './options.ts';

export function checkKey(key: unknown): string {
  if (typeof key !== 'string') throw invalid('key', `a string, not ${key === null ? 'null' : `a ${typeof key}`}`);
  return key;
}

export function checkFunction(option: string, value: unknown): void {
  if (typeof value !== 'function') throw invalid(option, 'a function');
}

export function joinRequest(
  space: string,
  options: ShardJoinOptions,
  environment: Pick<ClientEnvironment, 'random'>,
): ShardsJoinRequest {
  const { instance = randomId(environment), ttl = '5s', weight } = options;
  const ttlMs = durationMs('ttl', ttl);
  if (ttlMs < MIN_TTL_MS || ttlMs > MAX_TTL_MS) throw invalid('ttl', "from '1s' to '24h'");
  return {
    space,
    name: checkText('instance', instance),
    ttlMs,
    ...given('shards', options.shards, checkShards),
    ...given('address', options.address, (value) => checkText('address', value)),
    ...given('appVersion', options.version, (value) => checkText('version', value)),
    ...given('weight', weight, (value) => {
      if (Number.isInteger(value) && value >= 1 && value <= MAX_WEIGHT) return value;
      throw invalid('weight', `a whole number from 1 to ${MAX_WEIGHT}`);
    }),
    ...given('drainTimeoutMs', options.drainTimeout, (value) => durationMs('drainTimeout', value)),
  };
}
