/** Maintenance service without hashes and snapshots, and the health service of gRPC. */
import { replicaStatusOf } from '../../api/replica-status.ts';
import { EtcdError, etcdError } from '../errors.ts';
import type { Call, ResponseOf, Service } from '../handler.ts';
import { CLUSTER_VERSION, SERVER_VERSION } from '../version.ts';
import { membersOf } from './cluster.ts';

export const maintenanceService: Service = ({ access }) => ({
  Status: (_, call) => status(call),

  async MoveLeader({ targetID }, { node, timeoutMs }) {
    if (replicaStatusOf(node)?.leaderId !== node.id) throw etcdError('notLeader');
    const target = membersOf(node).find(({ id }) => id === String(targetID));
    if (target?.role !== 'voter') throw etcdError('badLeaderTransferee');
    await node.transferLeadership(target.id, { timeoutMs });
    return {};
  },

  Alarm({ action, alarm }, call) {
    const { node } = call;
    if (action === 'ACTIVATE') {
      throw new EtcdError('UNIMPLEMENTED', 'kvorum: alarms follow from the state of the store, and cannot be raised');
    }
    // Disarming has no effect: the alarm ends when deletions and compaction have made room.
    const isListed = action === 'GET' && (alarm === 'NONE' || alarm === 'NOSPACE');
    const isFull = replicaStatusOf(node)?.isFull === true;
    return {
      header: call.header(),
      alarms: isListed && isFull ? [{ memberID: BigInt(node.id), alarm: 'NOSPACE' }] : [],
    };
  },

  /** Has no effect, because LevelDB compacts by itself. */
  Defragment() {
    access?.check([{ role: 'operate' }]);
    return {};
  },

  Downgrade() {
    const advice = 'to go back to an earlier version of Kvorum, see "Upgrades" in docs/operate/running-a-cluster.md';
    throw new EtcdError('UNIMPLEMENTED', `kvorum: the version of etcd's API cannot be lowered: ${advice}`);
  },

  Check({ service }, { node }) {
    if (service !== '') throw new EtcdError('NOT_FOUND', 'unknown service');
    return { status: node.readiness().ready ? 'SERVING' : 'NOT_SERVING' };
  },
});

function status(call: Call): ResponseOf<'Status'> {
  const { node } = call;
  const { leader: leaderName, term, members } = node.cluster();
  const leader = members.find(({ name }) => name === leaderName);
  const replica = replicaStatusOf(node);
  const errors = [];
  if (leader === undefined) errors.push(etcdError('noLeader').message);
  if (replica?.isFull === true) errors.push(`memberID:${node.id} alarm:NOSPACE `);
  return {
    header: call.header(),
    version: SERVER_VERSION,
    dbSize: replica?.bytes,
    dbSizeInUse: replica?.bytes,
    leader: BigInt(leader?.id ?? 0),
    raftIndex: replica?.commitIndex,
    raftAppliedIndex: replica?.appliedIndex,
    raftTerm: term,
    errors,
    isLearner: members.find(({ id }) => id === node.id)?.role === 'learner',
    storageVersion: CLUSTER_VERSION,
    dbSizeQuota: replica?.quotaBytes,
    downgradeInfo: {},
  };
}
