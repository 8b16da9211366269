/**
 * Coverage marks: rare states that matter. They are counted, because a state that no run reaches
 * proves nothing. Some are moments that a fault can wait for: one fault at the right moment finds
 * more than a thousand at random times.
 */
import type { WorldEvent } from '../support/invariants/world.ts';
import type { ShardTable } from '../../src/shard/shard-table.ts';
import type { Space } from '../../src/shard/space.ts';
import type { SimNode } from '../../src/testing/sim-node.ts';
import type { Message } from '../../src/raft/types.ts';
import type { ObservedNode, Observer } from './observer.ts';
import { PairMarks } from './pair-marks.ts';

/** Moments that a fault can wait for. */
export const MOMENTS = [
  /** A process has opened its disk, and no other node knows of it yet. */
  'opening',
  /**
   * A first member binds itself to the members that it sees, or adopts the cluster map. The write
   * is staged, but not on disk.
   */
  'binding',
  'adopting',
  'candidate',
  /** A vote is being written to disk; the vote was sent. */
  'voting',
  'voted',
  'elected',
  /**
   * The leader has accepted a proposal; an entry was applied for the first time; a client got the
   * acknowledgement of a write.
   */
  'accepted',
  'committed',
  'acknowledged',
  'forwarded',
  'read-asked',
  /** A conflicting part of the log is cut off; a part that the state covers is deleted. */
  'truncating',
  'compacting',
  'flushing',
  /**
   * The sender opens its state. The receiver begins, has one chunk, stages the switch, has
   * installed all.
   */
  'snapshot-opened',
  'snapshot-begun',
  'snapshot-chunk',
  'snapshot-switching',
  'snapshot-installed',
  /** The leader asks its successor to campaign. */
  'handing-over',
] as const;

/** Moments of work sharding, which only some clusters reach. */
export const SHARD_MOMENTS = [
  /** An entry has drained shards, and their owners do not know it yet. */
  'shards-drain',
  /** An entry has ended drains, and the next owners do not know of the grant yet. */
  'shards-granted',
] as const;

export type Moment = (typeof MOMENTS)[number] | (typeof SHARD_MOMENTS)[number];

/** Progress of a node that receives a snapshot. */
type Receiving = 'begun' | 'between chunks' | 'switching';

export class CoverageMarks {
  readonly counts = new Map<string, number>();
  /**
   * Called for every moment, with the node that it happens to and the other node that takes part,
   * if there is one.
   */
  onMoment: (moment: Moment, node: SimNode, other: SimNode | null) => void = () => {};
  elections = 0;
  /** Limit of applied state that is not flushed, as configured on the nodes. */
  maxOverlayBytes = Infinity;
  readonly #receiving = new Map<SimNode, Receiving>();
  readonly #readsOpen = new Map<SimNode, Set<number>>();
  readonly #readAskedAt = new Map<SimNode, number>();
  readonly #leading = new Set<SimNode>();
  /** Nodes that have joined since their last start. */
  readonly #joined = new Set<SimNode>();
  /** Nodes that have ever joined. */
  readonly #members = new Set<SimNode>();
  readonly #pairs = new PairMarks((what) => this.hit(what));
  #highestApplied = 0;
  /** Newest version of each shard space on any replica, and the number of its draining shards. */
  readonly #shards = new Map<string, { readonly version: number; readonly draining: number }>();

  hit(what: string): void {
    this.counts.set(what, (this.counts.get(what) ?? 0) + 1);
  }

  moment(moment: Moment, node: SimNode, other: SimNode | null = null): void {
    this.hit(moment);
    this.onMoment(moment, node, other);
  }

  /** Whether the node has ever been a member. */
  hasJoined(node: SimNode): boolean {
    return this.#members.has(node);
  }

  // Reports of the observer.

  opened(node: SimNode): void {
    this.#joined.delete(node);
    this.moment('opening', node);
  }

  receiving(node: SimNode, step: Receiving | null): void {
    if (step === null) this.#receiving.delete(node);
    else this.#receiving.set(node, step);
  }

