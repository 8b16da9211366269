/**
 * Prober is the failure detector (SWIM §3.1). It pings one member in each protocol period. Without
 * an answer it asks other members to ping that member, and suspects it if there is no answer by the
 * end of the period. The prober also pings on behalf of others.
 *
 * One probe a period is too slow when forty agents are killed together. So a member whose link has
 * broken gets an *extra probe*. A node that is cut off sees all its links break too. So an
 * extra probe leads to a suspicion only if the network works: a helper has sent a nack, or the host
 * of the member has refused a dial.
 */
import type { Context } from './context.ts';
import { RANK } from './member-update.ts';
import type { Ack, MemberId, Nack, PeerId, Ping, PingRequest } from './types.ts';

/**
 * Share of the timeout after which a nack is sent, so that it arrives before the period ends
 * (Lifeguard §IV.A).
 */
const NACK_SHARE = 0.8;

/** Extra probes that wait for a dial at the same time. Other probes need dials too. */
const MAX_EXTRA_DIALS = 6;
/** Extra probes at the same time, including those whose dial was refused. */
const MAX_EXTRA_PROBES = 32;
/** Attempts of an extra probe whose helpers are silent. They may have died with its target. */
const EXTRA_ATTEMPTS = 3;

interface Probe {
  readonly id: MemberId;
  /** The slot may belong to another member by now. */
  readonly slot: number;
  readonly peerId: PeerId;
  readonly incarnation: number;
  readonly sequence: number;
  indirectAtMs: number;
  endMs: number;
  /** Members that were asked for an indirect ping; null before that. */
  helpers: readonly PeerId[] | null;
  helperIds: readonly MemberId[];
  readonly nacks: Set<PeerId>;
}

/** An indirect ping on behalf of another member. */
interface Relay {
  readonly asker: PeerId;
  readonly askerSequence: number;
  readonly target: PeerId;
  nackAtMs: number;
  endMs: number;
  nacked: boolean;
}

function dueMs({ helpers, indirectAtMs, endMs }: Probe): number {
  return helpers === null ? indirectAtMs : endMs;
}

export class Prober {
  readonly #context: Context;
  #sequence: number;
  #startMs = Infinity;
  #probe: Probe | null = null;
  /** Extra probes by sequence number. `attempts` includes the running one. */
  readonly #extras = new Map<number, Probe & { readonly attempts: number }>();
  /** Members that wait for an extra probe. */
  readonly #waiting = new Map<MemberId, { readonly fromMs: number; readonly attempts: number }>();
  #extraStartMs = -Infinity;
  /** Sequence number of this node's ping → relay, in the order of expiry. */
  readonly #relays = new Map<number, Relay>();

  constructor(context: Context) {
    this.#context = context;
    // Starts at a random number, so that an ack of a ping from before a restart does not match.
    this.#sequence = Math.floor(context.random() * 2 ** 31);
  }

  begin(startMs: number): void {
    this.#startMs = startMs;
  }

