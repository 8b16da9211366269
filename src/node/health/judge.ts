/**
 * The one judgement of health (ADR 0055). It is a function of the members' vitals, so `kvorum
 * doctor`, which fetches them over HTTP, and each member, which gets them from its peers, agree.
 */
import { checkAnonymous, checkCertificates, checkCredentials } from './credential-checks.ts';
import {
  checkClusters,
  checkGossip,
  checkHosts,
  checkLeader,
  checkProgress,
  checkReplicas,
  checkVersions,
  checkVoters,
} from './member-checks.ts';
import { judgementsOf, limitedTo, type Check, type Facts, type Judgement } from './problems.ts';
import { checkBackup, checkClocks, checkDisks, checkLimits, checkQuota } from './resource-checks.ts';
import { checkSecret } from './secret-check.ts';
import type { Vital } from './vitals.ts';

/** Marks a check of each node, which is made only for the nodes that report `vital`. */
function ofEachNode(check: Check, vital: Vital): Check {
  return (facts) => {
    const checked = facts.nodes.filter(({ metrics }) => (metrics?.max(vital) ?? null) !== null);
    return limitedTo(checked, facts.cluster, check(facts));
  };
}

const CHECKS: Readonly<Record<string, Check>> = {
  leader: checkLeader,
  voters: checkVoters,
  clusters: checkClusters,
  gossip: checkGossip,
  progress: ofEachNode(checkProgress, 'kvorum_raft_applied_index'),
  hosts: checkHosts,
  replicas: ofEachNode(checkReplicas, 'kvorum_replica_diverged'),
  versions: checkVersions,
  disk: ofEachNode(checkDisks, 'kvorum_disk_free_bytes'),
  quota: checkQuota,
  clocks: ofEachNode(checkClocks, 'kvorum_clock_seconds'),
  backup: checkBackup,
  limits: ofEachNode(checkLimits, 'kvorum_max_open_files'),
  certificates: ofEachNode(checkCertificates, 'kvorum_clock_seconds'),
  credentials: ofEachNode(checkCredentials, 'kvorum_clock_seconds'),
  access: checkAnonymous,
  secret: checkSecret,
};

export function judge(facts: Facts): readonly Judgement[] {
  return Object.entries(CHECKS).flatMap(([name, check]) => judgementsOf(name, check(facts)));
}
