/**
 * The checks of `kvorum doctor`: those by which the members judge themselves, and those that need a
 * view from outside.
 */
import type { Finding } from '../../src/api/findings.ts';
import { isLoopbackHost } from '../../src/base/hosts.ts';
import { messageOf } from '../../src/errors.ts';
import { judge } from '../../src/node/health/judge.ts';
import { stallOf } from '../../src/node/health/member-checks.ts';
import type { Metrics } from '../../src/node/health/metrics-text.ts';
import {
  each,
  fail,
  findingOf,
  judgementsOf,
  limitedTo,
  membersOf,
  names,
  unreachedOf,
  warn,
  type Verdict,
} from '../../src/node/health/problems.ts';
import { mismatchesOf } from '../../src/node/health/secret-check.ts';
import { newestOf, type Cluster, type Member, type MemberViews } from '../output/cluster-view.ts';
import { isRefusal } from '../requests/unreachable.ts';
import { manual } from './manual.ts';

export type { Finding, Level } from '../../src/api/findings.ts';

/** Answers of a node. */
export interface NodeReport {
  readonly endpoint: URL;
  readonly cluster: Cluster;
  /** Null if the node did not send them. */
  readonly metrics: Metrics | null;
  /** Difference between the node's clock and that of this machine, in seconds; null if unknown. */
  readonly clockOffset: number | null;
  /** Callers without a token may read and write everything. */
  readonly isOpen: boolean;
  /** Permissions of callers without a token under the access policy. Null: none. */
  readonly anonymousRights: string | null;
}

const TLS = manual('TLS', 'operate/credentials.md');

/** The order matters: Kubernetes restarts a pod whose liveness probe finds its port closed. */
const USE_TLS =
  'use --https, and move clients and health probes to it; then limit --http to 127.0.0.1. With --tls-client-ca, ' +
  `a probe without a certificate must call that local address: ${TLS}`;

/** Reasons for which members have sent no report. */
type Gaps = Partial<Pick<MemberViews, 'clearText' | 'failures'>>;

export function examine(nodes: readonly NodeReport[], nowMs: number, gaps: Gaps = {}): readonly Finding[] {
  const cluster = newestView(nodes);
  const named = nodes.map((node) => ({ ...node, name: node.cluster.name, unreached: unreachedOf(node.cluster) }));
  // Only its metrics show all listeners of a node.
  const measured = named.filter(({ metrics }) => metrics !== null);
  return [
    ...judgementsOf('cluster', checkIds(nodes)),
    ...judge({ cluster, nodes: named, nowMs, manual }),
    ...judgementsOf('http', limitedTo(measured, cluster, checkExposure(named))),
    ...judgementsOf('answers', checkAnswers(nodes, membersOf(cluster), gaps)),
  ].map(findingOf);
}

/** A stalled member may have a term that it cannot tell the others, or no list of members. */
export function newestView(nodes: readonly NodeReport[]): Cluster {
  const following = nodes.filter((node) => stallOf(node) === null);
  return newestOf((following.length > 0 ? following : nodes).map((node) => node.cluster))!;
}

function checkIds(nodes: readonly NodeReport[]): Verdict {
  // A node that has not joined yet has an empty id.
  const joined = nodes.flatMap(({ cluster }) => (cluster.clusterId === '' ? [] : [cluster]));
  const ids = [...new Set(joined.map(({ clusterId }) => clusterId))];
  if (ids.length < 2) return null;
  const clusters = ids.map((id) => `${id} (${names(joined.filter(({ clusterId }) => clusterId === id))})`);
  const help =
    'name the nodes of one cluster in --endpoints; if a node is to join the other cluster, start it with --join ' +
    'and an empty data directory';
  return [fail(`the nodes belong to different clusters: ${clusters.join(', ')}`, help)];
}

