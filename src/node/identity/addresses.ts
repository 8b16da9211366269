/**
 * Addresses of this node: where it listens, which addresses it announces, what it stores of both,
 * and which addresses it dials at every start. The first rule that applies decides:
 *
 * - It listens at `listen`; its own entry in `initialCluster`; the address of the last start;
 *   127.0.0.1 and a free port.
 * - It tells peers `advertise`; its own entry in `initialCluster`; `listen`; the earlier address.
 * - It tells clients `http.advertise`; the URL of the HTTP API, if other machines reach it there.
 * - It dials the members, and all other addresses in `initialCluster` and `join`.
 *
 * The transport resolves names: for listening in listen-hosts.ts, for dialling at each dial.
 */
import { isIP } from 'node:net';
import { KvorumError } from '../../errors.ts';
import { isLoopbackHost, isWildcardHost } from '../../base/hosts.ts';
import type { Store } from '../../storage/types.ts';
import { isAddress, parseAddress } from '../../transport/address.ts';
import { loadClusterMap } from '../records/cluster-map.ts';
import type { ResolvedOptions } from '../options/options.ts';

type AddressOptions = Pick<
  ResolvedOptions,
  'name' | 'listen' | 'advertise' | 'initialCluster' | 'join' | 'secret' | 'http' | 'logger'
>;

/** Addresses in the options of the last start, and the address that the node got. */
interface StoredAddresses {
  /** Port 0: any port. */
  readonly listen: string;
  readonly bound: string;
  /** Null: as `bound`. */
  readonly advertise: string | null;
}

const RECORD = 'node/addresses';
const DEFAULT_LISTEN = '127.0.0.1:0';

export class NodeAddresses {
  /** Addresses of other nodes that the options name. */
  readonly contacts: readonly string[];
  readonly #options: AddressOptions;
  readonly #store: Store;
  readonly #stored: StoredAddresses | null;
  /** Null: the address that the node listens at. */
  readonly #advertise: string | null;
  #bound = '';

