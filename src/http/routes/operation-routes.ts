/** Routes for operators: snapshots, probes, metrics, and the documentation of the API. */
import { createHash } from 'node:crypto';

import { KvorumError } from '../../errors.ts';
import { checksDisk, type DiskCheckReport } from '../../api/disk-check.ts';
import { hasFindings } from '../../api/findings.ts';
import { takesSnapshots } from '../../api/snapshot.ts';
import { DOCS_STYLE } from '../openapi/docs-page.ts';
import { NOTHING } from '../openapi/requests.ts';
import { processMetrics } from '../process-metrics.ts';
import { bodyParser } from '../request/body.ts';
import { callOptions } from '../request/call.ts';
import { sendDownload } from '../request/lasting-replies.ts';
import type { RequestContext } from '../request/request-context.ts';
import { CONSISTENCY, flag, texts } from '../request/query.ts';
import { JSON_BODY_ERRORS, jsonAnswer, READS, TIMEOUT_QUERY, type Route } from '../request/route.ts';

const TEXT = 'text/plain; charset=utf-8';
const PROBE_QUERY = {
  verbose: flag('List the checks; the name of the option alone is enough', true),
  exclude: texts('Check of etcd that does not count, such as linearizable_read. Other names are ignored'),
};

/** Checks of etcd's probes, and the checks of this node that each of them stands for. */
const ETCD_CHECKS: Readonly<Record<Probe, Readonly<Record<string, readonly string[]>>>> = {
  livez: { serializable_read: [] },
  readyz: {
    data_corruption: ['same-state'],
    serializable_read: ['joined'],
    linearizable_read: ['joined', 'leader', 'caught-up', 'applying', 'member'],
    // A learner serves all calls.
    non_learner: [],
  },
};

type Probe = 'livez' | 'readyz';

interface Check {
  readonly name: string;
  readonly ok: boolean;
  readonly detail: string;
}

function livez(context: RequestContext, only?: string): void {
  const { failure } = context.server;
  answerProbe(context, 'livez', only, [
    { name: 'node', ok: failure === null, detail: failure === null ? 'running' : `stopped: ${failure.message}` },
  ]);
}

function readyz(context: RequestContext, only?: string): void {
  const { node, failure, limiter } = context.server;
  const { ready, checks } = node.readiness();
  const own: Check[] = [];
  if (failure !== null) own.push({ name: 'node', ok: false, detail: `stopped: ${failure.message}` });
  if (limiter.closing) own.push({ name: 'closing', ok: false, detail: 'this node is closing' });
  if (!ready && checks.every((check) => check.ok)) own.push({ name: 'ready', ok: false, detail: 'not ready' });
  answerProbe(context, 'readyz', only, [...checks, ...own]);
}

/**
 * Answers 200 or 503, in the format of the probes of Kubernetes. A failure always lists the checks.
 * `only`: the one check of etcd that counts.
 */
function answerProbe(context: RequestContext, name: Probe, only: string | undefined, all: readonly Check[]): void {
  const { verbose = false, exclude = [] } = context.query(PROBE_QUERY);
  const groups = Object.entries(ETCD_CHECKS[name]);
  if (only !== undefined && !Object.hasOwn(ETCD_CHECKS[name], only)) {
    throw new KvorumError('ERR_NOT_FOUND', `no such check; ${name} has ${Object.keys(ETCD_CHECKS[name]).join(', ')}`);
  }
  const checks = all.filter((check) => {
    const own = groups.filter(([, members]) => members.includes(check.name));
    return own.length === 0 || own.some(([group]) => group === (only ?? group) && !exclude.includes(group));
  });
  const ok = checks.every((check) => check.ok);
  const lines = checks.map(
    (check) => `[${check.ok ? '+' : '-'}]${check.name} ${check.ok ? 'ok' : 'failed'}: ${check.detail}`,
  );
  const body = ok && !verbose ? 'ok\n' : `${[...lines, `${name} check ${ok ? 'passed' : 'failed'}`].join('\n')}\n`;
  context.reply.sendText(ok ? 200 : 503, body, TEXT);
}

function metrics(context: RequestContext): void {
  context.query({});
  context.server.checkRole('monitor');
  const { registry } = context.server;
  context.settle(registry.metrics(), (self, body) =>
    self.reply.sendText(200, processMetrics(registry) + body, registry.contentType),
  );
}

function openapi(context: RequestContext): void {
  context.query({});
  context.reply.sendJson(200, context.server.documents.openapi);
}

// The page may load only its own style sheet.
const DOCS_POLICY = `default-src 'none'; style-src 'sha256-${createHash('sha256').update(DOCS_STYLE).digest('base64')}'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'`;

