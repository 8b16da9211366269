/** Routes of shard spaces: /v1/shards. */
import type { Buffer } from 'node:buffer';

import { needingLeader } from '../../api/needs-leader.ts';
import { OPTION_FIELDS } from '../../api/fields.ts';
import { callParser } from '../openapi/body-fields.ts';
import type { ShardUpdate } from '../../api/shards.ts';
import { shardOfKey } from '../../base/key-hash.ts';
import { MAX_SHARDS } from '../../shard/hash.ts';
import { bodyParser, isId } from '../request/body.ts';
import { callOptions, mutationOptions } from '../request/call.ts';
import { encodeEvent } from '../request/event-stream.ts';
import { sendStream } from '../request/lasting-replies.ts';
import type { RequestContext } from '../request/request-context.ts';
import { nameOfSegment, spaceOfSegment } from '../request/name-path.ts';
import { ONCE_ERRORS, onceOf } from '../request/idempotency.ts';
import { firstOf, ObservationSource } from './observation-source.ts';
import { TIMEOUT, flag, integer, invalidOption, text } from '../request/query.ts';
import { MOVE_SHARD, NOTHING, SYNC_SHARDS } from '../openapi/requests.ts';
import {
  JSON_BODY_ERRORS,
  jsonAnswer,
  jsonBody,
  READS,
  TIMEOUT_QUERY,
  WRITES,
  writtenAnswer,
  type Route,
} from '../request/route.ts';
import { checkLeaseName, leaseOfInstance, nameOfOnce, putSpace, rememberInstance } from './shard-calls.ts';

const PREFIX = '/v1/shards/';
const EVENTS = 'text/event-stream';
/** A sync may release all shards of the largest space: 16,384 of up to 45 bytes. */
const MAX_SYNC_BYTES = 1024 * 1024;

const PUT_QUERY = {
  create: flag('false: ERR_NOT_FOUND if there is no such space. Default: the space is created'),
  timeout: TIMEOUT,
};
const OWNER_QUERY = { key: text('The key; required'), timeout: TIMEOUT };
const HISTORY_QUERY = {
  shard: integer('Number of the shard; required', 0, MAX_SHARDS - 1),
  timeout: TIMEOUT,
};
const LEAVE_QUERY = {
  lease: text('Lease of the instance. Needed if several instances have this name, and with an Idempotency-Key'),
  abandon: flag(
    'End the lease at once. Only for an instance that is known to be dead, because the next owners start at once',
  ),
  timeout: TIMEOUT,
};

const parseSpace = callParser(OPTION_FIELDS.shardsCreate);
const parseJoin = callParser(OPTION_FIELDS.shardsJoin);
const parseSync = bodyParser(SYNC_SHARDS);
const parseMove = bodyParser(MOVE_SHARD);
const parseNothing = bodyParser(NOTHING);

function spaceIn(context: RequestContext): string {
  return spaceOfSegment(context.segment(PREFIX));
}

function instanceIn(context: RequestContext): string {
  return nameOfSegment(context.segment(`${PREFIX}${context.segment(PREFIX)}/instances/`));
}

// --- spaces --------------------------------------------------------------------------------------

function listSpaces(context: RequestContext): void {
  const { timeout } = context.query(TIMEOUT_QUERY);
  context.settle(context.server.node.shards.list(callOptions(context, timeout)), (self, spaces) =>
    self.reply.sendJson(200, JSON.stringify({ spaces })),
  );
}

function putShardSpace(context: RequestContext): void {
  const { timeout, create = true } = context.query(PUT_QUERY);
  const space = spaceIn(context);
  const options = mutationOptions(context, timeout);
  context.body.readJson(parseSpace, (self, { shards, ...settings }) => {
    if (!create && shards !== undefined) {
      throw invalidOption('create', 'must not be false with "shards": the number of shards cannot be changed');
    }
    const request = { space, shards, settings, create };
    self.settle(putSpace(self.server.node.shards, request, options), (_, answer) =>
      self.reply.sendWritten(answer.created ? 201 : 200, `{"created":${answer.created}}`, answer),
    );
  });
}

function deleteSpace(context: RequestContext): void {
  const { timeout } = context.query(TIMEOUT_QUERY);
  const deleted = context.server.node.shards.delete(spaceIn(context), mutationOptions(context, timeout));
  context.settle(deleted, (self, answer) => self.reply.sendWritten(200, `{"deleted":${answer.deleted}}`, answer));
}

