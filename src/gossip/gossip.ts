/**
 * GossipNode is one node's part of the gossip protocol: SWIM with the three extensions of
 * Lifeguard. It combines the failure detector, the dissemination of updates and push/pull, and
 * decides which updates change the table.
 */
import { invariant } from '../errors.ts';
import { Absence } from './absence.ts';
import { Awareness } from './awareness.ts';
import { Broadcasts } from './broadcasts.ts';
import type { Context, Counters } from './context.ts';
import { checkedDetails } from './details.ts';
import { Directory } from './directory.ts';
import { FormerMembers } from './former-members.ts';
import { PushPull } from './push-pull.ts';
import { PartialView } from './partial-view.ts';
import { Prober } from './probe.ts';
import { LIMITS, retransmitLimit, settingsOf, suspicionMinMs } from './settings.ts';
import { bootEpochOf, INCARNATIONS_PER_BOOT, RANK, sameDetails, signedBytes, sizeOfUpdate } from './member-update.ts';
import { Suspicions, type SuspicionBounds } from './suspicion.ts';
import { MemberTable } from './table.ts';
import type {
  SuspectOrDead,
  AliveUpdate,
  Details,
  GossipCore,
  GossipEffect,
  GossipMessage,
  GossipOptions,
  GossipSettings,
  GossipStats,
  HeldLoops,
  LeftUpdate,
  Member,
  MemberEventKind,
  MemberId,
  PeerId,
  GossipRefusal,
  MemberUpdate,
} from './types.ts';

const NOTHING: readonly MemberUpdate[] = [];
const NOTHING_HELD: HeldLoops = {};

/**
 * Maximum number of stored suspect and dead updates whose incarnation has not arrived yet. They are
 * kept for a while, because the member's own update may be on its way.
 */
const MAX_EARLY = 64;

export function createGossip(options: GossipOptions): GossipCore {
  return new GossipNode(options);
}

class GossipNode implements GossipCore {
  readonly #options: GossipOptions;
  readonly #settings: GossipSettings;
  readonly #table: MemberTable;
  readonly #partialView: PartialView;
  readonly #broadcasts: Broadcasts;
  readonly #suspicions = new Suspicions();
  readonly #awareness: Awareness;
  readonly #absence: Absence;
  readonly #former: FormerMembers;
  readonly #prober: Prober;
  readonly #pushPull: PushPull;
  readonly #earlyClaims = new Map<number, SuspectOrDead>();
  readonly #counters: Counters;
  #effects: GossipEffect[] = [];
  #started = false;
  #leaving = false;
  #nowMs = 0;
  /** Earliest time of the next refutation of an update by an unknown author. */
  #refuteUnknownAtMs = -Infinity;
  /**
   * Time of the next gossip round. Rounds are `gossipIntervalMs` apart, offset by this node's
   * random phase. While the queue is empty the time is not advanced, so an update created by this
   * node is sent at once; one received from a peer waits for the next round.
   */
  #gossipMs = Infinity;
  #held = NOTHING_HELD;
  /** Cached number of transmissions per update, for the number of members in `#limitFor`. */
  #limit = 0;
  #limitFor = -1;
  /** Time at which the next tick was due, as of the last call. */
  #dueMs = 0;

