/**
 * Routes of the service registry: /v1/services. An instance is a key with a lease, so these routes
 * put, read and watch keys.
 */
import { createHash } from 'node:crypto';

import { MAX_PAGE } from '../../api/limits.ts';
import { encodeRecord } from '../../client/services/instance-encoding.ts';
import { instanceKey, instanceOf } from '../../client/services/instance.ts';
import type { InstanceRecord, InstanceStatus, ServiceInstance } from '../../client/services/instance.ts';
import { KvorumError } from '../../errors.ts';
import type { Condition, KvEntry } from '../../kv/types.ts';
import { admitToShared } from '../../node/api/access/permission.ts';
import { runAs } from '../../node/platform/caller.ts';
import type { LeaseAnswer, MutationOptions } from '../../api/coordination.ts';
import type { CallOptions, KvorumNode, PutOptions } from '../../api/kvorum-node.ts';
import { bodyParser, invalidField } from '../request/body.ts';
import { callOptions, mutationOptions } from '../request/call.ts';
import { sendStream } from '../request/lasting-replies.ts';
import type { RequestContext } from '../request/request-context.ts';
import { nameOfSegment } from '../request/name-path.ts';
import { ONCE_ERRORS, onceOf } from '../request/idempotency.ts';
import { CONSISTENCY, flag, integer, text, TIMEOUT } from '../request/query.ts';
import { REGISTER, REPORT } from '../openapi/requests.ts';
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
import { listServices as readServices, needsOfServices, type ServicePage } from '../feed/service-list.ts';
import type { ServerContext } from '../server-context.ts';
import { openServiceSource, readInstances, serviceJson, storedOf } from './service-feed.ts';

const PREFIX = '/v1/services/';
const CONTENT_TYPE = 'application/json';
/** Maximum number of attempts if other writes to the same instance come first. */
const MAX_TURNS = 5;

const passing = flag('Only instances that are passing');
const LIST_QUERY = {
  after: text('Only services after this one: next of the previous page'),
  limit: integer('Maximum number of services per page', 1, MAX_PAGE, { default: MAX_PAGE }),
  consistency: CONSISTENCY,
  timeout: TIMEOUT,
};
const SERVICE_QUERY = { passing, consistency: CONSISTENCY, timeout: TIMEOUT };
const WATCH_QUERY = { passing, timeout: TIMEOUT };

const parseRegister = bodyParser(REGISTER);
const parseReport = bodyParser(REPORT);

interface Names {
  readonly name: string;
  readonly instance: string;
}

function nameOf(context: RequestContext): string {
  return nameOfSegment(context.segment(PREFIX));
}

function namesOf(context: RequestContext): Names {
  const written = context.segment(PREFIX);
  return { name: nameOfSegment(written), instance: nameOfSegment(context.segment(`${PREFIX}${written}/`)) };
}

// --- registration --------------------------------------------------------------------------------

function registerInstance(context: RequestContext): void {
  const { timeout } = context.query(TIMEOUT_QUERY);
  const names = namesOf(context);
  const options = mutationOptions(context, timeout);
  context.body.readJson(parseRegister, (self, body) => {
    if (body.lease !== undefined && body.ttl !== undefined) {
      throw invalidField('ttl', 'cannot be combined with "lease", which has its own');
    }
    const { address, version = null, weight = 1, metadata = {}, status = 'passing', note = null, node = null } = body;
    const record = { address, version, weight, metadata, status, note, node };
    const registered =
      body.lease === undefined
        ? registerAnew(self.server.node, names, record, body.ttl, options)
        : registerWith(self.server.node, names, record, body.lease, options);
    self.settle(registered, (_, answer) => {
      const { id: lease, ttlMs } = answer;
      self.reply.sendWritten(201, JSON.stringify({ ...names, lease, ttlMs }), answer);
    });
  });
}

