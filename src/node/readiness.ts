/** Readiness of a node: one check for each condition, with the reason if it fails. */
import type { Replica } from './replica/replica.ts';
import type { Readiness } from '../api/kvorum-node.ts';
import { STALL_REASONS, type StallReason } from '../api/replica-status.ts';

export interface NodeState {
  readonly failure: Error | null;
  readonly closing: boolean;
  /** The peer port is open. */
  readonly listening: boolean;
  /** The node was started to join a running cluster. */
  readonly joining: boolean;
  readonly clusterId: string;
  /** Null until the node has joined its cluster. */
  readonly replica: Replica | null;
  /** The state differs from that of a majority. */
  readonly isWrong: boolean;
  readonly stall: StallReason | null;
}

export function readinessOf({
  failure,
  closing,
  listening,
  joining,
  clusterId,
  replica,
  isWrong,
  stall,
}: NodeState): Readiness {
  const checks: { name: string; ok: boolean; detail: string }[] = [];
  const check = (name: string, ok: boolean, detail: string): void => void checks.push({ name, ok, detail });
  check('running', failure === null, failure?.message ?? 'no failure');
  check('open', !closing, closing ? 'the node is closing' : 'not closing');
  if (!listening) {
    check('joined', false, 'waiting for the address of its peer port');
  } else if (replica === null) {
    check('joined', false, joining ? 'waiting to join' : 'waiting for the first members of the cluster');
  } else {
    const { leader } = replica.softState;
    const { commit: committed } = replica.core.status();
    const { appliedIndex, members } = replica.machine;
    const named = members.find(({ id }) => id === leader)?.name ?? leader;
    check('joined', true, `cluster ${clusterId}`);
    check('leader', leader !== null, leader === null ? 'no leader is known' : `${named} leads`);
    check('caught-up', replica.caughtUp, `applied ${appliedIndex} of ${committed} known to be committed`);
    // The next check reports a diverged member.
    const isStuck = stall !== null && stall !== 'diverged';
    check('applying', !isStuck, isStuck ? `stalled: ${STALL_REASONS[stall]}` : 'committed entries can be applied');
    const advice = 'the state differs from that of a majority: replace this member with an empty data directory';
    check('same-state', !isWrong, isWrong ? advice : 'no difference from a majority');
  }
  return { ready: checks.every(({ ok }) => ok), checks };
}
