/**
 * Holders knows which instance holds which lock, leadership or shards. The cluster knows only
 * leases, and a lock that is held for 5 ms is over before a poll could see it. So this class reads
 * the grants and releases on the links of the instances, whatever their language.
 */
import type { Exchange } from '../network/link.ts';
import type { Holding } from '../report/lanes.ts';

const GRANT = /^\/v1\/(?:(locks)\/([^/]+)\/acquire|elections\/([^/]+)\/campaign)$/u;
const RELEASE = /^\/v1\/(?:locks\/[^/]+\/release|elections\/[^/]+\/resign)$/u;
const SYNC = /^\/v1\/shards\/([^/]+)\/instances\/[^/]+\/sync$/u;
const LEASE = /"lease"\s*:\s*"(\d+)"/u;
const TOKEN = /"token"\s*:\s*(\d+)/u;
const SHARED = /"permits"\s*:\s*\d|"mode"\s*:\s*"read"/u;

export interface LeasedHolding extends Holding {
  /** Name of the lock, election or shard space. */
  readonly name: string;
  readonly lease: string;
  /** Null for shards. */
  readonly token: string | null;
}

export class Holders {
  /** In the order of their grants. */
  readonly all: LeasedHolding[] = [];
  readonly #current = new Set<LeasedHolding>();
  /** A repeated request gets the same grant again. */
  readonly #tokens = new Set<string>();

  current(name?: string): LeasedHolding[] {
    return [...this.#current].filter((holding) => name === undefined || holding.name === name);
  }

  /** Reads an exchange between an instance and a node. May be called again with the same one. */
  note(exchange: Exchange): void {
    const { link, method, path, request, status } = exchange;
    const own = this.current().filter(({ instance }) => instance === link.from);
    if (status !== null && status !== 410) {
      if (status === 200) this.#noteGrant(exchange);
      if (status === 200) this.#noteShards(exchange, own);
      return;
    }
    const name = decoded(path.split('/')[3] ?? '');
    const isOfLease = path.startsWith('/v1/leases/');
    for (const holding of own) {
      const isMeant = isOfLease
        ? holding.lease === name
        : holding.name === name &&
          [LEASE.exec(request)?.[1], TOKEN.exec(request)?.[1]].some(
            (id) => id === holding.lease || id === holding.token,
          );
      if (!isMeant) continue;
      if (status === 410) this.end(holding, true);
      else if (isOfLease ? method === 'DELETE' : RELEASE.test(path)) this.end(holding, false);
    }
  }

  end(holding: LeasedHolding, hasExpired: boolean): void {
    if (!this.#current.delete(holding)) return;
    holding.to = performance.now();
    holding.hasExpired = hasExpired;
  }

  #noteGrant({ link, path, request, answer }: Exchange): void {
    const [, isLock, lock, election] = GRANT.exec(path) ?? [];
    const [encoded, lease, token] = [lock ?? election, LEASE.exec(answer)?.[1], TOKEN.exec(answer)?.[1]];
    if (encoded === undefined || lease === undefined || token === undefined) return;
    const name = decoded(encoded);
    if (this.#tokens.has(`${token} ${name}`)) return;
    this.#tokens.add(`${token} ${name}`);
    if (!SHARED.test(request)) {
      const rivals = this.current(name).filter((holding) => holding.token !== null);
      // A grant that was held up on its link may be older than the present one.
      if (rivals.some((rival) => Number(rival.token) > Number(token))) return;
      for (const rival of rivals) this.end(rival, true);
    }
    const what = `${isLock === undefined ? 'leadership' : 'lock'} ${JSON.stringify(name)}`;
    this.#begin({ instance: link.from, name, what, lease, token });
  }

  #noteShards({ link, path, request, answer }: Exchange, own: readonly LeasedHolding[]): void {
    const [space, lease] = [SYNC.exec(path)?.[1], LEASE.exec(request)?.[1]];
    if (space === undefined || lease === undefined || !answer.includes('"owned"')) return;
    const name = decoded(space);
    const holding = own.find((each) => each.lease === lease && each.token === null);
    const hasShards = answer.includes('"shard"');
    if (holding !== undefined && !hasShards) this.end(holding, false);
    if (holding === undefined && hasShards) {
      this.#begin({ instance: link.from, name, what: `a share of ${JSON.stringify(name)}`, lease, token: null });
    }
  }

  #begin(fields: Omit<LeasedHolding, 'from' | 'to' | 'hasExpired'>): void {
    const holding = { ...fields, from: performance.now(), to: Infinity, hasExpired: false };
    this.all.push(holding);
    this.#current.add(holding);
  }
}

function decoded(segment: string): string {
  try {
    return decodeURIComponent(segment);
  } catch {
    return segment; // The node refuses this request.
  }
}
