/** Texts for the waits and stops of a start. No advice begins with data that may be the newest. */
import { KvorumError } from '../../errors.ts';
import type { Hello } from '../../transport/types.ts';
import type { ResolvedOptions } from '../options/options.ts';
import { fieldsOf } from '../peers/hello-fields.ts';
import type { StopMark } from '../records/stop-mark.ts';

type Own = Pick<ResolvedOptions, 'name' | 'dataDir'>;

const resume = (dataDir: string): string => `\`kvorum recover --data-dir ${dataDir} --resume\``;

export function stoppedBy({ clusterId, address, reason }: StopMark, { name, dataDir }: Own): KvorumError {
  return new KvorumError(
    'ERR_WRONG_CLUSTER',
    `${name} does not serve, because two clusters would grant the same locks: ${reason}. Either may have the newest ` +
      `data. To keep the cluster of ${name}, stop the other cluster or give it another secret, then run ${resume(dataDir)}. ` +
      `To keep cluster ${clusterId}, move the data of ${name} aside, and start it with --join ${address}`,
    { details: { otherCluster: clusterId } },
  );
}

export function clusterExists(member: Hello, { name }: Own): KvorumError {
  return new KvorumError(
    'ERR_MEMBER_REPLACED',
    `${name} has no data, and forms no cluster, because ${member.name} of cluster ${member.clusterId} dials its address. ` +
      `To keep that cluster, start ${name} with --join ${member.address}, and with --replace ${name} if it is still a ` +
      'member. For a new cluster, use another secret, or stop those members and move their data aside',
  );
}

export function restoredBeside(rival: Hello, { name }: Own): KvorumError {
  const { name: other, address, clusterId } = rival;
  const join = `move the data of ${name} aside, and start it with --join ${address}`;
  return new KvorumError(
    'ERR_WRONG_CLUSTER',
    fieldsOf(rival).firstStart
      ? `${name} and ${other} were both restored, and would be two clusters. Restore on one member only: unless ${name} has the newer data, ${join}`
      : `${name} was restored, but ${other} at ${address} runs in cluster ${clusterId}, and both would grant the ` +
          `same locks. Find out which has the newest data. To keep that of ${other}, ${join}. ` +
          `To keep the data of ${name}, stop all other nodes and move their data aside`,
  );
}

export function awaitingEmptyNode(mark: StopMark | null, { dataDir }: Own): string {
  return mark === null
    ? 'waiting for another node, to see that only this member was restored: start the others with empty data ' +
        'directories. To run this member alone, start it without --initial-cluster and --join'
    : `waiting for another node: this restored member has met cluster ${mark.clusterId}, which may have newer data. If ` +
        `that cluster is given up, start the node at ${mark.address} without data, or run ${resume(dataDir)}`;
}
