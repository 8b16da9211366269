/**
 * The one judgement of health (ADR 0055). It is a function of the members' vitals, so `kvorum
 * doctor`, which fetches them over HTTP, and each member, which gets them from its peers, agree.
 */
import { checkAnonymous, checkCertificates, checkCredentials, checkSecret } from './credential-checks.ts';
import { checkHosts, checkLeader, checkProgress, checkReplicas, checkVersions, checkVoters } from './member-checks.ts';
import { judgementsOf, type Check, type Facts, type Judgement } from './problems.ts';
import { checkBackup, checkClocks, checkDisks, checkLimits, checkQuota } from './resource-checks.ts';

const CHECKS: Readonly<Record<string, Check>> = {
  leader: checkLeader,
  voters: checkVoters,
  progress: checkProgress,
  hosts: checkHosts,
  replicas: checkReplicas,
  versions: checkVersions,
  disk: checkDisks,
  quota: checkQuota,
  clocks: checkClocks,
  backup: checkBackup,
  limits: checkLimits,
  certificates: checkCertificates,
  credentials: checkCredentials,
  access: checkAnonymous,
  secret: checkSecret,
};

export function judge(facts: Facts): readonly Judgement[] {
  return Object.entries(CHECKS).flatMap(([name, check]) => judgementsOf(name, check(facts)));
}
