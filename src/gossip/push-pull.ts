/**
 * PushPull exchanges whole tables with one member at a time (memberlist's push/pull). It repairs
 * what gossip missed, and gives a new member the whole table. An exchange begins with a digest. If
 * both tables are the same, the answer is a single empty part.
 *
 * Dead and former members get digests for ever, at a slow pace. After a partition the exchange
 * tells a member that it was declared dead. It refutes that, and the two halves merge. A *stranger*
 * need not wait for its turn: a peer that connects or speaks, but is unknown or dead here.
 */
import type { Context } from './context.ts';
import { LIMITS, pushPullIntervalMs } from './settings.ts';
import { RANK } from './member-update.ts';
import type { Digest, MemberId, PeerId, MemberUpdate, Sync } from './types.ts';

/** First retry interval for seeds. It doubles up to the interval for dead members. */
const FIRST_SEED_RETRY_MS = 2000;
const MAX_SEEDS = 64;

/** Limits for sending whole tables: a burst, and a rate per second. Refused peers ask again. */
const SYNC_BURST = 16;
const SYNCS_PER_SECOND = 4;

/** Strangers that wait for a digest. One exchange usually introduces the others too. */
const MAX_STRANGERS = 64;
/** Members of an earlier run that are tried at once. Each may take a dial for seconds. */
const TRIES_AT_ONCE = 2;

export class PushPull {
  readonly #context: Context;
  #pushPullMs = Infinity;
  #deadRetryMs = Infinity;
  #seeds: readonly PeerId[] = [];
  #seedRetryMs = Infinity;
  #seedDelayMs = FIRST_SEED_RETRY_MS;
  /** No table has arrived since the last `join`. */
  #isNew = false;
  /** Strangers, each with the time until which gossip may still introduce it. */
  readonly #strangers = new Map<MemberId, { readonly peer: PeerId; readonly untilMs: number }>();
  #introduceMs = -Infinity;
  #tokens = SYNC_BURST;
  #tokensAtMs = 0;

  constructor(context: Context) {
    this.#context = context;
  }

  begin(nowMs: number, phase: () => number): void {
    const { settings, table } = this.#context;
    this.#pushPullMs = nowMs + phase() * pushPullIntervalMs(settings.pushPullIntervalMs, table.activeSize);
    this.#deadRetryMs = nowMs + (0.5 + phase()) * settings.deadRetryIntervalMs;
    this.#tokensAtMs = nowMs;
    // The seeds go first, and usually introduce all that still run.
    this.#introduceMs = nowMs + settings.probeTimeoutMs;
  }

  join(peers: readonly PeerId[], nowMs: number): void {
    this.#seeds = [...new Set([...peers, ...this.#seeds])].slice(0, MAX_SEEDS);
    this.#seedDelayMs = 2 * FIRST_SEED_RETRY_MS;
    this.#seedRetryMs = nowMs + FIRST_SEED_RETRY_MS;
    this.#isNew = true;
    for (const peer of peers.slice(0, MAX_SEEDS)) this.#digestTo(peer);
  }