/** Stops or resumes balancing. */
function setPaused(paused: boolean): (context: RequestContext) => void {
  return (context) => {
    const { timeout } = context.query(TIMEOUT_QUERY);
    const space = spaceIn(context);
    const options = mutationOptions(context, timeout);
    context.body.readOptionalJson(parseNothing, (self) => {
      self.settle(self.server.node.shards.configure(space, { paused }, options), (_, answer) =>
        self.reply.sendWritten(200, `{"paused":${paused}}`, answer),
      );
    });
  };
}

// --- the shard map -------------------------------------------------------------------------------

function getShardMap(context: RequestContext): void {
  const { timeout } = context.query(TIMEOUT_QUERY);
  const space = spaceIn(context);
  const options = callOptions(context, timeout);
  const { shards } = context.server.node;
  if (context.request.headers.accept?.toLowerCase().includes(EVENTS) !== true) {
    context.settle(shards.get(space, options), (self, map) => self.reply.sendJson(200, JSON.stringify(map)));
    return;
  }
  const watch = shards.watch(space, needingLeader(options));
  context.settle(firstOf(watch), (self, first) => sendStream(self, new ObservationSource(watch, first, frameOf)));
}

/** The node gives the same update to all watchers of a space, so it is written once. */
const frames = new WeakMap<ShardUpdate, Buffer>();

function frameOf(update: ShardUpdate): Buffer {
  return frames.getOrInsertComputed(update, () => encodeEvent(`data: ${JSON.stringify(update)}\n\n`));
}

function getOwner(context: RequestContext): void {
  const { timeout, key } = context.query(OWNER_QUERY);
  const space = spaceIn(context);
  if (key === undefined) throw invalidOption('key', 'is missing');
  context.settle(context.server.node.shards.get(space, callOptions(context, timeout)), (self, map) => {
    const shard = shardOfKey(key, map.shards);
    const { lease, token } = map.owners[shard]!;
    const { name = null, address = null } = map.instances.find((one) => one.lease === lease) ?? {};
    self.reply.sendJson(200, JSON.stringify({ shard, instance: name, lease, address, token, version: map.version }));
  });
}

function getShardLoads(context: RequestContext): void {
  const { timeout } = context.query(TIMEOUT_QUERY);
  const loads = context.server.node.inspect.shardLoads(spaceIn(context), callOptions(context, timeout));
  context.settle(loads, (self, answer) => self.reply.sendJson(200, JSON.stringify(answer)));
}

function getShardHistory(context: RequestContext): void {
  const { timeout, shard } = context.query(HISTORY_QUERY);
  const space = spaceIn(context);
  if (shard === undefined) throw invalidOption('shard', 'is missing');
  const history = context.server.node.inspect.shardHistory(space, shard, callOptions(context, timeout));
  context.settle(history, (self, answer) => self.reply.sendJson(200, JSON.stringify(answer)));
}

function moveShard(context: RequestContext): void {
  const { timeout } = context.query(TIMEOUT_QUERY);
  const space = spaceIn(context);
  const options = mutationOptions(context, timeout);
  context.body.readJson(parseMove, (self, move) => {
    self.settle(self.server.node.shards.move(space, move, options), (_, answer) =>
      self.reply.sendWritten(200, '{"moved":true}', answer),
    );
  });
}

// --- instances -----------------------------------------------------------------------------------

function joinSpace(context: RequestContext): void {
  const { timeout } = context.query(TIMEOUT_QUERY);
  const space = spaceIn(context);
  const options = mutationOptions(context, timeout);
  context.body.readJson(parseJoin, (self, instance) => {
    const name = instance.name ?? nameOfOnce(options.once);
    self.settle(self.server.node.shards.join(space, { ...options, ...instance, name }), (_, answer) => {
      const { lease, ttlMs, shards, version, drainTimeoutMs, time, clockMs } = answer;
      rememberInstance(self.server.node, lease, name);
      self.reply.sendWritten(
        201,
        JSON.stringify({ name, lease, ttlMs, shards, version, drainTimeoutMs, time, clockMs }),
        answer,
      );
    });
  });
}

function syncInstance(context: RequestContext): void {
  const { timeout } = context.query(TIMEOUT_QUERY);
  const [space, name] = [spaceIn(context), instanceIn(context)];
  // Syncs are idempotent, so the result is not used. The call refuses invalid headers.
  onceOf(context.request);
  context.body.readJson(parseSync, (self, request) => {
    const { node } = self.server;
    const options = callOptions(self, timeout);
    const synced = checkLeaseName(node, { space, name, lease: request.lease }, options).then(() =>
      node.shards.sync(space, request, options),
    );
    self.settle(synced, (_, { ttlMs, time, clockMs, version, owned, draining }) =>
      self.reply.sendJson(200, JSON.stringify({ ttlMs, time, clockMs, version, owned, draining })),
    );
  });
}