/** Registers with an existing lease, in a single write with exactly-once execution. */
async function registerWith(
  node: KvorumNode,
  { name, instance }: Names,
  record: InstanceRecord,
  lease: string,
  options: MutationOptions,
): Promise<LeaseAnswer> {
  const { once: _, ...call } = options;
  const { ttlMs } = await node.leases.renew(lease, call);
  // A retry must be the same operation as the first request, so its record has no time.
  const dated = options.once === undefined ? { ...record, since: Date.now() } : record;
  const written = await node.put(instanceKey(name, instance), encodeRecord(dated), {
    ...options,
    contentType: CONTENT_TYPE,
    lease,
  });
  return { ...written, id: lease, ttlMs };
}

/**
 * Registers with a new lease. These are two writes: grant the lease, then put the instance. Only
 * the grant has exactly-once execution. A retry gets the same lease, puts the instance if it is
 * missing, and never overwrites a later write. It cannot tell a first attempt that stopped half-way
 * from an instance that was deregistered since, so it registers again in both cases.
 */
async function registerAnew(
  node: KvorumNode,
  { name, instance }: Names,
  record: InstanceRecord,
  ttlMs: number | undefined,
  options: MutationOptions,
): Promise<LeaseAnswer> {
  const { once, ...call } = options;
  const { address } = record;
  const value = encodeRecord({ ...record, since: Date.now() });
  const granted = await node.leases.grant({
    ...options,
    // A retry is compared with the first request only by the grant, so the grant includes a digest
    // of the whole record.
    owner: { service: name, instance, address, ...(once !== undefined && { record: digestOf(encodeRecord(record)) }) },
    ...(ttlMs !== undefined && { ttlMs }),
  });
  const put = { ...call, contentType: CONTENT_TYPE, lease: granted.id };
  try {
    if (granted.replayed === true) return await completed(node, { name, instance }, value, granted, put);
    const { revision } = await node.put(instanceKey(name, instance), value, put);
    return { ...granted, revision };
  } catch (error) {
    // Outcome `unknown`, because the lease was granted.
    if (!KvorumError.is(error) || error.outcome === 'unknown') throw error;
    throw new KvorumError(error.code, error.message, { outcome: 'unknown', cause: error, details: error.details });
  }
}

/** Completes a registration whose lease was granted by an earlier attempt. */
async function completed(
  node: KvorumNode,
  { name, instance }: Names,
  value: string,
  granted: LeaseAnswer,
  put: PutOptions,
): Promise<LeaseAnswer> {
  const key = instanceKey(name, instance);
  const { contentType: _, lease: __, ...call } = put;
  for (let turn = 1; ; turn++) {
    const { entry } = await node.get(key, call);
    if (entry?.lease === granted.id) return granted;
    // The registration may replace an older entry, but not one that was written after the grant.
    if (entry !== null && entry.modRevision > granted.revision) throw lost(name, instance);
    const condition: Condition =
      entry === null ? { type: 'absent' } : { type: 'modRevision', revision: entry.modRevision };
    try {
      const { revision } = await node.put(key, value, { ...put, condition });
      return { ...granted, revision };
    } catch (error) {
      if (!KvorumError.is(error, 'ERR_CAS_FAILED') || turn === MAX_TURNS) throw error;
    }
  }
}

function digestOf(text: string): string {
  return createHash('sha256').update(text).digest('base64url');
}

// --- health reports ------------------------------------------------------------------------------

function reportInstance(context: RequestContext): void {
  const { timeout } = context.query(TIMEOUT_QUERY);
  const names = namesOf(context);
  // Reports are idempotent, so the result is not used. The call refuses invalid headers.
  onceOf(context.request);
  context.body.readJson(parseReport, (self, body) => {
    const { status, note = null, lease } = body;
    const changed = report(self.server.node, names, { status, note }, lease, callOptions(self, timeout));
    self.settle(changed, (_, revision) =>
      self.reply.sendJson(200, JSON.stringify({ ...names, status, changed: revision !== null }), revision),
    );
  });
}

