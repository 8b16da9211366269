/**
 * Finds peers that have moved. A peer that answers at none of its known addresses is looked up in
 * the DHT under `node/<id>`, and dialled at the addresses found. This never changes who is a
 * member, and the link is admitted by the peer's own credentials.
 */
import { KvorumError } from '../../errors.ts';
import type { NodeId } from '../../raft/types.ts';
import type { Environment } from '../platform/env.ts';
import type { LinkPool } from '../peers/links.ts';
import type { Logger } from '../../api/kvorum-node.ts';
import { decodeNodeRecord } from './node-record.ts';
import type { DhtDriver } from './driver.ts';
import { decodeNamedValue } from './named-value.ts';

export interface MovedPeersOptions {
  readonly env: Pick<Environment, 'now'>;
  readonly driver: Pick<DhtDriver, 'get' | 'stats'>;
  readonly links: Pick<LinkPool, 'redirect'>;
  readonly isAgent: (id: NodeId) => boolean;
  /** Whether the peer may be looked up now. */
  readonly mayLook: (id: NodeId) => boolean;
  readonly logger: Logger;
}

/**
 * First and longest interval between look-ups of one peer. Each failed look-up doubles it. Gossip
 * tries to reach dead members for ever.
 */
const LOOK_EVERY_MS = 10_000;
const MAX_LOOK_EVERY_MS = 3_600_000;
const LOOK_TIMEOUT_MS = 5000;
/**
 * Interval between look-ups of any agents. There may be many, and each links to members by itself.
 */
const AGENT_EVERY_MS = 30_000;
/**
 * Look-ups at the same time. If part of the network is gone, or this process is too slow, more
 * look-ups do not help, and each dials many nodes.
 */
const MAX_LOOKS = 1;
const MAX_REMEMBERED = 1024;

export class MovedPeers {
  readonly #options: MovedPeersOptions;
  /** Last look-up of each peer, the oldest first. */
  readonly #looked = new Map<NodeId, { readonly atMs: number; readonly waitMs: number }>();
  #looking = 0;
  /** Earliest time for the look-up of another agent. */
  #agentMs = -Infinity;
  #found = 0;

  constructor(options: MovedPeersOptions) {
    this.#options = options;
  }

  /** Number of peers that were dialled at an address from the DHT. */
  get found(): number {
    return this.#found;
  }

  /** The peer answers at none of the addresses `tried`. */
  look(id: NodeId, tried: readonly string[]): void {
    const { driver, env, isAgent, mayLook } = this.#options;
    const now = env.now();
    const last = this.#looked.get(id);
    if (!mayLook(id) || (isAgent(id) && now < this.#agentMs)) return;
    if (this.#looking >= MAX_LOOKS || (last !== undefined && now - last.atMs < last.waitMs)) return;
    // Without contacts, a query would only dial all known nodes.
    if (!driver.stats().joined) return;
    if (isAgent(id)) this.#agentMs = now + AGENT_EVERY_MS;
    this.#looked.delete(id);
    const waitMs = last === undefined ? LOOK_EVERY_MS : Math.min(2 * last.waitMs, MAX_LOOK_EVERY_MS);
    this.#looked.set(id, { atMs: now, waitMs });
    if (this.#looked.size > MAX_REMEMBERED) {
      const [oldest] = this.#looked.keys();
      if (oldest !== undefined) this.#looked.delete(oldest);
    }
    this.#looking++;
    this.#look(id, tried)
      .catch((error: unknown) => {
        if (KvorumError.is(error, 'ERR_CLOSED') || KvorumError.is(error, 'ERR_OVERLOADED')) return;
        this.#options.logger.warn({ peer: id, err: error }, 'a peer could not be looked up in the DHT');
      })
      .finally(() => {
        this.#looking--;
      });
  }

  /** The peer is linked. */
  linked(id: NodeId): void {
    this.#looked.delete(id);
  }

  async #look(id: NodeId, tried: readonly string[]): Promise<void> {
    const { driver, links, logger } = this.#options;
    const { result } = await driver.get(`node/${id}`, { timeoutMs: LOOK_TIMEOUT_MS });
    const [record] = result.records;
    const envelope = record === undefined ? null : decodeNamedValue(record.value);
    const card = envelope === null ? null : decodeNodeRecord(envelope.body);
    const addresses = card?.addresses.filter((address) => !tried.includes(address)) ?? [];
    if (addresses.length === 0 || !links.redirect(id, addresses)) return;
    this.#found++;
    logger.info({ peer: card?.name, id, addresses }, 'a peer has moved: it is dialled where the DHT says that it is');
  }
}
