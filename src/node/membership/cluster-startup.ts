/**
 * Startup of a node's cluster. The node restarts as a member if its data belongs to a cluster.
 * Otherwise it forms a cluster with the other first members, forms one alone, or joins a running
 * one.
 */
import { KvorumError } from '../../errors.ts';
import type { NodeId } from '../../raft/types.ts';
import type { Store } from '../../storage/types.ts';
import type { DialFailure } from '../../transport/dial-failure.ts';
import type { Channel, Hello, PeerCredential, PeerEvent, Transport } from '../../transport/types.ts';
import { Bootstrap, bootstrapAlone } from './bootstrap.ts';
import type { ClusterMap } from '../records/cluster-map.ts';
import type { Credentials } from '../identity/credentials.ts';
import type { Environment } from '../platform/env.ts';
import type { Platform } from '../platform/platform.ts';
import { stageFirstEntries } from '../replica/first-entry.ts';
import type { Identity } from '../identity/identity.ts';
import { FirstStartCheck } from './first-start-check.ts';
import { FormationGuard } from './formation-guard.ts';
import { Canvass } from './founding/canvass.ts';
import { Pledge } from './founding/pledge.ts';
import { FRAME } from '../peers/frame-kinds.ts';
import { JoinClient } from './join-client.ts';
import { OtherClusters } from './other-clusters.ts';
import { isProvenMember } from './peer-standing.ts';
import type { ResolvedOptions } from '../options/options.ts';

export interface ClusterStartupOptions {
  readonly options: ResolvedOptions;
  readonly store: Store;
  readonly group: number;
  readonly identity: Identity;
  readonly env: Environment;
  readonly credentials: Credentials;
  /** Address at which others reach this node, once it listens. */
  readonly address: () => string;
  /** Highest feature level that this node supports. */
  readonly featureLevel: number;
  /** The node founds a cluster for the instances at `join`. */
  readonly isFounder: boolean;
  readonly platform: Pick<Platform, 'openRepository' | 'resumption'>;
}

const POLL_INTERVAL_MS = 20;

export class ClusterStartup {
  readonly bootstrap: Bootstrap;
  readonly firstStart: FirstStartCheck;
  readonly others: OtherClusters;
  /** Set on a node that is to join a running cluster, or has joined one since it started. */
  joining: JoinClient | null = null;
  readonly #options: ClusterStartupOptions;
  readonly #guard: FormationGuard;
  readonly #canvass: Canvass | null;
  readonly #log: (message: string) => void;

  /** Throws ERR_CONFIG. */
  constructor(options: ClusterStartupOptions) {
    this.#options = options;
    const { store, group, identity, env, credentials, featureLevel } = options;
    const { advertise, initialCluster, join, joins, listen, logger, name, signal } = options.options;
    this.#log = (message) => logger.info({ node: name }, message);
    this.#canvass = options.isFounder
      ? new Canvass({
          env,
          id: identity.id,
          addresses: join ?? [],
          signal,
          log: this.#log,
          resumption: options.platform.resumption,
        })
      : null;
    // The canvass has tried all addresses before this check.
    this.firstStart = new FirstStartCheck(
      options.isFounder ? { ...options, options: { ...options.options, join: null, signal: undefined } } : options,
    );
    this.others = new OtherClusters(store, () => env.now());
    this.#guard = new FormationGuard(options.options, env, () => this.bootstrap.guardChanged());
    this.bootstrap = new Bootstrap({
      guard: this.#guard,
      store,
      identity,
      name,
      initialCluster,
      // The transport does not dial the address that it listens at, and a router may not let this
      // node reach its own public address.
      ...(join !== null && { join: join.filter((address) => address !== listen && address !== advertise) }),
      featureLevel,
      log: this.#log,
      stage: (map) => stageFirstEntries(group, store.group(group), map),
      schedule: (delayMs, task) => env.after(delayMs, task),
    });
    // The data directory decides: a node that belongs to a cluster restarts as a member, whatever
    // its options say.
    if (join === null || !joins || options.isFounder || this.bootstrap.map !== null) return;
    credentials.assertAny();
    this.joining = this.#joinClient(join, false);
  }

  /** Takes the Hello of each handshake, before the peer is admitted or refused. */
  met(hello: Hello, credential: PeerCredential): void {
    const { map } = this.bootstrap;
    if (isProvenMember(hello, credential)) this.#canvass?.metCluster(hello);
    if (map === null) this.#guard.met(hello, credential);
    else if (isProvenMember(hello, credential)) this.others.met(hello, map);
  }

