/** DrainingOwners tells a sender whether the draining owner of a shard would admit its request. */
import { within } from '../../../../base/environment.ts';
import { isTransient } from '../../../../base/retry.ts';
import { textOf } from '../../../../base/utf8.ts';
import { KvorumError } from '../../../../errors.ts';
import type { ClientContext } from '../../../client-context.ts';
import { noticeKey } from '../admission-notice.ts';

/** Time for which calls only wait for a handoff. Most handoffs end sooner, and admit nothing. */
const SHORT_DRAIN_MS = 1000;
/** Longest time for which a sender waits for a notice, before it looks at the shard map again. */
const READ_MS = 250;
/** Time for which a notice is used. It covers the pause between two looks of a waiting sender. */
const FRESH_MS = 400;

/** A drain in this process that waits for a request. */
export interface OwnDrain {
  /**
   * Whether a handler runs that was admitted during the drain. The calls of this client do not
   * count, because a stream of them would keep the drain from ending.
   */
  readonly hasLateCaller: boolean;
  /** Whether this is the drain of that ownership, and can still serve a request. */
  servesOwnCall(shard: number, token: number): boolean;
  /** Admits one more request, until the returned function is called. */
  expectOwnCall(): () => void;
}

interface Owner {
  readonly shard: number;
  readonly token: number;
}

interface Feed {
  readonly space: string;
  instance(lease: string): unknown;
  /** Brings the shard map up to date. */
  read(): Promise<void>;
}

interface Notice {
  /** Null for an owner without a notice, which versions before 0.10.0 do not write. */
  admitting: ReadonlySet<number> | null;
  /** Infinity while a read is pending. */
  freshUntil: number;
  reading: Promise<void>;
}

export class DrainingOwners {
  /** True once this client has seen that the instances use `forward`, so a drain may serve. */
  usesForward = false;
  /** True once this client has called `route`. */
  hasRouted = false;
  readonly own = new Set<OwnDrain>();
  readonly #context: ClientContext;
  readonly #feed: Feed;
  /** When a call has first met the drain of an ownership, by shard. */
  readonly #met = new Map<number, { readonly token: number; readonly at: number }>();
  /** By the lease of the owner. */
  readonly #notices = new Map<string, Notice>();

  constructor(context: ClientContext, feed: Feed) {
    this.#context = context;
    this.#feed = feed;
  }

  /**
   * Returns the drain in this process that must serve a routed call. A drain may have admitted a
   * transfer that routes its credit. If the credit waited for the next owner, two such transfers
   * would wait for each other's shards. Other calls wait, because middleware may refuse them.
   */
  ownDrainOf({ shard, token }: Owner): OwnDrain | undefined {
    const drains = [...this.own];
    return drains.some((each) => each.hasLateCaller)
      ? drains.find((each) => each.servesOwnCall(shard, token))
      : undefined;
  }

  /**
   * Resolves with whether a request should go to this draining owner, by its last notice. Resolves
   * with undefined if the owner has no notice, so that only a call can find out.
   */
  async admits({ shard, token, lease }: Owner & { readonly lease: string }): Promise<boolean | undefined> {
    const now = this.#context.now();
    if (this.#met.get(shard)?.token !== token) this.#met.set(shard, { token, at: now });
    if (now - this.#met.get(shard)!.at < SHORT_DRAIN_MS) return false;
    const notice = this.#noticeOf(lease);
    if (now >= notice.freshUntil) notice.reading = this.#read(lease, notice);
    if (notice.freshUntil === Infinity) await within(this.#context.caller.environment, READ_MS, notice.reading);
    return notice.admitting?.has(shard);
  }

  #noticeOf(lease: string): Notice {
    if (!this.#notices.has(lease)) {
      for (const other of this.#notices.keys())
        if (this.#feed.instance(other) === undefined) this.#notices.delete(other);
      this.#notices.set(lease, { admitting: new Set(), freshUntil: -Infinity, reading: Promise.resolve() });
    }
    return this.#notices.get(lease)!;
  }

  /** Never rejects. */
  async #read(lease: string, notice: Notice): Promise<void> {
    const request = { key: noticeKey(this.#feed.space, lease), consistency: 'linearizable' } as const;
    notice.freshUntil = Infinity;
    try {
      const { entry } = await this.#context.caller.run('read', {}, (transport, attempt) =>
        transport.get(request, attempt),
      );
      // The notice also ends with the lease. The map must show that before the owner is called.
      if (entry === null && notice.admitting !== null) await this.#feed.read();
      notice.admitting = entry && new Set(JSON.parse(textOf(entry.value)!) as number[]);
    } catch (error) {
      // An outage leaves the last notice in place. A client that may not read it tries the owner.
      if (!KvorumError.is(error) || !isTransient(error)) notice.admitting = null;
    }
    notice.freshUntil = this.#context.now() + FRESH_MS;
  }
}
