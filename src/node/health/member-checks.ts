/** Checks of the members: whether they lead, vote, follow and agree. */
import { SICKNESSES, type Sickness } from '../../api/sicknesses.ts';
import { STALL_REASONS, type StallReason } from '../../api/replica-status.ts';
import { judgeVoters, type Flaw } from '../replica/voter-fitness.ts';
import {
  each,
  fail,
  membersOf,
  names,
  warn,
  type Check,
  type ClusterView,
  type Facts,
  type MemberView,
  type Problem,
} from './problems.ts';
import { mismatchesOf } from './secret-check.ts';
import type { MemberVitals } from './vitals.ts';

const MAX_LAG = 10_000;
const SHARE_SECRET = 'members refuse each other because their secrets differ: give them a common secret';

export const checkLeader: Check = ({ cluster: { leader, term }, nodes }) => {
  if (leader === null) {
    const isRefused = nodes.some((node) => mismatchesOf(node).length > 0);
    const help = isRefused ? SHARE_SECRET : 'start the voters that are down, and check their network';
    return [fail('no leader is known: writes wait', help, 'KvorumNoLeader')];
  }
  const ok = `${leader} leads, term ${term}`;
  const verdict = each(nodes, ok, (node) =>
    node.metrics?.max('kvorum_raft_has_leader') === 0 && stallOf(node) === null
      ? warn(
          'knows no leader',
          mismatchesOf(node).length > 0 ? SHARE_SECRET : 'check its network, and its log',
          'KvorumNodeWithoutLeader',
        )
      : null,
  );
  return verdict ?? ok;
};

export const checkVoters: Check = ({ cluster, nodes, manual }) => {
  const voters = cluster.members.filter(({ role }) => role === 'voter');
  // A node without a state knows no members.
  if (voters.length === 0) return null;
  const [down, stalled, unlinked] = unfitVoters(voters, nodes);
  const survives = Math.ceil(voters.length / 2) - 1;
  const problems: Problem[] = [];
  const left = survives - down.length - stalled.length;
  const problem = left < 0 ? fail : warn;
  const effect = left < 0 ? 'there is no majority' : `${left} more may fail`;
  if (down.length > 0) {
    const isRefused = down.every(({ name }) => nodes.some((node) => mismatchesOf(node).includes(name)));
    const forLoss =
      left < 0 ? adviceWithoutMajority(cluster, manual) : adviceForLostVoter(down[0]!.name, cluster, manual);
    const help = isRefused ? SHARE_SECRET : forLoss;
    const subjects = down.map(({ name }) => name);
    problems.push({ ...problem(`${names(down)}: unreachable; ${effect}`, help, 'KvorumVoterUnreachable'), subjects });
  }
  // The check `progress` has the alert.
  if (stalled.length > 0)
    problems.push(
      problem(`${names(stalled)}: stalled; ${effect}`, manual('Stalled member', 'operate/troubleshooting.md')),
    );
  if (unlinked.length > 0) {
    const message = `${names(unlinked)}: not linked to enough other voters; the next failure may cost the majority`;
    problems.push(warn(message, 'each voter must be able to dial the others: check `--advertise` and the firewalls'));
  }
  const { wantedVoters } = cluster;
  const spares = cluster.members.filter(({ isSpare, health }) => isSpare === true && health !== 'unreachable').length;
  const able = voters.length - down.length + spares;
  if (wantedVoters !== undefined && voters.length < 3 && left >= 0) {
    const message = `only ${voters.length} of the members can vote: the loss of a voter ends the cluster`;
    const help = 'run at least three instances; a new one gets its vote within 30 s of its start';
    problems.push(warn(message, help, 'KvorumFewVoters'));
  } else if (wantedVoters !== undefined && able < 3 && left >= 0) {
    const message = `only ${able} of the members can vote: the next failure costs the majority`;
    problems.push(warn(message, 'run at least three instances; the new ones get their votes by themselves'));
  }
  if (wantedVoters === undefined && voters.length > 1 && voters.length % 2 === 0) {
    const message = `${voters.length} voters survive no more failures than ${voters.length - 1}`;
    // The demotion of a fit voter is refused if the others are no majority without it.
    const { name } =
      [...down, ...stalled, ...unlinked][0] ?? voters.findLast((voter) => voter.name !== cluster.leader)!;
    // No member can be changed without a majority.
    if (left >= 0) problems.push(warn(message, `add a voter, or make one a learner: \`kvorum member demote ${name}\``));
  }
  if (problems.length > 0) return problems;
  const reserve =
    wantedVoters === undefined ? '' : `; ${wantedVoters} wanted, ${spares} spare${spares === 1 ? '' : 's'}`;
  return `${voters.length} of ${voters.length} reachable, ${survives} may fail${reserve}`;
};

