/** Routes of the DHT: /v1/dht. They need neither a leader nor a quorum. */
import { isUtf8 } from 'node:buffer';

import { Type } from 'typebox';

import { MAX_PATHS, MAX_RECORD_TTL_MS, MIN_TTL_MS } from '../../api/limits.ts';
import { parseDuration } from '../../base/duration.ts';
import { KvorumError } from '../../errors.ts';
import { MAX_BODY_BYTES } from '../../node/dht/named-value.ts';
import type { DhtPutOptions, DhtQueryOptions, DhtRecord, DhtReport } from '../../api/kvorum-node.ts';
import { callOptions, type Open } from '../request/call.ts';
import { asBuffer } from '../request/entry-json.ts';
import type { RequestContext } from '../request/request-context.ts';
import { nameIn } from './acquire-fields.ts';
import { flag, integer, TIMEOUT, type Option } from '../request/query.ts';
import { jsonAnswer, READS, type Route } from '../request/route.ts';

const SEARCH_QUERY = {
  paths: integer(
    'Number of disjoint paths: more paths cost more requests and tolerate more lying peers',
    1,
    MAX_PATHS,
    {
      default: 1,
    },
  ),
  trace: flag('Report each request'),
  timeout: TIMEOUT,
};

const TTL: Option<number> = {
  schema: Type.String({ default: '24h', examples: ['10m', '24h'] }),
  description: 'Time until the value expires, 1s to 48h: put it again before that',
  parse(value) {
    const ms = parseDuration(value);
    if (ms === null || ms < MIN_TTL_MS || ms > MAX_RECORD_TTL_MS) throw new Error('must be a duration from 1s to 48h');
    return ms;
  },
};

const PUT_QUERY = { ttl: TTL, ...SEARCH_QUERY };

interface Search {
  readonly paths?: number;
  readonly trace?: boolean;
  readonly timeout?: number;
}

function searchOptions(context: RequestContext, { paths, trace, timeout }: Search): Open<DhtQueryOptions> {
  const options: Open<DhtQueryOptions> = callOptions(context, timeout);
  if (paths !== undefined) options.paths = paths;
  if (trace !== undefined) options.trace = trace;
  return options;
}

function getValue(context: RequestContext): void {
  const options = searchOptions(context, context.query(SEARCH_QUERY));
  const key = nameIn(context, '/v1/dht/values/');
  context.settle(context.server.node.dht.get(key, options), (self, { record, ...report }) => {
    if (record === null) throw notFound('a value under this key', report);
    answer(self, { key, ...recordJson(record), ...reportJson(report) });
  });
}

function putValue(context: RequestContext): void {
  const query = context.query(PUT_QUERY);
  const options: Open<DhtPutOptions> = searchOptions(context, query);
  if (query.ttl !== undefined) options.ttlMs = query.ttl;
  const key = nameIn(context, '/v1/dht/values/');
  context.body.read((self, body) =>
    self.settle(self.server.node.dht.put(key, body, options), (_, { seq, stored, refused, ...report }) =>
      answer(self, { key, seq, stored, refused, ...reportJson(report) }),
    ),
  );
}

function getProviders(context: RequestContext): void {
  const options = searchOptions(context, context.query(SEARCH_QUERY));
  const name = nameIn(context, '/v1/dht/providers/');
  context.settle(context.server.node.dht.providers(name, options), (self, { records, ...report }) => {
    if (records.length === 0) throw notFound('a provider of this name', report);
    answer(self, { name, providers: records.map(recordJson), ...reportJson(report) });
  });
}

function lookUpKey(context: RequestContext): void {
  const options = searchOptions(context, context.query(SEARCH_QUERY));
  const key = nameIn(context, '/v1/dht/lookup/');
  context.settle(context.server.node.dht.lookup(key, options), (self, report) =>
    answer(self, { key, ...reportJson(report) }),
  );
}

function lookUpNode(context: RequestContext): void {
  const options = searchOptions(context, context.query(SEARCH_QUERY));
  const id = nameIn(context, '/v1/dht/nodes/');
  context.settle(context.server.node.dht.lookup({ node: id }, options), (self, { node, ...report }) => {
    if (node === null) throw notFound('a record of this node', report);
    answer(self, { node, ...reportJson(report) });
  });
}

function answer(context: RequestContext, body: object): void {
  context.reply.sendJson(200, JSON.stringify(body));
}