  /** `held`: the probes of this node are paused. */
  nextMs(held: boolean): number {
    let next = Infinity;
    for (const { nacked, nackAtMs, endMs } of this.#relays.values()) next = Math.min(next, nacked ? endMs : nackAtMs);
    if (held) return next;
    for (const extra of this.#extras.values()) next = Math.min(next, dueMs(extra));
    if (this.#waiting.size > 0) next = Math.min(next, this.#extraStartMs);
    return Math.min(next, this.#probe === null ? this.#startMs : dueMs(this.#probe));
  }

  tick(nowMs: number, held: boolean): void {
    this.#tickRelays(nowMs);
    if (held) return;
    const probe = this.#probe;
    if (probe !== null) {
      if (probe.helpers === null && nowMs >= probe.indirectAtMs) this.#probeIndirectly(probe);
      if (nowMs >= probe.endMs) this.#fail(probe, nowMs);
    }
    if (this.#probe === null && nowMs >= this.#startMs) this.#start(nowMs);
    this.#tickExtras(nowMs);
  }

  /** Queues an extra probe, which starts at `fromMs` or later. */
  probeSoon(id: MemberId, fromMs: number, attempts = EXTRA_ATTEMPTS): void {
    if (this.#slotToProbe(id) === undefined) return;
    for (const extra of this.#extras.values()) if (extra.id === id) return;
    if (this.#waiting.size === 0) this.#extraStartMs = Math.max(this.#extraStartMs, fromMs);
    this.#waiting.set(id, { fromMs, attempts });
  }

  /**
   * Pings a member with only the claim against it. Other updates are sent a limited number of
   * times, and this member may well be gone.
   */
  pingDoubted(slot: number, sequence = this.#nextSequence()): void {
    const { table, awareness } = this.#context;
    const claim = table.claimOf(slot)?.update;
    const updates = claim === undefined ? [] : [claim];
    this.#context.send(table.updateOf(slot).peerId, 'ping', {
      type: 'ping',
      sequence,
      health: awareness.score,
      updates,
    });
  }

  /** Extends all timeouts by the time in which this process did not run. */
  postpone(ms: number): void {
    this.#startMs += ms;
    for (const probe of [this.#probe, ...this.#extras.values()]) {
      if (probe === null) continue;
      probe.indirectAtMs += ms;
      probe.endMs += ms;
    }
    for (const relay of this.#relays.values()) {
      relay.nackAtMs += ms;
      relay.endMs += ms;
    }
  }

  onPing(from: PeerId, { sequence }: Ping): void {
    const health = this.#context.awareness.score;
    this.#context.send(from, 'ping', { type: 'ack', sequence, health, updates: this.#context.updates() });
  }

  onPingRequest(from: PeerId, { sequence, target }: PingRequest, nowMs: number): void {
    const { table, settings, counters } = this.#context;
    const slot = table.slotOf(target);
    if (slot === undefined) {
      counters.refused.unknownSubject++;
      return;
    }
    if (this.#relays.size >= settings.maxRelays) {
      counters.refused.tooManyRelays++;
      return;
    }
    const { peerId } = table.updateOf(slot);
    const own = this.#nextSequence();
    this.#relays.set(own, {
      asker: from,
      askerSequence: sequence,
      target: peerId,
      nackAtMs: nowMs + NACK_SHARE * settings.probeTimeoutMs,
      // The longest period that a member can have; a later answer would be useless.
      endMs: nowMs + settings.probeIntervalMs * settings.awarenessMax,
      nacked: !settings.lhaProbe,
    });
    if (this.#context.isLinked(target)) this.#ping(slot, own);
    else this.pingDoubted(slot, own);
  }

  onAck(from: PeerId, ack: Ack): void {
    const probe = this.#extras.get(ack.sequence) ?? this.#probe;
    if (probe?.sequence === ack.sequence) {
      if (from !== probe.peerId && probe.helpers?.includes(from) !== true) return;
      if (this.#isKnown(probe)) {
        this.#context.table.setHealth(probe.slot, ack.health);
        this.#context.refresh(probe.slot);
      }
      if (this.#extras.delete(ack.sequence)) return;
      this.#context.awareness.apply(-1);
      this.#probe = null;
      return;
    }
    const relay = this.#relays.get(ack.sequence);
    if (relay === undefined || from !== relay.target) return;
    this.#relays.delete(ack.sequence);
    this.#context.send(relay.asker, 'ping', {
      type: 'ack',
      sequence: relay.askerSequence,
      health: ack.health,
      updates: this.#context.updates(),
    });
  }

  onNack(from: PeerId, { sequence }: Nack): void {
    const probe = this.#extras.get(sequence) ?? this.#probe;
    if (probe?.sequence === sequence && probe.helpers?.includes(from) === true) probe.nacks.add(from);
  }

  #start(nowMs: number): void {
    const { settings, awareness, table, partialView: near } = this.#context;
    const { probeIntervalMs, probeTimeoutMs } = settings;
    const periodMs = awareness.scale(probeIntervalMs);
    // Keeps the phase of the periods. Missed periods are not repeated.
    const late = nowMs - this.#startMs;
    this.#startMs = late < probeIntervalMs ? this.#startMs + periodMs : nowMs + periodMs;
    const slot = table.nextTarget(nowMs, settings.gossipToTheDeadMs, (slot) => near.includes(slot));
    if (slot === null) return;
    this.#probe = this.#newProbe(slot, nowMs + awareness.scale(probeTimeoutMs), nowMs + periodMs);
    this.#ping(slot, this.#probe.sequence);
  }

  #newProbe(slot: number, indirectAtMs: number, endMs: number): Probe {
    const { table, counters } = this.#context;
    const { id, peerId } = table.updateOf(slot);
    const [incarnation, sequence] = [table.incarnationOf(slot), this.#nextSequence()];
    counters.probes++;
    return {
      id,
      slot,
      peerId,
      incarnation,
      sequence,
      indirectAtMs,
      endMs,
      helpers: null,
      helperIds: [],
      nacks: new Set(),
    };
  }

  #tickExtras(nowMs: number): void {
    const { counters, isRefusing } = this.#context;
    for (const extra of this.#extras.values()) {
      if (this.#slotToProbe(extra.id) !== extra.slot) this.#extras.delete(extra.sequence);
      else if (nowMs < dueMs(extra)) continue;
      else if (extra.helpers === null) this.#askLinkedHelpers(extra, nowMs);
      else {
        this.#extras.delete(extra.sequence);
        counters.failedProbes++;
        if (extra.nacks.size > 0 || isRefusing(extra.id)) this.#context.suspect(extra.slot, extra.incarnation, nowMs);
        else if (extra.helpers.length > 0 && extra.attempts > 1) this.probeSoon(extra.id, nowMs, extra.attempts - 1);
      }
    }
    if (this.#waiting.size > 0 && nowMs >= this.#extraStartMs) this.#startExtras(nowMs);
  }

  #startExtras(nowMs: number): void {
    const { settings, isRefusing } = this.#context;
    this.#extraStartMs = nowMs + settings.probeIntervalMs / 10;
    let dials = [...this.#extras.values()].filter(({ id }) => !isRefusing(id)).length;
    for (const [id, { fromMs, attempts }] of this.#waiting) {
      if (dials >= MAX_EXTRA_DIALS || this.#extras.size >= MAX_EXTRA_PROBES) return;
      if (nowMs < fromMs) continue;
      this.#waiting.delete(id);
      const slot = this.#slotToProbe(id);
      if (slot === undefined) continue;
      const probe = this.#newProbe(slot, nowMs + settings.probeTimeoutMs, Infinity);
      this.#extras.set(probe.sequence, { ...probe, attempts });
      this.pingDoubted(slot, probe.sequence);
      dials++;
    }
  }

  /** Asks any linked members, because all neighbours may have died together. */
  #askLinkedHelpers(extra: Probe, nowMs: number): void {
    const { settings, table, isLinked } = this.#context;
    const linked = [...table.active()].filter(
      (slot) => slot !== extra.slot && table.rankOf(slot) === RANK.alive && isLinked(table.updateOf(slot).id),
    );
    extra.endMs = nowMs + settings.probeTimeoutMs;
    this.#askHelpers(extra, table.draw(settings.indirectProbes, linked));
  }

  /** Returns the slot of another member that is alive or suspect. */
  #slotToProbe(id: MemberId): number | undefined {
    const { table } = this.#context;
    const slot = table.slotOf(id);
    return slot !== undefined && slot !== table.self && table.rankOf(slot) <= RANK.suspect ? slot : undefined;
  }

  #ping(slot: number, sequence: number): void {
    const { settings, table, awareness } = this.#context;
    const claim = table.claimOf(slot)?.update;
    // Buddy system (Lifeguard §IV.C): the ping tells a suspect that it is suspected.
    const first = settings.buddy && claim?.kind === 'suspect' ? claim : undefined;
    const updates = this.#context.updates(first);
    this.#context.send(table.updateOf(slot).peerId, 'ping', {
      type: 'ping',
      sequence,
      health: awareness.score,
      updates,
    });
  }

  #probeIndirectly(probe: Probe): void {
    const { settings, table, partialView: near } = this.#context;
    const helpers = near.pickHelpers(
      settings.indirectProbes,
      probe.slot,
      (slot) => slot !== probe.slot && table.rankOf(slot) === RANK.alive,
    );
    this.#askHelpers(probe, helpers);
  }

