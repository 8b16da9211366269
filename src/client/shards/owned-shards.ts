/** Ownerships of one instance, by shard. They outlive the lease, because functions still run. */
import type { InstanceLease } from './instance-lease.ts';
import type { Holding } from './local-map.ts';
import type { ShardOwnership } from './messages.ts';
import { Ownership, type OwnershipOptions } from './ownership.ts';

export class OwnedShards {
  /** Newest ownership of each shard, until nothing of it runs any more. */
  readonly #ownerships = new Map<number, Ownership>();
  /**
   * Largest token of each shard. It ensures that an ownership starts only once, even if answers
   * arrive late.
   */
  readonly #tokens = new Map<number, number>();
  #isClosing = false;

  get isEmpty(): boolean {
    return this.#ownerships.size === 0;
  }

  get(shard: number): Ownership | undefined {
    return this.#ownerships.get(shard);
  }

  /** Ownerships that accept calls, in the order of their shards. */
  get open(): readonly Ownership[] {
    return [...this.#ownerships.values()].filter(({ isOpen }) => isOpen).toSorted((a, b) => a.number - b.number);
  }

  /** Ownerships that do not drain, also those that are being acquired. */
  get held(): readonly Ownership[] {
    return [...this.#ownerships.values()].filter(({ isStopping }) => !isStopping);
  }

  /** Whether a shard drains, and is not released yet. */
  get hasDrains(): boolean {
    return this.#ownerships.values().some(({ isStopping, isOwned }) => isStopping && isOwned);
  }

  /** Applies the grants and drains of the cluster. Returns whether a shard has begun to drain. */
  update({ owned, draining }: Holding, lease: InstanceLease, options: OwnershipOptions): boolean {
    const listed = new Set<number>();
    for (const grant of owned) {
      listed.add(grant.shard);
      this.#start(grant, lease, options);
    }
    let hasDrains = false;
    for (const grant of draining) {
      listed.add(grant.shard);
      const ownership = this.#start(grant, lease, options);
      if (ownership === null || ownership.isStopping) continue;
      ownership.drain();
      hasDrains = true;
    }
    for (const [shard, ownership] of this.#ownerships) {
      if (ownership.isOwned && !listed.has(shard)) ownership.end('was taken by the cluster');
    }
    return hasDrains;
  }

  /** Starts an ownership. Returns null if it was released before. */
  #start(grant: ShardOwnership, lease: InstanceLease, options: OwnershipOptions): Ownership | null {
    const { shard, token } = grant;
    const current = this.#ownerships.get(shard);
    if (current?.token === token && current.isOwned) return current;
    if (token <= (this.#tokens.get(shard) ?? 0)) {
      // An owner that has stopped always releases.
      if (!lease.isReleasing(grant)) lease.release(grant);
      return null;
    }
    this.#tokens.set(shard, token);
    current?.end('was granted again');
    const ownership = new Ownership(options, grant, current?.ended ?? null);
    this.#ownerships.set(shard, ownership);
    void ownership.ended.then(() => {
      if (this.#ownerships.get(shard) === ownership) this.#ownerships.delete(shard);
    });
    if (this.#isClosing) ownership.drain();
    return ownership;
  }

  /** Releases each shard as soon as its calls have ended, and each new one at once. */
  drain(): void {
    this.#isClosing = true;
    for (const ownership of this.#ownerships.values()) ownership.drain();
  }

  /** Ends `drain`: new shards start again. */
  resume(): void {
    this.#isClosing = false;
  }

  end(reason: string): void {
    for (const ownership of this.#ownerships.values()) ownership.end(reason);
  }

  /** Resolves when no function of any ownership runs any more. */
  async ended(): Promise<void> {
    await Promise.all([...this.#ownerships.values()].map(({ ended }) => ended));
  }
}
