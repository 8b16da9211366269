/**
 * Tells the calls to a faulty process from an outage. The lab's clients keep calling a killed node
 * on purpose, and their errors say nothing about the cluster. But if all nodes are killed, the same
 * errors are an outage.
 */
import type { FaultRecord } from '../faults/fault-log.ts';
import type { Call } from '../run/timeline.ts';

/** Processes that stand in for each other: the nodes, or the instances of a service. */
export interface ProcessGroup {
  readonly names: readonly string[];
  /** Number of healthy processes that the group needs to serve. */
  readonly needed: number;
}

/** Whether a fault hit the target during the call, while each group had enough other processes. */
export function isAimed(call: Call, faults: readonly FaultRecord[], groups: readonly ProcessGroup[]): boolean {
  if (call.target === null) return false;
  const hit = faults
    .filter(({ startMs, healedMs }) => startMs <= call.endMs && healedMs >= call.startMs)
    .flatMap(({ targets }) => targets);
  return (
    hit.includes(call.target) &&
    groups.every(({ names, needed }) => names.filter((name) => !hit.includes(name)).length >= needed)
  );
}