/** Writes a health report. Returns its revision, null if nothing has changed. */
async function report(
  node: KvorumNode,
  { name, instance }: Names,
  reported: { readonly status: InstanceStatus; readonly note: string | null },
  lease: string | undefined,
  options: CallOptions,
): Promise<number | null> {
  const key = instanceKey(name, instance);
  for (let turn = 1; ; turn++) {
    const { entry } = await node.get(key, options);
    const current = entry === null ? null : instanceOf(storedOf(entry));
    if (entry === null || current === null) {
      throw new KvorumError('ERR_NOT_FOUND', `service ${JSON.stringify(name)} has no such instance`);
    }
    if (lease !== undefined && entry.lease !== lease) throw lost(name, instance);
    if (current.status === reported.status && current.note === reported.note) return null;
    try {
      return await write(node, entry, { ...current, ...reported }, options);
    } catch (error) {
      // If the lease has ended since the read, the instance is gone or was replaced: read it again.
      if (!KvorumError.is(error, 'ERR_CAS_FAILED') && !KvorumError.is(error, 'ERR_LEASE_NOT_FOUND')) throw error;
      if (turn === MAX_TURNS) throw error;
    }
  }
}

async function write(node: KvorumNode, entry: KvEntry, record: ServiceInstance, options: CallOptions): Promise<number> {
  const { revision } = await node.put(instanceKey(record.name, record.instance), encodeRecord(record), {
    ...options,
    contentType: CONTENT_TYPE,
    condition: { type: 'modRevision', revision: entry.modRevision },
    ...(entry.lease !== null && { lease: entry.lease }),
  });
  return revision;
}

function lost(name: string, instance: string): KvorumError {
  const which = `instance ${JSON.stringify(instance)} of service ${JSON.stringify(name)}`;
  return new KvorumError('ERR_REGISTRATION_LOST', `${which} was registered by another process`);
}

function deregisterInstance(context: RequestContext): void {
  const { timeout } = context.query(TIMEOUT_QUERY);
  const { name, instance } = namesOf(context);
  const deleted = context.server.node.delete(instanceKey(name, instance), mutationOptions(context, timeout));
  context.settle(deleted, (self, answer) =>
    self.reply.sendWritten(200, JSON.stringify({ deregistered: answer.deleted > 0 }), answer),
  );
}

// --- reads ---------------------------------------------------------------------------------------

function listServices(context: RequestContext): void {
  const { after, limit = MAX_PAGE, consistency: asked, timeout } = context.query(LIST_QUERY);
  const options = { ...callOptions(context, timeout), ...(asked !== undefined && { consistency: asked }) };
  context.settle(readSummaries(context.server, after || null, limit, options), (self, page) =>
    self.reply.sendJson(200, JSON.stringify(page)),
  );
}

async function readSummaries(
  { access, node }: ServerContext,
  after: string | null,
  limit: number,
  options: Parameters<typeof readServices>[3],
): Promise<ServicePage> {
  const permission = await admitToShared(access, () => needsOfServices(access));
  // The caller needs no permission for the instances, which are keys.
  const page = await runAs(null, () => readServices(node, after, limit, options));
  permission?.check();
  return page;
}

function getService(context: RequestContext): void {
  const { passing: only = false, consistency: asked, timeout } = context.query(SERVICE_QUERY);
  const options = { ...callOptions(context, timeout), ...(asked !== undefined && { consistency: asked }) };
  context.settle(readInstances(context.server.node, nameOf(context), options), (self, instances) =>
    self.reply.sendJson(200, serviceJson(instances.view(only))),
  );
}

function watchService(context: RequestContext): void {
  const { passing: only = false, timeout } = context.query(WATCH_QUERY);
  const name = nameOf(context);
  const source = openServiceSource(context.server.node, name, only, callOptions(context, timeout));
  context.settle(source, (self, opened) => sendStream(self, opened));
}

