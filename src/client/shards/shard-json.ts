/** JSON of the HTTP API below `/v1/shards`. Its answers have the client's own shapes. */
import type { ShardSpaceOptions } from '../../api/shards.ts';
import { array, malformed, number, string } from '../transport/wire-json.ts';
import type { Json } from '../transport/wire-json.ts';
import type {
  ShardMap,
  ShardsJoinAnswer,
  ShardsJoinRequest,
  ShardSpaceInfo,
  ShardSyncAnswer,
  ShardUpdate,
} from './messages.ts';

export function settingsJson(settings: ShardSpaceOptions): Json {
  const { drainTimeoutMs, stabilizationMs, maxMovingRatio, paused } = settings;
  return { drainTimeout: drainTimeoutMs, stabilizationTime: stabilizationMs, maxMovingRatio, paused };
}

export function joinJson(request: Omit<ShardsJoinRequest, 'space'>): Json {
  const { ttlMs, drainTimeoutMs, ...rest } = request;
  return { ...rest, ttl: ttlMs, drainTimeout: drainTimeoutMs };
}

export function joinAnswer(json: Json): ShardsJoinAnswer {
  string(json, 'lease');
  for (const name of ['ttlMs', 'shards', 'version', 'drainTimeoutMs']) number(json, name);
  return json as unknown as ShardsJoinAnswer;
}

export function syncAnswer(json: Json): ShardSyncAnswer {
  for (const name of ['ttlMs', 'version']) number(json, name);
  for (const name of ['owned', 'draining']) array(json, name);
  return json as unknown as ShardSyncAnswer;
}

export function spaceInfo(json: Json): ShardSpaceInfo {
  string(json, 'space');
  for (const name of ['shards', 'version']) number(json, name);
  return json as unknown as ShardSpaceInfo;
}

export function shardMap(json: Json): ShardMap {
  spaceInfo(json);
  array(json, 'instances');
  array(json, 'owners');
  return json as unknown as ShardMap;
}

export function shardUpdate(json: Json): ShardUpdate {
  shardMap(json);
  array(json, 'left');
  if (json['since'] === undefined) throw malformed('an update does not say where it continues');
  return json as unknown as ShardUpdate;
}
