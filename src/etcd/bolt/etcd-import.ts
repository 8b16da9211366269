/** Reads the keys, history, leases, users and roles of a snapshot of etcd. */
import type { StoreContent, StoredLease, StoredVersion } from '../../api/snapshot.ts';
import { KvorumError } from '../../errors.ts';
import { bytesToKey } from '../../kv/keys.ts';
import { MAX_CHOSEN_TTL_MS } from '../../machine/limits.ts';
import { leaseIdOf } from '../calls/key-values.ts';
import { decode } from '../codec.ts';
import type { Message, MessageName } from '../messages.ts';
import type { BoltEntry } from './bolt-format.ts';
import { BoltReader, corrupt, type ByteSource } from './bolt-reader.ts';
import { APPLIED_INDEX_KEY, AUTH_ENABLED_KEY, BUCKET, COMPACTED_KEYS, decodeRevision } from './etcd-buckets.ts';
import { policyOf, type ConvertedAuth } from './stored-auth.ts';

export interface EtcdSnapshot extends StoreContent, ConvertedAuth {
  readonly hasChecksum: boolean;
  /** A node of Kvorum has written the file, for `etcdctl snapshot save`. */
  readonly isOfKvorum: boolean;
  /** Number of stored versions of all keys. */
  readonly versionCount: number;
}

/**
 * Checks the whole file. `versions()` of the result reads it again. Rejects ERR_CORRUPT or
 * ERR_DATA_VERSION, or ERR_INVALID_ARGUMENT if users and roles exceed the limits of a policy.
 */
export async function readEtcdSnapshot(source: ByteSource): Promise<EtcdSnapshot> {
  const reader = await BoltReader.open(source);
  if (!(await reader.hasBucket(BUCKET.versions)) || !(await reader.hasBucket(BUCKET.meta))) {
    throw new KvorumError('ERR_CORRUPT', 'this bbolt file is no snapshot of etcd: it lacks the buckets key and meta');
  }
  // A compaction that is only scheduled may have dropped some versions already.
  const compactions = await mapBucket(reader, BUCKET.meta, ({ key, value }) =>
    COMPACTED_KEYS.includes(bytesToKey(key)) ? decodeRevision(value).revision : 0,
  );
  const compactedRevision = compactions.reduce((a, b) => Math.max(a, b), 0);
  let revision = Math.max(1, compactedRevision);
  let versionCount = 0;
  for await (const entries of reader.entries(BUCKET.versions)) {
    for (const version of versionsOf(entries, compactedRevision)) {
      revision = Math.max(revision, version.revision);
      if (version.key !== '') versionCount++;
    }
  }
  return {
    revision,
    compactedRevision,
    versionCount,
    hasChecksum: reader.hasChecksum,
    isOfKvorum: await isOfKvorum(reader),
    versions: () => readVersions(reader, compactedRevision),
    leases: await mapBucket(reader, BUCKET.leases, leaseOf),
    ...(await readAuth(reader)),
  };
}

/** Every etcd stores its members and the position of its log. Kvorum writes neither. */
async function isOfKvorum(reader: BoltReader): Promise<boolean> {
  const members = await mapBucket(reader, BUCKET.members, () => true);
  const meta = await mapBucket(reader, BUCKET.meta, ({ key }) => bytesToKey(key));
  return members.length === 0 && !meta.includes(APPLIED_INDEX_KEY);
}

/** The empty key only marks a revision: see etcd-export.ts. */
async function* readVersions(
  reader: BoltReader,
  compactedRevision: number,
): AsyncGenerator<readonly StoredVersion[], void, undefined> {
  let revision = 0;
  let subOperation = 0;
  for await (const entries of reader.entries(BUCKET.versions)) {
    const versions: StoredVersion[] = [];
    for (const version of versionsOf(entries, compactedRevision)) {
      if (version.key === '') continue;
      subOperation = version.revision === revision ? subOperation + 1 : 0;
      revision = version.revision;
      versions.push({ ...version, subOperation });
    }
    yield versions;
  }
}

/**
 * `etcdutl snapshot restore --bump-revision` leaves an entry without a value at the revision that
 * it marks as compacted. No compaction removes that entry.
 */
function versionsOf(entries: readonly BoltEntry[], compactedRevision: number): Omit<StoredVersion, 'subOperation'>[] {
  return entries
    .filter(({ key, value }) => value.length > 0 || decodeRevision(key).revision > compactedRevision)
    .map(versionOf);
}

function versionOf(entry: BoltEntry): Omit<StoredVersion, 'subOperation'> {
  const { revision, isDeletion } = decodeRevision(entry.key);
  const { createRevision, modRevision, version, value, lease, key: keyBytes } = decodeStored('KeyValue', entry.value);
  const key = bytesToKey(keyBytes);
  if (isDeletion && revision > 0 && value.length === 0) {
    return { revision, key, createRevision: revision, version: 0, lease: null, value };
  }
  const isNumbered = Number.isSafeInteger(version) && version >= 1 && createRevision >= 1;
  if (isDeletion || key === '' || !isNumbered || createRevision > revision || modRevision !== revision) {
    throw corrupt(`an entry of revision ${revision} is malformed`);
  }
  return { revision, key, createRevision, version, lease: lease === 0n ? null : leaseIdOf(lease), value };
}

/** A lease begins with its whole TTL, as after a restart of etcd. */
function leaseOf({ key, value }: BoltEntry): StoredLease {
  const { ID, TTL } = decodeStored('Lease', value);
  if (ID === 0n || key.length !== 8 || Buffer.from(key).readBigInt64BE() !== ID) throw corrupt('a lease is malformed');
  return { id: leaseIdOf(ID), ttlMs: Math.min(MAX_CHOSEN_TTL_MS, Math.max(1, TTL) * 1000) };
}

async function readAuth(reader: BoltReader): Promise<ConvertedAuth> {
  const flags = await mapBucket(
    reader,
    BUCKET.auth,
    ({ key, value }) => bytesToKey(key) === AUTH_ENABLED_KEY && value[0] !== 0,
  );
  const users = await mapBucket(reader, BUCKET.users, ({ value }) => decodeStored('User', value));
  const roles = await mapBucket(reader, BUCKET.roles, ({ value }) => decodeStored('Role', value));
  try {
    return policyOf({ isEnabled: flags.includes(true), users, roles });
  } catch (error) {
    if (!KvorumError.is(error, 'ERR_INVALID_ARGUMENT')) throw error;
    const message = `the users and roles of the snapshot do not fit an access policy: ${error.message}`;
    throw new KvorumError(error.code, message, { cause: error });
  }
}

async function mapBucket<T>(reader: BoltReader, name: string, convert: (entry: BoltEntry) => T): Promise<T[]> {
  const all: T[] = [];
  for await (const entries of reader.entries(name)) for (const entry of entries) all.push(convert(entry));
  return all;
}

function decodeStored<N extends MessageName>(name: N, bytes: Uint8Array): Message<N> {
  try {
    return decode(name, bytes);
  } catch (error) {
    throw corrupt(`a stored ${name} does not decode: ${(error as Error).message}`);
  }
}
