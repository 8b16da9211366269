/** Chooses the endpoint of the next call: the last one that answered, as long as it answers. */
import type { RaceTarget } from '../../base/race.ts';
import type { ClientTransport, ClusterInfo, MemberInfo } from './api.ts';

export interface Endpoint extends RaceTarget {
  readonly transport: ClientTransport;
  /** The endpoint has failed: others are asked first until then. */
  avoidUntil: number;
  /** Time until which the endpoint asked for a pause (Retry-After). */
  restUntil: number;
  failures: number;
  /**
   * Endpoints of a lower rank are asked first. 0: default; 1: the member is suspected; 2: not known
   * to be a member.
   */
  rank: number;
  /**
   * The endpoint was configured, or has answered. A discovered endpoint may be unreachable from
   * here, so it is asked last until then.
   */
  isProved: boolean;
  /** A call timed out or found no leader here, and the endpoint has not answered since. */
  isSilent: boolean;
  /** A request is pending that finds out whether the endpoint is silent. */
  isProbed: boolean;
  /** Functions that move the open streams of the endpoint to another endpoint. */
  readonly streams: Set<() => void>;
}

/** Turns members into endpoints. */
export interface Discovery {
  /** Endpoints of a member; none if it cannot be reached. */
  endpointsOf(member: MemberInfo): readonly string[];
  /** Opens one of these endpoints. `clusterId`: the cluster that it must belong to. */
  open(endpoint: string, clusterId: () => string): ClientTransport;
}

/** Opens a further endpoint, unless the client is closed. Returns a function that removes it. */
export type AddEndpoint = (open: () => ClientTransport) => (() => Promise<void>) | null;

/** Transport of a configured endpoint. */
export interface GivenTransport extends ClientTransport {
  /** Makes each address of the endpoint's name an endpoint. Absent for an IP address. */
  lookUp?: ((add: AddEndpoint) => Promise<void>) | undefined;
}

/** Shortest time between two lookups of the names. */
const LOOKUP_PAUSE_MS = 1000;

/** Most endpoints of discovered members. */
const MAX_DISCOVERED = 64;

/**
 * Time for which other endpoints are asked before a failed one. It doubles with each further
 * failure.
 */
const FIRST_AVOID_MS = 250;
const MAX_AVOID_MS = 8000;

export class Endpoints {
  #all: readonly Endpoint[];
  #current: number;
  readonly #discovery: Discovery | null;
  /** Configured endpoints, which always stay, and the endpoints at the addresses of their names. */
  readonly #given: Set<Endpoint>;
  /** Configured endpoints with a name; none once the client is closed. */
  #names: readonly GivenTransport[];
  /** Lookup of the names that is in progress. Never rejects. */
  lookup: Promise<unknown> | null = null;
  #lookupAt = -Infinity;
  /** Cluster of the last list of members. */
  #clusterId = '';

  /** `first`: index of the first endpoint to use. */
  constructor(transports: readonly GivenTransport[], first: number, discovery: Discovery | null = null) {
    this.#all = transports.map((transport) => fresh(transport, true));
    this.#given = new Set(this.#all);
    this.#names = transports.filter((each) => each.lookUp !== undefined);
    this.#current = first;
    this.#discovery = discovery;
  }

  get all(): readonly Endpoint[] {
    return this.#all;
  }

  get discovers(): boolean {
    return this.#discovery !== null;
  }

  get size(): number {
    return this.all.length;
  }

