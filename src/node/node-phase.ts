/** The phase of a node with a replica. Calls, readiness and the Hello all read it. */
import type { StartStage } from './startup/startup.ts';

/**
 * Only a `running` node serves calls. `refilling`: it has joined again under a new key, and its
 * empty state would tell a running service that its keys are gone.
 */
export type NodePhase = StartStage | 'refilling' | 'closing' | 'failed';

export function phaseOf(
  stage: StartStage,
  is: Readonly<Record<'failed' | 'closing' | 'refilling', boolean>>,
): NodePhase {
  if (is.failed) return 'failed';
  if (is.closing) return 'closing';
  return is.refilling && stage === 'running' ? 'refilling' : stage;
}

/** The phases in which a node takes no part in its cluster yet, each with its reason. */
export const WAITING: Readonly<Partial<Record<NodePhase, string>>> = {
  opening: 'waiting for the address of its peer port',
  forming: 'waiting for the first members of the cluster',
  joining: 'waiting to join',
  looking: 'looking for the members of its cluster, and for another cluster',
  stopping: 'stopping for another cluster',
};
