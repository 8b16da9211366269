/**
 * Streams the instances of services. All streams of a service on this node share one watch, one
 * list of instances and the JSON of each event. So a further stream costs little more than a
 * number. If the list changes several times before a stream has room, the stream sends only the
 * last state.
 */
import type { Buffer } from 'node:buffer';

import { needingLeader } from '../../api/needs-leader.ts';
import { MAX_PAGE } from '../../api/limits.ts';
import { textOfByteKey } from '../../client/bytes.ts';
import { retryCompacted } from '../../client/calls/listing.ts';
import { servicePrefix, type ServiceView, type StoredInstance } from '../../client/services/instance.ts';
import { InstanceCache } from '../../client/services/instance-cache.ts';
import { prefixEnd, textToKey } from '../../kv/keys.ts';
import type { KvEntry } from '../../kv/types.ts';
import { needRange } from '../../machine/access/needs.ts';
import { admitToShared, type Permission } from '../../node/api/access/permission.ts';
import { runAs } from '../../node/platform/caller.ts';
import { accessOf } from '../../api/access.ts';
import type { Watch } from '../../api/coordination.ts';
import type { CallOptions, KvorumNode, ListAnswer, ListOptions } from '../../api/kvorum-node.ts';
import { encodeEvent, type EventSource } from '../request/event-stream.ts';

/**
 * Converts an entry for the client library. A key that is not UTF-8 becomes '', which is no
 * instance.
 */
export function storedOf(entry: KvEntry): StoredInstance {
  return { ...entry, key: textOfByteKey(entry.key) ?? '' };
}

/** Yields all pages of a list, at one revision. */
export async function* pagesOf(
  node: KvorumNode,
  options: Omit<ListOptions, 'limit' | 'cursor'>,
): AsyncGenerator<ListAnswer, undefined> {
  let page = await node.list({ ...options, limit: MAX_PAGE });
  for (;;) {
    yield page;
    if (page.nextCursor === null) return undefined;
    page = await node.list({ ...options, limit: MAX_PAGE, cursor: page.nextCursor });
  }
}

/**
 * Reads the instances of a service, at one revision. Rejects ERR_TOO_LARGE for more than 10,000.
 */
export async function readInstances(
  node: KvorumNode,
  name: string,
  options: Pick<ListOptions, 'timeoutMs' | 'signal' | 'consistency'>,
): Promise<InstanceCache> {
  return retryCompacted(async () => {
    const instances = new InstanceCache(name);
    for await (const { revision, entries } of pagesOf(node, { ...options, prefix: servicePrefix(name) })) {
      instances.add(
        revision,
        entries.map((entry) => storedOf(entry as KvEntry)),
      );
    }
    return instances;
  });
}

export function serviceJson({ name, revision, instances }: ServiceView): string {
  return `{"name":${JSON.stringify(name)},"revision":${revision},"instances":${instancesJson(instances)}}`;
}

function instancesJson(instances: ServiceView['instances']): string {
  return JSON.stringify(
    instances.map(({ instance, address, version, weight, metadata, status, note, node, since, ...entry }) => ({
      instance,
      address,
      version,
      weight,
      metadata,
      status,
      note,
      node,
      since,
      lease: entry.lease,
      createRevision: entry.createRevision,
      modRevision: entry.modRevision,
    })),
  );
}

/** Latest event for streams with the same filter: all instances, or only passing ones. */
interface SharedEvent {
  instances: string;
  frame: Buffer;
  /** Sequence number of the event. */
  number: number;
}

class Feed {
  readonly #instances: InstanceCache;
  readonly #watch: Watch;
  readonly #events = new Map<boolean, SharedEvent>();
  readonly #waiting = new Set<() => void>();
  #listening = false;
  #closed = false;
  #failure: { readonly thrown: unknown } | null = null;
  /** Number of streams, with those that are being opened. */
  users = 0;

  constructor(instances: InstanceCache, watch: Watch) {
    this.#instances = instances;
    this.#watch = watch;
  }

