/**
 * MemberTable holds the known members and their state. Each member has two registers, which only
 * grow: its newest alive update, and the strongest claim against it (suspect or dead by others, or
 * its own `left`). The state follows from both, so updates may arrive in any order.
 *
 * Members are stored in flat arrays by slot. A member costs a reference to a shared update and a
 * few bytes. Only members that are not alive have a record of their own. A simulation keeps ten
 * thousand tables of ten thousand members.
 */
import { invariant } from '../errors.ts';
import { RANK } from './member-update.ts';
import type {
  SuspectOrDead,
  AliveUpdate,
  LeftUpdate,
  Member,
  MemberDirectory,
  MemberId,
  MemberState,
} from './types.ts';

/** A suspect or dead update about a member, or its own `left`. */
export interface StateClaim {
  readonly update: SuspectOrDead | LeftUpdate;
  readonly sinceMs: number;
}

const STATES: readonly MemberState[] = ['alive', 'suspect', 'dead', 'left'];
const UNKNOWN = 255;

export class MemberTable {
  readonly #directory: MemberDirectory;
  readonly #maxMembers: number;
  readonly #random: () => number;
  readonly self: number;
  /** Alive updates by slot. The array has exactly the length that is needed. */
  #updates: (AliveUpdate | null)[] = [];
  /** Rank of the state by slot, or UNKNOWN. */
  #ranks = new Uint8Array(0);
  /** Local health score by slot, as the member reported it. */
  #healths = new Uint8Array(0);
  /** 1 for each slot that is in `#order`. */
  #listed = new Uint8Array(0);
  /** Claims against members that are not alive, oldest first. */
  readonly #claims = new Map<number, StateClaim>();
  /**
   * Slots of the active members in probe order, without this node. Includes members that died
   * recently.
   */
  #order = new Int32Array(16);
  #active = 0;
  #cursor = 0;
  #version = 0;
  /** Slots of dead and left members that are no longer active. */
  readonly #retired: number[] = [];
  readonly #counts = [0, 0, 0, 0];
  /**
   * Hash of the alive and suspect members, which distinguishes two tables. Dead members are
   * excluded, because each node decides itself how long it remembers them.
   */
  #low = 0;
  #high = 0;

  constructor(
    directory: MemberDirectory,
    self: AliveUpdate,
    known: readonly AliveUpdate[],
    maxMembers: number,
    random: () => number,
  ) {
    this.#directory = directory;
    this.#maxMembers = maxMembers;
    this.#random = random;
    let left = maxMembers - 1;
    for (const update of known) {
      if (update.id === self.id || left === 0) continue;
      const slot = directory.claim(update.id);
      // Of duplicates in the list, the first one is used.
      if (this.isKnown(slot)) directory.release(slot);
      else {
        this.#enter(slot, update);
        left--;
      }
    }
    this.self = directory.claim(self.id);
    this.#enter(this.self, self, false);
    this.#shuffle();
  }

  // Queries.

  /** Number of known members, including this node. */
  get size(): number {
    return this.count('alive') + this.count('suspect') + this.count('dead') + this.count('left');
  }

  /** Number of members for the formulas: the active ones and this node. */
  get activeSize(): number {
    return this.#active + 1;
  }

  /** Changes whenever a member becomes active or inactive. */
  get version(): number {
    return this.#version;
  }

  count(state: MemberState): number {
    return this.#counts[RANK[state]] ?? 0;
  }

