/** Parts of the lab that its faults and runs share. */
import type { Tap } from '../network/link.ts';
import type { RequestKinds, SortedRequest } from '../network/request-kinds.ts';
import type { NodeLab } from '../node-lab.ts';
import type { Holders, LeasedHolding } from '../service/holders.ts';
import type { Instance } from '../service/instance.ts';
import type { FaultLog } from './fault-log.ts';

/** The first bytes of an answer of a backend, which the instance has not got yet. */
export interface BackendAnswer extends SortedRequest {
  /** Name of the instance. */
  readonly from: string;
  /** Breaks the connection. */
  drop(): void;
}

export interface Scope {
  readonly lab: NodeLab;
  readonly instances: readonly Instance[];
  readonly holders: Holders;
  /**
   * Shards of paused owners that have not expired yet. Meanwhile the clients begin nothing: each
   * call would be routed to the paused owner and hang, and no client would be left for a successor.
   */
  readonly pausedShares: Set<LeasedHolding>;
  readonly faults: FaultLog;
  /** Taps of the links to nodes and instances. */
  readonly taps: Set<Tap>;
  readonly backendTaps: Set<(answer: BackendAnswer) => void>;
  readonly requestKinds: RequestKinds;
}