function leaveSpace(context: RequestContext): void {
  const { timeout, lease, abandon = false } = context.query(LEAVE_QUERY);
  const [space, name] = [spaceIn(context), instanceIn(context)];
  if (lease !== undefined && !isId(lease)) throw invalidOption('lease', 'must be the id of a lease');
  const options = mutationOptions(context, timeout);
  const { node } = context.server;
  const { once: _, ...call } = options;
  const left = leaseOfInstance(node, { space, name, lease }, call).then((found) =>
    found === null
      ? { revision: node.head().revision, left: false }
      : node.shards.leave(space, found, { ...options, ...(abandon && { abandon }) }),
  );
  context.settle(left, (self, answer) => self.reply.sendWritten(200, `{"left":${answer.left}}`, answer));
}

const CHANGE_ERRORS = ['ERR_FEATURE_LEVEL', ...ONCE_ERRORS] as const;

export const SHARD_ROUTES: readonly Route[] = [
  {
    ...READS,
    operationId: 'listShardSpaces',
    method: 'GET',
    path: '/v1/shards',
    tag: 'shards',
    summary: 'List shard spaces',
    description: 'In the order of their names, at most 1,000.',
    answers: { 200: jsonAnswer('ShardSpaceList', 'All spaces') },
    handle: listSpaces,
  },
  {
    ...WRITES,
    operationId: 'putShardSpace',
    method: 'PUT',
    path: '/v1/shards/{space}',
    tag: 'shards',
    summary: 'Create or configure a shard space',
    description:
      'Creates the space, or changes the given settings of an existing one. The number of shards cannot be changed. ' +
      'A space is also created when its first instance joins.',
    query: PUT_QUERY,
    body: jsonBody('ShardSpaceRequest', 'May be {}'),
    answers: {
      200: writtenAnswer('ShardSpaceAnswer', 'The space existed'),
      201: writtenAnswer('ShardSpaceAnswer', 'The space was created'),
    },
    errors: ['ERR_NOT_FOUND', 'ERR_SHARD_LIMIT', ...JSON_BODY_ERRORS, ...CHANGE_ERRORS],
    handle: putShardSpace,
  },
  {
    ...WRITES,
    operationId: 'deleteShardSpace',
    method: 'DELETE',
    path: '/v1/shards/{space}',
    tag: 'shards',
    summary: 'Delete a shard space',
    description: 'Only a space without instances can be deleted.',
    answers: { 200: writtenAnswer('DeletedAnswer', 'The space does not exist') },
    errors: ['ERR_SHARDS_IN_USE', ...CHANGE_ERRORS],
    handle: deleteSpace,
  },
  {
    ...READS,
    operationId: 'getShardMap',
    method: 'GET',
    path: '/v1/shards/{space}',
    tag: 'shards',
    summary: 'Read or watch the shard map',
    description:
      'Instances and the owner of every shard. With Accept: text/event-stream, server-sent events: the whole map at ' +
      'once, then the changes; several changes may come as one. Such a stream also reports a space that does not ' +
      'exist, with 0 shards. Heartbeats and errors as in a watch.',
    answers: {
      200: {
        description: 'The map',
        content: [
          { type: 'application/json', schema: 'ShardMap' },
          { type: EVENTS, schema: 'ShardUpdate', onRequest: 'a stream of changes' },
        ],
      },
    },
    errors: ['ERR_NOT_FOUND'],
    handle: getShardMap,
  },
  {
    ...READS,
    operationId: 'getShardOwner',
    method: 'GET',
    path: '/v1/shards/{space}/owner',
    tag: 'shards',
    summary: 'Look up the owner of a key',
    description: 'Instance, lease, address and token are null if the shard of the key has no owner.',
    query: OWNER_QUERY,
    answers: { 200: jsonAnswer('ShardOwner', 'Shard of the key, and its owner') },
    errors: ['ERR_NOT_FOUND'],
    handle: getOwner,
  },
  {
    ...READS,
    operationId: 'getShardLoads',
    method: 'GET',
    path: '/v1/shards/{space}/load',
    tag: 'shards',
    summary: 'Read the load of the shards',
    description:
      'As the owners have last reported it with their syncs. Works without a quorum. The members collect the loads ' +
      'while somebody asks.',
    answers: { 200: jsonAnswer('ShardLoads', 'Load of each shard') },
    errors: ['ERR_NOT_FOUND'],
    handle: getShardLoads,
  },
  {
    ...READS,
    operationId: 'getShardHistory',
    method: 'GET',
    path: '/v1/shards/{space}/history',
    tag: 'shards',
    summary: 'List earlier owners of a shard',
    description:
      'As this node has seen them since its start. It keeps the last 20,000 of all shards together. Works ' +
      'without a quorum.',
    query: HISTORY_QUERY,
    answers: { 200: jsonAnswer('ShardHistory', 'Up to 100 earlier owners') },
    errors: ['ERR_NOT_FOUND'],
    handle: getShardHistory,
  },
  {
    ...WRITES,
    operationId: 'joinShardSpace',
    method: 'POST',
    path: '/v1/shards/{space}/instances',
    tag: 'shards',
    summary: 'Join a shard space',
    description:
      'Adds an instance, and creates the space if it does not exist. The lease identifies the instance from then on, ' +
      'and lives as long as the instance syncs. ' +
      'A process that starts again under the same name is a new instance.',
    body: jsonBody('ShardJoinRequest', 'May be {}'),
    answers: { 201: writtenAnswer('ShardJoinAnswer', 'The instance has joined') },
    errors: ['ERR_SHARD_LIMIT', 'ERR_QUOTA', ...JSON_BODY_ERRORS, ...CHANGE_ERRORS],
    handle: joinSpace,
  },
  {
    ...WRITES,
    operationId: 'syncShards',
    isPriority: true,
    method: 'POST',
    path: '/v1/shards/{space}/instances/{instance}/sync',
    tag: 'shards',
    summary: 'Sync an instance',
    description:
      'Renews the lease, acknowledges a space version and releases shards. Returns the shards of the instance. ' +
      'Repeating a sync is harmless.',
    body: { ...jsonBody('ShardSyncRequest', 'Progress of the instance'), maxBytes: () => MAX_SYNC_BYTES },
    answers: { 200: jsonAnswer('ShardSyncAnswer', 'Shards of the instance') },
    errors: ['ERR_NOT_FOUND', 'ERR_LEASE_NOT_FOUND', 'ERR_FEATURE_LEVEL', ...JSON_BODY_ERRORS],
    handle: syncInstance,
  },
  {
    ...WRITES,
    operationId: 'leaveShardSpace',
    isPriority: true,
    method: 'DELETE',
    path: '/v1/shards/{space}/instances/{instance}',
    tag: 'shards',
    summary: 'Leave a shard space',
    description:
      'All shards of the instance drain. The instance is gone, and its lease ends, when it has released them.',
    query: LEAVE_QUERY,
    answers: { 200: writtenAnswer('ShardLeaveAnswer', 'The instance leaves') },
    errors: ['ERR_NOT_FOUND', ...CHANGE_ERRORS],
    handle: leaveSpace,
  },
  {
    ...WRITES,
    operationId: 'moveShard',
    method: 'POST',
    path: '/v1/shards/{space}/move',
    tag: 'shards',
    summary: 'Move a shard',
    description: 'The shard stays at the instance until the instance leaves or the shard is moved again.',
    body: jsonBody('ShardMoveRequest', 'Shard and instance'),
    answers: { 200: writtenAnswer('ShardMoveAnswer', 'The shard drains, and then moves') },
    errors: ['ERR_NOT_FOUND', ...JSON_BODY_ERRORS, ...CHANGE_ERRORS],
    handle: moveShard,
  },
  {
    ...WRITES,
    operationId: 'pauseShards',
    method: 'POST',
    path: '/v1/shards/{space}/pause',
    tag: 'shards',
    summary: 'Stop balancing',
    description: 'Unowned shards are assigned all the same. Takes no body.',
    answers: { 200: writtenAnswer('ShardPauseAnswer', 'Balancing is stopped') },
    errors: ['ERR_NOT_FOUND', ...JSON_BODY_ERRORS, ...CHANGE_ERRORS],
    handle: setPaused(true),
  },
  {
    ...WRITES,
    operationId: 'resumeShards',
    method: 'POST',
    path: '/v1/shards/{space}/resume',
    tag: 'shards',
    summary: 'Resume balancing',
    description: 'Takes no body.',
    answers: { 200: writtenAnswer('ShardPauseAnswer', 'Balancing goes on') },
    errors: ['ERR_NOT_FOUND', ...JSON_BODY_ERRORS, ...CHANGE_ERRORS],
    handle: setPaused(false),
  },
];