/** Returns the JSON of a search report. Steps are included only if they were recorded. */
function reportJson({ target, outcome, cost, closest, steps }: DhtReport): object {
  return { target, outcome, cost, closest, ...(steps !== null && { steps }) };
}

function recordJson({ value, seq, notAfterMs, id: node, peerId }: DhtRecord): object {
  const bytes = asBuffer(value);
  const isText = isUtf8(bytes);
  return {
    value: bytes.toString(isText ? 'utf8' : 'base64'),
    encoding: isText ? 'utf8' : 'base64',
    seq,
    notAfterMs,
    node,
    peerId,
  };
}

/**
 * Returns the error with the search report, because a DHT cannot prove that a record is missing.
 */
function notFound(what: string, report: DhtReport): KvorumError {
  const { requests } = report.cost;
  const message =
    requests === 0
      ? `this node does not have ${what}, and knows no other node`
      : `no node has returned ${what}, after ${requests} ${requests === 1 ? 'request' : 'requests'}`;
  return new KvorumError('ERR_NOT_FOUND', message, { details: { search: reportJson(report) } });
}

const SEARCHES = { ...READS, tag: 'dht', query: SEARCH_QUERY, errors: ['ERR_NOT_FOUND', 'ERR_OVERLOADED'] } as const;

export const DHT_ROUTES: readonly Route[] = [
  {
    ...SEARCHES,
    operationId: 'getDhtValue',
    method: 'GET',
    path: '/v1/dht/values/{key}',
    summary: 'Read the newest value under a key of the DHT',
    description: 'The value, the node that signed it, and its expiry. The DHT does not contain the keys of /v1/kv.',
    answers: { 200: jsonAnswer('DhtValue', 'The value, and how it was found') },
    handle: getValue,
  },
  {
    ...SEARCHES,
    operationId: 'putDhtValue',
    method: 'PUT',
    path: '/v1/dht/values/{key}',
    summary: 'Put a value into the DHT',
    description:
      'The node that gets the request signs the value, and the 20 nodes closest to the key store it. It replaces the present value; of two concurrent puts one wins. Repeating a put is harmless. ' +
      'Storing takes up to two seconds more than timeout. ERR_QUOTA: no node has room for more values of this ' +
      'signer. ERR_TIMEOUT: no node has confirmed the value.',
    query: PUT_QUERY,
    body: {
      type: 'application/octet-stream',
      description: 'The value, at most 4,096 bytes',
      maxBytes: () => MAX_BODY_BYTES,
    },
    answers: { 200: jsonAnswer('DhtPutAnswer', 'Stored, unless a newer value exists') },
    errors: [
      'ERR_TOO_LARGE',
      'ERR_UNSUPPORTED_MEDIA_TYPE',
      'ERR_REQUEST_TIMEOUT',
      'ERR_OVERLOADED',
      'ERR_QUOTA',
      'ERR_TIMEOUT',
    ],
    mutating: true,
    handle: putValue,
  },
  {
    ...SEARCHES,
    operationId: 'getDhtProviders',
    method: 'GET',
    path: '/v1/dht/providers/{name}',
    summary: 'Find the providers of a group or service',
    description:
      'group/1: nodes that have a replica. service/NAME: nodes that host instances of a service. ' +
      'The value of each is JSON: its own description, or the list of its instances.',
    answers: { 200: jsonAnswer('DhtProviders', 'The providers, each with its signed record') },
    handle: getProviders,
  },
  {
    ...SEARCHES,
    operationId: 'lookUpDhtKey',
    method: 'GET',
    path: '/v1/dht/lookup/{key}',
    summary: 'Find the nodes closest to a key',
    description: 'These nodes store the values under the key. The answer never contains the node that gives it.',
    answers: { 200: jsonAnswer('DhtLookup', 'The nodes, and how they were found') },
    errors: ['ERR_OVERLOADED'],
    handle: lookUpKey,
  },
  {
    ...SEARCHES,
    operationId: 'lookUpDhtNode',
    method: 'GET',
    path: '/v1/dht/nodes/{id}',
    summary: 'Find the addresses of a node',
    description:
      'The record that a member or an agent publishes about itself, also after it has moved. It is signed, so no other node can write it.',
    answers: { 200: jsonAnswer('DhtNode', 'The node, and how it was found') },
    handle: lookUpNode,
  },
];
