/**
 * Finds the value that replaces an invalid value of a setting, so that all instances use the same.
 * The history of the key has it. A fallback record keeps it after the history is compacted.
 */
import { textOf } from '../../base/utf8.ts';
import { bytes, modRevision, put, text } from '../../client/index.ts';
import { KvorumError } from '../../errors.ts';
import type { KitContext } from '../types.ts';

/** Limit on the invalid values in a row that are read from the history. */
const MAX_VERSIONS = 100;

/** Value of the key `ServiceKeys.fallback`. */
interface Fallback {
  /** Revision of the invalid value. */
  readonly revision: number;
  /** JSON of the last valid value before it; null for the initial value. */
  readonly json: string | null;
}

export interface InvalidSetting {
  readonly key: string;
  /** Key of the fallback record. It belongs to the reading service, like the schema. */
  readonly fallbackKey: string;
  isValid(json: string): boolean;
  /** Value that this instance has used so far. Absent if it has known no valid state of the key. */
  readonly inUse?: Pick<Fallback, 'json'> | undefined;
}

/**
 * Returns the JSON of the newest valid value, or null if the initial value applies. Rejects with
 * ERR_CONFIG if neither history, fallback record nor this instance has it.
 */
export async function lastValidValue(context: KitContext, setting: InvalidSetting): Promise<string | null> {
  const { key, fallbackKey, inUse } = setting;
  const client = context.client.with(bytes);
  const [newest, record] = await Promise.all([client.get(key), client.get(fallbackKey)]);
  if (newest === null) return null;
  const fallback = record === null ? null : fallbackOf(textOf(record.value) ?? '', setting);
  let entry: typeof newest | null = newest;
  let found: Pick<Fallback, 'json'> | undefined;
  for (let i = 0; i < MAX_VERSIONS && entry !== null && found === undefined; i++) {
    const json = textOf(entry.value) ?? '';
    if (setting.isValid(json)) found = { json };
    else if (fallback?.revision === entry.modRevision) found = fallback;
    else if (entry.createRevision === entry.modRevision) found = { json: null };
    else entry = await client.get(key, { revision: entry.modRevision - 1 }).catch(nullIfCompacted);
  }
  // The setting has been corrected meanwhile, or its fallback is stored.
  if (found !== undefined && entry === newest && (found.json !== null || found === fallback)) return found.json;
  found ??= inUse;
  if (found === undefined) {
    const message =
      `the value of ${key} does not match the schema of the setting, and the last valid value is no longer ` +
      `stored: store a valid value with \`kvorum put\`, or delete the key for the initial value`;
    throw new KvorumError('ERR_CONFIG', message, { details: { key } });
  }
  await storeFallback(context, setting, { revision: newest.modRevision, json: found.json });
  return found.json;
}

/** Never rejects: a full store must not keep the instance from using the value. */
async function storeFallback(
  context: KitContext,
  { key, fallbackKey }: InvalidSetting,
  fallback: Fallback,
): Promise<void> {
  const then = [put(fallbackKey, JSON.stringify(fallback))];
  try {
    await context.client.with(text).txn({ if: [modRevision(key).is(fallback.revision)], then });
  } catch (error) {
    context.report(error, { part: 'settings', key: fallbackKey });
  }
}

/** Returns null for a record that was edited, or whose value does not match this schema. */
function fallbackOf(stored: string, setting: InvalidSetting): Fallback | null {
  try {
    const { revision, json } = JSON.parse(stored) as Fallback;
    return json === null || setting.isValid(json) ? { revision, json } : null;
  } catch {
    return null;
  }
}

function nullIfCompacted(error: unknown): null {
  if (KvorumError.is(error, 'ERR_COMPACTED')) return null;
  throw error;
}