function adviceForLostVoter(name: string, cluster: ClusterView, manual: Facts['manual']): string {
  return cluster.wantedVoters === undefined
    ? `start the node; if its data is lost, ${adviceToReplace(name, cluster, manual)}`
    : 'its vote moves to a spare by itself; if there is no spare, start the node or a new instance';
}

function adviceWithoutMajority({ wantedVoters }: ClusterView, manual: Facts['manual']): string {
  const rescue =
    wantedVoters === undefined
      ? manual('Loss of the majority', 'operate/backup.md')
      : `run \`kvorum snapshot save --stale survivor.kvorum\` before you stop any instance: ${manual('After a loss', 'coordinate/equal-instances.md')}`;
  return `start them; if their data is lost, ${rescue}`;
}

/**
 * Returns the voters that are down, stalled, and without enough links. A sick or damaged voter
 * still votes and stores entries, and has a check of its own.
 */
function unfitVoters(
  voters: readonly MemberView[],
  nodes: readonly MemberVitals[],
): [down: MemberView[], stalled: MemberView[], unlinked: MemberView[]] {
  const nodeOf = (name: string): MemberVitals | undefined => nodes.find((node) => node.name === name);
  // A voter that has not answered may have just died, which is no fault of the other voter.
  const misses = (name: string, other: string): boolean =>
    nodeOf(other) !== undefined && nodeOf(name)?.unreached?.includes(other) === true;
  const judged = judgeVoters(
    voters.map(({ name }) => name),
    {
      isSilent: (name) => voters.some((voter) => voter.name === name && voter.health === 'unreachable'),
      isBehind: (name) => nodes.some((node) => node.name === name && stallOf(node) !== null && !awaitsRepair(node)),
      areLinked: (name, other) => !misses(name, other) && !misses(other, name),
    },
  );
  const having = (flaw: Flaw): MemberView[] =>
    voters.filter(({ name }) => judged.some(({ id, flaws }) => id === name && flaws.includes(flaw)));
  return [having('silent'), having('behind'), having('unlinked')];
}

export const checkClusters: Check = ({ nodes, manual }) => {
  const help = `its log names the other cluster: ${manual('Two clusters', 'operate/backup.md')}`;
  const verdict = each(nodes, '', ({ metrics }) => {
    const meets = (relation: string): boolean => (metrics?.max('kvorum_other_clusters', `"${relation}"`) ?? 0) > 0;
    const relative = ['successor', 'predecessor', 'sibling'].find(meets);
    if (relative !== undefined)
      return fail(`a ${relative} of this cluster runs too, and may grant the same locks`, help, 'KvorumTwoClusters');
    return meets('unrelated') ? warn('meets another cluster with the same secret', help, 'KvorumTwoClusters') : null;
  });
  return verdict === '' ? null : verdict;
};

export const checkGossip: Check = ({ cluster }) => {
  const missing = membersOf(cluster).filter(({ health, incarnation }) => health === 'alive' && incarnation === null);
  if (missing.length === 0) return null;
  const message = `${names(missing)}: running, but unknown to gossip, which would not notice a frozen process`;
  return [warn(message, 'if this lasts, restart the member')];
};

export const checkProgress: Check = ({ nodes, manual }) => {
  // A node that receives nothing commits nothing, and has applied all that it knows.
  const highest = Math.max(...nodes.map(({ metrics }) => metrics?.max('kvorum_raft_commit_index') ?? 0));
  return each(nodes, 'all have applied what is committed', (node) => {
    // The check `replicas` reports it.
    if (awaitsRepair(node)) return null;
    const stall = stallOf(node);
    if (stall !== null) {
      // A member that gets a snapshot recovers by itself.
      const problem = stall === 'snapshot' ? warn : fail;
      const help = manual('Stalled member', 'operate/troubleshooting.md');
      return { ...problem(`is stalled: ${STALL_REASONS[stall]}`, help, 'KvorumMemberStalled'), subjects: [stall] };
    }
    const { metrics } = node;
    const applied = metrics?.max('kvorum_raft_applied_index') ?? null;
    if (applied === null) return null;
    const late = (metrics?.max('kvorum_raft_commit_index') ?? 0) - applied;
    if (late > MAX_LAG)
      return warn(`applies ${late} entries late`, 'give the machine more CPU, or a faster disk', 'KvorumApplyLags');
    const behind = highest - applied;
    if (behind <= MAX_LAG) return null;
    const help = 'it has to catch up: see its log, and check its network';
    return warn(`is ${behind} entries behind the others`, help, 'KvorumNodeBehind');
  });
};