  get current(): Endpoint {
    return this.all[this.#current]!;
  }

  /**
   * Returns the current endpoint, or the next one that has not failed and did not ask for a pause.
   * `last` has just failed, and is returned only if no other may be asked now. If all have failed,
   * returns the one whose time ends first. Fewer failures win, or two silent endpoints would take
   * turns: the time of one ends while the other is asked.
   */
  pick(now: number, last: Endpoint | null): Endpoint {
    const hasOther = this.all.some((endpoint) => endpoint !== last && endpoint.restUntil <= now);
    return this.best(now, (endpoint) => endpoint !== last || !hasOther) ?? this.current;
  }

  /** Returns the endpoint that `pick` would take among the eligible ones; null for none. */
  best(now: number, isEligible: (endpoint: Endpoint) => boolean): Endpoint | null {
    let best: Endpoint | null = null;
    let bestAt = Infinity;
    for (let i = 0; i < this.all.length; i++) {
      const endpoint = this.all[(this.#current + i) % this.all.length]!;
      const at = Math.max(endpoint.avoidUntil, endpoint.restUntil, now);
      if (!isEligible(endpoint)) continue;
      if (
        at < bestAt ||
        (at === bestAt && best !== null && (rankOf(endpoint) - rankOf(best) || endpoint.failures - best.failures) < 0)
      ) {
        best = endpoint;
        bestAt = at;
      }
      if (at <= now && rankOf(endpoint) === 0 && endpoint.failures === 0) break;
    }
    return best;
  }

  answered(endpoint: Endpoint): void {
    endpoint.failures = 0;
    endpoint.avoidUntil = 0;
    endpoint.isProved = true;
    endpoint.isSilent = false;
    this.leaveSilent();
    // The answer may belong to a call that was sent before another endpoint was chosen, or to an
    // endpoint that is no member any more.
    const at = this.all.indexOf(endpoint);
    if (at === -1) return;
    if (this.current.failures > 0 || rankOf(this.current) > rankOf(endpoint)) this.#current = at;
  }

  /** Moves the streams of silent endpoints: a node that hangs or is cut off keeps them open. */
  leaveSilent(): void {
    for (const endpoint of this.#all) {
      if (endpoint.isSilent) for (const move of endpoint.streams) move();
      endpoint.isSilent = false;
    }
  }

  /** `retryAfterMs`: pause that the endpoint asked for. */
  failed(endpoint: Endpoint, now: number, retryAfterMs: number): void {
    endpoint.avoidUntil = now + Math.min(MAX_AVOID_MS, FIRST_AVOID_MS * 2 ** Math.min(endpoint.failures++, 10));
    endpoint.restUntil = Math.max(endpoint.restUntil, now + retryAfterMs);
    this.lookUp(now);
  }

  /** Begins to make the addresses of the configured names endpoints, unless it just did. */
  lookUp(now: number): void {
    if (this.#names.length === 0 || this.lookup !== null || now < this.#lookupAt) return;
    this.#lookupAt = now + LOOKUP_PAUSE_MS;
    // After a failed lookup the client continues with the endpoints that it has.
    this.lookup = Promise.allSettled(this.#names.map((name) => name.lookUp!((open) => this.#add(open)))).then(() => {
      this.lookup = null;
    });
  }

  #add(open: () => ClientTransport): ReturnType<AddEndpoint> {
    if (this.#names.length === 0) return null;
    const endpoint = fresh(open(), true);
    this.#given.add(endpoint);
    this.#all = [...this.#all, endpoint];
    return () => {
      const { current } = this;
      this.#given.delete(endpoint);
      this.#all = this.#all.filter((each) => each !== endpoint);
      this.#current = Math.max(0, this.#all.indexOf(current));
      // No call or probe would notice any more that its node is frozen.
      for (const move of endpoint.streams) move();
      return endpoint.transport.close();
    };
  }

  async close(): Promise<void> {
    this.#names = [];
    await Promise.all(this.#all.map(({ transport }) => transport.close()));
  }

  /** Returns the endpoints that have never answered and may be asked now. */
  unproved(now: number): readonly Endpoint[] {
    return this.#all.filter(
      ({ isProved, avoidUntil, restUntil }) => !isProved && Math.max(avoidUntil, restUntil) <= now,
    );
  }

  /**
   * Takes the current members. Returns the transports that are not needed any more, for closing.
   */
  update(members: readonly MemberInfo[], clusterId = ''): readonly ClientTransport[] {
    const discovery = this.#discovery;
    if (discovery === null) return [];
    this.#clusterId = clusterId;
    const wanted = new Map<string, number>();
    for (const member of members) {
      if (member.health === 'unreachable' || wanted.size >= MAX_DISCOVERED) continue;
      for (const endpoint of discovery.endpointsOf(member))
        wanted.set(plain(endpoint), member.health === 'alive' ? 0 : 1);
    }
    const { current } = this;
    const kept: Endpoint[] = [];
    const gone: Endpoint[] = [];
    const unreachable = new Set(
      members
        .filter(({ health }) => health === 'unreachable')
        .flatMap((member) => discovery.endpointsOf(member).map(plain)),
    );
    for (const endpoint of this.#all) {
      const at = plain(endpoint.transport.endpoint);
      endpoint.rank = wanted.get(at) ?? 2;
      // An unreachable member may return soon.
      if (wanted.delete(at) || this.#given.has(endpoint) || unreachable.has(at)) kept.push(endpoint);
      else gone.push(endpoint);
    }
    for (const [endpoint, rank] of wanted) {
      kept.push(
        fresh(
          discovery.open(endpoint, () => this.#clusterId),
          false,
          rank,
        ),
      );
    }
    this.#all = kept;
    const first = kept.findIndex((endpoint) => rankOf(endpoint) === 0);
    const stays = kept.indexOf(current);
    this.#current = stays !== -1 && (rankOf(current) === 0 || first === -1) ? stays : Math.max(0, first);
    return gone.map(({ transport }) => transport);
  }

  /** Prefers the endpoint of the leader, if there is one. */
  prefer({ leader, members }: ClusterInfo): void {
    if (leader === null) return;
    const member = members.find(({ name }) => name === leader);
    const http = member?.http ?? null;
    const found = this.all.findIndex(
      ({ isProved, transport: { servedBy, endpoint } }) =>
        isProved &&
        (servedBy === leader ||
          (http !== null && sameUrl(endpoint, http)) ||
          member?.addresses?.some((address) => endpoint === `kvorum://${address}`) === true),
    );
    if (found !== -1) this.#current = found;
  }
}

function fresh(transport: ClientTransport, isProved: boolean, rank = 0): Endpoint {
  return {
    transport,
    avoidUntil: 0,
    restUntil: 0,
    failures: 0,
    rank,
    isProved,
    isSilent: false,
    isProbed: false,
    streams: new Set(),
    overtakenAt: Infinity,
    hasCanary: false,
  };
}

function rankOf({ rank, isProved }: Endpoint): number {
  return isProved ? rank : 3;
}

/** Returns the endpoint without a trailing slash. */
function plain(endpoint: string): string {
  return endpoint.replace(/\/+$/u, '');
}

function sameUrl(endpoint: string, http: string): boolean {
  return plain(endpoint) === plain(http);
}