  hash(): readonly [number, number] {
    return [this.#low >>> 0, this.#high >>> 0];
  }

  slotOf(id: MemberId): number | undefined {
    const slot = this.#directory.slotOf(id);
    return slot !== undefined && this.isKnown(slot) ? slot : undefined;
  }

  isKnown(slot: number): boolean {
    return slot < this.#ranks.length && this.#ranks[slot] !== UNKNOWN;
  }

  updateOf(slot: number): AliveUpdate {
    const update = this.#updates[slot];
    invariant(update, 'This place is empty');
    return update;
  }

  claimOf(slot: number): StateClaim | undefined {
    return this.#claims.get(slot);
  }

  /** 0 alive, 1 suspect, 2 dead, 3 left. */
  rankOf(slot: number): number {
    return this.#ranks[slot] ?? UNKNOWN;
  }

  /** Returns the incarnation of the update that determines the member's state. */
  incarnationOf(slot: number): number {
    return this.#claims.get(slot)?.update.incarnation ?? this.updateOf(slot).incarnation;
  }

  isListed(slot: number): boolean {
    return this.#listed[slot] === 1;
  }

  /** Returns a 32-bit hash of the member's id. */
  hashAt(slot: number): number {
    return this.#directory.hashAt(slot);
  }

  setHealth(slot: number, score: number): void {
    this.#healths[slot] = Math.min(255, score);
  }

  view(slot: number): Member {
    const update = this.updateOf(slot);
    const { id, peerId, name, role, addresses, http, metadata } = update;
    return {
      id,
      peerId,
      name,
      role,
      addresses,
      http,
      metadata,
      state: STATES[this.rankOf(slot)] as MemberState,
      incarnation: this.incarnationOf(slot),
      sinceMs: this.#claims.get(slot)?.sinceMs ?? null,
      health: this.#healths[slot] ?? 0,
      update,
    };
  }

  /** Iterates over this node first, then the active members, then the others. */
  *slots(): Generator<number> {
    yield this.self;
    yield* this.active();
    yield* this.#retired;
  }

  *active(): Generator<number> {
    for (let i = 0; i < this.#active; i++) yield this.#order[i] as number;
  }

  /** Returns the slots of the other members that have been dead or left since `untilMs`. */
  goneSince(untilMs: number): number[] {
    const gone: number[] = [];
    for (const [slot, { sinceMs }] of this.#claims) {
      if (sinceMs > untilMs) break;
      if (slot !== this.self && this.rankOf(slot) >= RANK.dead) gone.push(slot);
    }
    return gone;
  }

  // Changes. Callers must have verified the updates.

  /** Adds a new member. Returns null if the table is full and no member can be evicted. */
  add(update: AliveUpdate, onForgotten: (slot: number) => void): number | null {
    if (this.size >= this.#maxMembers) {
      const victim = this.#victim();
      if (victim === null) return null;
      this.evict(victim);
      onForgotten(victim);
    }
    const slot = this.#directory.claim(update.id);
    invariant(!this.isKnown(slot), 'A member is added twice');
    this.#enter(slot, update);
    return slot;
  }

  /** Removes a member. */
  evict(slot: number): void {
    this.#toggleInHash(slot);
    const rank = this.rankOf(slot);
    this.#counts[rank] = (this.#counts[rank] ?? 0) - 1;
    this.#claims.delete(slot);
    this.#updates[slot] = null;
    this.#ranks[slot] = UNKNOWN;
    if (this.isListed(slot)) {
      const at = this.#order.indexOf(slot);
      // Keeps the order, because the members before the cursor were probed in this pass.
      this.#order.copyWithin(at, at + 1, this.#active);
      if (at < this.#cursor) this.#cursor--;
      this.#active--;
      this.#version++;
      this.#listed[slot] = 0;
    } else this.#retired.splice(this.#retired.indexOf(slot), 1);
    this.#directory.release(slot);
  }

  /** Stores a newer alive update of a member. */
  setAlive(slot: number, update: AliveUpdate): void {
    invariant(update.incarnation > this.updateOf(slot).incarnation, 'What a member says of itself is not new');
    this.#toggleInHash(slot);
    this.#updates[slot] = update;
    const claim = this.#claims.get(slot);
    if (claim !== undefined && claim.update.incarnation < update.incarnation) {
      this.#claims.delete(slot);
      this.#rank(slot, RANK.alive);
      if (!this.isListed(slot) && slot !== this.self) this.#relist(slot);
    }
    this.#toggleInHash(slot);
  }

  /** Stores a stronger claim against a member. */
  setClaim(slot: number, update: SuspectOrDead | LeftUpdate, nowMs: number): void {
    this.#toggleInHash(slot);
    // Moves the claim to the end, so that the oldest claims stay first.
    this.#claims.delete(slot);
    this.#claims.set(slot, { update, sinceMs: nowMs });
    this.#rank(slot, RANK[update.kind]);
    this.#toggleInHash(slot);
  }

  /** Returns true if the update would change the member's state. */
  isStronger(slot: number, update: SuspectOrDead | LeftUpdate): boolean {
    const held = this.#claims.get(slot)?.update;
    const { incarnation, kind } = update;
    if (held !== undefined && held.incarnation >= incarnation) {
      return held.incarnation === incarnation && RANK[held.kind] < RANK[kind];
    }
    return incarnation >= this.updateOf(slot).incarnation;
  }

  // Selection.

  /**
   * Returns the next alive or suspect member to probe that satisfies `fits`. Round robin in random
   * order (SWIM §4.3), so that each member is probed at least once in two passes. Members that have
   * been dead for long are removed from the list between two passes.
   */
  nextTarget(nowMs: number, gossipToTheDeadMs: number, fits: (slot: number) => boolean = () => true): number | null {
    for (let looked = 0; looked <= this.#active; looked++) {
      if (this.#cursor >= this.#active) {
        this.#reap(nowMs - gossipToTheDeadMs);
        this.#shuffle();
        this.#cursor = 0;
        if (this.#active === 0) return null;
      }
      const slot = this.#order[this.#cursor++] as number;
      if (this.rankOf(slot) <= RANK.suspect && fits(slot)) return slot;
    }
    return null;
  }

  /**
   * Returns up to `count` different active members that satisfy `fits`. Gives up after some
   * attempts, as memberlist does, so that the cost does not depend on the number of members.
   */
  pick(count: number, fits: (slot: number) => boolean): number[] {
    const picked: number[] = [];
    const attempts = 3 * this.#active;
    for (let i = 0; i < attempts && i < 64 && picked.length < count; i++) {
      const slot = this.#order[Math.floor(this.#random() * this.#active)] as number;
      if (!picked.includes(slot) && fits(slot)) picked.push(slot);
    }
    return picked;
  }

  /** Returns up to `count` random elements of `among`. */
  draw(count: number, among: readonly number[]): number[] {
    const left = [...among];
    const drawn: number[] = [];
    while (drawn.length < count && left.length > 0) {
      const at = Math.floor(this.#random() * left.length);
      drawn.push(left[at] as number);
      left[at] = left.at(-1) as number;
      left.pop();
    }
    return drawn;
  }

  /**
   * Returns a random dead member, active or not; null if there is none. Every other time it is a
   * member with a replica, if there is one. There are few of them, and they must not wait behind a
   * thousand agents that will never return.
   */
  pickDead(): number | null {
    if (this.count('dead') === 0) return null;
    const dead = [...this.#claims].flatMap(([slot, { update }]) => (update.kind === 'dead' ? [slot] : []));
    const replicas = dead.filter((slot) => this.updateOf(slot).role !== 'agent');
    const isMixed = replicas.length > 0 && replicas.length < dead.length;
    const among = isMixed && this.#random() < 0.5 ? replicas : dead;
    return among[Math.floor(this.#random() * among.length)] ?? null;
  }

  // Internals.

  #enter(slot: number, update: AliveUpdate, listed = true): void {
    if (slot >= this.#ranks.length) this.#grow(slot);
    this.#updates[slot] = update;
    this.#ranks[slot] = RANK.alive;
    this.#healths[slot] = 0;
    this.#counts[RANK.alive] = this.count('alive') + 1;
    if (listed) this.#list(slot);
    this.#toggleInHash(slot);
  }

  #grow(slot: number): void {
    const room = Math.max(slot + 1, this.#directory.end, Math.min(2 * this.#ranks.length, this.#ranks.length + 1024));
    const wider = (old: Uint8Array, filling: number): Uint8Array<ArrayBuffer> => {
      const array = new Uint8Array(room).fill(filling);
      array.set(old);
      return array;
    };
    this.#ranks = wider(this.#ranks, UNKNOWN);
    this.#healths = wider(this.#healths, 0);
    this.#listed = wider(this.#listed, 0);
    const known = this.#updates.length;
    this.#updates.length = room;
    this.#updates.fill(null, known);
  }

  /**
   * Inserts the slot at a random position of the probe order (SWIM §4.3). Otherwise all members
   * would probe a new one at the same time.
   */
  #list(slot: number): void {
    if (this.#active >= this.#order.length) {
      const wider = new Int32Array(Math.max(this.#directory.end, this.#order.length + (this.#order.length >> 1)));
      wider.set(this.#order);
      this.#order = wider;
    }
    const offset = Math.floor(this.#random() * (this.#active + 1));
    this.#order[this.#active] = this.#order[offset] as number;
    this.#order[offset] = slot;
    this.#active++;
    this.#version++;
    this.#listed[slot] = 1;
  }

  #relist(slot: number): void {
    this.#retired.splice(this.#retired.indexOf(slot), 1);
    this.#list(slot);
  }

  #rank(slot: number, rank: number): void {
    const old = this.rankOf(slot);
    this.#counts[old] = (this.#counts[old] ?? 0) - 1;
    this.#counts[rank] = (this.#counts[rank] ?? 0) + 1;
    this.#ranks[slot] = rank;
  }

  /** Deactivates members that have been dead or left since `untilMs`. */
  #reap(untilMs: number): void {
    let kept = 0;
    for (let i = 0; i < this.#active; i++) {
      const slot = this.#order[i] as number;
      const claim = this.#claims.get(slot);
      if (claim !== undefined && RANK[claim.update.kind] >= RANK.dead && claim.sinceMs <= untilMs) {
        this.#listed[slot] = 0;
        this.#retired.push(slot);
      } else this.#order[kept++] = slot;
    }
    if (this.#active !== kept) this.#version++;
    this.#active = kept;
  }

  /** Fisher–Yates shuffle. */
  #shuffle(): void {
    for (let i = this.#active - 1; i > 0; i--) {
      const j = Math.floor(this.#random() * (i + 1));
      const slot = this.#order[i] as number;
      this.#order[i] = this.#order[j] as number;
      this.#order[j] = slot;
    }
  }

  /**
   * Returns the member to evict: the one that left longest ago, otherwise the one that has been
   * dead longest.
   */
  #victim(): number | null {
    let dead: number | null = null;
    for (const [slot, { update }] of this.#claims) {
      if (update.kind === 'left') return slot;
      if (dead === null && update.kind === 'dead') dead = slot;
    }
    return dead;
  }

  /** Adds the member to the hash, or removes it. */
  #toggleInHash(slot: number): void {
    if (this.rankOf(slot) >= RANK.dead) return;
    const incarnation = this.incarnationOf(slot);
    let hash = this.#directory.hashAt(slot);
    hash = Math.imul(hash ^ (incarnation >>> 0), 0x85ebca6b);
    hash = Math.imul(hash ^ (hash >>> 15) ^ Math.floor(incarnation / 2 ** 32), 0xc2b2ae35);
    hash = Math.imul(hash ^ (hash >>> 13) ^ this.rankOf(slot), 0x27d4eb2f);
    this.#low ^= hash ^ (hash >>> 16);
    hash = Math.imul(hash ^ (hash >>> 14) ^ 0x165667b1, 0x9e3779b1);
    this.#high ^= hash ^ (hash >>> 15);
  }
}
