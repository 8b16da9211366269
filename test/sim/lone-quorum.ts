/**
 * Lets one smallest quorum recover alone, before the quiet phase. With all nodes back, a node that
 * could be gone for good may hide that the others block each other.
 */
import type { NodeId } from '../../src/raft/types.ts';
import { isQuorum } from '../support/invariants/world.ts';
import type { CoreCluster } from '../support/raft/core-cluster.ts';
import { TICK_MS } from './profile.ts';
import type { QuietPhaseEnvironment } from './quiet-phase.ts';

/** As for the convergence of all nodes: it allows for split votes and snapshots. */
const RECOVERY_TICKS = 1500;

/** True for a quorum of the committed configuration, and of each later one in any log. */
function isQuorumOfAll({ committed, hosts }: CoreCluster, ids: ReadonlySet<NodeId>): boolean {
  const from = Math.max(
    1,
    committed.findLastIndex((entry) => entry?.kind === 'config'),
  );
  const open = [...hosts.values()].flatMap(({ log }) => log.configurations.filter(({ index }) => index >= from));
  return open.length > 0 && open.every(({ configuration }) => isQuorum(configuration, (id) => ids.has(id)));
}

/** `isolate`: cuts these nodes off from the others. Returns false if no quorum runs. */
export function checkLoneQuorum(
  environment: QuietPhaseEnvironment,
  isolate: (ids: ReadonlySet<NodeId>) => void,
): boolean {
  const { cluster, grid, now, random, step } = environment;
  // A node without a configuration that lists it grants no vote.
  const able = [...cluster.hosts.values()].filter((host) => {
    if (!host.up) return false;
    const { voters, votersOutgoing, learners } = host.status.configuration;
    return [...voters, ...votersOutgoing, ...learners].includes(host.id);
  });
  const ids = new Set(able.map(({ id }) => id));
  if (!isQuorumOfAll(cluster, ids)) return false;
  const drawn = able.map(({ id }) => ({ id, rank: random.float() })).sort((a, b) => a.rank - b.rank);
  for (const { id } of drawn) if (ids.delete(id) && !isQuorumOfAll(cluster, ids)) ids.add(id);
  isolate(ids);
  const hasCommitted = (id: NodeId): boolean => {
    const host = cluster.node(id);
    return host.up && host.status.role === 'leader' && host.status.commit === host.status.lastIndex;
  };
  for (const endMs = now() + RECOVERY_TICKS * TICK_MS; ![...ids].some(hasCommitted); step()) {
    if (now() < endMs) continue;
    // A change or a removal from the fault phase may have followed.
    if (!isQuorumOfAll(cluster, new Set([...ids].filter((id) => cluster.node(id).up)))) return false;
    throw new Error(`the quorum ${[...ids].join()} does not recover alone: ${grid()}`);
  }
  return true;
}
