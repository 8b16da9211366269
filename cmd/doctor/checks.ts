/**
 * The checks of `kvorum doctor`: those by which the members judge themselves, and those that need a
 * view from outside.
 */
import type { Finding } from '../../src/api/findings.ts';
import { isLoopbackHost } from '../../src/base/hosts.ts';
import { judge } from '../../src/node/health/judge.ts';
import { stallOf } from '../../src/node/health/member-checks.ts';
import type { Metrics } from '../../src/node/health/metrics-text.ts';
import {
  each,
  fail,
  findingOf,
  judgementsOf,
  membersOf,
  names,
  unreachedOf,
  warn,
  type Problem,
  type Verdict,
} from '../../src/node/health/problems.ts';
import { newestOf, type Cluster, type Member } from '../output/cluster-view.ts';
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

const TLS = manual('TLS', 'operations.md');

/** `clearText`: members that were not asked, lest the token cross the network in clear text. */
export function examine(
  nodes: readonly NodeReport[],
  nowMs: number,
  clearText: readonly string[] = [],
): readonly Finding[] {
  const cluster = newestView(nodes);
  const named = nodes.map((node) => ({ ...node, name: node.cluster.name, unreached: unreachedOf(node.cluster) }));
  return [
    ...judgementsOf('cluster', checkIds(nodes)),
    ...judge({ cluster, nodes: named, nowMs, manual }),
    ...judgementsOf('http', checkExposure(named)),
    ...judgementsOf('answers', checkAnswers(nodes, membersOf(cluster), clearText)),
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

function checkAnswers(nodes: readonly NodeReport[], members: readonly Member[], clearText: readonly string[]): Verdict {
  const missing = members.filter(({ name }) => nodes.every(({ cluster }) => cluster.name !== name));
  const unmeasured = nodes.flatMap(({ cluster, metrics }) => (metrics === null ? [cluster] : []));
  if (missing.length + unmeasured.length === 0) return `${nodes.length} nodes`;
  const skipped = missing.filter(({ name }) => clearText.includes(name));
  const silent = missing.filter((member) => !skipped.includes(member));
  const problems: Problem[] = [];
  if (silent.length > 0)
    problems.push(warn(`${names(silent)}: not checked, no answer over HTTP`, 'name the HTTP address in --endpoints'));
  if (skipped.length > 0) {
    const message = `${names(skipped)}: not checked, the token would cross the network in clear text`;
    problems.push(warn(message, `advertise an https:// address: ${TLS}`));
  }
  if (unmeasured.length > 0) {
    const message = `${names(unmeasured)}: sent no metrics, so progress and disk are not checked`;
    problems.push(warn(message, 'check that `GET /metrics` answers with this token'));
  }
  return problems;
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
    return warn('the token crosses the network in clear text', `use --https, and then --http off: ${TLS}`);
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
