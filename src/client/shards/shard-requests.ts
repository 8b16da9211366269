/** Calls of the HTTP API below `/v1/shards`, whose answers have the client's own shapes. */
import type { ShardSpaceOptions } from '../../api/shards.ts';
import type { Attempt, Stream } from '../transport/api.ts';
import { queryOf, segment } from '../transport/http-call.ts';
import { openStream } from '../transport/http-link.ts';
import { StoreAndClusterRequests } from '../transport/store-and-cluster-requests.ts';
import { array, boolean, jsonOf, malformed, number, object, string, type Json } from '../transport/wire-json.ts';
import type {
  ShardsLeaveRequest,
  ShardMap,
  ShardsConfigureRequest,
  ShardsCreateRequest,
  ShardsJoinAnswer,
  ShardsJoinRequest,
  ShardsMoveRequest,
  ShardSpaceInfo,
  ShardSyncAnswer,
  ShardsSyncRequest,
  ShardUpdate,
} from './messages.ts';

export class ShardRequests extends StoreAndClusterRequests {
  async shardsCreate(
    { space, shards, ...settings }: ShardsCreateRequest,
    attempt: Attempt,
  ): Promise<{ readonly created: boolean }> {
    const json = { shards, ...settingsJson(settings) };
    const answer = await this.link.call({ method: 'PUT', path: spacePath(space), json }, attempt);
    return { created: boolean(answer, 'created') };
  }

  async shardsConfigure({ space, ...settings }: ShardsConfigureRequest, attempt: Attempt): Promise<void> {
    const path = `${spacePath(space)}?create=false`;
    await this.link.call({ method: 'PUT', path, json: settingsJson(settings) }, attempt);
  }

  async shardsDelete(space: string, attempt: Attempt): Promise<{ readonly deleted: boolean }> {
    const answer = await this.link.call({ method: 'DELETE', path: spacePath(space) }, attempt);
    return { deleted: boolean(answer, 'deleted') };
  }

  async shardsList(attempt: Attempt): Promise<readonly ShardSpaceInfo[]> {
    return array(await this.link.get('/v1/shards', attempt), 'spaces').map((space) =>
      spaceInfo(object(space, 'a space')),
    );
  }

  async shardsGet(space: string, attempt: Attempt): Promise<ShardMap> {
    return shardMap(await this.link.get(spacePath(space), attempt));
  }

  async shardsWatch(
    { space, idleMs }: { readonly space: string; readonly idleMs: number },
    attempt: Attempt,
  ): Promise<Stream<ShardUpdate>> {
    return await openStream(this.link, spacePath(space), idleMs, attempt, ({ data }) => shardUpdate(jsonOf(data)));
  }

  async shardsJoin({ space, ...request }: ShardsJoinRequest, attempt: Attempt): Promise<ShardsJoinAnswer> {
    return joinAnswer(await this.link.post(`${spacePath(space)}/instances`, joinJson(request), attempt));
  }

  async shardsSync(request: ShardsSyncRequest, attempt: Attempt): Promise<ShardSyncAnswer> {
    const { space, name, ...sync } = request;
    const path = `${spacePath(space)}/instances/${segment(name)}/sync`;
    return syncAnswer(await this.link.post(path, sync, attempt));
  }

  async shardsLeave(
    { space, name, lease, abandon }: ShardsLeaveRequest,
    attempt: Attempt,
  ): Promise<{ readonly left: boolean }> {
    const query = queryOf({ lease, ...(abandon && { abandon }) });
    const path = `${spacePath(space)}/instances/${segment(name)}${query}`;
    return { left: boolean(await this.link.call({ method: 'DELETE', path }, attempt), 'left') };
  }

  async shardsMove({ space, shard, to }: ShardsMoveRequest, attempt: Attempt): Promise<void> {
    await this.link.post(`${spacePath(space)}/move`, { shard, to }, attempt);
  }
}

const spacePath = (name: string): string => `/v1/shards/${segment(name)}`;

function settingsJson(settings: ShardSpaceOptions): Json {
  const { drainTimeoutMs, stabilizationMs, maxMovingRatio, paused } = settings;
  return { drainTimeout: drainTimeoutMs, stabilizationTime: stabilizationMs, maxMovingRatio, paused };
}

function joinJson(request: Omit<ShardsJoinRequest, 'space'>): Json {
  const { ttlMs, drainTimeoutMs, ...rest } = request;
  return { ...rest, ttl: ttlMs, drainTimeout: drainTimeoutMs };
}

function joinAnswer(json: Json): ShardsJoinAnswer {
  string(json, 'lease');
  for (const name of ['ttlMs', 'shards', 'version', 'drainTimeoutMs']) number(json, name);
  return json as unknown as ShardsJoinAnswer;
}

function syncAnswer(json: Json): ShardSyncAnswer {
  for (const name of ['ttlMs', 'version']) number(json, name);
  for (const name of ['owned', 'draining']) array(json, name);
  return json as unknown as ShardSyncAnswer;
}

function spaceInfo(json: Json): ShardSpaceInfo {
  string(json, 'space');
  for (const name of ['shards', 'version']) number(json, name);
  return json as unknown as ShardSpaceInfo;
}

function shardMap(json: Json): ShardMap {
  spaceInfo(json);
  array(json, 'instances');
  array(json, 'owners');
  return json as unknown as ShardMap;
}

function shardUpdate(json: Json): ShardUpdate {
  shardMap(json);
  array(json, 'left');
  if (json['since'] === undefined) throw malformed('an update does not say where it continues');
  return json as unknown as ShardUpdate;
}
