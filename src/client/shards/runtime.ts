/** The larger part of sharding in the client: instances, shard maps and routing. */
import { durationMs } from '../../base/duration-option.ts';
import { KvorumError } from '../../errors.ts';
import type { ClientContext } from '../client-context.ts';
import { runOptions } from '../calls/run-options.ts';
import type { CallOptions } from '../options.ts';
import { warnOfWildcard } from '../services/loopback-warning.ts';
import { functionsOf } from './functions.ts';
import { InstanceHealth } from './instance-health.ts';
import { InstanceHandle, type ShardInstance } from './instance.ts';
import { MapFeed } from './map-feed.ts';
import type { ShardMap, ShardsMoveRequest } from './messages.ts';
import { checkText, type ShardJoinOptions, type ShardSpaceOptions } from './options.ts';
import { checkForwardSecret, checkShard, joinRequest, settingsOf } from './runtime-options.ts';

/** Implements `ShardSpace.join`. */
export async function joinSpace(
  context: ClientContext,
  space: string,
  options: ShardJoinOptions,
): Promise<ShardInstance> {
  const { environment } = context.caller;
  const health = new InstanceHealth(environment);
  const functions = functionsOf(options, environment, health);
  const request = joinRequest(space, options, environment);
  const { timeout, signal, waitForStreams, isService = false } = options;
  // A service of the kit warns when it registers its address.
  if (!isService) warnOfWildcard(space, request.address ?? '');
  const run = runOptions({ ...(timeout !== undefined && { timeout }), ...(signal !== undefined && { signal }) });
  const instance = new InstanceHandle(context, {
    request,
    ...functions,
    health,
    check: options.check,
    isOneAtATime: Boolean(options.oneAtATime),
    forwardSecret: checkForwardSecret(options.forwardSecret),
    waitForStreamsMs: waitForStreams === undefined ? undefined : durationMs('waitForStreams', waitForStreams),
    isService,
    onClock: options.onClock,
  });
  await instance.join(run);
  return instance;
}

/** Implements `ShardSpace.create`. */
export async function createSpace(
  context: ClientContext,
  space: string,
  options: ShardSpaceOptions & CallOptions & { readonly shards?: number | undefined },
): Promise<boolean> {
  const { shards, ...settings } = settingsOf(options);
  const request = { space, ...(shards !== undefined && { shards }), ...settings };
  const { created } = await context.run('write', options, (transport, attempt) =>
    transport.shardsCreate(request, attempt),
  );
  if (created || Object.keys(settings).length === 0) return created;
  await context.run('write', options, (transport, attempt) =>
    transport.shardsConfigure({ space, ...settings }, attempt),
  );
  return false;
}

/** Implements `ShardSpace.delete`. */
export async function deleteSpace(context: ClientContext, space: string, options: CallOptions): Promise<boolean> {
  return (await context.run('write', options, (transport, attempt) => transport.shardsDelete(space, attempt))).deleted;
}

/** Implements `ShardSpace.move`. */
export async function moveShard(
  context: ClientContext,
  { space, shard, to }: ShardsMoveRequest,
  options: CallOptions,
): Promise<void> {
  const request = { space, shard: checkShard(shard), to: checkText('to', to) };
  await context.run('write', options, (transport, attempt) => transport.shardsMove(request, attempt));
}

/** Implements `ShardSpace.watch`, until `ended` aborts. */
export async function* followMap(
  context: ClientContext,
  space: string,
  ended: AbortSignal,
): AsyncGenerator<ShardMap, undefined> {
  const feed = MapFeed.of(context, space);
  // The feed stays open while the consumer is busy with a map.
  const release = feed.subscribe(() => undefined);
  let last: ShardMap | null = null;
  try {
    for (;;) {
      const timeoutMs: number = last === null ? context.caller.options.timeoutMs : Infinity;
      const next: ShardMap | null = await feed.until((map) => (map === last ? null : map), {
        timeoutMs,
        signal: ended,
        isWatch: true,
      });
      if (next === null) throw feed.error;
      last = next;
      yield next;
    }
  } catch (error) {
    if (ended.aborted || KvorumError.is(error, 'ERR_CLOSED')) return undefined;
    throw error;
  } finally {
    release();
  }
}