  #askHelpers(probe: Probe, helpers: readonly number[]): void {
    const { table } = this.#context;
    probe.helperIds = helpers.map((slot) => table.updateOf(slot).id);
    probe.helpers = helpers.map((slot) => table.updateOf(slot).peerId);
    for (const helper of probe.helpers) {
      const updates = this.#context.updates();
      const { sequence, id: target } = probe;
      this.#context.send(helper, 'ping', { type: 'pingRequest', sequence, target, updates });
    }
  }

  #fail(probe: Probe, nowMs: number): void {
    const { awareness, counters, isRefusing } = this.#context;
    this.#probe = null;
    counters.failedProbes++;
    // As memberlist: if other members were asked, each missing nack counts against the local
    // health, because those members are alive and should have answered. If there were none to ask,
    // the failed probe itself counts. A refused dial is an answer, and never counts.
    const helpers = probe.helperIds.length;
    const isRefused = isRefusing(probe.id) || probe.helperIds.some(isRefusing);
    if (!isRefused) awareness.apply(helpers > 0 ? helpers - probe.nacks.size : 1);
    if (this.#isKnown(probe)) this.#context.suspect(probe.slot, probe.incarnation, nowMs);
  }

  #isKnown({ id, slot }: Probe): boolean {
    return this.#context.table.slotOf(id) === slot;
  }

  #tickRelays(nowMs: number): void {
    for (const [sequence, relay] of this.#relays) {
      if (!relay.nacked && nowMs >= relay.nackAtMs) {
        relay.nacked = true;
        this.#context.send(relay.asker, 'ping', { type: 'nack', sequence: relay.askerSequence });
      }
      if (nowMs >= relay.endMs) this.#relays.delete(sequence);
    }
  }

  #nextSequence(): number {
    this.#sequence = (this.#sequence + 1) >>> 0;
    return this.#sequence;
  }
}
