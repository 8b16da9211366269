/**
 * `kvorum status`: asks every endpoint for its view of the cluster, and also shows dead endpoints.
 */
import { messageOf } from '../../src/errors.ts';
import { CELLS_OPTION, chosenCells } from '../cells/cells-option.ts';
import type { Connection } from '../requests/client.ts';
import type { Cluster, Member } from '../output/cluster-view.ts';
import type { CommandDeclaration } from '../command.ts';
import { CLIENT_OPTIONS, connectionOf } from '../requests/connection.ts';
import { shownRole } from '../output/member-role.ts';
import { EXIT } from '../exit.ts';
import type { Options } from '../parsing/options.ts';
import { errorOfAll, isRefusal } from '../requests/unreachable.ts';

const OPTIONS = { ...CLIENT_OPTIONS, cells: { ...CELLS_OPTION.cells, flags: '--cells [endpoints]' } } satisfies Options;

/** Row of the table. Fields are null if the node did not answer. */
interface NodeStatus {
  readonly name: string | null;
  readonly endpoint: string | null;
  readonly role: string | null;
  /** Leader as this node knows it. */
  readonly leader: string | null;
  readonly term: number | null;
  readonly revision: number | null;
  readonly appliedIndex: number | null;
  readonly health: 'ready' | 'not ready' | 'alive' | 'suspect' | 'unreachable' | 'refused';
  /** Why the node is not ready, is sick, or was not reached. */
  readonly error: string | null;
}

export const status: CommandDeclaration<typeof OPTIONS> = {
  name: 'status',
  summary: 'show all nodes: role, leader, term, revision, health',
  description:
    'Ask each endpoint for its own view of the cluster, even while some nodes are down.\n' +
    'Exit code 0 if a node answers and knows a leader, 1 if the token is refused, and 5 otherwise.',
  args: [],
  options: OPTIONS,
  examples: [
    ['kvorum status', ''],
    ['kvorum status --endpoints http://10.0.0.1:7101,http://10.0.0.2:7101', ''],
    ['kvorum status --cells', 'a line for each cell of KVORUM_CELLS'],
    ['kvorum status -o json', 'for programs'],
  ],
  run: async ({ values, given }) => {
    const cells = chosenCells(values, given);
    if (cells !== null) return await (await import('../cells/cells-status.ts')).showCells(cells, values);
    const connection = connectionOf(values);
    const { newestOf } = await import('../output/cluster-view.ts');
    const { table, write, writeJson } = await import('../output/output.ts');
    const views = await Promise.all(connection.endpoints.map((endpoint) => view(connection, endpoint)));
    const clusters = views.map(({ cluster }) => cluster).filter((cluster) => cluster !== null);
    // A stalled member may have a term that it cannot tell the others.
    const following = views.flatMap(({ cluster, isStalled }) => (cluster === null || isStalled ? [] : [cluster]));
    const newest = newestOf(following) ?? newestOf(clusters);
    if (newest === undefined) throw errorOfAll(views.map(({ error }) => error));
    const nodes = views.map(({ node }) => (node.name === null ? named(node, newest) : node));
    for (const member of newest.members) {
      if (member.isGone !== true && !nodes.some((node) => node.name === member.name)) nodes.push(notAsked(member));
    }
    const leader = clusters.find((cluster) => cluster.term === newest.term && cluster.leader !== null)?.leader ?? null;
    if (values.output === 'json') {
      const { clusterId, lineId, term, revision, members, wantedVoters } = newest;
      await writeJson({ clusterId, lineId, leader, term, revision, nodes, members, wantedVoters });
    } else {
      const head = `cluster ${newest.clusterId}, leader ${leader ?? 'unknown'}, term ${newest.term}`;
      await write(`${head}${rolesOf(newest)}\n\n`);
      await write(
        table(
          ['NAME', 'ENDPOINT', 'ROLE', 'LEADER', 'TERM', 'REVISION', 'APPLIED', 'HEALTH'],
          nodes.map((node) => [
            show(node.name),
            show(node.endpoint),
            show(node.role),
            show(node.leader),
            show(node.term),
            show(node.revision),
            show(node.appliedIndex),
            node.error === null ? node.health : `${node.health} (${node.error})`,
          ]),
        ),
      );
      if (new Set(clusters.map(({ clusterId }) => clusterId)).size > 1) {
        console.error('kvorum: these endpoints belong to different clusters');
      }
    }
    return leader === null ? EXIT.unavailable : EXIT.ok;
  },
};

