/**
 * Tells the other members about a start on a copy of a member's data directory. The node that
 * refuses the copy reports it, because other members may not have met it: they would take it for
 * the member while the member is away.
 */
import type { NodeId } from '../../raft/types.ts';
import type { Channel, Peer } from '../../transport/types.ts';
import { isAgent, isClient } from './hello-fields.ts';
import { FRAME, malformedFrame, packFrame, unpackBody } from './frame-kinds.ts';
import type { PeerHistory } from './peer-history.ts';
import { isStartId } from '../identity/starts.ts';

export interface CopyReportsOptions {
  readonly history: PeerHistory;
  readonly peers: () => readonly Peer[];
  readonly send: (to: NodeId, channel: Channel, parts: readonly Uint8Array[]) => boolean;
  /** Something was noted that must be written soon. */
  readonly noted: () => void;
}

export class CopyReports {
  readonly #options: CopyReportsOptions;

  constructor(options: CopyReportsOptions) {
    this.#options = options;
  }

  /** This node has refused a start because it was on a copy of the member's data directory. */
  refused(member: NodeId, startId: string): void {
    const { history, noted, peers } = this.#options;
    history.noteCopy(member, startId);
    noted();
    for (const peer of peers()) this.#sendReport(peer, member, startId);
  }

  peerUp(peer: Peer): void {
    for (const [member, startId] of this.#options.history.copies()) this.#sendReport(peer, member, startId);
  }

  /** Throws for a malformed frame. */
  frame(bytes: Uint8Array): void {
    const [member, startId] = unpackBody(bytes, 'copy');
    if (typeof member !== 'string' || !isStartId(startId)) throw malformedFrame('copy');
    this.#options.history.noteCopy(member, startId);
    this.#options.noted();
  }

  #sendReport({ id, hello }: Peer, member: NodeId, startId: string): void {
    if (id === member || isAgent(hello) || isClient(hello)) return;
    this.#options.send(id, 'client', packFrame(FRAME.copy, [member, startId]));
  }
}
