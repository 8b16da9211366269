/** Functions of a network that the lab itself needs, beside the faults. */
import type { LabNetwork, LabNode } from '../types.ts';

/** Addresses of a node. All have the form HOST:PORT. */
export interface Place {
  /** Address that the other nodes dial, and the node's own one in `--initial-cluster`. */
  readonly advertised: string;
  /** `--listen`, if it differs. */
  readonly listen: string;
  readonly http: string;
  /** Command prefix that starts the node in its place. */
  readonly wrap: readonly string[];
}

/**
 * Faults that a kind of network can put on a link, beside cuts. null: supported; otherwise the
 * reason why not.
 */
export interface NetworkAbilities {
  readonly loss: string | null;
  readonly delay: string | null;
  readonly bandwidth: string | null;
}

export interface HostNetwork extends LabNetwork {
  readonly abilities: NetworkAbilities;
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
