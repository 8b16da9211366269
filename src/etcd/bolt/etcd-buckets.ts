/**
 * Buckets of etcd in a bbolt file. Numbers in keys are big-endian.
 *
 * | bucket | key | value |
 * |---|---|---|
 * | `key` | revision; `t` follows for a deletion | KeyValue |
 * | `meta` | `scheduledCompactRev`, `finishedCompactRev` | revision |
 * | `lease` | u64 id | Lease |
 * | `auth` | `authEnabled` | one byte |
 * | `authUsers`, `authRoles` | name | User, Role |
 *
 * A revision is `u64 revision · '_' · u64 sub-operation`.
 */
import { corrupt } from './bolt-reader.ts';

export const BUCKET = {
  versions: 'key',
  meta: 'meta',
  leases: 'lease',
  auth: 'auth',
  users: 'authUsers',
  roles: 'authRoles',
  members: 'members',
} as const;

/** Buckets that a restored etcd fills itself. */
export const EMPTY_BUCKETS = ['alarm', 'cluster', BUCKET.members, 'members_removed', BUCKET.auth] as const;

/** Keys of the bucket `meta`, in their order. */
export const COMPACTED_KEYS: readonly string[] = ['finishedCompactRev', 'scheduledCompactRev'];
export const APPLIED_INDEX_KEY = 'consistent_index';
export const AUTH_ENABLED_KEY = 'authEnabled';

const REVISION_BYTES = 17;
const SEPARATOR = 0x5f;
const DELETION = 0x74;
/** A new cluster continues above the revision of a file, and its numbers must stay exact. */
const MAX_REVISION = 2n ** 52n;

export function encodeRevision(revision: number, subOperation = 0, isDeletion = false): Buffer {
  const bytes = Buffer.alloc(REVISION_BYTES + Number(isDeletion), DELETION);
  bytes.writeBigUInt64BE(BigInt(revision), 0);
  bytes[8] = SEPARATOR;
  bytes.writeBigUInt64BE(BigInt(subOperation), 9);
  return bytes;
}

/** Throws ERR_CORRUPT. */
export function decodeRevision(bytes: Uint8Array): { readonly revision: number; readonly isDeletion: boolean } {
  const isDeletion = bytes.length === REVISION_BYTES + 1 && bytes[REVISION_BYTES] === DELETION;
  if ((bytes.length !== REVISION_BYTES && !isDeletion) || bytes[8] !== SEPARATOR) {
    throw corrupt('a revision is malformed');
  }
  const revision = new DataView(bytes.buffer, bytes.byteOffset).getBigUint64(0);
  if (revision > MAX_REVISION) throw corrupt(`it has the revision ${revision}`);
  return { revision: Number(revision), isDeletion };
}
