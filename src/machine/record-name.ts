/** Names a record of the state for people, in reports of damage. */
import { keyToBytes } from '../kv/keys.ts';
import { RecordReader, historyKeyRevision, historyKeySubOperation, isHistoryKey } from '../kv/record.ts';
import { isSettingsKey } from '../kv/settings.ts';
import type { ByteKey } from '../kv/types.ts';
import { isMetaKey } from './meta.ts';
import { TABLES } from './tables.ts';

/** Limits the part of a key in a message. */
const SHOWN_BYTES = 200;

const TABLE_NAMES: Readonly<Record<number, string>> = {
  [TABLES.leases]: 'the lease',
  [TABLES.locks]: 'the lock',
  [TABLES.contenders]: 'a holder or waiter of the lock',
  [TABLES.counters]: 'the counter',
  [TABLES.once]: 'the result of the write',
  [TABLES.shardSpaces]: 'the shard space',
  [TABLES.shardInstances]: 'an instance of the shard space',
  [TABLES.shardChunks]: 'shards of the shard space',
};

const decoder = new TextDecoder();

/**
 * Returns a name such as `the key "config" at revision 12`. `owner`: the key of a user to which a
 * history record belongs.
 */
export function nameOfRecord(key: Uint8Array, owner?: ByteKey): string {
  if (isHistoryKey(key)) {
    const revision = `revision ${historyKeyRevision(key)}`;
    return owner === undefined ? revision : `the key ${quoted(keyToBytes(owner))} at ${revision}`;
  }
  if (isMetaKey(key)) return 'the meta record';
  if (isSettingsKey(key)) return 'the settings of the store';
  return `${TABLE_NAMES[key[0] ?? 0] ?? 'the record'} ${quoted(key.subarray(1))}`;
}

/** Returns the key of a user that a damaged history record names, if its head can be parsed. */
export function claimedOwner(key: Uint8Array, value: Uint8Array): ByteKey | undefined {
  if (!isHistoryKey(key)) return undefined;
  const reader = new RecordReader();
  try {
    reader.read(historyKeyRevision(key), historyKeySubOperation(key), value, true);
    return reader.key;
  } catch {
    // The head is damaged too, so the revision alone names the record.
    return undefined;
  }
}

function quoted(bytes: Uint8Array): string {
  return JSON.stringify(decoder.decode(bytes.subarray(0, SHOWN_BYTES)) + (bytes.length > SHOWN_BYTES ? '…' : ''));
}
