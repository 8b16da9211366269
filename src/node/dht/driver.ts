/**
 * Connects the DHT core to time, network and identity, for nodes and agents.
 *
 *     const dht = new DhtDriver({ env, identity, clusterId, links, peer, addressesOf });
 *     dht.addContact({ peerId, name, addresses }); // a peer that is known from elsewhere
 *     dht.frame(from, bytes); // a frame of the `dht` channel
 *     const { result } = await dht.get('user/greeting', { timeoutMs: 4000 });
 *     dht.close(); // pending queries reject
 *
 * rules.ts decides which records of other nodes are kept and believed.
 */
import { createDht, DEFAULT_TUNING, parseContact } from '../../dht/index.ts';
import type {
  Contact,
  Dht,
  DhtEffect,
  DhtId,
  DhtStats,
  DhtTuning,
  QueryId,
  QueryResult,
  QueryStep,
  SignedRecord,
} from '../../dht/index.ts';
import { KvorumError } from '../../errors.ts';
import type { NodeId } from '../../raft/types.ts';
import type { Peer } from '../../transport/types.ts';
import { DueTimer } from '../platform/due-timer.ts';
import type { Environment } from '../platform/env.ts';
import type { Identity } from '../identity/identity.ts';
import type { LinkPool } from '../peers/links.ts';
import { Signatures } from '../identity/signatures.ts';
import { nodeClosed } from '../types/node-closed.ts';
import { decodeNamedValue, encodeNamedValue, MAX_RECORD_BYTES, type NamedValue } from './named-value.ts';
import { decodeDht, encodeDht } from './frames.ts';
import { dhtIdOf, keyOf } from './names.ts';
import { MAX_SEQ_AHEAD_MS, objection, type Objection } from './rules.ts';

export interface DhtDriverOptions {
  readonly env: Pick<Environment, 'now' | 'wallTime' | 'random' | 'after'>;
  readonly identity: Identity;
  readonly clusterId: string;
  readonly links: Pick<LinkPool, 'send'>;
  /** Peer at the other end of a link; undefined without a link. */
  readonly peer: (id: NodeId) => Peer | undefined;
  /** Addresses of a peer by gossip, in addition to those of the DHT. */
  readonly addressesOf?: (id: NodeId) => readonly string[];
  /** Gossip considers this peer alive, as `DhtOptions.vouches`. */
  readonly isAlive?: (id: NodeId) => boolean;
  /** As `DhtOptions.epochOf`. */
  readonly epochOf?: (id: NodeId) => number | null;
  /** As `DhtOptions.isOrphan`. */
  readonly isOrphan?: (signer: NodeId, record: SignedRecord) => boolean;
  /** Called when a peer has sent a provider record of this node, perhaps of an earlier process. */
  readonly ownProvider?: (value: NamedValue) => void;
  /** Clock of the cluster. Default: that of this machine. */
  readonly wallTime?: () => number;
  readonly tuning?: Partial<DhtTuning>;
}

export interface SeedContact {
  readonly peerId: string;
  readonly name: string;
  /** HOST:PORT, the best first. */
  readonly addresses: readonly string[];
}

export interface DriverQuery {
  /** Disjoint paths, 1 to 8. Default 1. */
  readonly paths?: number;
  /** Report every request. Default false. */
  readonly trace?: boolean;
  /** Timeout of the search. Storing takes up to two seconds more. Default 30 s. */
  readonly timeoutMs?: number;
  readonly signal?: AbortSignal;
}

export interface Publication {
  /** Name with its namespace (names.ts). */
  readonly name: string;
  readonly body: Uint8Array;
  /** Default: a wall clock that never goes back. */
  readonly seq?: number;
  /** Lifetime. Default 24 h for a value, 30 min for a provider. */
  readonly ttlMs?: number;
  /** Publish the record again before it expires, until it is retracted or this node ends. */
  readonly republish: boolean;
}

export interface QueryOutcome {
  readonly result: QueryResult;
  /** Null unless `trace` was set. */
  readonly steps: readonly QueryStep[] | null;
}

interface Waiting {
  readonly resolve: (finding: QueryOutcome) => void;
  readonly reject: (error: Error) => void;
  readonly steps: QueryStep[] | null;
  /** Removes the listener for aborts. */
  readonly release: () => void;
}

