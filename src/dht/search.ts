/**
 * Search looks for the k closest nodes: on one path, or on several disjoint paths (S/Kademlia
 * §4.4). A lying node can mislead only the path that asked it. Each path learns of nodes only from
 * those that it asked itself, and each node is asked once, by the first path that found it.
 */
import { equalBytes } from '../base/bytes.ts';
import { compareDistance } from './id.ts';
import { LIMITS } from './limits.ts';
import { candidateOf, Path, type Candidate } from './path.ts';
import type { Contact, DhtId } from './types.ts';

/**
 * Maximum number of nodes found by one search: more than honest answers to all its requests
 * contain.
 */
const MAX_KNOWN = 8_192;

/** Maximum number of addresses of a node that are accepted from one answer. */
const ADDRESSES_OF_ONE = 2;

export class Search {
  readonly target: DhtId;
  readonly paths: readonly Path[];
  readonly #k: number;
  readonly #known = new Map<string, Candidate>();

  /** Distributes the `seeds` to the paths in turn, closest first. */
  constructor(target: DhtId, k: number, paths: number, seeds: readonly Contact[]) {
    this.target = target;
    this.#k = k;
    this.paths = Array.from({ length: paths }, (_, index) => new Path(index, target, k));
    for (const [place, contact] of seeds.entries()) {
      const candidate = candidateOf(target, contact, 1);
      this.#known.set(contact.peerId, candidate);
      (this.paths[place % paths] as Path).add(candidate);
    }
  }

  get isOver(): boolean {
    return this.paths.every((path) => path.isOver);
  }

  /**
   * Adds the contacts from an answer to a path. Calls `isGenuine` once for each contact that is new
   * to the search. Returns the number of contacts that are new to the path.
   */
  addContacts(
    path: Path,
    from: Candidate,
    contacts: readonly Contact[],
    isGenuine: (contact: Contact) => boolean,
  ): number {
    let fresh = 0;
    for (const contact of contacts) {
      const known = this.#known.get(contact.peerId);
      if (known !== undefined) {
        if (known.state !== 'answered' && known.contact !== contact) mergeAddresses(known, contact);
        if (path.add(known)) fresh += 1;
        continue;
      }
      if (this.#known.size >= MAX_KNOWN || !isGenuine(contact)) continue;
      const candidate = candidateOf(this.target, withAddresses(contact, []), from.depth + 1);
      this.#known.set(contact.peerId, candidate);
      if (path.add(candidate)) fresh += 1;
    }
    return fresh;
  }

  /** Returns up to k nodes that answered, closest first. */
  closest(): Candidate[] {
    const answered: Candidate[] = [];
    for (const candidate of this.#known.values()) if (candidate.state === 'answered') answered.push(candidate);
    answered.sort((left, right) => compareDistance(this.target, left.contact.id, right.contact.id));
    if (answered.length > this.#k) answered.length = this.#k;
    return answered;
  }
}

/**
 * Adds addresses that another answer gives for the same node. One of the two answers may be a lie,
 * so the driver tries both, and the node is asked again if the first addresses failed.
 */
function mergeAddresses(candidate: Candidate, other: Contact): void {
  const { contact } = candidate;
  if (!equalBytes(contact.id, other.id)) return;
  const more = withAddresses(other, contact.addresses).addresses;
  const room = LIMITS.addresses - contact.addresses.length;
  if (more.length === 0 || room <= 0) return;
  candidate.contact = { ...contact, addresses: [...contact.addresses, ...more.slice(0, room)] };
  if (candidate.state === 'failed') candidate.state = 'fresh';
}

/**
 * Returns the contact with a few addresses that are not in `known`. The limit keeps room for the
 * addresses from other answers.
 */
function withAddresses(contact: Contact, known: readonly string[]): Contact {
  const addresses = contact.addresses.filter((address) => !known.includes(address));
  if (addresses.length <= ADDRESSES_OF_ONE && addresses.length === contact.addresses.length) return contact;
  return { ...contact, addresses: addresses.slice(0, ADDRESSES_OF_ONE) };
}
