/**
 * FormerMembers holds the little that a node keeps of members that are not in its table: those of
 * an earlier run, and those that it has forgotten. Their addresses are tried now and then, so that
 * halves merge after a partition of any length. Tombstones keep an old table of another node from
 * bringing a forgotten member back.
 */
import { bootEpochOf } from './member-update.ts';
import type { AliveUpdate, MemberId } from './types.ts';

export const MAX_FORMER_CONTACTS = 256;
/** About 200 KiB. */
export const MAX_TOMBSTONES = 2048;

export class FormerMembers {
  /** Last updates of members that may still run, the oldest first. */
  readonly #contacts = new Map<MemberId, AliveUpdate>();
  /** Incarnation at which each forgotten member was gone, the oldest first. */
  readonly #tombstones = new Map<MemberId, number>();
  /** Members of the earlier run that have not been tried yet, the next one last. */
  readonly #untried: MemberId[];

  /** `remembered`: members of an earlier run, the most promising first. */
  constructor(remembered: readonly AliveUpdate[]) {
    for (const update of remembered.toReversed()) this.addContact(update);
    this.#untried = [...this.#contacts.keys()];
  }

  /** Returns the contacts, the newest first. */
  contacts(): AliveUpdate[] {
    return [...this.#contacts.values()].toReversed();
  }

  addContact(update: AliveUpdate): void {
    this.#contacts.set(update.id, update);
    if (this.#contacts.size <= MAX_FORMER_CONTACTS) return;
    const all = [...this.#contacts.values()];
    this.#contacts.delete((all.find(({ role }) => role === 'agent') ?? all[0]!).id);
  }

  addTombstone(id: MemberId, incarnation: number): void {
    this.#tombstones.set(id, incarnation);
    if (this.#tombstones.size > MAX_TOMBSTONES) this.#tombstones.delete(this.#tombstones.keys().next().value!);
  }

  /** Returns true if the member was gone after this update. */
  isOutdated({ id, incarnation }: AliveUpdate): boolean {
    return incarnation <= (this.#tombstones.get(id) ?? -1);
  }

  /**
   * Returns true if the update is of an earlier boot than the tombstone. The member may have been
   * restored from an old copy, and can never exceed the tombstone then.
   */
  isOfEarlierBoot({ id, incarnation }: AliveUpdate): boolean {
    return bootEpochOf(incarnation) < bootEpochOf(this.#tombstones.get(id) ?? 0);
  }

  /** Removes a member that is in the table again. */
  delete(id: MemberId): void {
    this.#contacts.delete(id);
    this.#tombstones.delete(id);
  }

  /** Returns up to `count` members of the earlier run, each of them once. */
  takeUntried(count: number): AliveUpdate[] {
    const taken: AliveUpdate[] = [];
    while (taken.length < count && this.#untried.length > 0) {
      const update = this.#contacts.get(this.#untried.pop()!);
      if (update !== undefined) taken.push(update);
    }
    return taken;
  }

  /** Returns a random contact. Every other time it has a replica, as in `MemberTable.pickDead`. */
  pick(random: () => number): AliveUpdate | undefined {
    if (this.#contacts.size === 0) return undefined;
    const all = this.contacts();
    const replicas = all.filter(({ role }) => role !== 'agent');
    const among = replicas.length > 0 && random() < 0.5 ? replicas : all;
    return among[Math.floor(random() * among.length)];
  }
}