  ended(node: SimNode): void {
    const step = this.#receiving.get(node);
    this.#receiving.delete(node);
    this.#readsOpen.delete(node);
    this.#leading.delete(node);
    const poisoned = (node.failure as { code?: string } | null)?.code === 'ERR_STORE_POISONED';
    if (step !== undefined) this.hit(`${poisoned ? 'disk failed' : 'ended'} while a snapshot is ${step}`);
    if (!this.#members.has(node)) this.hit('ended before its cluster was formed');
    else if (!this.#joined.has(node)) this.hit('ended while it was starting');
    if (poisoned) this.hit('disk failed');
  }

  /** Called when a replica has applied entries. */
  shardsApplied(table: ShardTable, node: SimNode): void {
    if (table.spaceCount === 0) return;
    for (const name of table.names()) {
      const { record, tally } = table.get(name) as Space;
      const known = this.#shards.get(name);
      if (known !== undefined && known.version >= record.version) continue;
      const { draining } = tally;
      this.#shards.set(name, { version: record.version, draining });
      const before = known?.draining ?? 0;
      if (draining > before) this.moment('shards-drain', node);
      if (draining < before) this.moment('shards-granted', node);
    }
  }

  event(event: WorldEvent, observer: Observer): void {
    const node = event.node as ObservedNode;
    const { simNode } = node;
    if (simNode === null) return;
    this.#pairs.event(event);
    switch (event.type) {
      case 'started':
        this.#joined.add(simNode);
        this.#members.add(simNode);
        return;
      case 'ready':
        return this.#ready(event, node, simNode, observer);
      case 'sent':
        return this.#sent(event.message, simNode, observer);
      case 'applied':
        if (event.entry.index <= this.#highestApplied) return;
        this.#highestApplied = event.entry.index;
        return this.moment('committed', simNode);
      case 'installed':
        this.#receiving.delete(simNode);
        if ((this.#readsOpen.get(simNode)?.size ?? 0) > 0) this.hit('reads wait across a snapshot');
        return this.moment('snapshot-installed', simNode);
      case 'accepted':
        return this.moment('accepted', simNode);
      case 'readAsked': {
        let open = this.#readsOpen.get(simNode);
        if (open === undefined) this.#readsOpen.set(simNode, (open = new Set()));
        open.add(event.token);
        // A request is repeated after 100 ms at the earliest, so this is a round of its own.
        const sinceMs = observer.now() - (this.#readAskedAt.get(simNode) ?? -Infinity);
        if (open.size > 1 && sinceMs < 80) this.hit('several rounds of reads in flight');
        this.#readAskedAt.set(simNode, observer.now());
        if (deposed(node, observer)) this.hit('read asked of a deposed leader');
        return this.moment('read-asked', simNode);
      }
      case 'readReleased':
        // Correct if the read was confirmed before.
        if (deposed(node, observer)) this.hit('read released by a deposed leader');
        this.#readsOpen.get(simNode)?.delete(event.token);
        return;
      case 'readRefused':
        this.#readsOpen.get(simNode)?.delete(event.token);
        return;
      case 'voteAsked':
      case 'acknowledged':
      case 'crashed':
    }
  }

  #ready(
    { ready }: Extract<WorldEvent, { type: 'ready' }>,
    node: ObservedNode,
    simNode: SimNode,
    observer: Observer,
  ): void {
    const { softState, hardState, snapshotRequests } = ready;
    if (hardState !== null && hardState.vote !== null && hardState.vote !== node.lastVote) {
      this.moment(hardState.vote === node.id ? 'candidate' : 'voting', simNode, nodeOf(observer, hardState.vote));
    }
    if (snapshotRequests.length > 0) this.hit('a follower needs compacted entries');
    if (softState === null) return;
    if (softState.role === 'leader') {
      this.elections++;
      if (node.log.lastIndex() > observer.highestCommit + 1)
        this.hit('elected with uncommitted entries of an earlier leader');
      if (this.#leading.size > 0) this.hit('two leaders at once');
      this.#leading.add(simNode);
      this.moment('elected', simNode);
    } else if (this.#leading.delete(simNode)) this.hit('stepped down');
  }

  #sent(message: Message, simNode: SimNode, observer: Observer): void {
    switch (message.type) {
      case 'VoteResponse':
        if (message.preVote) this.hit(message.granted ? 'pre-vote granted' : 'pre-vote refused');
        else if (message.granted) this.moment('voted', simNode, nodeOf(observer, message.to));
        else this.hit('vote refused');
        return;
      case 'TimeoutNow':
        return this.moment('handing-over', simNode, nodeOf(observer, message.to));
      case 'ReadIndexResponse':
        if (message.index === null) this.hit('read of a follower refused');
        return;
      case 'AppendResponse':
        if (message.rejected) this.hit('append refused');
        return;
      default:
    }
  }
}

/** Whether the node believes to lead while another one leads in a later term. */
function deposed({ status }: ObservedNode, observer: Observer): boolean {
  if (status.role !== 'leader') return false;
  return observer.nodes.some((other) => other.up && other.status.role === 'leader' && other.status.term > status.term);
}

function nodeOf(observer: Observer, id: string): SimNode | null {
  return observer.node(id).simNode;
}