function docs(context: RequestContext): void {
  context.query({});
  const body = Buffer.from(context.server.documents.page, 'utf8');
  const headers = ['Content-Type', 'text/html; charset=utf-8', 'Content-Security-Policy', DOCS_POLICY];
  headers.push('X-Content-Type-Options', 'nosniff', 'Referrer-Policy', 'no-referrer', 'X-Frame-Options', 'DENY');
  context.reply.send(200, headers, null, body);
}

const SNAPSHOT_TYPE = 'application/vnd.kvorum.snapshot';
const SNAPSHOT_QUERY = { consistency: CONSISTENCY, ...TIMEOUT_QUERY };

function getSnapshot(context: RequestContext): void {
  const { consistency, timeout } = context.query(SNAPSHOT_QUERY);
  const { node } = context.server;
  if (!takesSnapshots(node)) {
    throw new KvorumError('ERR_NOT_FOUND', `${node.name} is an agent and has no data: ask a member for the snapshot`);
  }
  context.settle(node.snapshot({ ...callOptions(context, timeout), consistency }), (self, snapshot) =>
    sendDownload(self, SNAPSHOT_TYPE, 'admin', snapshot),
  );
}

const parseNothing = bodyParser(NOTHING);

function confirmBackup(context: RequestContext): void {
  context.query(TIMEOUT_QUERY);
  const { node } = context.server;
  if (!takesSnapshots(node)) throw new KvorumError('ERR_NOT_FOUND', `${node.name} is an agent: call a member`);
  context.body.readOptionalJson(parseNothing, (self) => {
    self.settle(node.confirmBackup(), () => self.reply.sendJson(200, '{"confirmed":true}'));
  });
}

function listFindings(context: RequestContext): void {
  context.query(TIMEOUT_QUERY);
  const { node } = context.server;
  if (!hasFindings(node)) throw new KvorumError('ERR_NOT_FOUND', `${node.name} is an agent: ask a member`);
  context.settle(node.findings(), (self, findings) => self.reply.sendJson(200, JSON.stringify({ findings })));
}

const REPORTS_TYPE = 'application/x-ndjson';

async function* linesOf(reports: AsyncIterable<DiskCheckReport>): AsyncGenerator<Buffer, void, undefined> {
  for await (const { bytes, totalBytes, records, damage, done } of reports) {
    yield Buffer.from(`${JSON.stringify({ bytes, totalBytes, records, damage, done })}\n`, 'utf8');
  }
}

function checkDisk(context: RequestContext): void {
  const { timeout } = context.query(TIMEOUT_QUERY);
  const { node } = context.server;
  if (!checksDisk(node)) throw new KvorumError('ERR_NOT_FOUND', `${node.name} is an agent and has no data to check`);
  context.settle(node.checkDisk(callOptions(context, timeout)), (self, check) =>
    sendDownload(self, REPORTS_TYPE, 'monitor', {
      revision: node.head().revision,
      file: linesOf(check.reports),
      close: () => check.close(),
    }),
  );
}

const COMMON = { tag: 'operations', errors: [], open: true, always: false, mutating: false } as const;

function checkRoute(probe: Probe, answer: (context: RequestContext, only: string) => void): Route {
  return {
    ...COMMON,
    operationId: `${probe}Check`,
    method: 'GET',
    path: `/${probe}/{check}`,
    summary: `One check of /${probe}`,
    description:
      `For probes that were written for etcd: ${Object.keys(ETCD_CHECKS[probe]).join(', ')}. ` +
      'A node that has failed or is closing passes no check. Another name gets 404. ' +
      'At /readyz, data_corruption fails while the state awaits its repair, serializable_read until the node has ' +
      'joined, and linearizable_read while it knows no leader, lags or is stalled. A learner passes non_learner.',
    query: PROBE_QUERY,
    answers: {
      200: { description: 'Passed', content: [{ type: 'text/plain' }] },
      503: { description: 'Failed, and why', content: [{ type: 'text/plain' }] },
    },
    errors: ['ERR_NOT_FOUND'],
    always: true,
    handle: (context) => answer(context, context.segment(`/${probe}/`)),
  };
}