async function view(
  connection: Connection,
  endpoint: URL,
): Promise<{ node: NodeStatus; cluster: Cluster | null; isStalled: boolean; error?: unknown }> {
  const { attempt } = await import('../requests/client.ts');
  const { clusterAt } = await import('../output/cluster-view.ts');
  try {
    const cluster = await clusterAt(connection, endpoint);
    const ready = await attempt(connection, endpoint, { method: 'GET', path: '/readyz?verbose' });
    const checks = new TextDecoder().decode(ready.body);
    const own = cluster.members.find(({ name }) => name === cluster.name);
    const leads = cluster.leader === cluster.name;
    const node: NodeStatus = {
      name: cluster.name,
      endpoint: endpoint.origin,
      role: leads ? 'leader' : own?.role === 'voter' ? 'follower' : own === undefined ? null : shownRole(own),
      leader: cluster.leader,
      term: cluster.term,
      revision: cluster.revision,
      appliedIndex: own?.appliedIndex ?? null,
      health: ready.status === 200 ? 'ready' : 'not ready',
      error: problemsIn(checks) ?? sicknessOf(own),
    };
    return { node, cluster, isStalled: /^\[-\](?:applying|same-state) /mu.test(checks) };
  } catch (error) {
    const node: NodeStatus = {
      name: null,
      endpoint: endpoint.origin,
      role: null,
      leader: null,
      term: null,
      revision: null,
      appliedIndex: null,
      health: isRefusal(error) ? 'refused' : 'unreachable',
      error: messageOf(error),
    };
    return { node, cluster: null, isStalled: false, error };
  }
}

/**
 * Returns the details of the failed checks in an answer of `/readyz`, and the damage of a degraded
 * member, which is ready. Null for none.
 */
function problemsIn(text: string): string | null {
  const problems = text.matchAll(/^(?:\[-\]\S+ failed: |\[\+\]same-state ok: (?=the state is damaged))(.*)$/gm);
  return Array.from(problems, ([, detail]) => detail).join('; ') || null;
}

function sicknessOf(member: Member | undefined): string | null {
  return member?.sickness === undefined ? null : `sick: slow ${member.sickness}`;
}

/**
 * Counts members by role, because only voters count for the majority. Empty if all members have the
 * same role, unless the cluster chooses its voters.
 */
function rolesOf({ members, wantedVoters }: Cluster): string {
  const counts = new Map<string, number>();
  for (const role of members.map(shownRole)) counts.set(role, (counts.get(role) ?? 0) + 1);
  if (counts.size < 2 && wantedVoters === undefined) return '';
  const parts = ['voter', 'spare', 'learner', 'agent'].map((role) => [role, counts.get(role) ?? 0] as const);
  const shown = parts
    .filter(([, count]) => count > 0)
    .map(([role, count]) => `${count} ${role}${count > 1 ? 's' : ''}`);
  return `: ${shown.join(', ')}${wantedVoters === undefined ? '' : `; ${wantedVoters} voters wanted`}`;
}

/** Names an endpoint that did not answer, as other nodes know it. */
function named(node: NodeStatus, { members }: Cluster): NodeStatus {
  const isEndpoint = (url: string | null = null): boolean =>
    url !== null && node.endpoint !== null && sameHost(url, node.endpoint);
  const member = members.find(({ http, https }) => isEndpoint(http) || isEndpoint(https));
  return member === undefined ? node : { ...node, name: member.name };
}

function sameHost(a: string, b: string): boolean {
  return hostOf(a) !== undefined && hostOf(a) === hostOf(b);
}

function hostOf(address: string): string | undefined {
  return URL.parse(/^https?:\/\//.test(address) ? address : `http://${address}`)?.host;
}

function show(value: string | number | null): string {
  return value === null ? '-' : String(value);
}

/** Row of a member that is not among the endpoints, as other nodes report it. */
function notAsked(member: Member): NodeStatus {
  return {
    name: member.name,
    endpoint: member.http ?? member.https ?? null,
    role: shownRole(member),
    leader: null,
    term: null,
    revision: null,
    appliedIndex: member.appliedIndex,
    health: member.health === 'alive' || member.health === 'suspect' ? member.health : 'unreachable',
    error: sicknessOf(member) ?? 'not an endpoint: reported by other nodes',
  };
}
