/**
 * Cluster with one shard space that follows the assignment protocol. The test assigns the shards;
 * leases, drain timeouts and handoffs work as usual.
 */
import type { ClientEnvironment } from '../../../src/base/environment.ts';
import type {
  ShardInstanceInfo,
  ShardsLeaveRequest,
  ShardMap,
  ShardOwnership,
  ShardsJoinRequest,
  ShardState,
  ShardSyncAnswer,
  ShardsSyncRequest,
  ShardUpdate,
} from '../../../src/client/shards/messages.ts';
import { KvorumError } from '../../../src/errors.ts';
import { scene } from '../fake-transport.ts';
import { FakeStream } from '../fake-transport.ts';
import type { FakeTransport, Scene } from '../fake-transport.ts';

export const SHARDS = 64;
export const DRAIN_TIMEOUT_MS = 10_000;
/** Lease of the client's writes. */
const WRITE_SESSION = '900';

interface Member {
  info: ShardInstanceInfo;
  readonly ttlMs: number;
  readonly drainTimeoutMs: number;
  seenVersion: number;
  cancelExpiry: () => void;
}

export interface Handoff {
  readonly shard: number;
  readonly token: number;
  readonly how: 'released' | 'revoked' | 'lost';
  readonly at: number;
}

interface LeasedKey {
  readonly value: Uint8Array;
  readonly lease: string;
}

export class FakeCluster {
  readonly keys = new Map<string, LeasedKey>();
  /** Every end of an ownership. */
  readonly ends: Handoff[] = [];
  readonly streams: FakeStream<ShardUpdate>[] = [];
  version = 1000;
  /** True: instances learn of changes by syncs only. */
  isMute = false;
  /** Delay of an update to a stream. */
  latencyMs: () => number = () => 0;
  /** Called before a shard gets a new owner. */
  onGrant: (shard: number) => void = () => undefined;
  readonly #time: Pick<ClientEnvironment, 'now' | 'after'>;
  readonly #members = new Map<string, Member>();
  readonly #left: string[] = [];
  readonly #owners: ShardState[];
  readonly #drains = new Map<number, { readonly version: number; cancel: (() => void) | null }>();
  /** Arrival time of the last update of each stream. */
  readonly #arrivals = new WeakMap<FakeStream<ShardUpdate>, number>();
  #lease = 0;
  #published = 1000;

  constructor(time: Pick<ClientEnvironment, 'now' | 'after'>, nodes: readonly FakeTransport[]) {
    this.#time = time;
    this.#owners = Array.from({ length: SHARDS }, (_, shard) => free(shard));
    for (const node of nodes) this.serve(node);
  }

