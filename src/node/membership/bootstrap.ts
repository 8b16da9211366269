/**
 * Forms a static cluster (docs/adr/README.md#d13), or finds that this node's data belongs to a
 * cluster already. Connects the pure decision (bootstrap-decision.ts) to network and disk.
 *
 * Every first member sends its facts in its Hello and, when they change, in a frame on the `client`
 * channel. Frames can be lost, so they are repeated until the cluster is formed.
 *
 *     const bootstrap = new Bootstrap({ store, identity, name, initialCluster });
 *     // Handlers of the transport:
 *     // hello() → extra: { bootstrap: bootstrap.facts() }
 *     // admit → bootstrap.judge(hello) while map is null
 *     // frame → bootstrap.frame(from, channel, frame) first
 *     // peer → bootstrap.peer(event)
 *     const map = await bootstrap.run(transport, { signal });
 *
 * Keep the handlers afterwards: a first member that starts later asks this node.
 */
import { clearTimeout, setTimeout } from 'node:timers';
import { badConfig, KvorumError, type ErrorCode } from '../../errors.ts';
import { FIRST_FEATURE_LEVEL, parseFeatureLevel } from '../../machine/feature-level.ts';
import type { NodeId } from '../../raft/types.ts';
import type { Store } from '../../storage/types.ts';
import { decodeControl, encodeControl } from '../../transport/handshake/handshake.ts';
import { parseAddress } from '../../transport/address.ts';
import type { Channel, Hello, PeerEvent, Transport, AdmissionResult } from '../../transport/types.ts';
import type { ReportWait } from '../peers/start-waits.ts';
import { conflictBetween, decide, sortedInitialCluster } from './bootstrap-decision.ts';
import type { BootstrapFacts, Decision } from './bootstrap-decision.ts';
import {
  MAX_MEMBERS,
  loadClusterMap,
  makeClusterMap,
  parseClusterMap,
  stageClusterMap,
  withFeatureLevel,
  type ClusterMap,
} from '../records/cluster-map.ts';
import { fieldsOf } from '../peers/hello-fields.ts';
import { MapProposal } from './map-proposal.ts';
import { commit, type Identity } from '../identity/identity.ts';

export interface BootstrapOptions {
  readonly store: Store;
  readonly identity: Pick<Identity, 'id' | 'peerId'>;
  readonly name: string;
  /**
   * Names and peer addresses of all first members, this node included. Ignored once the data
   * belongs to a cluster.
   */
  readonly initialCluster: Readonly<Record<string, string>>;
  /**
   * Returns why this node must not bind itself now, or null. After an error, `run` rejects and
   * `withdraw` resolves to true. `isGathered`: the first members wait for nothing else.
   */
  readonly objection?: (isGathered: boolean) => KvorumError | string | null;
  /** See `BootstrapFacts.isHeld`. Call `announce` after a change. */
  readonly isHeld?: () => boolean;
  readonly report?: ReportWait;
  /** Highest feature level that this node supports. Default: the first level. */
  readonly featureLevel?: number;
  /** Reports progress as text. Default: no reports. */
  readonly log?: (message: string) => void;
  /**
   * Stages further records, such as log entry 1, for the synced batch that writes the adopted map.
   */
  readonly stage?: (map: ClusterMap) => void;
  /** Runs `task` after `delayMs`. Returns a function that cancels it. Default: setTimeout. */
  readonly schedule?: (delayMs: number, task: () => void) => () => void;
}

/** First byte of a frame on the `client` channel that carries facts; JSON follows. */
const FACTS_FRAME = 0xfa;
const MAX_FACTS_BYTES = 64 * 1024;

const REPEAT_MS = 500;

/**
 * Refusals that are final: waiting does not help, because this node cannot become a member as it
 * is.
 */
const FATAL = ['ERR_MEMBER_REPLACED', 'ERR_MEMBER_REMOVED', 'ERR_BOOTSTRAP_CONFLICT', 'ERR_WRONG_CLUSTER'] as const;