/**
 * Lifetime of the empty record that replaces a retracted one. The old record can survive for as
 * long on a node that was not reached, and would be replicated back.
 */
const RETRACTED_MS = 30 * 60_000;

/**
 * Users often put all their values through one node, which then signs all of them. So one signer
 * may use up to a quarter of a node's record store.
 */
const TUNING = { maxRecordBytes: MAX_RECORD_BYTES, maxRecordsPerPeer: 1024, maxBytesPerPeer: 2 * 2 ** 20 };

/** Starts a query; null if the core has no room for another one. */
type Start = (nowMs: number) => QueryId | null;

export class DhtDriver {
  readonly tuning: DhtTuning;
  readonly #options: DhtDriverOptions;
  readonly #core: Dht;
  readonly #signatures: Signatures;
  readonly #waiting = new Map<QueryId, Waiting>();
  readonly #objections: Partial<Record<Objection, number>> = {};
  readonly #timer: DueTimer;
  readonly #wallTime: () => number;
  /** Wall clock minus monotonic clock, by which the own records were published. */
  #offsetMs: number;
  #lastSeq = 0;
  #malformed = 0;
  #unsent = 0;
  #closed = false;

  constructor(options: DhtDriverOptions) {
    this.#options = options;
    const { env, identity, clusterId, isAlive, epochOf, isOrphan, tuning, wallTime = () => env.wallTime() } = options;
    this.tuning = { ...DEFAULT_TUNING, ...TUNING, ...tuning };
    this.#wallTime = wallTime;
    this.#offsetMs = wallTime() - env.now();
    const signatures = new Signatures(identity.privateKey);
    this.#signatures = signatures;
    const rules = { idOf: (peerId: string) => signatures.idOf(peerId), wallMs: wallTime };
    this.#core = createDht({
      peerId: identity.peerId,
      clusterId,
      idOf: dhtIdOf,
      sign: (bytes) => signatures.sign(bytes),
      verify: (peerId, bytes, signature) => signatures.verify(peerId, bytes, signature),
      random: () => env.random(),
      wallMs: wallTime,
      accepts: (record) => {
        const reason = objection(record, rules);
        if (reason !== null) this.#objections[reason] = (this.#objections[reason] ?? 0) + 1;
        return reason === null;
      },
      ...(isAlive !== undefined && { vouches: (peerId) => isAlive(signatures.idOf(peerId) ?? '') }),
      ...(epochOf !== undefined && { epochOf: (peerId) => epochOf(signatures.idOf(peerId) ?? '') }),
      ...(isOrphan !== undefined && { isOrphan: (record) => isOrphan(signatures.idOf(record.peerId) ?? '', record) }),
      tuning: this.tuning,
    });
    this.#timer = new DueTimer({
      env,
      due: () => this.#core.nextTickMs(),
      run: () => {
        this.#core.tick(env.now());
        this.followClock();
        this.#turn();
      },
    });
  }

  /** Number of malformed frames. */
  get malformed(): number {
    return this.#malformed;
  }

  /**
   * Messages that were not sent, because no address of the peer was known or its queue was full.
   */
  get unsent(): number {
    return this.#unsent;
  }

  /** Number of refused records, by reason. */
  get objections(): Readonly<Partial<Record<Objection, number>>> {
    return this.#objections;
  }

  /** Number of queries in progress. */
  get waiting(): number {
    return this.#waiting.size;
  }

  /**
   * Returns the `seq` of the next record. It grows even if the wall clock goes back, and over
   * restarts as far as the wall clock grows. But it never stays where other nodes refuse it.
   */
  nextSeq(): number {
    const wallMs = Math.floor(this.#wallTime());
    const next = Math.max(wallMs, this.#lastSeq + 1);
    this.#lastSeq = next > wallMs + MAX_SEQ_AHEAD_MS ? wallMs : next;
    return this.#lastSeq;
  }

  /** Publishes the own records again if the clock has jumped: others may have refused them. */
  followClock(): void {
    const nowMs = this.#options.env.now();
    const offsetMs = this.#wallTime() - nowMs;
    if (this.#closed || Math.abs(offsetMs - this.#offsetMs) < this.tuning.clockToleranceMs) return;
    this.#offsetMs = offsetMs;
    this.#core.republish(this.nextSeq(), nowMs);
    this.#turn();
  }

  /** A peer has come, gone or restarted. */
  peersChanged(): void {
    if (this.#closed) return;
    this.#core.peersChanged(this.#options.env.now());
    this.#turn();
  }

  stats(): DhtStats {
    return this.#core.stats();
  }

  /** Member id of a peer; null if the peer id is invalid. */
  idOf(peerId: string): NodeId | null {
    return this.#signatures.idOf(peerId);
  }

  /** Adds a peer that is known to be alive. The first one is the entry to the DHT. */
  addContact(known: SeedContact): void {
    if (this.#closed || known.peerId === this.#options.identity.peerId) return;
    this.#core.addContact(contactOf(known), this.#options.env.now());
    this.#turn();
  }

  /** The peer has left the cluster. */
  removeContact(peerId: string): void {
    if (!this.#closed) this.#core.removeContact(peerId);
  }

  /**
   * Takes a frame of an authenticated and admitted peer. Never throws: malformed frames are counted
   * and dropped.
   */
  frame(from: NodeId, bytes: Uint8Array): void {
    if (this.#closed) return;
    const peer = this.#options.peer(from);
    if (peer === undefined) return;
    const message = decodeDht(bytes);
    if (message === null) {
      this.#malformed++;
      return;
    }
    const { peerId, name, address } = peer.hello;
    const contact = contactOf({ peerId, name, addresses: address === '' ? [] : [address] });
    this.#core.receive(contact, message, this.#options.env.now());
    this.#turn();
    if (message.type === 'Store' && message.record.peerId === this.#options.identity.peerId) {
      this.#reportOwnProvider(message.record.key);
    }
  }

  /** Reads the record from the store, which has only verified records. */
  #reportOwnProvider(key: DhtId): void {
    const { identity, ownProvider } = this.#options;
    const own = this.#core.kept('provider', key).find(({ peerId }) => peerId === identity.peerId);
    const value = own === undefined ? null : decodeNamedValue(own.value);
    if (value !== null && value.body.length > 0) ownProvider?.(value);
  }

  // Queries. All reject with ERR_OVERLOADED, ERR_CLOSED, or the reason of their signal.

  /** Finds the nodes closest to a name. */
  lookup(name: string, query: DriverQuery = {}): Promise<QueryOutcome> {
    return this.#query((nowMs) => this.#core.lookup(keyOf(name), nowMs, optionsOf(query)), query);
  }

  /** Finds the newest value of a name. */
  get(name: string, query: DriverQuery = {}): Promise<QueryOutcome> {
    return this.#query((nowMs) => this.#core.get(keyOf(name), nowMs, optionsOf(query)), query);
  }

  providers(name: string, query: DriverQuery = {}): Promise<QueryOutcome> {
    return this.#query((nowMs) => this.#core.findProviders(keyOf(name), nowMs, optionsOf(query)), query);
  }

  /** Signs a value and stores it. Also rejects with ERR_TOO_LARGE and ERR_INVALID_ARGUMENT. */
  put(publication: Publication, query: DriverQuery = {}): Promise<QueryOutcome> {
    return this.#query((nowMs) => this.#core.put(this.#draftOf(publication), nowMs, optionsOf(query)), query);
  }

  /** As `put`, for a name that several nodes provide. */
  provide(publication: Publication, query: DriverQuery = {}): Promise<QueryOutcome> {
    return this.#query((nowMs) => this.#core.provide(this.#draftOf(publication), nowMs, optionsOf(query)), query);
  }

  /**
   * Publishes a record of this node itself, as `put` or `provide`. If its own earlier record is
   * newer, because its clock was ahead before a restart, the new record gets a higher `seq`: no
   * other node can tell where this one is now.
   */
  async publish(kind: 'put' | 'provide', publication: Publication, query: DriverQuery = {}): Promise<QueryOutcome> {
    const finding = await this[kind](publication, query);
    if (finding.result.refused.older === undefined) return finding;
    const { name } = publication;
    const known = await (kind === 'put' ? this.get(name, query) : this.providers(name, query));
    const own = known.result.records.filter(({ peerId }) => peerId === this.#options.identity.peerId);
    const newest = Math.max(...own.map(({ seq }) => seq));
    if (own.length === 0 || newest < this.#lastSeq) return finding;
    this.#lastSeq = newest;
    return await this[kind](publication, query);
  }

  /** Withdraws a provider record, and tells the nodes that keep it. */
  retract(name: string, query: DriverQuery = {}): Promise<QueryOutcome> {
    this.#core.withdraw('provider', keyOf(name));
    return this.publish('provide', { name, body: new Uint8Array(0), ttlMs: RETRACTED_MS, republish: false }, query);
  }

  close(): void {
    if (this.#closed) return;
    this.#closed = true;
    this.#timer.cancel();
    for (const [query, { reject, release }] of this.#waiting) {
      this.#core.cancel(query);
      release();
      reject(nodeClosed());
    }
    this.#waiting.clear();
  }

  #draftOf({ name, body, seq, ttlMs, republish }: Publication) {
    const written = {
      key: keyOf(name),
      value: encodeNamedValue({ name, body }),
      seq: seq ?? this.nextSeq(),
      republish,
    };
    return ttlMs === undefined ? written : { ...written, ttlMs };
  }

  // oxlint-disable-next-line typescript/require-await -- what it throws is a rejection
  async #query(start: Start, { signal, trace }: DriverQuery): Promise<QueryOutcome> {
    signal?.throwIfAborted();
    if (this.#closed) throw nodeClosed();
    const query = start(this.#options.env.now());
    if (query === null) {
      // A refused query may still have left effects.
      this.#turn();
      throw new KvorumError('ERR_OVERLOADED', 'too many queries of the DHT are under way on this node');
    }
    const { promise, resolve, reject } = Promise.withResolvers<QueryOutcome>();
    const onAbort = (): void => {
      this.#waiting.delete(query);
      this.#core.cancel(query);
      // oxlint-disable-next-line typescript/prefer-promise-reject-errors -- the caller's own reason
      reject(signal?.reason as Error);
    };
    signal?.addEventListener('abort', onAbort, { once: true });
    const release = (): void => signal?.removeEventListener('abort', onAbort);
    this.#waiting.set(query, { resolve, reject, steps: trace === true ? [] : null, release });
    this.#turn();
    return promise;
  }

  // Effects of the core.

  #turn(): void {
    // If a message cannot be sent, the core asks another contact. It asks each contact once, so
    // this loop ends.
    for (let effects = this.#core.takeEffects(); effects.length > 0; effects = this.#core.takeEffects()) {
      for (const effect of effects) this.#carryOut(effect);
    }
    if (!this.#closed) this.#timer.arm();
  }

  #carryOut(effect: DhtEffect): void {
    switch (effect.type) {
      case 'send':
        return this.#send(effect);
      case 'step':
        this.#waiting.get(effect.query)?.steps?.push(effect);
        return;
      case 'result': {
        const waiting = this.#waiting.get(effect.query);
        if (waiting === undefined) return;
        this.#waiting.delete(effect.query);
        waiting.release();
        waiting.resolve({ result: effect, steps: waiting.steps });
      }
    }
  }

  #send({ to, message }: Extract<DhtEffect, { type: 'send' }>): void {
    const { links, env } = this.#options;
    const id = this.#signatures.idOf(to.peerId);
    const isRequest = REQUESTS.has(message.type);
    // An answer uses the link of its request. A peer that is gone is not dialled for an answer.
    const addresses = (): readonly string[] => (isRequest && id !== null ? this.#addressesOf(id, to) : []);
    if (id !== null && links.send(id, 'dht', encodeDht(message), addresses)) return;
    this.#unsent++;
    if (isRequest) this.#core.requestFailed(message.rpc, env.now());
  }

  #addressesOf(id: NodeId, { addresses }: Contact): readonly string[] {
    return [...new Set([...addresses, ...(this.#options.addressesOf?.(id) ?? [])])];
  }
}

const REQUESTS: ReadonlySet<string> = new Set(['Ping', 'FindNode', 'FindRecords', 'Store']);

/**
 * Contact for other nodes. They refuse an answer if a field in it exceeds its limit, so such a
 * contact is sent without name and addresses.
 */
function contactOf({ peerId, name, addresses }: SeedContact): Contact {
  const id = dhtIdOf(peerId);
  return parseContact({ id, peerId, name, addresses }) ?? { id, peerId, name: '', addresses: [] };
}

function optionsOf({ paths, trace, timeoutMs }: DriverQuery) {
  return {
    ...(paths !== undefined && { paths }),
    ...(trace !== undefined && { trace }),
    ...(timeoutMs !== undefined && { deadlineMs: timeoutMs }),
  };
}
