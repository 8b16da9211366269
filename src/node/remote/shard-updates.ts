/**
 * Encoding of shard maps as arrays, with the fields in the order written here. Trailing fields are
 * left out if they are null or false.
 */
import { pack, unpack } from '../../base/msgpack.ts';
import type { ShardInstance, ShardMap, ShardOwner, ShardUpdate } from '../../api/shards.ts';
import { malformed, trimmed } from './protocol.ts';

/** Encoded maps. The node gives the same object to all watchers, so each is encoded once. */
const encoded = new WeakMap<ShardMap, Uint8Array>();

/** Encodes a whole map (without `since` and `left`), or an update of a watch. */
export function encodeShardMap(map: ShardMap | ShardUpdate): Uint8Array {
  return encoded.getOrInsertComputed(map, () => pack(fieldsOf(map)));
}

function fieldsOf(map: ShardMap | ShardUpdate): unknown[] {
  const { space, shards, version, drainTimeoutMs, stabilizationMs, maxMovingRatio, paused } = map;
  const { since = null, left = null } = map as Partial<ShardUpdate>;
  return trimmed([
    space,
    shards,
    version,
    drainTimeoutMs,
    stabilizationMs,
    maxMovingRatio,
    paused,
    map.instances.map(encodeInstance),
    map.owners.map(encodeOwner),
    since,
    left,
  ]);
}

function encodeInstance(instance: ShardInstance): unknown[] {
  const { lease, name, address, appVersion, weight, since, leaving } = instance;
  return trimmed([lease, name, weight, since, address, appVersion, leaving || null]);
}

function encodeOwner({ shard, lease, token, draining, next, pinned, waitUntil }: ShardOwner): unknown[] {
  return trimmed([shard, lease, token, draining || null, next, pinned || null, waitUntil]);
}

export function decodeShardMap(bytes: unknown): ShardMap {
  const { since: _, left: __, ...map } = decodeShardUpdate(bytes);
  return map;
}

export function decodeShardUpdate(bytes: unknown): ShardUpdate {
  const fields = unpacked(bytes);
  if (!Array.isArray(fields) || !Array.isArray(fields[7]) || !Array.isArray(fields[8])) throw malformed('shard map');
  const [space, shards, version, drainTimeoutMs, stabilizationMs, maxMovingRatio, paused] = fields as [
    ...[string, number, number, number, number, number, boolean],
  ];
  const [instances, owners, since, left] = fields.slice(7) as [
    ...[unknown[], unknown[], number | null | undefined, readonly string[] | null | undefined],
  ];
  return {
    space,
    shards,
    version,
    drainTimeoutMs,
    stabilizationMs,
    maxMovingRatio,
    paused,
    instances: instances.map(decodeInstance),
    owners: owners.map(decodeOwner),
    since: since ?? null,
    left: left ?? [],
  };
}

function unpacked(bytes: unknown): unknown {
  if (!(bytes instanceof Uint8Array)) throw malformed('shard map');
  try {
    return unpack(bytes);
  } catch {
    throw malformed('shard map');
  }
}

function decodeInstance(fields: unknown): ShardInstance {
  if (!Array.isArray(fields) || typeof fields[0] !== 'string') throw malformed('shard instance');
  const [lease, name, weight, since, address, appVersion, leaving] = fields as [
    ...[string, string, number, number, string | null | undefined, string | null | undefined, boolean | undefined],
  ];
  return {
    lease,
    name,
    address: address ?? null,
    appVersion: appVersion ?? null,
    weight,
    since,
    leaving: leaving === true,
  };
}

function decodeOwner(fields: unknown): ShardOwner {
  if (!Array.isArray(fields) || typeof fields[0] !== 'number') throw malformed('shard owner');
  const [shard, lease, token, draining, next, pinned, waitUntil] = fields as [
    ...[number, string | null | undefined, number | null | undefined, boolean | null | undefined],
    ...[string | null | undefined, boolean | null | undefined, number | null | undefined],
  ];
  return {
    shard,
    lease: lease ?? null,
    token: token ?? null,
    draining: draining === true,
    next: next ?? null,
    pinned: pinned === true,
    waitUntil: waitUntil ?? null,
  };
}