  constructor(options: GossipOptions) {
    this.#options = options;
    this.#settings = settingsOf(options);
    const { self, known = [], directory = new Directory(), random, announce = true } = options;
    const { maxMembers, lhaProbe, awarenessMax, updateBytes, neighbours } = this.#settings;
    this.#broadcasts = new Broadcasts(updateBytes);
    const { id, peerId, bootEpoch } = self;
    invariant(options.idOf(peerId) === id, 'This member id does not belong to this peer id');
    const incarnation = bootEpoch * INCARNATIONS_PER_BOOT;
    invariant(Number.isSafeInteger(incarnation) && bootEpoch >= 0, 'The boot epoch is out of range');
    const remembered = known.find((update) => update.id === id && update.incarnation === incarnation);
    const details = checkedDetails(self);
    const own = remembered ?? this.#signed({ kind: 'alive', id, peerId, incarnation, ...details });
    this.#table = new MemberTable(directory, own, known, maxMembers, random);
    this.#partialView = new PartialView(this.#table, neighbours);
    this.#awareness = new Awareness(lhaProbe ? awarenessMax : 1);
    this.#absence = new Absence(this.#settings);
    this.#former = new FormerMembers(options.remembered ?? []);
    this.#counters = {
      probes: 0,
      failedProbes: 0,
      refutations: 0,
      verifications: 0,
      stalls: 0,
      refused: {
        malformed: 0,
        overLimits: 0,
        wrongCluster: 0,
        badIdentity: 0,
        badSignature: 0,
        unknownSubject: 0,
        unknownAuthor: 0,
        tableFull: 0,
        tooManyRelays: 0,
        tooManySyncs: 0,
      },
    };
    const context: Context = {
      clusterId: options.clusterId,
      settings: this.#settings,
      table: this.#table,
      partialView: this.#partialView,
      awareness: this.#awareness,
      absence: this.#absence,
      former: this.#former,
      isLinked: options.isLinked ?? (() => true),
      isRefusing: options.isRefusing ?? (() => false),
      counters: this.#counters,
      random,
      send: (to, channel, message) => this.#effects.push({ kind: 'send', to, channel, message }),
      refresh: (slot) => this.#refresh(slot),
      updates: (first) => this.#updates(first),
      suspect: (slot, incarnation, nowMs) => this.#suspect(slot, incarnation, nowMs),
    };
    this.#prober = new Prober(context);
    this.#pushPull = new PushPull(context);
    if (announce) this.#broadcasts.put(this.#table.self, own);
  }

  get id(): MemberId {
    return this.#options.self.id;
  }

  get incarnation(): number {
    return this.#own.incarnation;
  }

  get #own(): AliveUpdate {
    return this.#table.updateOf(this.#table.self);
  }

  // Input.

  tick(nowMs: number, held: HeldLoops = NOTHING_HELD): void {
    this.#advance(nowMs);
    const lateMs = nowMs - this.#dueMs;
    if (lateMs > this.#settings.stallMs) this.#stalled(lateMs);
    this.#held = held;
    for (const slot of this.#suspicions.expired(nowMs)) this.#declareDead(slot, nowMs);
    this.#forgetGone(nowMs);
    for (const slot of this.#absence.takeDue(nowMs)) this.#prober.probeSoon(this.#table.updateOf(slot).id, nowMs);
    if (this.#leaving) this.#prober.tick(nowMs, true);
    else {
      this.#prober.tick(nowMs, held.probe === true);
      if (held.pushPull !== true) this.#pushPull.tick(nowMs);
    }
    if (held.gossip !== true && this.#gossipMs <= nowMs) this.#gossip(nowMs);
    this.#dueMs = this.nextTickMs();
  }

  nextTickMs(): number {
    if (!this.#started) return this.#nowMs;
    const { probe = false, gossip = false, pushPull = false } = this.#held;
    return Math.min(
      this.#suspicions.nextMs,
      this.#prober.nextMs(probe || this.#leaving),
      pushPull || this.#leaving ? Infinity : this.#pushPull.nextMs(),
      gossip || this.#broadcasts.size === 0 ? Infinity : this.#gossipMs,
    );
  }

  receive(from: PeerId, message: GossipMessage, nowMs: number): void {
    this.#advance(nowMs);
    const phase = this.#absence.onMessage(nowMs);
    if (phase === 'returning') this.#onReturn(nowMs);
    else if (phase === 'returned' && !this.#leaving) this.#pushPull.pull(from);
    const sender = this.#absence.hasStale ? this.#table.slotOf(this.#options.idOf(from) ?? '') : undefined;
    if (sender !== undefined) this.#refresh(sender);
    switch (message.type) {
      case 'ping':
        this.#applyUpdates(message.updates, nowMs);
        this.#prober.onPing(from, message);
        break;
      case 'ack':
        this.#applyUpdates(message.updates, nowMs);
        this.#prober.onAck(from, message);
        break;
      case 'pingRequest':
        this.#applyUpdates(message.updates, nowMs);
        this.#prober.onPingRequest(from, message, nowMs);
        break;
      case 'nack':
        this.#prober.onNack(from, message);
        break;
      case 'gossip':
        this.#applyUpdates(message.updates, nowMs);
        break;
      case 'digest':
        if (message.clusterId === this.#options.clusterId) {
          this.#applyUpdates(message.updates, nowMs);
          this.#pushPull.onDigest(from, message, nowMs);
        } else this.refuse('wrongCluster');
        break;
      case 'sync':
        this.#pushPull.onSync(from, message, this.#applyTable(message.updates, nowMs), nowMs);
        this.#pushPull.correct(from, this.#claimsAgainstForgotten(message.updates));
        break;
    }
    this.#schedule(nowMs);
  }

  refuse(reason: GossipRefusal): void {
    this.#counters.refused[reason]++;
  }

  join(peers: readonly PeerId[], nowMs: number): void {
    this.#advance(nowMs);
    const others = peers.filter((peer) => peer !== this.#options.self.peerId);
    this.#pushPull.join(others, nowMs);
    this.#schedule(nowMs);
  }

  reachable(id: MemberId, nowMs: number): void {
    this.#advance(nowMs);
    if (!this.#leaving) this.#pushPull.reachable(id);
  }

  meet(peer: PeerId, nowMs: number): void {
    const id = this.#options.idOf(peer);
    if (id !== null) this.#pushPull.meet(id, peer, nowMs);
  }

  linkBroke(id: MemberId, nowMs: number): void {
    this.#advance(nowMs);
    // A peer that keeps the link dials again at once. A second connection would replace the first,
    // and fail the calls on it.
    this.#prober.probeSoon(id, nowMs + this.#settings.probeTimeoutMs);
    this.#schedule(nowMs);
  }

  ping(id: MemberId): void {
    const slot = this.#table.slotOf(id);
    if (slot !== undefined) this.#prober.pingDoubted(slot);
  }

  leave(nowMs: number): void {
    this.#advance(nowMs);
    if (this.#leaving) return;
    this.#leaving = true;
    const { id, incarnation } = this.#own;
    const update: LeftUpdate = this.#signed({ kind: 'left', id, incarnation });
    this.#table.setClaim(this.#table.self, update, nowMs);
    this.#broadcasts.put(this.#table.self, update);
    this.#schedule(nowMs);
  }

  setDetails(changes: Partial<Details>): void {
    // A newer alive update would revoke the departure.
    if (this.#leaving) return;
    const { name, role, addresses, http, metadata } = this.#own;
    this.#refute(checkedDetails({ name, role, addresses, http, metadata, ...changes }));
  }

  reportHealth(delta: number): void {
    this.#awareness.apply(delta);
  }

  reportSleep(ms: number): void {
    this.#absence.onSleep(ms);
  }

  // Queries.

  members(): Member[] {
    return Array.from(this.#table.slots(), (slot) => this.#view(slot));
  }

  activeMembers(nowMs: number): Member[] {
    const members = [this.#view(this.#table.self)];
    for (const slot of this.#table.active()) if (this.#isActive(slot, nowMs)) members.push(this.#view(slot));
    return members;
  }

  formerMembers(): AliveUpdate[] {
    return this.#former.contacts();
  }

  member(id: MemberId): Member | undefined {
    const slot = this.#table.slotOf(id);
    return slot === undefined ? undefined : this.#view(slot);
  }

  stats(): GossipStats {
    const { refused, ...counters } = this.#counters;
    return {
      ...counters,
      health: this.#awareness.score,
      alive: this.#table.count('alive'),
      suspect: this.#table.count('suspect'),
      dead: this.#table.count('dead'),
      left: this.#table.count('left'),
      queued: this.#broadcasts.size,
      refused: { ...refused },
    };
  }

  takeEffects(): GossipEffect[] {
    const effects = this.#effects;
    if (effects.length > 0) this.#effects = [];
    return effects;
  }

  // Time.

  #advance(nowMs: number): void {
    invariant(nowMs >= this.#nowMs || !this.#started, 'Time goes back');
    this.#nowMs = nowMs;
    if (this.#started) return;
    this.#started = true;
    const { stagger, probeIntervalMs, gossipIntervalMs } = this.#settings;
    // Random phases spread the load evenly; the members of SWIM §4.3 do not run in lock-step
    // either.
    const phase = stagger ? this.#options.random : () => 0;
    this.#prober.begin(nowMs + phase() * probeIntervalMs);
    this.#gossipMs = nowMs + phase() * gossipIntervalMs;
    this.#pushPull.begin(nowMs, this.#options.random);
    this.#schedule(nowMs);
  }

  /** Called after input: queued updates may need a gossip round, at the next point of the grid. */
  #schedule(nowMs: number): void {
    if (this.#gossipMs < nowMs) this.#alignGossip(nowMs);
    this.#dueMs = this.nextTickMs();
  }

  #alignGossip(nowMs: number): void {
    const { gossipIntervalMs } = this.#settings;
    this.#gossipMs += Math.ceil((nowMs - this.#gossipMs) / gossipIntervalMs) * gossipIntervalMs;
  }

  /**
   * Extends all pending timeouts by the time in which this process did not run. Other members are
   * not to blame for answers missed meanwhile.
   */
  #stalled(ms: number): void {
    this.#counters.stalls++;
    this.#awareness.apply(1);
    this.#suspicions.postpone(ms);
    this.#prober.postpone(ms);
  }

  /** Handles the first message after a long silence; see absence.ts. */
  #onReturn(nowMs: number): void {
    const table = this.#table;
    this.#broadcasts.keepOnly(table.self);
    for (const slot of table.active()) {
      if (table.rankOf(slot) <= RANK.suspect) this.#absence.markStale(slot);
      if (table.rankOf(slot) !== RANK.suspect) continue;
      // The suspect has had no chance to refute.
      this.#suspicions.start(slot, this.id, this.#bounds(), nowMs);
      this.#prober.probeSoon(table.updateOf(slot).id, nowMs);
    }
    // The others have probably declared this node dead, or have been away themselves.
    if (!this.#leaving && table.size > 1) this.#refute(this.#own);
  }

  /** Passes a stale entry on once it is confirmed: the member may have joined through this node. */
  #refresh(slot: number): void {
    const table = this.#table;
    if (this.#absence.confirm(slot) && table.rankOf(slot) === RANK.alive)
      this.#broadcasts.put(slot, table.updateOf(slot));
  }

  // Members that are gone.

  /** Returns false for a member that is gone for longer than `gossipToTheDeadMs`. */
  #isActive(slot: number, nowMs: number): boolean {
    const table = this.#table;
    if (table.rankOf(slot) < RANK.dead) return true;
    return nowMs - (table.claimOf(slot)?.sinceMs ?? 0) <= this.#settings.gossipToTheDeadMs;
  }

  #forgetGone(nowMs: number): void {
    const table = this.#table;
    const { forgetAfterMs, gossipToTheDeadMs } = this.#settings;
    for (const slot of table.goneSince(nowMs - Math.max(forgetAfterMs, gossipToTheDeadMs))) {
      const update = table.updateOf(slot);
      if (this.#options.isExpected?.(update.id) === true) continue;
      this.#former.addTombstone(update.id, table.incarnationOf(slot));
      if (table.rankOf(slot) === RANK.dead) this.#former.addContact(update);
      table.evict(slot);
      this.#onEvicted(slot);
    }
  }

  /** Declares the forgotten members of a remote table dead again. A running member refutes that. */
  #claimsAgainstForgotten(updates: readonly MemberUpdate[]): SuspectOrDead[] {
    return updates
      .filter((update) => update.kind === 'alive' && this.#former.isOutdated(update))
      .map(({ id, incarnation }) => this.#signed<SuspectOrDead>({ kind: 'dead', id, incarnation, by: this.id }));
  }

  // Dissemination.

  /** Queues the update of another member, unless it may be old news. */
  #passOn(slot: number, update: AliveUpdate): void {
    if (this.#absence.isReturning) this.#absence.markStale(slot);
    else this.#broadcasts.put(slot, update);
  }

  #gossip(nowMs: number): void {
    const { gossipPeers, gossipIntervalMs } = this.#settings;
    const table = this.#table;
    if (this.#broadcasts.size > 0) {
      for (const slot of this.#gossipTargets(nowMs, gossipPeers)) {
        const updates = this.#updates();
        if (updates.length === 0) break;
        const to = table.updateOf(slot).peerId;
        this.#effects.push({ kind: 'send', to, channel: 'gossip', message: { type: 'gossip', updates } });
      }
    }
    this.#gossipMs += gossipIntervalMs;
    if (this.#gossipMs <= nowMs) this.#alignGossip(nowMs);
    if (this.#gossipMs <= nowMs) this.#gossipMs += gossipIntervalMs;
  }

  /**
   * Chooses the members to gossip to, preferably connected ones. Dead members are included for a
   * while, so that they can learn of it and refute.
   */
  #gossipTargets(nowMs: number, count: number): number[] {
    const table = this.#table;
    const { isLinked } = this.#options;
    const isTarget = (slot: number): boolean => this.#isActive(slot, nowMs);
    const isLinkedTarget = (slot: number): boolean => isTarget(slot) && isLinked?.(table.updateOf(slot).id) === true;
    const linked = isLinked === undefined ? [] : this.#partialView.pick(count, isLinkedTarget);
    if (isLinked !== undefined && linked.length < count && table.count('alive') < table.activeSize) {
      // Most neighbours may have died together, and the survivors must still reach each other.
      const others = [...table.active()].filter((slot) => !linked.includes(slot) && isLinkedTarget(slot));
      linked.push(...table.draw(count - linked.length, others));
    }
    return linked.length > 0 ? linked : this.#partialView.pick(count, isTarget);
  }

  #updates(first?: MemberUpdate): readonly MemberUpdate[] {
    if (first === undefined && this.#broadcasts.size === 0) return NOTHING;
    const updates: MemberUpdate[] = first === undefined ? [] : [first];
    // The news of a node that hears nobody is old or wrong, and would arrive when it returns.
    if (this.#absence.isAway(this.#nowMs)) this.#broadcasts.keepOnly(this.#table.self);
    const { updateBytes, retransmitMultiplier } = this.#settings;
    const members = this.#table.activeSize;
    // Caches the limit, because a logarithm per message shows in a profile.
    if (members !== this.#limitFor) {
      this.#limitFor = members;
      this.#limit = retransmitLimit(retransmitMultiplier, members);
    }
    const limit = this.#limit;
    const room = updateBytes - (first === undefined ? 0 : sizeOfUpdate(first));
    // Leaves room for one more update: a digest adds that of this node.
    this.#broadcasts.take(updates, room, LIMITS.updates - 1, limit);
    return updates;
  }

  // Updates from other members.

  #applyUpdates(updates: readonly MemberUpdate[], nowMs: number): void {
    for (const update of updates) this.#applyUpdate(update, nowMs, false);
  }

  /**
   * Applies the updates of a remote table. Returns the slots of members for which this node has a
   * stronger claim.
   */
  #applyTable(updates: readonly MemberUpdate[], nowMs: number): number[] {
    const weaker: number[] = [];
    for (const update of updates) {
      this.#applyUpdate(update, nowMs, true);
      if (update.kind !== 'alive') continue;
      const slot = this.#table.slotOf(update.id);
      const claim = slot === undefined ? undefined : this.#table.claimOf(slot);
      if (slot === undefined || slot === this.#table.self || claim === undefined) continue;
      // Suspicions are excluded, because they spread by gossip. But if only one side believes a
      // member dead, the other side has to learn of it.
      if (claim.update.kind !== 'suspect' && claim.update.incarnation >= update.incarnation) weaker.push(slot);
    }
    return weaker;
  }

  #applyUpdate(update: MemberUpdate, nowMs: number, fromTable: boolean): void {
    if (update.id === this.id) this.#onUpdateOfSelf(update);
    else if (update.kind === 'alive') this.#onAlive(update, nowMs);
    else {
      const slot = this.#table.slotOf(update.id);
      if (slot === undefined) this.refuse('unknownSubject');
      else if (update.kind === 'left') this.#onLeft(slot, update, nowMs);
      else this.#onSuspectOrDead(slot, update, nowMs, fromTable);
    }
  }

  #onAlive(update: AliveUpdate, nowMs: number): void {
    const table = this.#table;
    const known = table.slotOf(update.id);
    const isOutdated = known === undefined && this.#former.isOutdated(update);
    if (isOutdated && !this.#former.isOfEarlierBoot(update)) return;
    if (known !== undefined && update.incarnation >= table.updateOf(known).incarnation) this.#refresh(known);
    if (known !== undefined && update.incarnation <= table.updateOf(known).incarnation) return;
    if (this.#options.idOf(update.peerId) !== update.id) return this.refuse('badIdentity');
    if (!this.#verified(update, update.peerId)) return;
    if (isOutdated && this.#options.isLinked?.(update.id) !== true) {
      // Only a link tells a restored member from old news.
      this.#former.addContact(update);
      return this.#pushPull.meet(update.id, update.peerId, nowMs);
    }
    if (known === undefined) {
      const slot = table.add(update, (slot) => this.#onEvicted(slot));
      if (slot === null) return this.refuse('tableFull');
      this.#former.delete(update.id);
      this.#passOn(slot, update);
      this.#emit('up', update.id, update.id, update.incarnation);
      return;
    }
    const before = table.updateOf(known);
    const rank = table.rankOf(known);
    table.setAlive(known, update);
    if (table.rankOf(known) === RANK.alive) {
      this.#suspicions.delete(known);
      const isSameRun = bootEpochOf(before.incarnation) === bootEpochOf(update.incarnation);
      const updated = isSameRun && sameDetails(before, update) ? null : 'updated';
      this.#passOn(known, update);
      const event = rank === RANK.left ? 'up' : rank === RANK.alive ? updated : 'alive-again';
      if (event !== null) this.#emit(event, update.id, update.id, update.incarnation);
    }
    const early = this.#earlyClaims.get(known);
    if (early === undefined || early.incarnation > update.incarnation) return;
    this.#earlyClaims.delete(known);
    this.#onSuspectOrDead(known, early, nowMs, false);
  }

  #onLeft(slot: number, update: LeftUpdate, nowMs: number): void {
    if (!this.#table.isStronger(slot, update)) return;
    if (!this.#verified(update, this.#table.updateOf(slot).peerId)) return;
    this.#applyClaim(slot, update, update.id, nowMs);
  }

  #onSuspectOrDead(slot: number, update: SuspectOrDead, nowMs: number, fromTable: boolean): void {
    const table = this.#table;
    const { kind, incarnation, by } = update;
    // Only the member itself may raise its incarnation. Otherwise a lying member could suspect it
    // at an incarnation that it will never reach.
    if (incarnation > table.updateOf(slot).incarnation) return this.#keepEarly(slot, update);
    const confirms = kind === 'suspect' && this.#isSuspectAt(slot, incarnation);
    if (confirms ? !this.#suspicions.isNewConfirmation(slot, by) : !table.isStronger(slot, update)) return;
    const author = table.slotOf(by);
    if (author === undefined) return this.refuse('unknownAuthor');
    if (!this.#verified(update, table.updateOf(author).peerId)) return;
    if (confirms) this.#confirm(slot, update);
    else if (kind === 'dead' && fromTable) this.#mergeRemoteState(slot, update, nowMs);
    else this.#applyClaim(slot, update, by, nowMs);
  }

  #keepEarly(slot: number, update: SuspectOrDead): void {
    const held = this.#earlyClaims.get(slot);
    if (held !== undefined && !isAfter(update, held)) return;
    this.#earlyClaims.delete(slot);
    for (const oldest of this.#earlyClaims.keys()) {
      if (this.#earlyClaims.size < MAX_EARLY) break;
      this.#earlyClaims.delete(oldest);
    }
    this.#earlyClaims.set(slot, update);
  }

  #onUpdateOfSelf(update: MemberUpdate): void {
    if (this.#leaving) return;
    const own = this.#own;
    if (update.kind === 'alive' || update.kind === 'left') {
      // An earlier process of this node had a larger boot epoch: the node was restored to an older
      // state, or it runs twice.
      const is =
        update.incarnation > own.incarnation || (update.kind === 'left' && update.incarnation === own.incarnation);
      if (is && this.#verified(update, own.peerId)) this.#refute(own, update.incarnation + 1);
      return;
    }
    if (update.incarnation !== own.incarnation) return;
    const author = this.#table.slotOf(update.by);
    if (author === undefined) return this.#refuteUnknownAuthor(own);
    if (!this.#verified(update, this.#table.updateOf(author).peerId)) return;
    // This node was suspected because it did not answer in time, so it may be the slow one
    // (Lifeguard §IV.A).
    this.#counters.refutations++;
    this.#awareness.apply(1);
    this.#refute(own);
  }

  /**
   * Refutes an update whose author is unknown here. The author may have left since, while members
   * that received its update believe it: without a refutation this node would stay dead for them.
   * But any peer can invent an author. So this refutation is sent at most once per probe interval,
   * and does not affect the local health.
   */
  #refuteUnknownAuthor(own: AliveUpdate): void {
    this.refuse('unknownAuthor');
    if (this.#nowMs < this.#refuteUnknownAtMs) return;
    this.#refuteUnknownAtMs = this.#nowMs + this.#settings.probeIntervalMs;
    this.#counters.refutations++;
    this.#refute(own);
  }

  /**
   * Announces a new incarnation of this node, which refutes all claims against earlier ones (SWIM
   * §4.2).
   */
  #refute(details: Details, incarnation = this.#own.incarnation + 1): void {
    const { id, peerId } = this.#own;
    const { name, role, addresses, http, metadata } = details;
    const fields = { kind: 'alive', id, peerId, incarnation, name, role, addresses, http, metadata } as const;
    const update = this.#signed<AliveUpdate>(fields);
    this.#table.setAlive(this.#table.self, update);
    this.#broadcasts.put(this.#table.self, update);
  }

  // Suspicion.

  /** Suspects a member that did not answer a probe of this node. */
  #suspect(slot: number, incarnation: number, nowMs: number): void {
    const table = this.#table;
    if (!table.isKnown(slot) || table.updateOf(slot).incarnation !== incarnation) return;
    const confirms = this.#isSuspectAt(slot, incarnation);
    if (confirms ? !this.#suspicions.isNewConfirmation(slot, this.id) : table.rankOf(slot) !== RANK.alive) return;
    const { id } = table.updateOf(slot);
    const update = this.#signed<SuspectOrDead>({ kind: 'suspect', id, incarnation, by: this.id });
    if (confirms) this.#confirm(slot, update);
    else this.#applyClaim(slot, update, this.id, nowMs);
  }

  /**
   * Merges a dead update from a push/pull. It may be stale, so the member is only marked suspect
   * (as memberlist does) and notified itself. The suspicion is not gossiped: when a partition
   * heals, each half believes the other dead, and the flood would drown the refutations.
   */
  #mergeRemoteState(slot: number, update: SuspectOrDead, nowMs: number): void {
    const { id, peerId } = this.#table.updateOf(slot);
    const { incarnation } = update;
    const message: GossipMessage = { type: 'gossip', updates: [update] };
    this.#effects.push({ kind: 'send', to: peerId, channel: 'gossip', message });
    if (this.#table.rankOf(slot) !== RANK.alive) return;
    const own = this.#signed<SuspectOrDead>({ kind: 'suspect', id, incarnation, by: this.id });
    this.#applyClaim(slot, own, this.id, nowMs, false);
  }

  /**
   * Adds an independent confirmation and gossips it like a new update. So it also reaches members
   * that have the suspicion already (Lifeguard §IV.B).
   */
  #confirm(slot: number, update: SuspectOrDead): void {
    this.#suspicions.confirm(slot, update.by);
    this.#broadcasts.put(slot, update);
  }

  #declareDead(slot: number, nowMs: number): void {
    const { id } = this.#table.updateOf(slot);
    const incarnation = this.#table.incarnationOf(slot);
    const update = this.#signed<SuspectOrDead>({ kind: 'dead', id, incarnation, by: this.id });
    this.#applyClaim(slot, update, this.id, nowMs);
  }

  #applyClaim(slot: number, update: SuspectOrDead | LeftUpdate, by: MemberId, nowMs: number, passOn = true): void {
    this.#table.setClaim(slot, update, nowMs);
    if (passOn) this.#broadcasts.put(slot, update);
    else this.#broadcasts.delete(slot);
    if (update.kind === 'suspect') this.#suspicions.start(slot, by, this.#bounds(), nowMs);
    else {
      this.#suspicions.delete(slot);
      this.#absence.delete(slot);
    }
    this.#emit(update.kind, update.id, by, update.incarnation);
  }

  #bounds(): SuspicionBounds {
    const { suspicionMultiplier, suspicionMaxMultiplier, probeIntervalMs, lhaSuspicion } = this.#settings;
    const members = this.#table.activeSize;
    const minMs = suspicionMinMs(suspicionMultiplier, members, probeIntervalMs);
    if (!lhaSuspicion) return { minMs, maxMs: minMs, expected: 0 };
    // As memberlist: the number of confirmations that can be expected, and 0 if there are too few
    // members to confirm.
    const wanted = Math.max(0, Math.floor(suspicionMultiplier) - 2);
    return { minMs, maxMs: suspicionMaxMultiplier * minMs, expected: members - 2 < wanted ? 0 : wanted };
  }

  #isSuspectAt(slot: number, incarnation: number): boolean {
    return this.#table.rankOf(slot) === RANK.suspect && this.#table.incarnationOf(slot) === incarnation;
  }

  #onEvicted(slot: number): void {
    this.#suspicions.delete(slot);
    this.#broadcasts.delete(slot);
    this.#earlyClaims.delete(slot);
    this.#absence.delete(slot);
  }

  #view(slot: number): Member {
    const member = this.#table.view(slot);
    return slot === this.#table.self ? { ...member, health: this.#awareness.score } : member;
  }

  #emit(event: MemberEventKind, id: MemberId, by: MemberId, incarnation: number): void {
    this.#effects.push({ kind: 'member', event, id, by, incarnation });
  }

  #signed<T extends MemberUpdate>(update: Omit<T, 'signature'>): T {
    const bytes = signedBytes(this.#options.clusterId, update as Parameters<typeof signedBytes>[1]);
    return { ...update, signature: this.#options.sign(bytes) } as T;
  }

  #verified(update: MemberUpdate, peerId: PeerId): boolean {
    this.#counters.verifications++;
    const bytes = signedBytes(this.#options.clusterId, update);
    if (this.#options.verify(peerId, bytes, update.signature)) return true;
    this.refuse('badSignature');
    return false;
  }
}

function isAfter(left: SuspectOrDead, right: SuspectOrDead): boolean {
  return left.incarnation === right.incarnation
    ? RANK[left.kind] > RANK[right.kind]
    : left.incarnation > right.incarnation;
}
