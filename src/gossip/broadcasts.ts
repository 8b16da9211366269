/**
 * Broadcasts is the queue of updates to gossip, like memberlist's TransmitLimitedQueue. Updates
 * that were sent least often go first, the newest of them before the others. Each is sent a limited
 * number of times (SWIM §4.1). A new update about a member replaces the queued one, so the queue is
 * never larger than the member table.
 */
import { sizeOfUpdate } from './member-update.ts';
import type { MemberUpdate } from './types.ts';

interface Broadcast {
  readonly slot: number;
  readonly update: MemberUpdate;
  readonly bytes: number;
  transmits: number;
  /** A newer update about the same member has replaced it. */
  replaced: boolean;
}

/**
 * Maximum number of updates that are skipped because they do not fit. Then the message is sent as
 * it is.
 */
const MAX_MISFITS = 8;

export class Broadcasts {
  readonly #messageBytes: number;
  readonly #bySlot = new Map<number, Broadcast>();
  /**
   * Updates by the number of transmissions, in the order in which they reached it. Replaced updates
   * are removed lazily.
   */
  readonly #tiers: Broadcast[][] = [];
  // Scratch arrays of `take`, empty between calls.
  readonly #sent: Broadcast[] = [];
  readonly #misfits: Broadcast[] = [];

  /** `messageBytes`: space for updates in a message that contains nothing else. */
  constructor(messageBytes: number) {
    this.#messageBytes = messageBytes;
  }

  get size(): number {
    return this.#bySlot.size;
  }

  /** Number of updates in memory, including replaced ones that are not removed yet. */
  get held(): number {
    return this.#tiers.reduce((sum, { length }) => sum + length, 0);
  }

  put(slot: number, update: MemberUpdate): void {
    this.delete(slot);
    const broadcast = { slot, update, bytes: sizeOfUpdate(update), transmits: 0, replaced: false };
    this.#bySlot.set(slot, broadcast);
    this.#tier(0).push(broadcast);
  }

  delete(slot: number): void {
    const old = this.#bySlot.get(slot);
    if (old === undefined) return;
    old.replaced = true;
    this.#bySlot.delete(slot);
    // Removes the replaced updates of this tier once they are the majority. Otherwise those of a
    // tier that is never reached would stay for ever.
    const tier = this.#tiers[old.transmits];
    if (tier !== undefined && tier.length > 2 * this.#bySlot.size + 16) {
      this.#tiers[old.transmits] = tier.filter((broadcast) => !broadcast.replaced);
    }
  }

  /** Drops the updates about all members but one. */
  keepOnly(kept: number): void {
    for (const slot of this.#bySlot.keys()) if (slot !== kept) this.delete(slot);
  }

  /** Adds the updates that fit to `into`. Each update is sent at most `limit` times. */
  take(into: MemberUpdate[], bytes: number, maxStatements: number, limit: number): void {
    if (this.#bySlot.size === 0) return;
    let left = bytes;
    const tiers = this.#tiers;
    const sent = this.#sent;
    const misfits = this.#misfits;
    for (let i = 0; i < tiers.length && left > 0 && into.length < maxStatements; i++) {
      const tier = tiers[i] as Broadcast[];
      while (tier.length > 0 && into.length < maxStatements && misfits.length < MAX_MISFITS) {
        const broadcast = tier.pop() as Broadcast;
        if (broadcast.replaced) continue;
        // An update that is too large for any message gets a message of its own.
        const alone = into.length === 0 && broadcast.bytes > this.#messageBytes;
        if (broadcast.bytes > left && !alone) {
          misfits.push(broadcast);
          continue;
        }
        left -= broadcast.bytes;
        into.push(broadcast.update);
        sent.push(broadcast);
      }
      while (misfits.length > 0) tier.push(misfits.pop() as Broadcast);
    }
    // Moves the updates to their next tiers in the order of their age. This happens last, so that
    // no message contains an update twice.
    while (sent.length > 0) {
      const broadcast = sent.pop() as Broadcast;
      broadcast.transmits++;
      if (broadcast.transmits >= limit) this.#bySlot.delete(broadcast.slot);
      else this.#tier(broadcast.transmits).push(broadcast);
    }
  }

  #tier(transmits: number): Broadcast[] {
    while (this.#tiers.length <= transmits) this.#tiers.push([]);
    return this.#tiers[transmits] as Broadcast[];
  }
}