export const SERVICE_ROUTES: readonly Route[] = [
  {
    ...READS,
    operationId: 'listServices',
    method: 'GET',
    path: '/v1/services',
    tag: 'services',
    summary: 'List services',
    description: 'Services that have instances, with their number, in the order of their keys.',
    query: LIST_QUERY,
    answers: { 200: jsonAnswer('ServiceList', 'A page') },
    errors: ['ERR_COMPACTED'],
    handle: listServices,
  },
  {
    ...READS,
    operationId: 'getService',
    method: 'GET',
    path: '/v1/services/{name}',
    tag: 'services',
    summary: 'List the instances of a service',
    description:
      'With address, health and weight. A name that is not registered has no instances. ' +
      'More than 10,000 instances get ERR_TOO_LARGE. If its revision is compacted meanwhile, a list of ' +
      'instances or services is read again, and fails with ERR_COMPACTED after five times.',
    query: SERVICE_QUERY,
    answers: { 200: jsonAnswer('ServiceView', 'The service') },
    errors: ['ERR_TOO_LARGE', 'ERR_COMPACTED'],
    handle: getService,
  },
  {
    ...READS,
    operationId: 'watchService',
    method: 'GET',
    path: '/v1/services/{name}/watch',
    tag: 'services',
    summary: 'Watch a service',
    description:
      'Server-sent events: the answer of the GET, at once and after every change. Several changes in a row may come as ' +
      'one event. After a failure, any other node continues with the present list. Heartbeats and errors as in a watch.',
    query: WATCH_QUERY,
    answers: {
      200: {
        description: 'Events until either side ends it',
        content: [{ type: 'text/event-stream', schema: 'ServiceView' }],
      },
    },
    errors: ['ERR_TOO_LARGE', 'ERR_COMPACTED'],
    handle: watchService,
  },
  {
    ...WRITES,
    operationId: 'registerInstance',
    method: 'PUT',
    path: '/v1/services/{name}/{instance}',
    tag: 'services',
    summary: 'Register an instance',
    description:
      'The instance is registered until its lease ends, so renew the lease. It replaces an instance with the same id. ' +
      'Without lease, a new lease is granted. A retry with the same Idempotency-Key gets the same lease, and never ' +
      'overwrites later changes. If the instance was deregistered since, a retry registers it again as long as that ' +
      'lease lives: use a new key for a new registration. ' +
      'If another process has registered the id meanwhile, a retry gets ERR_REGISTRATION_LOST.',
    body: jsonBody('RegisterRequest', 'The instance'),
    answers: { 201: writtenAnswer('RegisterAnswer', 'Registered') },
    errors: [
      'ERR_LEASE_NOT_FOUND',
      'ERR_REGISTRATION_LOST',
      'ERR_CAS_FAILED',
      'ERR_QUOTA',
      ...JSON_BODY_ERRORS,
      ...ONCE_ERRORS,
    ],
    handle: registerInstance,
  },
  {
    ...WRITES,
    operationId: 'reportInstance',
    method: 'POST',
    path: '/v1/services/{name}/{instance}/report',
    tag: 'services',
    summary: 'Report the health of an instance',
    description:
      'Written only if it is a change. It does not renew the lease. Repeating it is harmless, without an ' +
      'Idempotency-Key. Two processes that register one id with the same lease are not told apart.',
    body: jsonBody('ReportRequest', 'Health of the instance'),
    answers: { 200: jsonAnswer('ReportAnswer', 'Reported') },
    errors: ['ERR_NOT_FOUND', 'ERR_REGISTRATION_LOST', 'ERR_CAS_FAILED', 'ERR_QUOTA', ...JSON_BODY_ERRORS],
    handle: reportInstance,
  },
  {
    ...WRITES,
    operationId: 'deregisterInstance',
    method: 'DELETE',
    path: '/v1/services/{name}/{instance}',
    tag: 'services',
    summary: 'Deregister an instance',
    description: 'It may belong to another process. Its lease is not revoked. Deregistering it again has no effect.',
    answers: { 200: writtenAnswer('DeregisterAnswer', 'Not registered any more') },
    handle: deregisterInstance,
  },
];
