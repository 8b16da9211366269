/**
 * Prober is the failure detector (SWIM §3.1). It pings one member in each protocol period. Without
 * an answer it asks other members to ping that member, and suspects it if there is no answer by the
 * end of the period. The prober also pings on behalf of others.
 */
import type { Context } from './context.ts';
import { RANK } from './member-update.ts';
import type { Ack, MemberId, Nack, PeerId, Ping, PingRequest } from './types.ts';

/**
 * Share of the timeout after which a nack is sent, so that it arrives before the period ends
 * (Lifeguard §IV.A).
 */
const NACK_SHARE = 0.8;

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

export class Prober {
  readonly #context: Context;
  #sequence: number;
  #startMs = Infinity;
  #probe: Probe | null = null;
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
    if (this.#probe === null) return Math.min(next, this.#startMs);
    return Math.min(next, this.#probe.helpers === null ? this.#probe.indirectAtMs : this.#probe.endMs);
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
  }

  /** Extends all timeouts by the time in which this process did not run. */
  postpone(ms: number): void {
    this.#startMs += ms;
    if (this.#probe !== null) {
      this.#probe.indirectAtMs += ms;
      this.#probe.endMs += ms;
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
    this.#ping(slot, own);
  }

  onAck(from: PeerId, ack: Ack): void {
    const probe = this.#probe;
    if (probe?.sequence === ack.sequence) {
      if (from !== probe.peerId && probe.helpers?.includes(from) !== true) return;
      if (this.#isKnown(probe)) this.#context.table.setHealth(probe.slot, ack.health);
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
    const probe = this.#probe;
    if (probe?.sequence === sequence && probe.helpers?.includes(from) === true) probe.nacks.add(from);
  }

  #start(nowMs: number): void {
    const { settings, awareness, table, partialView: near, counters } = this.#context;
    const { probeIntervalMs, probeTimeoutMs } = settings;
    const periodMs = awareness.scale(probeIntervalMs);
    // Keeps the phase of the periods. Missed periods are not repeated.
    const late = nowMs - this.#startMs;
    this.#startMs = late < probeIntervalMs ? this.#startMs + periodMs : nowMs + periodMs;
    const slot = table.nextTarget(nowMs, settings.gossipToTheDeadMs, (slot) => near.includes(slot));
    if (slot === null) return;
    const sequence = this.#nextSequence();
    const { id, peerId } = table.updateOf(slot);
    this.#probe = {
      id,
      slot,
      peerId,
      incarnation: table.incarnationOf(slot),
      sequence,
      indirectAtMs: nowMs + awareness.scale(probeTimeoutMs),
      endMs: nowMs + periodMs,
      helpers: null,
      nacks: new Set(),
    };
    counters.probes++;
    this.#ping(slot, sequence);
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
    probe.helpers = helpers.map((slot) => table.updateOf(slot).peerId);
    for (const helper of probe.helpers) {
      const updates = this.#context.updates();
      const { sequence, id: target } = probe;
      this.#context.send(helper, 'ping', { type: 'pingRequest', sequence, target, updates });
    }
  }

  #fail(probe: Probe, nowMs: number): void {
    const { awareness, counters } = this.#context;
    this.#probe = null;
    counters.failedProbes++;
    // As memberlist: if other members were asked, each missing nack counts against the local
    // health, because those members are alive and should have answered. If there were none to ask,
    // the failed probe itself counts.
    const helpers = probe.helpers?.length ?? 0;
    awareness.apply(helpers > 0 ? helpers - probe.nacks.size : 1);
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
