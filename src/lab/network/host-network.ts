/** Functions of a network that the lab itself needs, beside the faults. */
import type { Place } from '../processes/process-cluster.ts';
import type { LabNetwork, LabNode } from '../types.ts';

export type { Place };

export interface HostNetwork extends LabNetwork {
  /** One place for each node, in order. */
  readonly places: readonly Place[];
  /** Called once, before any node starts. Afterwards links can be cut and shaped. */
  attach(nodes: readonly LabNode[]): void;
  /** The process of a node has just started, and has a `pid`. */
  started(node: LabNode): void;
  /** The process of a node has ended. */
  ended(node: LabNode): void;
  close(): Promise<void>;
  /** As `close`, but synchronous, for the exit of the process. */
  closeNow(): void;
}
