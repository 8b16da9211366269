import type { ByteKey, KeyMeta } from '../types.ts';

/**
 * One write of one key, without its value: a node in the chain of the key's versions, newest first.
 * Every key has at least one, so each field costs eight bytes a key.
 */
export class KeyVersion implements KeyMeta {
  /** String shared by all versions of the key. */
  key: ByteKey;
  readonly createRevision: number;
  readonly modRevision: number;
  readonly subOperation: number;
  /** 0 for a tombstone, which marks a deletion. */
  readonly version: number;
  readonly size: number;
  readonly lease: string | null;
  /** Version that this one superseded; null once it is dropped. */
  older: KeyVersion | null;
  /** Term of its record in the sum of the state; set when the record is written or restored. */
  headHash = 0;

  constructor(
    key: ByteKey,
    createRevision: number,
    modRevision: number,
    subOperation: number,
    version: number,
    size: number,
    lease: string | null,
    older: KeyVersion | null,
  ) {
    this.key = key;
    this.createRevision = createRevision;
    this.modRevision = modRevision;
    this.subOperation = subOperation;
    this.version = version;
    this.size = size;
    this.lease = lease;
    this.older = older;
  }

  /** Principal that wrote this version; null if unknown. */
  get author(): string | null {
    return null;
  }
}

/** Version with an author. Without an access policy there is none, and no memory is used for it. */
export class AuthoredVersion extends KeyVersion {
  readonly #author: string | null;

  constructor(
    key: ByteKey,
    createRevision: number,
    modRevision: number,
    subOperation: number,
    version: number,
    size: number,
    lease: string | null,
    older: KeyVersion | null,
    author: string | null,
  ) {
    super(key, createRevision, modRevision, subOperation, version, size, lease, older);
    this.#author = author;
  }

  override get author(): string | null {
    return this.#author;
  }
}

/** Class for a version by this author. It takes the author as the last argument. */
export function versionClass(author: string | null): typeof KeyVersion | typeof AuthoredVersion {
  return author === null ? KeyVersion : AuthoredVersion;
}

/**
 * Returns the version that a read at `revision` sees; null if the key did not exist at that
 * revision.
 */
export function versionAt(latest: KeyVersion, revision: number): KeyVersion | null {
  let version: KeyVersion | null = latest;
  while (version !== null && version.modRevision > revision) version = version.older;
  return version === null || version.version === 0 ? null : version;
}