  #joinClient(addresses: readonly string[], isWiped: boolean): JoinClient {
    const { store, identity, env, options, platform } = this.#options;
    const { name, replaces, role, voters } = options;
    const { bootEpoch } = identity;
    const votes =
      voters === null
        ? {}
        : { hasVoters: true, ...(!isWiped && { pledge: new Pledge(options, env, platform.openRepository) }) };
    return new JoinClient({
      store,
      env,
      name,
      bootEpoch,
      addresses,
      role,
      replaces,
      isWiped,
      ...votes,
      log: this.#log,
    });
  }

  /**
   * Resolves with the map of the cluster that this node belongs to from now on. Rejects as
   * `Bootstrap.run` and `JoinClient.run`, or with the signal's reason.
   */
  async enter(transport: Transport): Promise<ClusterMap> {
    const { bootstrap, joining } = this;
    if (this.#canvass !== null) {
      if (bootstrap.map === null) await this.#alone();
      await this.#canvass.run(transport);
    }
    if (bootstrap.map !== null) {
      await this.firstStart.run(transport, bootstrap.map.clusterId);
      return bootstrap.map;
    }
    if (joining !== null) return this.#join(joining, transport);
    this.#guard.start();
    try {
      return await this.#form(transport);
    } finally {
      this.#guard.stop();
    }
  }

  /**
   * Forms the cluster with the other first members. If it is formed already, this node has lost its
   * data and joins as a new member. It also joins if `join` leads to a cluster without first
   * members, such as a restored one. If the others have lost their data too, there is no cluster to
   * join any more, and the first members form a new one.
   *
   * Forming again is as safe as a restart of this node: its identity is new and has never voted,
   * and a cluster is formed only if every first member is without data.
   */
  async #form(transport: Transport): Promise<ClusterMap> {
    const { initialCluster, name: ownName, signal, voters } = this.#options.options;
    const join = this.#options.options.join ?? (voters === null ? null : []);
    const { bootstrap } = this;
    const others = Object.entries(initialCluster).flatMap(([name, address]) => (name === ownName ? [] : address));
    // The address of a sole first member is unknown before it listens, if its port is 0.
    const isAlone = others.length === 0 && (!bootstrap.mustSearch || initialCluster[ownName]!.endsWith(':0'));
    for (;;) {
      try {
        return await (isAlone ? this.#alone() : bootstrap.run(transport, { signal }));
      } catch (error) {
        const hasMetCluster = KvorumError.is(error, 'ERR_MEMBER_REPLACED');
        if (join === null || !(isAlone ? hasMetCluster : await bootstrap.withdraw())) throw error;
      }
      this.#log(`the cluster is formed already, and this node has no data: it joins as a new member`);
      // The members in `join` may have been replaced meanwhile.
      const joining = this.#joinClient([...new Set([...join, ...others, ...this.#guard.contacts])], true);
      this.joining = joining;
      // Dials at once, and says that it wants to join. Connected first members are dialled again,
      // too: they must not count on this node any more, and may have joined meanwhile.
      for (const address of Object.values(initialCluster)) transport.disconnect(address);
      for (const { id, name } of Array.from(transport.peers()))
        if (Object.hasOwn(initialCluster, name)) transport.hangUp(id);
      try {
        return await this.#join(joining, transport);
      } catch (error) {
        if (!joining.hasFoundNoCluster) throw error;
      }
      this.#log('reached no member of the cluster for 30 s: waiting to form a new one with the first members');
      this.joining = null;
      bootstrap.startOver();
    }
  }

  async #join(joining: JoinClient, transport: Transport): Promise<ClusterMap> {
    const map = await joining.run(transport, { signal: this.#options.options.signal });
    this.bootstrap.settled(map);
    keepLinksOf(transport, map.clusterId);
    return map;
  }

  /** Handles frames of bootstrap and join. Returns false for all other frames. */
  frame(from: NodeId, channel: Channel, frame: Uint8Array): boolean {
    if (channel === 'client' && frame[0] === FRAME.pledge) {
      this.#canvass?.frame(from, frame);
      this.joining?.pledgeFrame(from, frame);
      return true;
    }
    return this.bootstrap.frame(from, channel, frame) || this.joining?.frame(from, channel, frame) === true;
  }

  /** `failure`: why a dial has reached no node. */
  dialled(address: string, id: NodeId | null, failure: DialFailure | null): void {
    this.bootstrap.dialled(address, id, failure);
    this.#canvass?.dialled(address, id, failure);
    this.firstStart.dialled(address, id, failure);
    this.joining?.dialled(address, id, failure);
  }

  peer(event: PeerEvent): void {
    this.bootstrap.peer(event);
    this.#canvass?.peer(event);
    this.firstStart.peer(event);
    this.joining?.peer(event);
  }

  /** Forms a cluster of this node, once the guard permits it. Rejects with its conflict. */
  async #alone(): Promise<ClusterMap> {
    const { address, env, store, group, identity, featureLevel, options } = this.#options;
    const { name, signal } = options;
    for (let logged = ''; ;) {
      const { conflict, reason } = this.#guard;
      if (conflict !== null) throw conflict;
      if (reason === null) break;
      if (reason !== logged) this.#log((logged = reason));
      await new Promise<void>((resolve) => env.after(POLL_INTERVAL_MS, resolve));
      signal?.throwIfAborted();
    }
    const map = await bootstrapAlone({
      store,
      identity,
      name,
      initialCluster: { [name]: address() },
      featureLevel,
      log: this.#log,
      stage: (map) => stageFirstEntries(group, store.group(group), map),
    });
    this.bootstrap.settled(map);
    return map;
  }
}

/**
 * Closes the connections that a node cannot use after it has joined. A join token only permits a
 * join request, so those connections are made again with the secret. Peers of another cluster,
 * which the node may have asked too, are dropped.
 */
export function keepLinksOf(transport: Transport, clusterId: string): void {
  for (const { id, hello } of Array.from(transport.peers())) {
    if (isOfOtherCluster(hello, clusterId)) dropForeignPeer(transport, id, hello, clusterId);
    else transport.hangUpTokenLinks(id);
  }
}

/** True for a peer of another cluster that was admitted before this node belonged to one. */
export function isOfOtherCluster({ clusterId: theirs }: Hello, clusterId: string | null): boolean {
  return clusterId !== null && theirs !== null && theirs !== clusterId;
}

export function dropForeignPeer(
  transport: Pick<Transport, 'drop'>,
  id: NodeId,
  { name, clusterId: theirs }: Hello,
  clusterId: string | null,
): void {
  transport.drop(
    id,
    'ERR_WRONG_CLUSTER',
    `${name} belongs to cluster ${theirs}, and this node to cluster ${clusterId}`,
  );
}
