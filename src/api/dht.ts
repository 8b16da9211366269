/** The DHT of a cluster for its users. Its results are hints. */
import type { Outcome, QueryCost, QueryStep, StoreRefusal } from '../dht/index.ts';
import type { MemberRole } from '../gossip/index.ts';
import type { CallOptions, Value } from './calls.ts';

/** The reason for which a search in the DHT has ended. */
export type DhtOutcome = Outcome;
/** Requests, hops and time of a search in the DHT. */
export type DhtCost = QueryCost;

/** Description that a node publishes about itself. */
export interface NodeCard {
  readonly id: string;
  readonly name: string;
  readonly role: MemberRole;
  /** HOST:PORT of the peer port, the best first. */
  readonly addresses: readonly string[];
  /** URL of its HTTP API, null without. */
  readonly http: string | null;
}

/**
 * `timeoutMs`: when it is over, the call returns what it has found, with outcome `deadline`.
 * Default 4,000, at most 60,000.
 */
export interface DhtQueryOptions extends CallOptions {
  /**
   * Disjoint paths, 1 to 8. More paths cost more requests and tolerate more lying peers. Default 1.
   */
  readonly paths?: number | undefined;
  /** Reports every request in `steps`. Default false. */
  readonly trace?: boolean | undefined;
}

/** Options of `dht.put`. */
export interface DhtPutOptions extends DhtQueryOptions {
  /**
   * Time for which the value is kept: 1,000 to 172,800,000 (48 h), default 24 h. No node renews it,
   * so put the value again before then.
   */
  readonly ttlMs?: number | undefined;
}

/** A node that has answered in a search. */
export interface DhtPeer {
  /** Id of the node; null for a peer id that no node can have. */
  readonly id: string | null;
  readonly peerId: string;
  readonly name: string;
  /** HOST:PORT, the best first. */
  readonly addresses: readonly string[];
  /** Position among the keys: SHA-256 of the peer id, 64 hexadecimal digits. */
  readonly position: string;
}

/** A request that has ended. */
export interface DhtStep extends Omit<QueryStep, 'type' | 'query' | 'peer'> {
  readonly peer: DhtPeer;
}

/** Course and cost of a query. */
export interface DhtReport {
  /** SHA-256 of the name that the query looked for, 64 hexadecimal digits. */
  readonly target: string;
  readonly outcome: DhtOutcome;
  readonly cost: DhtCost;
  /** Up to 20 nodes that answered, closest first. */
  readonly closest: readonly DhtPeer[];
  /** Every request, with the option `trace`; otherwise null. */
  readonly steps: readonly DhtStep[] | null;
}

/** A signed record, verified. */
export interface DhtRecord {
  readonly name: string;
  readonly value: Uint8Array;
  /**
   * Version of the record; the highest wins. It is the cluster's clock in milliseconds since 1970,
   * or more if an existing record had a higher number.
   */
  readonly seq: number;
  /** The record expires at this time, milliseconds since 1970. */
  readonly notAfterMs: number;
  /** Peer id of the node that signed the record. */
  readonly peerId: string;
  readonly id: string;
}

/** Result of `dht.get`. */
export interface DhtGetAnswer extends DhtReport {
  /** Null if no queried node returned a record. */
  readonly record: DhtRecord | null;
}

/** Result of `dht.put`. */
export interface DhtPutAnswer extends DhtReport {
  readonly seq: number;
  /** Number of nodes that store the record, this node included if it is one of them. */
  readonly stored: number;
  /** Reasons of the nodes that refused the record, with the number of nodes for each. */
  readonly refused: Readonly<Partial<Record<StoreRefusal, number>>>;
}

/** Result of a search for the providers of a name. */
export interface DhtProvidersAnswer extends DhtReport {
  /** One record for each provider. */
  readonly records: readonly DhtRecord[];
}

/** Result of `dht.lookup`. */
export interface DhtLookupAnswer extends DhtReport {
  /**
   * For `{ node }`: the description of that node, null if no queried node knows it. For a key:
   * null.
   */
  readonly node: NodeCard | null;
}

/**
 * The DHT. Its results are hints, so nothing that needs agreement is kept in it. It needs no leader
 * and no quorum.
 *
 * All calls reject with ERR_INVALID_ARGUMENT, ERR_OVERLOADED, ERR_NO_LEADER (the node has not
 * joined its cluster yet), ERR_CLOSED, or the reason of `signal`. At an agent, they reject with
 * ERR_FORBIDDEN if the policy does not allow them to `agents`.
 */
export interface NodeDht {
  /** Returns the newest value that was put under a key, a text of 1 to 512 bytes. */
  get(key: string, options?: DhtQueryOptions): Promise<DhtGetAnswer>;
  /**
   * Puts a value of up to 4,096 bytes, and replaces the existing one. Any node of the cluster may
   * do so, and signs the record. Also rejects with ERR_TOO_LARGE, and with ERR_QUOTA
   * (`details.limit`) if no node has room.
   *
   * @example
   * await node.dht.put('greeting', 'hello');
   * const { record } = await node.dht.get('greeting');
   */
  put(key: string, value: Value, options?: DhtPutOptions): Promise<DhtPutAnswer>;
  /** Providers of `group/1` (each value is a NodeCard as JSON) or of `service/<name>`. */
  providers(name: string, options?: DhtQueryOptions): Promise<DhtProvidersAnswer>;
  /**
   * Finds the nodes closest to a key, which store its value; or the addresses of the node with an
   * id.
   */
  lookup(target: string | { readonly node: string }, options?: DhtQueryOptions): Promise<DhtLookupAnswer>;
}

/** The DHT of an embedded node, which can also publish services of this node. */
export interface OwnDht extends NodeDht {
  /**
   * Publishes that this node hosts an instance of a service. `json` is the description of the
   * instance, a JSON object as text; null ends the publication.
   *
   * Resolves when the node has noted the request. It publishes the record under `service/<service>`
   * within a second, and renews it until the node closes. `client.services.register` calls this by
   * itself if the client belongs to an embedded node.
   */
  host(service: string, instance: string, json: string | null): Promise<void>;
}
