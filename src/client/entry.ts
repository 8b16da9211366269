/** Entries that the client returns: keys as text, values as decoded by the codec. */
import type { ByteKey, RawEntry, RawKeyEntry } from './transport/api.ts';
import { bytesOfByteKey, textOfByteKey } from './bytes.ts';
import { decoded, type Codec } from './codec.ts';

/** A key with its revisions and its lease, without its value. */
export interface KeyEntry {
  /**
   * Key as text. Empty if the key is not UTF-8; then only `keyBytes` identifies it. Calls refuse an
   * empty key.
   */
  readonly key: string;
  readonly keyBytes: Uint8Array;
  /** Revision of the put that created the key, since its last deletion. */
  readonly createRevision: number;
  /** Revision of the last put. */
  readonly modRevision: number;
  /** Number of puts since the key was created, including that one. */
  readonly version: number;
  /** Id of the lease that the key is attached to, null for none. */
  readonly lease: string | null;
}

/** A key with its decoded value. */
export interface Entry<V = string> extends KeyEntry {
  readonly value: V;
  /** Media type of the value, as given with the put. */
  readonly contentType: string;
}

/**
 * A key whose `keyBytes` is computed on access, and omitted when the entry is printed or written as
 * JSON.
 */
class StoredKey implements KeyEntry {
  readonly key: string;
  readonly createRevision: number;
  readonly modRevision: number;
  readonly version: number;
  readonly lease: string | null;
  readonly #key: ByteKey;

  constructor({ key, createRevision, modRevision, version, lease }: RawKeyEntry) {
    this.key = textOfByteKey(key) ?? '';
    this.createRevision = createRevision;
    this.modRevision = modRevision;
    this.version = version;
    this.lease = lease;
    this.#key = key;
  }

  get keyBytes(): Uint8Array {
    return bytesOfByteKey(this.#key);
  }
}

class StoredEntry<V> extends StoredKey implements Entry<V> {
  readonly value: V;
  readonly contentType: string;

  constructor(raw: RawEntry, value: V) {
    super(raw);
    this.value = value;
    this.contentType = raw.contentType ?? 'application/octet-stream';
  }
}

export function keyEntryOf(raw: RawKeyEntry): KeyEntry {
  return new StoredKey(raw);
}

/**
 * Decodes an entry. Rejects with ERR_INVALID_ARGUMENT (`details.key`) if the codec cannot read the
 * value.
 */
export async function entryOf<V>(raw: RawEntry, codec: Codec<V, never>): Promise<Entry<V>> {
  return new StoredEntry(raw, await decoded(codec, raw.value, textOfByteKey(raw.key) ?? ''));
}

export async function entryOrNull<V>(raw: RawEntry | null, codec: Codec<V, never>): Promise<Entry<V> | null> {
  return raw === null ? null : entryOf(raw, codec);
}

/** Decodes the entries of a list that includes values. */
export function entriesOf<V>(raws: readonly (RawEntry | RawKeyEntry)[], codec: Codec<V, never>): Promise<Entry<V>[]> {
  return Promise.all(raws.map((raw) => entryOf(raw as RawEntry, codec)));
}