  /** Throws ERR_CONFIG if nobody could reach the node, and ERR_CORRUPT. */
  constructor(options: AddressOptions, store: Store) {
    this.#options = options;
    this.#store = store;
    this.#stored = load(store);
    this.#advertise = this.#chooseAdvertised();
    const { name, initialCluster, join } = options;
    const others = Object.entries(initialCluster).flatMap(([member, address]) => (member === name ? [] : address));
    this.contacts = [...new Set([...others, ...(join ?? [])])].filter((address) => address !== this.#advertise);
    if (this.#advertise === null && isWildcard(this.#listen)) this.#refuseWildcard();
  }

  /**
   * Opens the peer port with `open`. If a free port was chosen at an earlier start and is in use
   * now, the node gets another one. Rejects as `open`.
   */
  async listen<T extends { readonly address: string }>(open: (address: string) => Promise<T>): Promise<T> {
    const listen = this.#listen;
    const isStored = this.#options.listen === null && this.#stored !== null;
    const before = isStored ? this.#stored.bound : listen;
    // Peers may connect before `open` resolves.
    this.#bound = before;
    const opened = await open(before).catch((error: unknown) => {
      if (before !== listen && KvorumError.is(error, 'ERR_ADDRESS_IN_USE')) return open(listen);
      if (!isStored || !KvorumError.is(error, 'ERR_CONFIG')) throw error;
      const message = `${error.message}. It is the address of the last start: set listen to an address of this machine`;
      throw new KvorumError('ERR_CONFIG', message, { cause: error });
    });
    this.#bound = opened.address;
    this.#warnOfLoopback();
    const now: StoredAddresses = { listen, bound: this.#bound, advertise: this.#advertise };
    // Written with the next commit.
    if (JSON.stringify(now) !== JSON.stringify(this.#stored)) this.#store.node.set(RECORD, now);
    return opened;
  }

  /** HOST:PORT at which peers are told to reach this node. */
  get advertised(): string {
    return this.#advertise ?? this.#bound;
  }

  /**
   * Base URL at which clients are told to reach the HTTP API that listens at `url`; '' for none. A
   * loopback address leads clients on other machines to themselves: it is told only by a node whose
   * peers are on its own machine.
   */
  http(url: string | null): string {
    const { http } = this.#options;
    if (url === null) return '';
    if (http?.advertise !== undefined) return http.advertise;
    const listenHost = http?.plain === false ? http.tls?.host : http?.host;
    return urlForOthers(url, listenHost, parseAddress(this.advertised).host);
  }

  /** Like `http`, for the clients that use TLS. `secureUrl`: where HTTPS listens. */
  https(secureUrl: string | null): string {
    const { advertise, tls } = this.#options.http ?? {};
    if (advertise?.startsWith('https://') === true) return advertise;
    if (secureUrl === null) return '';
    return urlForOthers(secureUrl, tls?.host, parseAddress(this.advertised).host);
  }

  get #listen(): string {
    return this.#options.listen ?? this.#stored?.listen ?? DEFAULT_LISTEN;
  }

  #chooseAdvertised(): string | null {
    const { advertise, initialCluster, listen, name } = this.#options;
    const given = advertise ?? reachableOrNull(initialCluster[name]);
    if (given !== null) return given;
    return listen === null || isWildcard(listen) ? (this.#stored?.advertise ?? null) : null;
  }

  /**
   * Others would take the address for their own. A node without secret admits nobody, and one that
   * has been a member for long has links that it dials itself.
   */
  #refuseWildcard(): void {
    const { join, logger, name, secret } = this.#options;
    const message = `others cannot reach ${this.#listen}: say how they reach this node with advertise`;
    if (join !== null || (secret !== null && loadClusterMap(this.#store) === null)) {
      throw new KvorumError('ERR_CONFIG', message);
    }
    if (secret !== null) logger.warn({ node: name }, message);
  }

  #warnOfLoopback(): void {
    const { logger, name } = this.#options;
    if (!isLoopbackHost(parseAddress(this.advertised).host)) return;
    const elsewhere = this.contacts.map((address) => parseAddress(address).host).find(isOfNetwork);
    if (elsewhere === undefined) return;
    logger.warn(
      { node: name, address: this.advertised },
      `only nodes on this machine reach ${this.advertised}: if ${elsewhere} is another machine, set listen or advertise`,
    );
  }
}

/** `ownHost`: host at which others reach this node. */
function urlForOthers(url: string, listenHost: string | undefined, ownHost: string): string {
  if (isWildcardHost(ownHost)) return url;
  const told = new URL(url);
  if (isWildcardHost(listenHost ?? '')) {
    told.hostname = isIP(ownHost) === 6 ? `[${ownHost}]` : ownHost;
    return told.origin;
  }
  return isLoopbackHost(told.hostname) && !isLoopbackHost(ownHost) ? '' : url;
}

/** Returns null unless other nodes can dial the address. */
export function reachableOrNull(address: string | undefined): string | null {
  return address === undefined || address.endsWith(':0') || isWildcard(address) ? null : address;
}

function isWildcard(address: string): boolean {
  return isWildcardHost(parseAddress(address).host);
}

/** IP address that other machines may have. A name tells nothing. */
function isOfNetwork(host: string): boolean {
  return isIP(host) !== 0 && !isLoopbackHost(host) && !isWildcardHost(host);
}

/** Stages the addresses of the first start, for a node whose options have none. */
export function stageAddresses(
  store: Store,
  { listen, advertise }: Pick<StoredAddresses, 'listen' | 'advertise'>,
): void {
  store.node.set(RECORD, { listen, bound: listen, advertise } satisfies StoredAddresses);
}

/** Stages the addresses of another store's node. */
export function copyAddresses(from: Store, to: Store): void {
  to.node.set(RECORD, from.node.get(RECORD));
}

/** Throws ERR_CORRUPT. */
function load(store: Store): StoredAddresses | null {
  const stored = store.node.get(RECORD);
  if (stored === undefined) return null;
  const { listen, bound, advertise } = (stored ?? {}) as Readonly<Record<string, unknown>>;
  const ok =
    typeof listen === 'string' && typeof bound === 'string' && (advertise === null || typeof advertise === 'string');
  if (!ok || ![listen, bound, advertise ?? bound].every(isAddress)) {
    throw new KvorumError('ERR_CORRUPT', `the record ${RECORD} in the data directory is damaged`);
  }
  return { listen, bound, advertise };
}