export const checkHosts: Check = ({ cluster, nodes, manual }) => {
  const problems = membersOf(cluster).flatMap(({ name, sickness: reported }): readonly Problem[] => {
    // The member knows first when it has recovered.
    const own = nodes.find((node) => node.name === name)?.metrics ?? null;
    const causes = Object.keys(SICKNESSES) as Sickness[];
    const cause = own === null ? reported : causes.find((one) => own.max('kvorum_replica_sick', `"${one}"`) === 1);
    if (cause === undefined) return [];
    const help = manual('Sick member', 'operate/troubleshooting.md');
    return [{ ...warn(`${name} is sick: ${SICKNESSES[cause]}`, help, 'KvorumMemberSick'), node: name }];
  });
  return problems.length > 0 ? problems : null;
};

export const checkReplicas: Check = ({ cluster, nodes, manual }) => {
  const damaged = manual('A corrupt data directory', 'operate/damaged-members.md');
  const isRepairing = nodes.some(({ metrics }) => metrics?.max('kvorum_replica_untrusted') === 1);
  const log = ({ name, metrics }: MemberVitals): Problem | null =>
    metrics?.max('kvorum_log_damaged') === 1
      ? fail('its log is damaged', adviceToReplace(name, cluster, manual), 'KvorumLogDamaged')
      : null;
  const state = (node: MemberVitals): Problem | null => {
    const stall = stallOf(node);
    if (stall !== null && awaitsRepair(node)) {
      const help = `it repairs itself while a healthy member runs; if this lasts, ${damaged}`;
      return fail(STALL_REASONS[stall], help, 'KvorumRepairOverdue');
    }
    if (node.metrics?.max('kvorum_replica_untrusted') === 1) {
      const message =
        'its state is damaged, and no member can repair it: it serves only the records that it can verify';
      const help = `start a healthy member, and it repairs itself; if there is none, ${damaged}`;
      return fail(message, help, 'KvorumRepairOverdue');
    }
    // The difference is explained while a member is marked.
    if (isRepairing || node.metrics?.max('kvorum_replica_diverged') !== 1) return null;
    const help = `a member that differs from a majority repairs itself; ${manual('Replicas differ', 'operate/troubleshooting.md')}`;
    return fail('the states of members differ', help, 'KvorumReplicaDiverged');
  };
  const repairs = ({ metrics }: MemberVitals): Problem | null => {
    const count = metrics?.max('kvorum_replica_recent_repairs') ?? 0;
    if (count < 2) return null;
    const steps = cluster.wantedVoters === undefined ? `: ${manual('Replacing a member', 'operate/members.md')}` : '';
    const help = `its disk or memory is failing, so move it to another machine${steps}`;
    return warn(`has repaired its state ${count} times in a day`, help, 'KvorumRepeatedRepairs');
  };
  return each(nodes, 'the states that were compared are equal', log, state, repairs);
};

export const checkVersions: Check = ({ cluster }) => {
  const { featureLevel } = cluster;
  const members = membersOf(cluster);
  const known = members.flatMap(({ version }) => (typeof version === 'string' ? [version] : []));
  const levels = members.flatMap((member) => (typeof member.featureLevel === 'number' ? [member.featureLevel] : []));
  const versions = [...new Set(known)].toSorted();
  const behind = featureLevel !== undefined && levels.some((level) => level > featureLevel);
  if (versions.length > 1)
    return [warn(`the members run ${versions.join(' and ')}`, '`kvorum upgrade` shows the next step')];
  if (behind) return [warn('the last upgrade is not finished', '`kvorum upgrade` shows the next step')];
  return versions.length === 0 ? null : `${versions[0]}, feature level ${featureLevel}`;
};

/** Returns the advice for damage that a member cannot repair, such as that of its log. */
export function adviceToReplace(name: string, cluster: ClusterView, manual: Facts['manual']): string {
  const isVoter = cluster.members.some((member) => member.name === name && member.role === 'voter');
  if (isVoter && isOnlyVoter(cluster)) {
    return `save what can be read: \`kvorum snapshot save rescued.kvorum\`; then restore that, or the last backup: ${manual('Restoring a cluster', 'operate/backup.md')}`;
  }
  if (cluster.wantedVoters !== undefined)
    return `replace the instance ${name}, or restart it with an empty data directory`;
  return `run \`kvorum member remove ${name}\`, and let it join with an empty data directory: ${manual('Replacing a member', 'operate/members.md')}`;
}

export function isOnlyVoter({ members }: ClusterView): boolean {
  return members.filter(({ role }) => role === 'voter').length === 1;
}

export function stallOf({ metrics }: Pick<MemberVitals, 'metrics'>): StallReason | null {
  const reasons = Object.keys(STALL_REASONS) as StallReason[];
  return reasons.find((reason) => metrics?.max('kvorum_replica_stalled', `reason="${reason}"`) === 1) ?? null;
}

function awaitsRepair(node: MemberVitals): boolean {
  const stall = stallOf(node);
  return stall === 'damaged' || stall === 'diverged';
}
