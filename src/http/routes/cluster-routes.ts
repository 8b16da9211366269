/** Routes of the cluster: /v1/cluster. */
import { withClock } from '../../api/access.ts';
import { DEFAULT_TIMEOUT_MS } from '../../api/limits.ts';
import { bodyParser } from '../request/body.ts';
import type { RequestContext } from '../request/request-context.ts';
import { TIMEOUT } from '../request/query.ts';
import { callOptions } from '../request/call.ts';
import { NOTHING, TRANSFER } from '../openapi/requests.ts';
import { JSON_BODY_ERRORS, jsonAnswer, TIMEOUT_QUERY, type Route } from '../request/route.ts';

const QUERY = { timeout: TIMEOUT };
const transferRequest = bodyParser(TRANSFER);
const parseNothing = bodyParser(NOTHING);

function getCluster(context: RequestContext): void {
  context.query(QUERY);
  const cluster = withClock(context.server.node, context.server.node.cluster());
  const headers = ['Content-Type', 'application/json', 'X-Content-Type-Options', 'nosniff'];
  // The command line dates tokens by this header, and the clock of this machine may be wrong.
  const { clockMs } = cluster;
  if (clockMs !== undefined) headers.push('Date', new Date(clockMs).toUTCString());
  context.reply.send(200, headers, cluster.revision, Buffer.from(JSON.stringify(cluster), 'utf8'));
}

function transferLeadership(context: RequestContext): void {
  const { timeout = DEFAULT_TIMEOUT_MS } = context.query(QUERY);
  context.body.readJson(transferRequest, (self, { to }) => {
    const done = self.server.node.transferLeadership(to, { timeoutMs: timeout, signal: self.signal });
    self.settle(done, (_, { leader }) => self.reply.sendJson(200, JSON.stringify({ leader })));
  });
}

function finishUpgrade(context: RequestContext): void {
  const { timeout } = context.query(TIMEOUT_QUERY);
  context.body.readOptionalJson(parseNothing, (self) => {
    const finished = self.server.node.members.upgrade(callOptions(self, timeout));
    self.settle(finished, (_, { featureLevel, changed }) =>
      self.reply.sendJson(200, JSON.stringify({ featureLevel, changed })),
    );
  });
}

export const CLUSTER_ROUTES: readonly Route[] = [
  {
    operationId: 'getCluster',
    method: 'GET',
    path: '/v1/cluster',
    tag: 'cluster',
    summary: 'Members and leader',
    description: 'The cluster as this node knows it. Works without a quorum.',
    query: QUERY,
    answers: { 200: { description: 'The cluster', content: [{ type: 'application/json', schema: 'Cluster' }] } },
    errors: [],
    open: false,
    always: false,
    mutating: false,
    handle: getCluster,
  },
  {
    operationId: 'transferLeadership',
    method: 'POST',
    path: '/v1/cluster/transfer-leadership',
    tag: 'cluster',
    summary: 'Transfer leadership',
    description:
      'To the named member, or to the nearest fit voter. Writes continue as soon as the new leader is elected. ' +
      'A leader that you have named stays, even if another voter is faster.',
    query: QUERY,
    body: { type: 'application/json', schema: 'TransferRequest', description: 'May be {}' },
    answers: { 200: { description: 'Done', content: [{ type: 'application/json', schema: 'TransferAnswer' }] } },
    errors: ['ERR_NOT_FOUND', 'ERR_REQUEST_TIMEOUT', 'ERR_TOO_LARGE', 'ERR_UNSUPPORTED_MEDIA_TYPE'],
    open: false,
    always: false,
    mutating: true,
    handle: transferLeadership,
  },
  {
    operationId: 'finishUpgrade',
    method: 'POST',
    path: '/v1/cluster/upgrade',
    tag: 'cluster',
    summary: 'Finish an upgrade',
    description:
      'Raises the feature level of the cluster to the highest that all members support. From then on no member can go back to an older version. ' +
      'It is not an error if the upgrade is finished already. ' +
      'ERR_FEATURE_LEVEL names each member that is older or cannot be reached.',
    query: TIMEOUT_QUERY,
    answers: { 200: jsonAnswer('UpgradeAnswer', 'The upgrade is finished') },
    errors: ['ERR_FEATURE_LEVEL', 'ERR_MEMBERSHIP_BUSY', ...JSON_BODY_ERRORS],
    open: false,
    always: false,
    mutating: true,
    handle: finishUpgrade,
  },
];
