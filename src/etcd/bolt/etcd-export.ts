/** Writes the content of a store as the database of an etcd, for `etcdctl snapshot restore`. */
import type { StoreContent, StoredLease, StoredVersion } from '../../api/snapshot.ts';
import { keyToBytes } from '../../kv/keys.ts';
import { wireIdOf } from '../calls/key-values.ts';
import { encode } from '../codec.ts';
import type { BoltEntry } from './bolt-format.ts';
import { writeBolt, type BoltOutput } from './bolt-writer.ts';
import { BUCKET, COMPACTED_KEYS, EMPTY_BUCKETS, encodeRevision } from './etcd-buckets.ts';
import { usersAndRolesOf } from './stored-auth.ts';

/** Authentication is disabled in the file, because no user has a password that etcd can check. */
export function writeEtcdDatabase(content: StoreContent, signal?: AbortSignal): Promise<BoltOutput> {
  const { compactedRevision, leases, policy } = content;
  const { users, roles } = policy === null ? { users: [], roles: [] } : usersAndRolesOf(policy);
  const compacted = compactedRevision === 0 ? [] : COMPACTED_KEYS;
  const small = (name: string, entries: readonly BoltEntry[]) => ({ name, entries: () => [entries] });
  return writeBolt([
    { name: BUCKET.versions, entries: () => versionEntries(content, signal) },
    small(
      BUCKET.meta,
      compacted.map((key) => ({ key: Buffer.from(key), value: encodeRevision(compactedRevision) })),
    ),
    small(
      BUCKET.leases,
      leases.map(leaseEntry).toSorted((a, b) => Buffer.compare(a.key, b.key)),
    ),
    small(
      BUCKET.users,
      users.map((user) => ({ key: user.name, value: encode('User', user) })),
    ),
    small(
      BUCKET.roles,
      roles.map((role) => ({ key: role.name, value: encode('Role', role) })),
    ),
    ...EMPTY_BUCKETS.map((name) => small(name, [])),
  ]);
}

async function* versionEntries(
  content: StoreContent,
  signal: AbortSignal | undefined,
): AsyncGenerator<readonly BoltEntry[], void, undefined> {
  // A new etcd has revision 1.
  let last = Math.max(1, content.compactedRevision);
  for await (const versions of content.versions()) {
    signal?.throwIfAborted();
    last = Math.max(last, versions.at(-1)?.revision ?? 0);
    yield versions.map(versionEntry);
  }
  // etcd continues after its last entry. The last revisions may have none, such as changes of the
  // access policy. No read and no watch sees the deletion of the empty key.
  const { revision } = content;
  if (last < revision) {
    yield [{ key: encodeRevision(revision, 0, true), value: encode('KeyValue', { modRevision: revision }) }];
  }
}

function versionEntry(stored: StoredVersion): BoltEntry {
  const { revision, subOperation, createRevision, version, value, lease } = stored;
  const key = keyToBytes(stored.key);
  const isDeletion = version === 0;
  const fields = { key, createRevision, modRevision: revision, version, value, lease: wireIdOf(lease ?? '0') };
  return {
    key: encodeRevision(revision, subOperation, isDeletion),
    value: encode('KeyValue', isDeletion ? { key } : fields),
  };
}

function leaseEntry({ id, ttlMs }: StoredLease): BoltEntry {
  const key = Buffer.alloc(8);
  key.writeBigUInt64BE(BigInt(id));
  return { key, value: encode('Lease', { ID: wireIdOf(id), TTL: Math.ceil(ttlMs / 1000) }) };
}