  /** Returns the latest event. Throws the error that has ended the watch. */
  latestEvent(passing: boolean): SharedEvent {
    this.#catchUp();
    if (this.#failure !== null) throw this.#failure.thrown;
    return this.#events.getOrInsertComputed(passing, () => this.#eventOf(this.#instances.view(passing), 1));
  }

  /**
   * True while this member has applied `revision`, and still matches or reads it in steps. The
   * position of an agent's watch does not tell that, because it moves only with messages.
   */
  lacks(revision: number): boolean {
    this.#catchUp();
    return 'pollLazily' in this.#watch && this.#watch.position <= revision;
  }

  /** Calls `wake` once when there may be another event. */
  onMore(wake: () => void): void {
    this.#waiting.add(wake);
    if (this.#listening) return;
    this.#listening = true;
    this.#watch.changed(() => {
      this.#listening = false;
      this.#catchUp();
      const woken = [...this.#waiting];
      this.#waiting.clear();
      for (const each of woken) each();
    });
  }

  leave(wake: () => void): void {
    this.#waiting.delete(wake);
  }

  /** There will be no more events. */
  get hasEnded(): boolean {
    return this.#closed || this.#failure !== null;
  }

  close(): void {
    this.#closed = true;
    this.#watch.close();
  }

  #catchUp(): void {
    if (this.#failure !== null) return;
    try {
      let changed = false;
      for (let batch = this.#watch.poll(); batch !== null; batch = this.#watch.poll()) {
        if (batch.events.length === 0) continue;
        changed = true;
        const events = batch.events.map(({ type, entry }) => ({ ...storedOf(entry), type }));
        this.#instances.apply(batch.revision, events);
      }
      if (!changed) return;
      for (const [passing, event] of this.#events) {
        const view = this.#instances.view(passing);
        if (instancesJson(view.instances) === event.instances) continue;
        this.#events.set(passing, this.#eventOf(view, event.number + 1));
      }
    } catch (thrown) {
      this.#failure = { thrown };
    }
  }

  #eventOf(view: ServiceView, number: number): SharedEvent {
    const frame = encodeEvent(`data: ${serviceJson(view)}\n\n`);
    return { instances: instancesJson(view.instances), frame, number };
  }
}

/** Feeds of a node. A feed is closed when its last stream ends. */
class Feeds {
  readonly #node: KvorumNode;
  readonly #open = new Map<string, Promise<Feed>>();

  constructor(node: KvorumNode) {
    this.#node = node;
  }

  /** Resolves with a feed that includes all writes before this call. */
  async enter(name: string, options: CallOptions): Promise<Feed> {
    const known = this.#open.get(name);
    if (known !== undefined) {
      // This node may lag. A linearizable read waits until it has caught up.
      const [feed, { revision }] = await Promise.all([
        known.catch(() => null),
        this.#node.list({ ...options, prefix: servicePrefix(name), countOnly: true }),
      ]);
      if (feed !== null && !feed.lacks(revision) && !feed.hasEnded && this.#open.get(name) === known) {
        feed.users++;
        return feed;
      }
    }
    const opening = this.#start(name, options);
    this.#open.set(name, opening);
    try {
      const feed = await opening;
      feed.users++;
      return feed;
    } catch (error) {
      if (this.#open.get(name) === opening) this.#open.delete(name);
      throw error;
    }
  }

  leave(name: string, feed: Feed): void {
    if (--feed.users > 0) return;
    feed.close();
    void this.#forget(name, feed);
  }

  async #forget(name: string, feed: Feed): Promise<void> {
    const known = this.#open.get(name);
    if (known === undefined || (await known.catch(() => null)) !== feed || feed.users > 0) return;
    if (this.#open.get(name) === known) this.#open.delete(name);
  }

  async #start(name: string, options: CallOptions): Promise<Feed> {
    const instances = await readInstances(this.#node, name, options);
    const { timeoutMs } = options;
    const span = { prefix: servicePrefix(name), from: instances.revision + 1 };
    const watch = await this.#node.watch(needingLeader({ ...span, ...(timeoutMs !== undefined && { timeoutMs }) }));
    return new Feed(instances, watch);
  }
}

const feeds = new WeakMap<KvorumNode, Feeds>();

/** Opens the event source of a stream. The first event includes all earlier writes. */
export async function openServiceSource(
  node: KvorumNode,
  name: string,
  passing: boolean,
  options: CallOptions,
): Promise<EventSource> {
  const all = feeds.getOrInsertComputed(node, () => new Feeds(node));
  const shared = all;
  const start = textToKey(servicePrefix(name));
  const permission = await admitToShared(accessOf(node), () => [needRange('read', start, prefixEnd(start))]);
  // The streams of all callers share the feed, so the node reads it for itself.
  const feed = await runAs(null, () => shared.enter(name, options));
  return new ServiceSource(shared, name, feed, passing, permission);
}

class ServiceSource implements EventSource {
  readonly #feeds: Feeds;
  readonly #name: string;
  readonly #feed: Feed;
  readonly #passing: boolean;
  readonly #permission: Permission | null;
  #lastNumber = 0;
  #wake: (() => void) | null = null;
  #closed = false;

  constructor(all: Feeds, name: string, feed: Feed, passing: boolean, permission: Permission | null) {
    this.#feeds = all;
    this.#name = name;
    this.#feed = feed;
    this.#passing = passing;
    this.#permission = permission;
  }

  take(): Buffer | null {
    this.#permission?.check();
    const { frame, number } = this.#feed.latestEvent(this.#passing);
    if (number === this.#lastNumber) return null;
    this.#lastNumber = number;
    return frame;
  }

  onMore(wake: () => void): void {
    this.#wake = wake;
    this.#feed.onMore(wake);
  }

  heartbeatEvent(): null {
    return null;
  }

  close(): void {
    if (this.#closed) return;
    this.#closed = true;
    if (this.#wake !== null) this.#feed.leave(this.#wake);
    this.#feeds.leave(this.#name, this.#feed);
  }
}
