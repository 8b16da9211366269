/** Routes for dashboards and operators: /v1/stats, /v1/events, /v1/revision, /v1/usage. */
import { DEFAULT_USAGE_ROWS, MAX_PAGE } from '../../api/limits.ts';
import type { EventsOptions, StatsOptions } from '../../api/kvorum-node.ts';
import type { PrefixUsage } from '../../kv/usage.ts';
import { keyJson } from '../request/entry-json.ts';
import { callOptions, type Open } from '../request/call.ts';
import { keyOfOption } from '../request/key-path.ts';
import { CONSISTENCY, flag, integer, invalidOption, oneOf, text, TIMEOUT } from '../request/query.ts';
import type { RequestContext } from '../request/request-context.ts';
import { jsonAnswer, READS, type Route } from '../request/route.ts';

const STATS_QUERY = { latest: flag('Only the last second, without seconds and minutes'), timeout: TIMEOUT };

function getStats(context: RequestContext): void {
  const { latest = false, timeout } = context.query(STATS_QUERY);
  const options: Open<StatsOptions> = callOptions(context, timeout);
  if (latest) options.series = false;
  context.settle(context.server.node.inspect.stats(options), (self, stats) =>
    self.reply.sendJson(200, JSON.stringify(stats)),
  );
}

const EVENTS_QUERY = {
  after: integer('next of the previous answer: only later events, the oldest first', 0, Number.MAX_SAFE_INTEGER),
  kind: oneOf('Only events of this kind', ['leader', 'member', 'service', 'lock'], { optional: true }),
  limit: integer('Maximum number of events', 1, MAX_PAGE, { default: MAX_PAGE }),
  timeout: TIMEOUT,
};

function listEvents(context: RequestContext): void {
  const { timeout, ...query } = context.query(EVENTS_QUERY);
  const options: EventsOptions = { ...callOptions(context, timeout), ...query };
  context.settle(context.server.node.inspect.events(options), (self, { events, next }) =>
    self.reply.sendJson(200, JSON.stringify({ events, next })),
  );
}

const REVISION_QUERY = {
  time: integer('Milliseconds since the epoch; required', 0, Number.MAX_SAFE_INTEGER),
  timeout: TIMEOUT,
};

function getRevision(context: RequestContext): void {
  const { time, timeout } = context.query(REVISION_QUERY);
  if (time === undefined) throw invalidOption('time', 'is missing');
  context.settle(context.server.node.inspect.revisionAt(time, callOptions(context, timeout)), (self, { revision }) =>
    self.reply.sendJson(200, JSON.stringify({ revision })),
  );
}

const USAGE_QUERY = {
  prefix: text('Only keys with this prefix'),
  delimiter: text('Text that ends the name of a folder; default /'),
  limit: integer('Maximum number of folders and keys', 1, MAX_PAGE, { default: DEFAULT_USAGE_ROWS }),
  keyEncoding: oneOf('Encoding of prefix and delimiter', ['utf8', 'base64url']),
  consistency: CONSISTENCY,
  timeout: TIMEOUT,
};

function getUsage(context: RequestContext): void {
  const { prefix = '', delimiter, keyEncoding, timeout, ...query } = context.query(USAGE_QUERY);
  const usage = context.server.node.inspect.usage({
    ...callOptions(context, timeout),
    ...query,
    prefix: keyOfOption(prefix, keyEncoding),
    ...(delimiter !== undefined && { delimiter: keyOfOption(delimiter, keyEncoding) }),
  });
  context.settle(usage, (self, { largest, ...totals }) =>
    self.reply.sendJson(200, `{${fieldsOf(totals)},"largest":[${largest.map(prefixJson).join(',')}]}`),
  );
}

function prefixJson({ prefix, ...usage }: PrefixUsage): string {
  return `{${keyJson(prefix, 'prefix')},${fieldsOf(usage)}}`;
}

function fieldsOf(numbers: object): string {
  return JSON.stringify(numbers).slice(1, -1);
}

export const INSPECT_ROUTES: readonly Route[] = [
  {
    ...READS,
    operationId: 'getRevision',
    method: 'GET',
    path: '/v1/revision',
    tag: 'keys',
    summary: 'Find the revision of a time',
    description:
      "The revision that was current at a time of the cluster's clock, rounded down to a second. A node remembers the " +
      'times since its start, for at least a day. ' +
      'A jump of the clock makes it forget them. If revision is null, ask another member.',
    query: REVISION_QUERY,
    answers: { 200: jsonAnswer('RevisionAnswer', 'The revision') },
    handle: getRevision,
  },
  {
    ...READS,
    operationId: 'getUsage',
    method: 'GET',
    path: '/v1/usage',
    tag: 'keys',
    summary: 'Keys and bytes by prefix',
    description:
      'The largest folders and keys directly below the prefix. Writes continue while the node counts, ' +
      'so the numbers are not those of one revision.',
    query: USAGE_QUERY,
    answers: { 200: jsonAnswer('KeyUsage', 'The totals, and the largest folders and keys') },
    errors: ['ERR_BAD_KEY', 'ERR_TOO_LARGE'],
    handle: getUsage,
  },
  {
    ...READS,
    operationId: 'getStats',
    method: 'GET',
    path: '/v1/stats',
    tag: 'cluster',
    summary: 'Load of the members',
    description:
      'Rates and latencies of the last five minutes in seconds, and of the last six hours in minutes. Works without a quorum. ' +
      'The other members report while somebody asks, so the first answer may lack some of them.',
    query: STATS_QUERY,
    answers: { 200: jsonAnswer('ClusterStats', 'The members that have reported') },
    handle: getStats,
  },
  {
    ...READS,
    operationId: 'listEvents',
    method: 'GET',
    path: '/v1/events',
    tag: 'cluster',
    summary: 'Recent events',
    description:
      'Changes of leaders, members, services and locks, as this node has seen them since its start. Each node keeps the last 200 about leaders and about members, and the last 300 about services and about locks. ' +
      'Without after the newest ones. Ids are about the same on all nodes, so after also continues at another node.',
    query: EVENTS_QUERY,
    answers: { 200: jsonAnswer('EventList', 'The events, the oldest first') },
    handle: listEvents,
  },
];