function isFatal(code: string): code is (typeof FATAL)[number] {
  return (FATAL as readonly string[]).includes(code);
}

export class Bootstrap {
  readonly #options: BootstrapOptions;
  readonly #schedule: (delayMs: number, task: () => void) => () => void;
  readonly #initialCluster: [string, string][];
  /** Newest facts of the connected peers. */
  readonly #others = new Map<NodeId, BootstrapFacts>();
  /** By address: the last refusal of a member that is not connected. */
  readonly #refused = new Map<string, { code: string; message: string }>();
  readonly #proposal: MapProposal;
  #map: ClusterMap | null;
  #transport: Transport | null = null;
  #isWriting = false;
  #lastWrite: Promise<void> = Promise.resolve();
  #failure: KvorumError | null = null;
  #settle: { resolve(map: ClusterMap): void; reject(error: Error): void } | null = null;
  #cancelRepeat: (() => void) | null = null;
  #hasMetMember = false;
  #isRepeated = false;

  /** Throws ERR_CONFIG if the initial cluster is invalid or does not contain this node. */
  constructor(options: BootstrapOptions) {
    this.#options = options;
    this.#schedule =
      options.schedule ??
      ((delayMs, task) => {
        const timer = setTimeout(task, delayMs);
        return () => clearTimeout(timer);
      });
    this.#initialCluster = sortedInitialCluster(options.initialCluster);
    this.#map = loadClusterMap(options.store);
    this.#proposal = new MapProposal(options.store, Object.keys(options.initialCluster));
    if (this.#map === null) this.#check();
  }

  /** Map of the cluster that this node's data belongs to; null before a map is adopted. */
  get map(): ClusterMap | null {
    return this.#map;
  }

  /** Forms a cluster of this node at `address`, without connections, unless it has a cluster. */
  async formAlone(address: string): Promise<ClusterMap> {
    if (this.#map !== null) return this.#map;
    const { store, identity, name, stage, featureLevel = FIRST_FEATURE_LEVEL } = this.#options;
    const members = [{ name, address, id: identity.id, peerId: identity.peerId }];
    const map = withFeatureLevel(makeClusterMap(members), featureLevel);
    stageClusterMap(store, map);
    stage?.(map);
    await commit(store);
    return (this.#map = map);
  }

  /** Sets the map of a cluster that this node has joined. The map is on disk. */
  settled(map: ClusterMap): void {
    this.#map = map;
  }

  /**
   * Withdraws this node from forming a cluster after `run` has rejected, so that it can join the
   * one that is formed already. Its identity has never voted. Resolves to false if there is no
   * formed cluster, or if this node has bound itself to a map that other nodes may have adopted.
   */
  async withdraw(): Promise<boolean> {
    await this.#lastWrite;
    // A first member can join another cluster while it is connected.
    const hasMet = this.#hasMetMember || [...this.#others.values()].some(({ map }) => map !== null);
    if (!hasMet || this.#map !== null) return false;
    if (this.#proposal.map === null) return true;
    if (!this.#proposal.isVoid) return false;
    this.#options.log?.('another first member has joined a cluster: this node does not form one any more');
    await this.#proposal.withdraw();
    return true;
  }

  /** False as soon as a map is being written. */
  get #isUnbound(): boolean {
    return this.#proposal.map === null && this.#map === null && !this.#isWriting;
  }

  /**
   * Forgets why the last `run` rejected, for another one. That `run` also rejects if a peer outside
   * the initial cluster belongs to a cluster, as long as this node has bound itself to no map.
   */
  startOver(): void {
    this.#failure = null;
    this.#hasMetMember = false;
    this.#isRepeated = true;
    // A member that is still there refuses this node again at the next handshake.
    for (const [address, { code }] of this.#refused) if (isFatal(code)) this.#refused.delete(address);
  }

  /** Facts for `Hello.extra.bootstrap`. */
  facts(): BootstrapFacts {
    const { name, identity, featureLevel = FIRST_FEATURE_LEVEL } = this.#options;
    const { id, peerId } = identity;
    // The map makes the other facts unnecessary, and this travels in every Hello.
    if (this.#map !== null) return { name, id, peerId, initialCluster: [], proposal: null, map: this.#map };
    return {
      name,
      id,
      peerId,
      initialCluster: this.#initialCluster,
      proposal: this.#proposal.map,
      map: null,
      featureLevel,
      ...(this.#options.isHeld?.() === true && { isHeld: true }),
    };
  }

  /** Sends the facts of this node to the first members, and takes the next step. */
  announce(): void {
    if (this.#settle === null) return;
    for (const id of this.#others.keys()) this.#sendFacts(id);
    this.consider();
  }

  /** Checks a peer while this node has no map. Afterwards `checkHello` does. */
  judge(hello: Hello): AdmissionResult {
    const facts = factsOf(hello);
    if (facts === undefined) {
      return {
        ok: false,
        code: 'ERR_BOOTSTRAP_CONFLICT',
        message: `${this.#options.name} is waiting for the first members of its cluster, and ${hello.name} is none`,
      };
    }
    if (facts.map !== null) this.#hasMetMember = true;
    this.#proposal.noteCluster(hello);
    const clash = conflictBetween(this.facts(), facts);
    if (clash === null) return { ok: true };
    // A node outside the initial cluster is only refused. Two first members that wait for each
    // other cannot tell which of them is wrong, so both stop and report the conflict.
    if (this.#map === null && this.#initialCluster.some(([name]) => name === hello.name)) {
      this.#fail(new KvorumError(clash.code, clash.message));
    } else if (facts.map !== null) this.#onOtherCluster(clash.code, clash.message);
    // The peer is a member of a formed cluster. The conflict concerns this node, and the peer must
    // not apply it to itself.
    if (facts.map !== null) {
      const message = `${this.#options.name} cannot become a member as it is: ${clash.message}`;
      return { ok: false, code: 'ERR_BOOTSTRAP_CONFLICT', message };
    }
    return { ok: false, code: clash.code, message: clash.message };
  }

  /** Handles frames of bootstrap. Returns false for all other frames. */
  frame(from: NodeId, channel: Channel, frame: Uint8Array): boolean {
    if (channel !== 'client' || frame[0] !== FACTS_FRAME) return false;
    const hello = this.#transport?.peer(from)?.hello;
    const value = frame.byteLength <= MAX_FACTS_BYTES ? decodeControl(frame.subarray(1)) : undefined;
    if (hello === undefined || value === undefined) return true;
    const facts = factsOf({ ...hello, extra: { bootstrap: value } });
    if (facts === undefined) return true;
    this.#others.set(from, facts);
    this.#proposal.noteCluster({ ...hello, clusterId: facts.map?.clusterId ?? null });
    // Answer a peer that has no map yet. A peer with a map does not ask.
    if (this.#map !== null && facts.map === null) this.#sendFacts(from);
    this.consider();
    return true;
  }

  peer(event: PeerEvent): void {
    if (event.type === 'refused') {
      if (typeof event.hello?.clusterId === 'string') {
        this.#hasMetMember = true;
        this.#proposal.noteCluster(event.hello);
        this.#onOtherCluster('ERR_BOOTSTRAP_CONFLICT', event.message);
      }
      // A first member that was joining another cluster during the handshake. Its next Hello names
      // the cluster, and this node can join it, too.
      if (event.hello !== null && fieldsOf(event.hello).join !== null && isFatal(event.code)) return;
      if (this.#initialCluster.some(([, address]) => address === event.address)) {
        this.#refused.set(event.address, event);
        if (this.#settle !== null) this.#onRefused();
      }
      return;
    }
    const { peer } = event;
    if (event.type === 'up') {
      this.#refused.delete(peer.address);
      const facts = factsOf(peer.hello);
      if (facts !== undefined) this.#others.set(peer.id, facts);
      // The facts may have changed since this node sent its Hello.
      if (this.#map === null || facts?.map === null) this.#sendFacts(peer.id);
      this.consider();
    } else this.#others.delete(peer.id);
  }

  /**
   * Resolves with the map when it is on disk; at once if it was there at the start.
   *
   * Rejects with a code of `FATAL`, or with ERR_WRONG_SECRET (all other members refused this node),
   * each with advice; with the signal's reason; or with the store's error.
   */
  async run(transport: Transport, { signal }: { signal?: AbortSignal | undefined } = {}): Promise<ClusterMap> {
    this.#transport = transport;
    signal?.throwIfAborted();
    // From here on the configuration decides which peers are dialled.
    if (this.#map !== null) return this.#map;
    for (const [name, address] of this.#initialCluster) if (name !== this.#options.name) transport.connect(address);
    let aborted = (): void => undefined;
    try {
      return await new Promise<ClusterMap>((resolve, reject) => {
        this.#settle = { resolve, reject };
        aborted = () => reject(abortReason(signal));
        signal?.addEventListener('abort', aborted, { once: true });
        this.#begin(transport);
      });
    } finally {
      this.#settle = null;
      signal?.removeEventListener('abort', aborted);
      this.#cancelRepeat?.();
    }
  }

  #begin(transport: Transport): void {
    this.#onRefused();
    if (this.#failure !== null) return this.#fail(this.#failure);
    for (const peer of transport.peers()) {
      const facts = factsOf(peer.hello);
      if (facts !== undefined && !this.#others.has(peer.id)) this.#others.set(peer.id, facts);
    }
    this.#repeat();
    this.consider();
  }

  #check(): void {
    const { name } = this.#options;
    if (!this.#initialCluster.some(([one]) => one === name)) {
      throw badConfig(`this node is called ${name}, and the initial cluster has no member of that name`);
    }
    if (this.#initialCluster.length > MAX_MEMBERS) throw badConfig(`more than ${MAX_MEMBERS} initial members`);
    const addresses = new Map<string, string>();
    for (const [one, address] of this.#initialCluster) {
      parseAddress(address);
      const other = addresses.get(address);
      if (other !== undefined)
        throw badConfig(`the initial members ${other} and ${one} have the same address ${address}`);
      addresses.set(address, one);
    }
  }

  /** Carries out the next step that the facts require, one write at a time. */
  consider(): void {
    if (this.#settle === null || this.#failure !== null || this.#isWriting || this.#map !== null) return;
    const decision = decide(this.facts(), [...this.#others.values()]);
    const objection = (this.#isUnbound ? this.#options.objection?.(decision.type === 'propose') : null) ?? null;
    if (objection instanceof KvorumError) {
      this.#hasMetMember = true;
      return this.#fail(objection);
    }
    if (objection !== null && decision.type === 'propose') return this.#options.report?.(objection);
    switch (decision.type) {
      case 'wait':
        return this.#report(decision, this.#options.isHeld?.() === true ? objection : null);
      case 'conflict':
        return this.#fail(new KvorumError(decision.code, decision.message));
      default:
        this.#lastWrite = this.#write(decision);
    }
  }

  async #write(decision: Extract<Decision, { type: 'propose' | 'adopt' }>): Promise<void> {
    const { store } = this.#options;
    const { map } = decision;
    this.#isWriting = true;
    try {
      if (decision.type === 'propose') await this.#proposal.bind(map);
      else {
        stageClusterMap(store, map);
        this.#options.stage?.(map);
        await commit(store);
      }
    } catch (error) {
      this.#settle?.reject(error instanceof Error ? error : new Error(String(error)));
      return;
    } finally {
      this.#isWriting = false;
    }
    // Send the facts only now: peers act on them, so they must survive a crash.
    if (decision.type === 'adopt') {
      this.#map = map;
      const names = map.members.map(({ name }) => name).join(', ');
      this.#options.log?.(`cluster ${map.clusterId} of ${names} is formed`);
    }
    for (const id of this.#others.keys()) this.#sendFacts(id);
    if (decision.type === 'adopt') this.#settle?.resolve(map);
    else this.consider();
  }

  #sendFacts(id: NodeId): void {
    const body = encodeControl(this.facts());
    this.#transport?.send(id, 'client', [Uint8Array.of(FACTS_FRAME), body]);
  }

  #repeat(): void {
    this.#cancelRepeat = this.#schedule(REPEAT_MS, () => {
      this.announce();
      if (this.#settle !== null) this.#repeat();
    });
  }

  #fail(error: KvorumError): void {
    this.#failure ??= error;
    this.#settle?.reject(error);
  }

  /** A peer belongs to a cluster, which is not the one that this node is forming. */
  #onOtherCluster(code: ErrorCode, message: string): void {
    const isToEnd = this.#proposal.isVoid || (this.#isRepeated && this.#isUnbound);
    if (isToEnd && this.#settle !== null) this.#fail(new KvorumError(code, message));
  }

  #onRefused(): void {
    const others = this.#initialCluster.filter(([name]) => name !== this.#options.name);
    let wrongSecrets = 0;
    for (const [, address] of others) {
      const refusal = this.#refused.get(address);
      if (refusal === undefined) continue;
      if (isFatal(refusal.code)) return this.#fail(new KvorumError(refusal.code, refusal.message));
      // If one peer has another secret, that peer is misconfigured. If all have, this node is.
      if (refusal.code === 'ERR_WRONG_SECRET' && ++wrongSecrets === others.length) {
        this.#fail(new KvorumError('ERR_WRONG_SECRET', refusal.message));
      }
    }
  }

  #report({ missing, unbound }: Extract<Decision, { type: 'wait' }>, hold: string | null): void {
    const reasons = missing.map((name) => {
      const address = this.#initialCluster.find(([one]) => one === name)?.[1] ?? '';
      const refusal = this.#refused.get(address);
      return `${name} (${address}${refusal === undefined ? '' : `: ${refusal.message}`})`;
    });
    const { report } = this.#options;
    if (missing.length > 0) report?.(`waiting for first members: ${reasons.join(', ')}`, hold ?? 'Start them');
    else report?.(hold ?? `waiting for ${unbound.join(', ')} to agree on the first members`);
  }
}

function abortReason(signal: AbortSignal | undefined): Error {
  const reason: unknown = signal?.reason;
  return reason instanceof Error ? reason : new Error('aborted');
}

/**
 * Reads the facts of a Hello; undefined if there are none or they are invalid. Name and ids come
 * from the Hello, which the transport has checked.
 */
export function factsOf(hello: Hello): BootstrapFacts | undefined {
  const value = hello.extra['bootstrap'];
  if (typeof value !== 'object' || value === null) return undefined;
  const given: { [field in keyof BootstrapFacts]?: unknown } = value;
  const initialCluster: [string, string][] = [];
  if (!Array.isArray(given.initialCluster) || given.initialCluster.length > MAX_MEMBERS) return undefined;
  for (const pair of given.initialCluster as unknown[]) {
    if (!Array.isArray(pair) || pair.length !== 2) return undefined;
    const [name, address] = pair as unknown[];
    if (typeof name !== 'string' || typeof address !== 'string' || name.length + address.length > 400) return undefined;
    initialCluster.push([name, address]);
  }
  const proposal = given.proposal === null ? null : parseClusterMap(given.proposal);
  const map = given.map === null ? null : parseClusterMap(given.map);
  if (proposal === undefined || map === undefined) return undefined;
  const featureLevel = parseFeatureLevel(given.featureLevel);
  const { name, id, peerId } = hello;
  return {
    name,
    id,
    peerId,
    initialCluster,
    proposal,
    map,
    featureLevel,
    ...(given.isHeld === true && { isHeld: true }),
  };
}