  serve(node: FakeTransport): void {
    node.always('shardsJoin', ({ request }) => this.#join(request as ShardsJoinRequest));
    node.always('shardsSync', ({ request }) => this.#sync(request as ShardsSyncRequest));
    node.always('shardsLeave', ({ request }) => this.leave(request as ShardsLeaveRequest));
    node.always('get', ({ request }) => ({ entry: this.keys.get((request as { key: string }).key) ?? null }));
    node.always('put', ({ request }) => {
      const entry = request as LeasedKey & { key: string };
      this.keys.set(entry.key, entry);
      return {};
    });
    node.always('shardsGet', () => this.map);
    node.always('leaseRevoke', ({ request }) => {
      const { lease } = request as { lease: string };
      if (lease !== WRITE_SESSION) this.end(lease);
    });
    node.always('shardsWatch', () => {
      this.#published = this.version;
      const stream = new FakeStream<ShardUpdate>().push({ ...this.map, since: null, left: [] });
      this.streams.push(stream);
      return stream;
    });
  }

  get map(): ShardMap {
    return {
      space: 'orders',
      shards: SHARDS,
      version: this.version,
      paused: false,
      drainTimeoutMs: DRAIN_TIMEOUT_MS,
      stabilizationMs: 3000,
      maxMovingRatio: 0.1,
      instances: [...this.#members.values()].map(({ info }) => info),
      owners: [...this.#owners],
    };
  }

  get leases(): readonly string[] {
    return [...this.#members.keys()];
  }

  owner(shard: number): ShardState {
    return this.#owners[shard]!;
  }

  /** Adds an instance, by default with a lease that does not end. Returns the lease. */
  join(request: Omit<ShardsJoinRequest, 'space'>, ttlMs = Infinity): string {
    const { name, address = null, appVersion = null, weight = 1, drainTimeoutMs = DRAIN_TIMEOUT_MS } = request;
    this.version++;
    const lease = String(500 + ++this.#lease);
    const since = this.#time.now();
    const member: Member = {
      info: { lease, name, address, appVersion, weight, since, leaving: false },
      ttlMs,
      drainTimeoutMs,
      seenVersion: 0,
      cancelExpiry: () => undefined,
    };
    this.#members.set(lease, member);
    this.#renew(member);
    this.#publish();
    return lease;
  }

  /** Returns the token. */
  grant(shard: number, lease: string): number {
    this.version++;
    this.#grant(shard, lease);
    this.#publish();
    return this.version;
  }

  drain(shard: number, next: string | null = null): void {
    this.version++;
    this.#drain(shard, next);
    this.#publish();
  }

  /** The lease ends, and with it all its ownerships. */
  end(lease: string): void {
    const member = this.#members.get(lease);
    if (member === undefined) throw new KvorumError('ERR_LEASE_NOT_FOUND', `no lease ${lease}`);
    this.version++;
    for (const { shard, lease: owner } of this.#owners) if (owner === lease) this.#free(shard, 'lost');
    this.#remove(lease);
    this.#publish();
  }

  /** Sends an update of a node with an older state. */
  tell(update: ShardUpdate): void {
    this.streams.at(-1)!.push(update);
  }

  #grant(shard: number, lease: string): void {
    this.onGrant(shard);
    this.#owners[shard] = { ...free(shard), lease, token: this.version };
  }

  #drain(shard: number, next: string | null): void {
    const owner = this.#owners[shard]!;
    if (owner.lease === null || owner.draining) return;
    this.#owners[shard] = { ...owner, draining: true, next };
    this.#drains.set(shard, { version: this.version, cancel: null });
  }

  #free(shard: number, how: Handoff['how']): void {
    const { token, next } = this.#owners[shard]!;
    this.ends.push({ shard, token: token!, how, at: this.#time.now() });
    this.#drains.get(shard)?.cancel?.();
    this.#drains.delete(shard);
    if (next !== null && this.#members.has(next)) this.#grant(shard, next);
    else this.#owners[shard] = free(shard);
  }

  #remove(lease: string): void {
    this.#members.get(lease)?.cancelExpiry();
    this.#members.delete(lease);
    this.#left.push(lease);
    for (const [key, entry] of this.keys) if (entry.lease === lease) this.keys.delete(key);
  }

  #join(request: ShardsJoinRequest): unknown {
    const { ttlMs = 5000, drainTimeoutMs = DRAIN_TIMEOUT_MS } = request;
    const lease = this.join(request, ttlMs);
    const time = this.#time.now();
    return { lease, ttlMs, shards: SHARDS, version: this.version, drainTimeoutMs, time, clockMs: time };
  }

  #renew(member: Member): void {
    member.cancelExpiry();
    if (member.ttlMs === Infinity) return;
    member.cancelExpiry = this.#time.after(member.ttlMs, () => this.end(member.info.lease));
  }

  #sync({ lease, seenVersion, released, leaving = false }: ShardsSyncRequest): ShardSyncAnswer {
    const member = this.#members.get(lease);
    if (member === undefined) throw new KvorumError('ERR_LEASE_NOT_FOUND', `no lease ${lease}`);
    this.#renew(member);
    const isNews = leaving && !member.info.leaving;
    if (isNews) this.#setLeaving(member);
    member.seenVersion = Math.max(member.seenVersion, seenVersion);
    const valid = released.filter(({ shard, token }) => {
      const owner = this.#owners[shard]!;
      return owner.lease === lease && owner.token === token;
    });
    if (valid.length > 0) {
      this.version++;
      for (const { shard } of valid) this.#free(shard, 'released');
    }
    this.#startTimers(member);
    if (member.info.leaving && !this.#owners.some((owner) => owner.lease === lease)) this.#remove(lease);
    if (isNews || valid.length > 0) this.#publish();
    const of = (isDraining: boolean): ShardOwnership[] =>
      this.#owners
        .filter((owner) => owner.lease === lease && owner.draining === isDraining)
        .map(({ shard, token }) => ({ shard, token: token! }));
    return {
      ttlMs: member.ttlMs,
      time: this.#time.now(),
      clockMs: this.#time.now(),
      version: this.version,
      owned: of(false),
      draining: of(true),
    };
  }

  /** As the leader does: only after the owner has acknowledged the drain. */
  #startTimers({ info, seenVersion, drainTimeoutMs }: Member): void {
    for (const [shard, drain] of this.#drains) {
      const { lease, token } = this.#owners[shard]!;
      if (lease !== info.lease || drain.cancel !== null || seenVersion < drain.version) continue;
      drain.cancel = this.#time.after(drainTimeoutMs, () => {
        if (this.#owners[shard]!.token !== token) return;
        this.version++;
        this.#free(shard, 'revoked');
        this.#publish();
      });
    }
  }

  leave({ lease, abandon = false }: { readonly lease: string; readonly abandon?: boolean }): unknown {
    const member = this.#members.get(lease);
    if (member === undefined) return { left: false };
    if (abandon) {
      this.end(lease);
      return { left: true };
    }
    this.#setLeaving(member);
    if (!this.#owners.some((owner) => owner.lease === lease)) this.#remove(lease);
    this.#publish();
    return { left: true };
  }

  #setLeaving(member: Member): void {
    this.version++;
    member.info = { ...member.info, leaving: true };
    for (const { shard, lease: owner } of this.#owners) if (owner === member.info.lease) this.#drain(shard, null);
  }

  /** Updates arrive in order, however long each takes. */
  #push(stream: FakeStream<ShardUpdate>, update: ShardUpdate): void {
    const now = this.#time.now();
    const at = Math.max(this.#arrivals.get(stream) ?? 0, now + this.latencyMs());
    if (at <= now) {
      stream.push(update);
      return;
    }
    this.#arrivals.set(stream, at);
    this.#time.after(at - now, () => stream.push(update));
  }

  #publish(): void {
    if (this.isMute) return;
    const update: ShardUpdate = { ...this.map, since: this.#published, left: [...this.#left] };
    this.#published = this.version;
    for (const stream of this.streams) if (!stream.closed) this.#push(stream, update);
  }
}

function free(shard: number): ShardState {
  return { shard, lease: null, token: null, draining: false, next: null, pinned: false, waitUntil: null };
}

export function sharding(nodes = 1): Scene & { readonly cluster: FakeCluster } {
  const made = scene(nodes);
  return { ...made, cluster: new FakeCluster(made.time, made.nodes) };
}
