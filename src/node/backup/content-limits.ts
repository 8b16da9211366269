/** Compares the content of an etcd with the limits of a node, before it is imported. */
import type { StoreContent } from '../../api/snapshot.ts';
import { KvorumError } from '../../errors.ts';
import { DEFAULT_QUOTA_BYTES } from '../../kv/settings.ts';
import type { ByteKey } from '../../kv/types.ts';
import { costOf } from '../../kv/versions/history.ts';
import { ACCESS_KEY, textOf } from '../../machine/access/policy.ts';
import { DEFAULT_LIMITS, LIMIT_BOUNDS } from '../options/options.ts';

/** Limits on the keys that a warning names, and on the characters of each. */
const MAX_NAMED_KEYS = 20;
const MAX_SHOWN_LENGTH = 100;

/**
 * Returns warnings about content above the default limits, each with the option that raises the
 * limit. Rejects ERR_INVALID_ARGUMENT for a key that no node can have.
 */
export async function checkLimits(content: StoreContent): Promise<readonly string[]> {
  const longKeys = new Map<ByteKey, number>();
  const largeValues = new Map<ByteKey, number>();
  let bytes = 0;
  for await (const versions of content.versions()) {
    for (const { key, value, version, revision } of versions) {
      const fault = faultOf(key, value.length);
      if (fault !== null) {
        const advice = 'delete the key in etcd, compact its history, and save another snapshot';
        const message = `cannot import the key ${shown(key)} of revision ${revision}: ${fault}; ${advice}`;
        throw new KvorumError('ERR_INVALID_ARGUMENT', message);
      }
      bytes += costOf(key, value.length);
      if (version > 0 && key.length > DEFAULT_LIMITS.maxKeyBytes) longKeys.set(key, key.length);
      else longKeys.delete(key);
      if (value.length > DEFAULT_LIMITS.maxValueBytes) largeValues.set(key, value.length);
      else largeValues.delete(key);
    }
  }
  const quota =
    `keys and history have ${bytes} bytes, more than the default quota. ` +
    'Start the members with a larger --quota, or the history is dropped and writes may fail';
  return [
    ...warningOf(longKeys, 'keys are longer', 'use', '--max-key-bytes'),
    ...warningOf(largeValues, 'values are larger', 'write', '--max-value-bytes'),
    ...(bytes > DEFAULT_QUOTA_BYTES ? [quota] : []),
  ];
}

function faultOf(key: ByteKey, valueBytes: number): string | null {
  const [, maxKeyBytes] = LIMIT_BOUNDS.maxKeyBytes;
  const [, maxValueBytes] = LIMIT_BOUNDS.maxValueBytes;
  if (key === ACCESS_KEY) return 'Kvorum keeps its access policy there';
  if (key.length > maxKeyBytes) return `it has ${key.length} bytes, and at most ${maxKeyBytes} are possible`;
  if (valueBytes > maxValueBytes) return `its value has ${valueBytes} bytes, and at most ${maxValueBytes} are possible`;
  return null;
}

function warningOf(sizes: ReadonlyMap<ByteKey, number>, excess: string, verb: string, flag: string): readonly string[] {
  if (sizes.size === 0) return [];
  const largest = [...sizes.values()].reduce((a, b) => Math.max(a, b));
  const named = [...sizes].slice(0, MAX_NAMED_KEYS).map(([key, size]) => `${shown(key)} (${size} bytes)`);
  if (sizes.size > named.length) named.push(`and ${sizes.size - named.length} more`);
  const advice = `They are restored. To ${verb} them, start the members with ${flag} ${largest} or more`;
  return [`some ${excess} than the default limit: ${named.join(', ')}. ${advice}`];
}

function shown(key: ByteKey): string {
  return JSON.stringify(textOf(key.slice(0, MAX_SHOWN_LENGTH))) + (key.length > MAX_SHOWN_LENGTH ? '…' : '');
}
