/**
 * Briefing: what a member tells an agent, so that the agent can answer calls of the DHT by itself,
 * also after all members are gone.
 */
import { permissionsOf } from '../../machine/access/key-roles.ts';
import { rulesOf, type AccessPolicy } from '../../machine/access/policy.ts';
import type { NodeId } from '../../raft/types.ts';
import type { Caller } from '../../api/access.ts';

/** Principal of all agents in the access policy. */
export const AGENTS: Caller = { name: 'agents', tokenId: null };

/** State of a member, as far as it concerns agents. */
export interface BriefingSource {
  /** Clock of the cluster. */
  readonly clockMs: number;
  readonly leader: NodeId | null;
  readonly term: number;
  readonly revision: number;
  readonly policyRevision: number;
  readonly policy: AccessPolicy | null;
}

/**
 * A list, since every agent asks every few seconds. `policy`: the rules of agents as the JSON of a
 * policy; null if the agent has this revision of it.
 */
export type Briefing = readonly [
  clockMs: number,
  leader: NodeId | null,
  term: number,
  revision: number,
  policyRevision: number,
  policy: string | null,
];

export function briefingOf(source: BriefingSource, knownPolicyRevision: unknown): Briefing {
  const { clockMs, leader, term, revision, policyRevision, policy } = source;
  const json = knownPolicyRevision === policyRevision ? null : JSON.stringify(policyOfAgents(policy));
  return [clockMs, leader, term, revision, policyRevision, json];
}

/** Leaves out the rules of other principals, which only an admin may read. */
function policyOfAgents(policy: AccessPolicy | null): AccessPolicy {
  if (policy?.enforce !== true) return { enforce: false, principals: {} };
  const rules = rulesOf(policy, AGENTS.name);
  if (rules === null) return { enforce: true, principals: {} };
  const keyRoles = (rules.keyRoles ?? []).map((name) => [name, permissionsOf(policy.keyRoles, name) ?? []] as const);
  return { enforce: true, principals: { [AGENTS.name]: rules }, keyRoles: Object.fromEntries(keyRoles) };
}
