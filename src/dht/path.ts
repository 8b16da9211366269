/**
 * Path is one path of a look-up: the nodes found so far, closest to the target first, and the
 * choice of the next node to ask.
 *
 * A path is complete when the k closest nodes that have not failed have answered (§2.3). If two
 * paths found the same node, it is asked once, and its answer counts for both.
 */
import { bisect } from '../base/bisect.ts';
import { compareDistance, distanceHead } from './id.ts';
import type { Contact, DhtId, SignedRecord } from './types.ts';

export interface Candidate {
  contact: Contact;
  /** The first bytes of its distance from the target, as a number. */
  readonly head: number;
  /** Number of hops after which the node was first found; 1 if this node knew it. */
  readonly depth: number;
  /** Number of addresses that were known when it was last asked. */
  tried: number;
  /** `slow`: asked, and the answer is late. `failed`: it did not answer at any known address. */
  state: 'fresh' | 'asked' | 'slow' | 'answered' | 'failed';
  /** Bit set of the paths that found this node. */
  paths: number;
  /** The record that it returned, if it was asked for one. */
  record: SignedRecord | null;
}

/** Maximum number of nodes of one path. Enough even if half of them are dead. */
const MAX_CANDIDATES = 200;

export class Path {
  readonly index: number;
  /** Number of requests in flight that are not slow. */
  inFlight = 0;
  readonly #target: DhtId;
  readonly #k: number;
  /** Closest to the target first. */
  readonly #candidates: Candidate[] = [];

  constructor(index: number, target: DhtId, k: number) {
    this.index = index;
    this.#target = target;
    this.#k = k;
  }

  get candidates(): readonly Candidate[] {
    return this.#candidates;
  }

  /** Adds a node. Returns false if the path has it already, or if it is too far away to matter. */
  add(candidate: Candidate): boolean {
    const bit = 1 << this.index;
    if ((candidate.paths & bit) !== 0) return false;
    const list = this.#candidates;
    const place = bisect(0, list.length, (at) => this.#compare(list[at]!, candidate) < 0);
    if (place >= MAX_CANDIDATES) return false;
    candidate.paths |= bit;
    list.splice(place, 0, candidate);
    if (list.length > MAX_CANDIDATES) list.pop();
    return true;
  }

  /**
   * Returns the closest node to ask among the k closest that count, or null if there is none now.
   * Slow nodes do not count: the next candidates are asked while their timeout runs, so that the
   * timeouts of dead nodes do not add up.
   */
  next(): Candidate | null {
    let counted = 0;
    for (const candidate of this.#candidates) {
      if (candidate.state === 'failed' || candidate.state === 'slow') continue;
      if (candidate.state === 'fresh') return candidate;
      counted += 1;
      if (counted === this.#k) return null;
    }
    return null;
  }

  /** True if the path is complete. It waits for slow nodes too, since they may be the closest. */
  get isOver(): boolean {
    let counted = 0;
    for (const candidate of this.#candidates) {
      if (candidate.state === 'failed') continue;
      if (candidate.state !== 'answered') return false;
      counted += 1;
      if (counted === this.#k) return true;
    }
    return true;
  }

  #compare(left: Candidate, right: Candidate): number {
    return left.head === right.head
      ? compareDistance(this.#target, left.contact.id, right.contact.id)
      : left.head - right.head;
  }
}

export function candidateOf(target: DhtId, contact: Contact, depth: number): Candidate {
  return {
    contact,
    head: distanceHead(target, contact.id),
    depth,
    tried: 0,
    state: 'fresh',
    paths: 0,
    record: null,
  };
}

/**
 * Marks a node that did not answer. If another node has named more of its addresses meanwhile, it
 * can be asked again.
 */
export function fail(candidate: Candidate): void {
  candidate.state = candidate.contact.addresses.length > candidate.tried ? 'fresh' : 'failed';
}