function checkAnswers(nodes: readonly NodeReport[], members: readonly Member[], gaps: Gaps): Verdict {
  const missing = members.filter(({ name }) => nodes.every(({ cluster }) => cluster.name !== name));
  const unmeasured = nodes.flatMap(({ cluster, metrics }) => (metrics === null ? [cluster] : []));
  if (missing.length + unmeasured.length === 0) return `${nodes.length} nodes`;
  const problems = missing.map((member) => {
    if (nodes.some((node) => mismatchesOf(node).includes(member.name)))
      return warn(`${member.name}: not checked, it has another secret`, 'name the HTTP address in --endpoints');
    const [reason, help] = gapOf(member, members, gaps);
    return warn(`${member.name}: not checked, ${reason}`, help);
  });
  if (unmeasured.length === 0) return problems;
  const message = `${names(unmeasured)}: sent no metrics, so progress, disk, backup and credentials are not checked`;
  return [...problems, warn(message, 'use a token with the role monitor, and check that `GET /metrics` answers')];
}

function gapOf(
  member: Member,
  members: readonly Member[],
  { clearText = [], failures = [] }: Gaps,
): [reason: string, help: string] {
  if (clearText.includes(member.name)) {
    return ['the token would cross the network in clear text', `advertise an https:// address: ${TLS}`];
  }
  const isAt = ({ http, https }: Member, { origin }: URL): boolean =>
    [http, https].some((url) => typeof url === 'string' && new URL(url).origin === origin);
  const own = failures.filter(({ endpoint }) => isAt(member, endpoint));
  // A member announces no address on loopback, so any other endpoint may be its own.
  const asked = own.length > 0 ? own : failures.filter(({ endpoint }) => !members.some((each) => isAt(each, endpoint)));
  const refusal = asked.find(({ error }) => isRefusal(error));
  if (refusal !== undefined) {
    return [`${refusal.endpoint.origin} refuses: ${messageOf(refusal.error)}`, 'use a token that all members accept'];
  }
  if (member.health === 'unreachable') return ['it is unreachable', 'start the node, and check its network'];
  if (asked.length === 0) return ['it announces no HTTP address', 'name the HTTP address in --endpoints'];
  const errors = new Set(asked.map(({ error }) => messageOf(error)));
  const help =
    'check that the node runs, and that this machine reaches its HTTP API; --endpoints takes other addresses';
  return [`no answer over HTTP: ${[...errors].join('; ')}`, help];
}

function checkExposure(nodes: readonly (NodeReport & { readonly name: string })[]): Verdict {
  const remote = nodes.filter((node) => isOpenToNetwork(node, 'http') || isOpenToNetwork(node, 'https'));
  const ok = 'only with a token, and encrypted';
  const open = each(remote, ok, ({ isOpen, anonymousRights, metrics }) => {
    if (isOpen) return warn('everybody in the network can read and write', 'set --http-token-file');
    // The check `access` reports the worst case.
    if (anonymousRights === null || metrics?.max('kvorum_http_open_to_anonymous') === 1) return null;
    const help = 'if that is not intended, remove `anonymous` from the access policy, or set --http-token-file';
    return warn(`everybody in the network may ${anonymousRights}`, help);
  });
  const clear = each(remote, ok, (node) => {
    if (node.isOpen || !isOpenToNetwork(node, 'http')) return null;
    return warn('the token crosses the network in clear text', USE_TLS);
  });
  const problems = [open, clear].flatMap((result) => (result === null || typeof result === 'string' ? [] : result));
  return problems.length > 0 ? problems : open;
}

/** Whether other machines can use the HTTP API of the node with this protocol. */
function isOpenToNetwork({ endpoint, metrics }: NodeReport, protocol: 'http' | 'https'): boolean {
  // A node that is asked over loopback may also listen for others.
  if (metrics?.max('kvorum_http_beyond_loopback', `protocol="${protocol}"`) === 1) return true;
  return endpoint.protocol === `${protocol}:` && !isLoopbackHost(endpoint.hostname);
}
