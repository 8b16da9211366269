/** The members that `kvorum snapshot save` asks for a snapshot, in the order of its attempts. */
import { KvorumError } from '../../src/errors.ts';
import { membersOf, names } from '../../src/node/health/problems.ts';
import { allViews, memberViews, type View } from '../output/cluster-view.ts';
import { printable } from '../output/output.ts';
import type { Connection } from '../requests/client.ts';

/** Returns the endpoints with the followers first, because the leader has more to do. */
export async function followersFirst(connection: Connection): Promise<readonly View[]> {
  const isLeader = ({ cluster }: View): number => Number(cluster.leader === cluster.name);
  return (await allViews(connection)).toSorted((a, b) => isLeader(a) - isLeader(b));
}

/**
 * Returns the members with the newest state among all that answer, and shows how far each has come.
 * Members apply only committed entries, so the state with the largest index includes all others.
 */
export async function newestSurvivors(connection: Connection): Promise<readonly View[]> {
  const given = (await allViews(connection)).filter(({ cluster }) => cluster.clusterId !== '');
  const clusterIds = [...new Set(given.map(({ cluster }) => cluster.clusterId))];
  if (clusterIds.length > 1) {
    const message = `the endpoints belong to the clusters ${clusterIds.join(' and ')}: name members of one cluster`;
    throw new KvorumError('ERR_WRONG_CLUSTER', message);
  }
  const { views } = await memberViews(connection);
  // The address of a lost member may belong to a node of another cluster by now.
  const survivors = views
    .filter((view) => view.cluster.clusterId === clusterIds[0] && indexOf(view) > 0)
    .toSorted((a, b) => indexOf(b) - indexOf(a));
  const clusters = survivors.map(({ cluster }) => cluster);
  const [newest] = clusters;
  if (newest === undefined) {
    const asked = names(views.map(({ cluster }) => cluster));
    throw new KvorumError('ERR_NOT_FOUND', `there is no data on ${asked}: name a member of the cluster in --endpoints`);
  }
  const reached = survivors.map((view) => `${view.cluster.name} is at index ${indexOf(view)}`).join(', ');
  const missing = membersOf(newest).filter((member) => clusters.every(({ name }) => name !== member.name));
  console.error(printable(`kvorum: ${reached}${missing.length === 0 ? '' : `; not reached: ${names(missing)}`}`));
  return survivors.filter((view) => indexOf(view) === indexOf(survivors[0]!));
}

/** Returns the applied index of the responding node; 0 for an agent, or a node that waits. */
function indexOf({ cluster }: View): number {
  return cluster.members.find(({ name }) => name === cluster.name)?.appliedIndex ?? 0;
}