  nextMs(): number {
    return Math.min(this.#pushPullMs, this.#deadRetryMs, this.#seeks() ? this.#seedRetryMs : Infinity);
  }

  tick(nowMs: number): void {
    const { settings, table } = this.#context;
    if (nowMs >= this.#pushPullMs) {
      this.#pushPullMs = nowMs + pushPullIntervalMs(settings.pushPullIntervalMs, table.activeSize);
      for (const slot of table.pick(1, (slot) => table.rankOf(slot) === RANK.alive)) this.#ask(slot);
    }
    if (nowMs >= this.#deadRetryMs) {
      this.#deadRetryMs = nowMs + settings.deadRetryIntervalMs;
      const slot = table.pickDead();
      if (slot !== null) this.#ask(slot);
      const contact = this.#context.former.pick(this.#context.random);
      if (contact !== undefined) this.#digestTo(contact.peerId);
    }
    if (nowMs >= this.#introduceMs) this.#introduce(nowMs);
    if (this.#seeks() && nowMs >= this.#seedRetryMs) {
      this.#seedRetryMs = nowMs + this.#seedDelayMs;
      this.#seedDelayMs = Math.min(2 * this.#seedDelayMs, settings.deadRetryIntervalMs);
      for (const seed of this.#seeds) this.#digestTo(seed);
    }
  }

  /**
   * Handles a new connection to a member. A member that was declared dead gets a digest at once,
   * instead of waiting for its turn among all dead members.
   */
  reachable(peer: MemberId): void {
    const { table } = this.#context;
    const slot = table.slotOf(peer);
    if (slot !== undefined && table.rankOf(slot) === RANK.dead) this.#ask(slot);
  }

  /** Notes a peer that has connected or spoken. */
  meet(id: MemberId, peer: PeerId, nowMs: number): void {
    if (!this.#isStranger(id) || this.#strangers.has(id) || this.#strangers.size >= MAX_STRANGERS) return;
    this.#strangers.set(id, { peer, untilMs: nowMs + this.#context.settings.probeTimeoutMs });
  }

  /** Asks a peer for its table, even if the digests would be the same. */
  pull(peer: PeerId): void {
    const { table } = this.#context;
    this.#sendPart(peer, [table.updateOf(table.self)], true);
  }

  /** Sends claims that correct the table of a peer. */
  correct(peer: PeerId, claims: readonly MemberUpdate[]): void {
    if (claims.length > 0) this.#sendPart(peer, claims, false);
  }

  /** Answers a digest whose updates have been applied. */
  onDigest(from: PeerId, { count, hash }: Digest, nowMs: number): void {
    const own = this.#digest();
    const isSame = count === own.count && hash[0] === own.hash[0] && hash[1] === own.hash[1];
    if (isSame) this.#sendPart(from, [], false);
    else this.#sendTable(from, true, nowMs);
  }

  /**
   * Answers a part of a table whose updates have been applied. `weaker`: slots of members for which
   * this node has a stronger claim than the received updates.
   */
  onSync(from: PeerId, { answer }: Sync, weaker: readonly number[], nowMs: number): void {
    const { table } = this.#context;
    this.#isNew = false;
    if (answer) this.#sendTable(from, false, nowMs);
    // The table that was sent has only active members. These claims cover the others as well,
    // including the sender itself, which can refute a claim only if it receives it.
    const claims = weaker.flatMap((slot) => table.claimOf(slot)?.update ?? []);
    this.correct(from, claims);
    // The sender may have been restored to an older state. It gets its own last update, so that it
    // can issue a newer one.
    const itself = weaker.find((slot) => table.updateOf(slot).peerId === from);
    if (itself !== undefined) this.#sendPart(from, [table.updateOf(itself)], false);
  }

  #isStranger(id: MemberId): boolean {
    const { table } = this.#context;
    const slot = table.slotOf(id);
    return slot === undefined || table.rankOf(slot) === RANK.dead;
  }

  /** Contacts one stranger and a few members of the earlier run. The ticks of probes drive this. */
  #introduce(nowMs: number): void {
    const { former, settings, table } = this.#context;
    this.#introduceMs = nowMs + settings.probeTimeoutMs;
    for (const { peerId } of former.takeUntried(TRIES_AT_ONCE)) this.#digestTo(peerId);
    for (const [id, { peer, untilMs }] of this.#strangers) {
      if (nowMs < untilMs) return;
      this.#strangers.delete(id);
      if (!this.#isStranger(id)) continue;
      const slot = table.slotOf(id);
      return slot === undefined ? this.#digestTo(peer) : this.#ask(slot);
    }
  }

  /** Returns true if the seeds are needed: no table has arrived, or no other member is alive. */
  #seeks(): boolean {
    if (this.#seeds.length === 0) return false;
    const { table } = this.#context;
    return this.#isNew || (table.count('alive') <= 1 && table.count('suspect') === 0);
  }

  #ask(slot: number): void {
    const { table } = this.#context;
    this.#digestTo(table.updateOf(slot).peerId, table.claimOf(slot)?.update);
  }

  #digestTo(to: PeerId, first?: MemberUpdate): void {
    const { table } = this.#context;
    const own = table.updateOf(table.self);
    // Includes this node's own update, so that a receiver that does not know this node adds it
    // before it compares the tables.
    const updates = [...this.#context.updates(first)];
    if (!updates.includes(own)) updates.push(own);
    this.#context.send(to, 'gossip', { ...this.#digest(), updates });
  }

  #digest(): Omit<Digest, 'updates'> {
    const { table, clusterId } = this.#context;
    const count = table.count('alive') + table.count('suspect');
    return { type: 'digest', clusterId, count, hash: table.hash() };
  }

  /** Returns false if too many tables were sent recently. */
  #sendTable(to: PeerId, answer: boolean, nowMs: number): boolean {
    const { absence, counters, table } = this.#context;
    this.#tokens = Math.min(SYNC_BURST, this.#tokens + ((nowMs - this.#tokensAtMs) / 1000) * SYNCS_PER_SECOND);
    this.#tokensAtMs = nowMs;
    if (this.#tokens < 1) {
      counters.refused.tooManySyncs++;
      return false;
    }
    this.#tokens--;
    const updates: MemberUpdate[] = [];
    for (const slot of [table.self, ...table.active()]) {
      if (absence.isStale(slot)) continue;
      const rank = table.rankOf(slot);
      if (rank <= RANK.suspect || slot === table.self) updates.push(table.updateOf(slot));
      const claim = table.claimOf(slot);
      if (claim !== undefined) updates.push(claim.update);
    }
    const parts = Math.ceil(updates.length / LIMITS.syncStatements);
    for (let i = 0; i < parts; i++) {
      const part = updates.slice(i * LIMITS.syncStatements, (i + 1) * LIMITS.syncStatements);
      this.#sendPart(to, part, answer && i === parts - 1);
    }
    return true;
  }

  #sendPart(to: PeerId, updates: readonly MemberUpdate[], answer: boolean): void {
    this.#context.send(to, 'gossip', { type: 'sync', answer, updates });
  }
}