export const OPERATION_ROUTES: readonly Route[] = [
  {
    operationId: 'getSnapshot',
    method: 'GET',
    path: '/v1/snapshot',
    tag: 'operations',
    summary: 'Take a snapshot',
    description:
      'The whole state of the cluster as one file, for `kvorum snapshot restore`. Any member can send it, and goes on working meanwhile. ' +
      'The file ends with a checksum: check it with `kvorum snapshot verify`. It has all values in clear text. ' +
      'It has every write that was acknowledged before the request, unless it is stale. Like every stale read, that is permitted by the policy that this member has. timeout limits only the time until the file begins.',
    query: SNAPSHOT_QUERY,
    answers: { 200: { description: 'The snapshot file', content: [{ type: SNAPSHOT_TYPE }] } },
    errors: ['ERR_NOT_FOUND'],
    open: false,
    always: false,
    mutating: false,
    handle: getSnapshot,
  },
  {
    ...READS,
    operationId: 'confirmBackup',
    method: 'POST',
    path: '/v1/snapshot/confirm',
    tag: 'operations',
    summary: 'Confirm a backup',
    description:
      'Tells the cluster that a snapshot is checked and stored. A snapshot counts as a backup only after this call, ' +
      'which `kvorum snapshot save FILE` makes by itself. Works without a quorum, and can be repeated.',
    answers: { 200: jsonAnswer('BackupConfirmation', 'The present time counts as that of the last backup') },
    errors: ['ERR_NOT_FOUND', ...JSON_BODY_ERRORS],
    mutating: true,
    handle: confirmBackup,
  },
  {
    ...READS,
    operationId: 'listFindings',
    method: 'GET',
    path: '/v1/findings',
    tag: 'operations',
    summary: 'Health of the cluster',
    description:
      'The checks of `kvorum doctor` and of the shipped alerts, for all members that this one reaches within a second. Needs the role `monitor`, and no quorum.',
    answers: { 200: jsonAnswer('FindingList', 'The results of the checks') },
    errors: ['ERR_NOT_FOUND'],
    handle: listFindings,
  },
  {
    operationId: 'checkDisk',
    method: 'GET',
    path: '/v1/disk-check',
    tag: 'operations',
    summary: 'Check the files of this node',
    description:
      'Reads all files of this node at low speed, and verifies the checksums. The node goes on working. ' +
      'The answer has one JSON object a line, about one a second; the last one has `done`. Hang up to end the check. ' +
      'A node does one check at a time. Damage of the state begins its repair.',
    query: TIMEOUT_QUERY,
    answers: {
      200: {
        description: 'Progress and damage so far',
        content: [{ type: REPORTS_TYPE, schema: 'DiskCheckReport' }],
      },
    },
    errors: ['ERR_NOT_FOUND'],
    open: false,
    always: false,
    mutating: false,
    handle: checkDisk,
  },
  {
    ...COMMON,
    operationId: 'livez',
    method: 'GET',
    path: '/livez',
    summary: 'Is this process alive?',
    description: 'Depends only on this node: 200 also without a quorum, 503 after the node has failed.',
    query: PROBE_QUERY,
    answers: {
      200: { description: 'Alive', content: [{ type: 'text/plain' }] },
      503: { description: 'Failed; restart it', content: [{ type: 'text/plain' }] },
    },
    always: true,
    handle: (context) => livez(context),
  },
  {
    ...COMMON,
    operationId: 'readyz',
    method: 'GET',
    path: '/readyz',
    summary: 'Is this node ready for requests?',
    description:
      'Ready: the node has joined its cluster, knows a leader, has caught up, is neither stalled nor closing, ' +
      'and does not await the repair of its state. A damaged member without a donor is ready, and says so in ' +
      'the check same-state. After its start, a member also waits up to 40 s for a link to every voter that the ' +
      'leader can reach.',
    query: PROBE_QUERY,
    answers: {
      200: { description: 'Ready', content: [{ type: 'text/plain' }] },
      503: { description: 'Not ready, and why', content: [{ type: 'text/plain' }] },
    },
    always: true,
    handle: (context) => readyz(context),
  },
  checkRoute('livez', livez),
  checkRoute('readyz', readyz),
  {
    ...COMMON,
    operationId: 'metrics',
    method: 'GET',
    path: '/metrics',
    summary: 'Metrics for Prometheus',
    description: 'Text exposition format 0.0.4.',
    query: {},
    answers: { 200: { description: 'Metrics', content: [{ type: 'text/plain' }] } },
    open: false,
    always: true,
    handle: metrics,
  },
  {
    ...COMMON,
    operationId: 'openapi',
    method: 'GET',
    path: '/openapi.json',
    summary: 'This description for programs',
    description: 'OpenAPI 3.1.',
    query: {},
    answers: { 200: { description: 'OpenAPI document', content: [{ type: 'application/json' }] } },
    linkable: true,
    handle: openapi,
  },
  {
    ...COMMON,
    operationId: 'docs',
    method: 'GET',
    path: '/docs',
    summary: 'This description for people',
    description: 'One page that loads nothing.',
    query: {},
    answers: { 200: { description: 'HTML page', content: [{ type: 'text/html' }] } },
    linkable: true,
    handle: docs,
  },
];
