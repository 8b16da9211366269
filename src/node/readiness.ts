/** Readiness of a node: one check for each condition, with the reason if it fails. */
import { WAITING, type NodePhase } from './node-phase.ts';
import type { JoinedNode } from './joined-node.ts';
import type { ResolvedOptions } from './options/options.ts';
import type { Readiness } from '../api/kvorum-node.ts';
import { STALL_REASONS } from '../api/replica-status.ts';

export interface NodeState {
  readonly failure: Error | null;
  readonly phase: NodePhase;
  /** Null until the node has joined its cluster. */
  readonly joined: JoinedNode | null;
  /** The node does not know the access policy yet. */
  readonly awaitsPolicy: boolean;
  /** Why the HTTP API refuses every caller on another machine; null if it does not. */
  readonly httpProblem: string | null;
}

/** The mark itself may name a key, and readiness needs no credentials. */
const STATES = {
  trusted: 'no difference from a majority',
  diverged: 'the state differs from that of a majority, and awaits its repair',
  damaged: 'the state is damaged, and awaits its repair',
  degraded: 'the state is damaged, and no member can repair it: only verified records are served',
} as const;

export function readinessOf(state: NodeState): Readiness {
  const { failure, phase, joined } = state;
  const closing = phase === 'closing';
  const checks: { name: string; ok: boolean; detail: string }[] = [];
  const check = (name: string, ok: boolean, detail: string): void => void checks.push({ name, ok, detail });
  check('running', failure === null, failure?.message ?? 'no failure');
  check('open', !closing, closing ? 'the node is closing' : 'not closing');
  if (joined === null || phase in WAITING) {
    check('joined', false, WAITING[phase] ?? 'waiting to join');
  } else {
    const {
      clusterId,
      replica,
      stalls: { reason: stall },
      voterLinks,
    } = joined;
    const { leader } = replica.softState;
    const { commit: committed } = replica.core.status();
    const { appliedIndex, members } = replica.machine;
    const named = members.find(({ id }) => id === leader)?.name ?? leader;
    check('joined', true, `cluster ${clusterId}`);
    check('leader', leader !== null, leader === null ? 'no leader is known' : `${named} leads`);
    const refusing = leader === null ? joined.members.connections.withOtherSecret : [];
    if (refusing.length > 0) check('secret', false, `this node shares no secret with ${refusing.join(', ')}`);
    check('caught-up', replica.caughtUp, `applied ${appliedIndex} of ${committed} known to be committed`);
    const { mark, level } = replica.trust;
    // The next check reports a withdrawn member.
    const isStuck = stall !== null && level !== 'withdrawn';
    check('applying', !isStuck, isStuck ? `stalled: ${STALL_REASONS[stall]}` : 'committed entries can be applied');
    check('same-state', level !== 'withdrawn', STATES[level === 'withdrawn' ? mark!.kind : level]);
    const { movesVotes, ownVote } = joined.members;
    if (movesVotes) check('votes', ownVote.reason === null, ownVote.reason ?? 'no vote is due');
    if (voterLinks.reason !== null) check('links', false, voterLinks.reason);
    if (state.awaitsPolicy) check('policy', false, 'waiting for the first access policy');
  }
  if (state.httpProblem !== null) check('callers', false, state.httpProblem);
  return { ready: checks.every(({ ok }) => ok), checks };
}

/**
 * True if the node can serve its peers. A Hello is sent before its link exists, and peers do not
 * use the HTTP API.
 */
export function isServing({ checks }: Readiness): boolean {
  return checks.every(({ name, ok }) => ok || name === 'links' || name === 'callers');
}

/** True when the start of a node with `voters` resolves. `isNew`: it has joined in this process. */
export function hasStarted(
  { members, replica, voterLinks }: JoinedNode,
  options: ResolvedOptions,
  isNew: boolean,
): boolean {
  if (members.ownVote.reason === null && replica.caughtUp) return voterLinks.reason === null;
  if (isNew || !members.ownVote.isStranded) return false;
  // The program may restart the other members after this one. A log that names this node has the
  // data up to its admission.
  const { id, configuration } = replica.core.status();
  const hasData = [...configuration.voters, ...configuration.votersOutgoing, ...configuration.learners].includes(id);
  return !options.joins || (hasData && !options.ephemeral);
}
