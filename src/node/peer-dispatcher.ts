/**
 * Routes the frames and link events of peers. This is the one place that tells members, agents,
 * callers and joining nodes apart.
 */
import { KvorumError } from '../errors.ts';
import type { NodeId } from '../raft/types.ts';
import type { AdmissionResult, Channel, Hello, PeerCredential, PeerEvent, Transport } from '../transport/types.ts';
import { type AgentGate } from './peers/agent-gate.ts';
import { isAgent, isClient, lastIndexOf, mayHaveLeader } from './peers/hello-fields.ts';
import type { ClusterClock } from './peers/cluster-clock.ts';
import type { CopyReports } from './peers/copy-reports.ts';
import { dropForeignPeer, isOfOtherCluster } from './peers/foreign-links.ts';
import type { Startup } from './startup/startup.ts';
import { handleFrame } from './frame-table.ts';
import { FRAME } from './peers/frame-kinds.ts';
import { isMember, type JoinedNode } from './joined-node.ts';
import type { LinkPool } from './peers/links.ts';
import { type RemoteServer } from './remote/server.ts';
import { isAlone } from './replica/repair/repairer.ts';
import { httpsOf } from '../transport/handshake/hello.ts';
import type { Logger } from '../api/kvorum-node.ts';
import type { MemberPart } from './types/member-part.ts';
import { versionsOf, type NodeVersions } from './types/versions.ts';

/** Last Hello of a member. */
export interface LastHello {
  readonly address: string;
  readonly http: string;
  readonly https: string;
  readonly pid: number;
  readonly versions: NodeVersions;
}

export interface PeerDispatcherOptions {
  /** Name of this node. */
  readonly name: string;
  readonly logger: Logger;
  readonly startup: Startup;
  readonly agents: AgentGate;
  readonly clock: ClusterClock;
  readonly copies: CopyReports;
  /** Serves callers that are not members. */
  readonly remote: RemoteServer;
  /** Last Hello of each member. The dispatcher writes it, other parts read it. */
  readonly lastHellos: Map<NodeId, LastHello>;
  readonly transport: () => Pick<Transport, 'drop' | 'hangUpTokenLinks' | 'prepare' | 'peers'>;
  readonly links: () => LinkPool;
  /** Null until the node has joined its cluster. */
  readonly joined: () => JoinedNode | null;
  /** Empty until then. */
  readonly parts: () => readonly MemberPart[];
  /** Returns this node's verdict on a Hello; undefined unless it is a member's, with the secret. */
  readonly verdictOn: (hello: Hello) => AdmissionResult | undefined;
  /** The node has stopped after an error. */
  readonly hasFailed: () => boolean;
  /** Ends this member. `isMutual`: it refuses the peer too, so either side may be the copy. */
  readonly fail: (error: KvorumError, isMutual: boolean) => void;
}

export class PeerDispatcher {
  readonly #options: PeerDispatcherOptions;

  constructor(options: PeerDispatcherOptions) {
    this.#options = options;
  }

  frame(from: NodeId, channel: Channel, frame: Uint8Array, credential: PeerCredential): void {
    const { agents, startup, links, remote, transport } = this.#options;
    if (credential.type === 'accessToken') return remote.frame(from, channel, frame);
    // A link by join token permits a join request and nothing else.
    if (credential.type === 'token' && !(channel === 'client' && frame[0] === FRAME.join)) {
      // A peer that sends member traffic on a token link has received the secret since, and
      // reconnects with it. This leftover link is closed, because its frames are ignored.
      if (channel !== 'client') transport().hangUpTokenLinks(from);
      return;
    }
    links().frameReceived(from);
    // An agent is a peer that also calls.
    const calls = !agents.has(from) || (channel === 'client' && frame[0] === FRAME.requests);
    if (calls && remote.has(from)) return remote.frame(from, channel, frame);
    if (channel === 'client' && frame[0] === FRAME.clock) return this.#options.clock.frame(from, frame);
    if (startup.frame(from, channel, frame)) return;
    const joined = this.#options.joined();
    // A peer that joined earlier may send a message before this node has opened its replica. It
    // repeats the message.
    if (joined === null || this.#options.hasFailed()) return;
    if (!agents.passes(from, channel, credential) || joined.discovery.frame(from, channel, frame)) return;
    switch (channel) {
      case 'raft':
        return joined.replica.raftFrame(from, frame);
      case 'snapshot':
        return joined.replica.snapshotFrame(from, frame);
      case 'client':
        return handleFrame(joined, from, frame);
      default:
        throw new KvorumError('ERR_INVALID_ARGUMENT', `this version does not speak on the ${channel} channel`);
    }
  }

  peer(event: PeerEvent): void {
    const { startup, links, logger, name, remote, lastHellos, transport } = this.#options;
    const hello = event.type === 'refused' ? event.hello : event.peer.hello;
    if (hello !== null && isClient(hello)) return this.#client(event);
    startup.peer(event);
    if (event.type === 'refused') return this.#refused(event);
    const { peer } = event;
    const clusterId = startup.bootstrap.map?.clusterId ?? null;
    if (event.type === 'up' && isOfOtherCluster(peer.hello, clusterId)) {
      return dropForeignPeer(transport(), peer.id, peer.hello, clusterId);
    }
    const joined = this.#options.joined();
    joined?.ackedIndexes.linkChanged(peer.id);
    const { address } = peer;
    // Agents are unlimited in number, and gossip reports them. Their links open and close with
    // their use.
    const isPassing = isAgent(peer.hello);
    // First members are linked before the cluster exists.
    const belongs = peer.hello.clusterId !== null || (joined !== null && isMember(joined.replica, peer.id));
    if (!isPassing && belongs) {
      lastHellos.set(peer.id, {
        address,
        http: peer.hello.http,
        https: httpsOf(peer.hello),
        pid: peer.hello.pid,
        versions: versionsOf(peer.hello),
      });
    }
    const fields = { node: name, peer: peer.name, address };
    const lossLevel = joined?.members.hasSaidGoodbye(peer.id) === true ? 'info' : 'warn';
    switch (event.type) {
      case 'up':
        logger[isPassing ? 'debug' : 'info'](fields, 'peer is up');
        links().up(peer);
        if (isPassing) remote.up(peer, 'agent');
        // Followers do not speak with each other until an election, and then each millisecond
        // counts.
        else {
          transport().prepare(peer.id, 'raft');
          this.#options.copies.peerUp(peer);
          this.#options.clock.peerUp(peer.id, peer.hello);
          joined?.repairer.announce();
          joined?.replica.peersLinked(idsOf(transport()));
        }
        joined?.members.peerUp(peer);
        joined?.discovery.peerUp(peer);
        return;
      case 'down':
        logger[isPassing ? 'debug' : lossLevel](fields, 'the link to a peer closed');
        joined?.replica.peerDown(peer.id);
        for (const part of this.#options.parts()) part.peerDown?.(peer.id);
        links().down(peer.id);
        remote.down(peer.id);
        joined?.discovery.changed();
        return;
      case 'lost':
        logger[lossLevel](fields, 'the process of a peer is gone');
        joined?.replica.peerLost(peer.id);
    }
  }

  #client(event: PeerEvent): void {
    const { logger, name: node, remote } = this.#options;
    if (event.type === 'refused') {
      logger.info({ node, code: event.code, by: event.by }, `a client was not let in: ${event.message}`);
    } else if (event.type === 'up') remote.up(event.peer, 'client');
    else remote.down(event.peer.id);
  }

  /**
   * Stops this node if the members refuse it, because its disk is an old copy or another node has
   * its name.
   */
  #refused(event: Extract<PeerEvent, { type: 'refused' }>): void {
    const { fail, joined, logger, name, startup, verdictOn } = this.#options;
    // Instances that start together refuse each other until one has joined.
    const isRoutine =
      event.code === 'ERR_UNAVAILABLE' && event.hello?.clusterId === null && Boolean(event.hello.extra['voters']);
    logger[isRoutine ? 'debug' : 'warn'](
      { node: name, address: event.address, code: event.code, by: event.by },
      event.message,
    );
    const cluster = joined();
    if (event.by !== 'them' || cluster === null) return;
    // Only the refusal of a member counts. Another cluster may have the same secret, and a member
    // may have lost its disk.
    const { clusterId, replica } = cluster;
    const { hello } = event;
    if (hello === null || hello.clusterId !== clusterId) return;
    const [verdict, { code }] = [verdictOn(hello), event];
    if (verdict === undefined) return;
    if (code !== 'ERR_MEMBER_REPLACED' && code !== 'ERR_WRONG_CLUSTER' && code !== 'ERR_MEMBER_REMOVED') return;
    // Copies of two members admit each other, and then take the members themselves for copies.
    if (!verdict.ok && !mayHaveLeader(hello) && startup.stage === 'running') return;
    const error = new KvorumError(code, event.message);
    // A member that is alone has a majority at each start, and its log grows by itself.
    if (verdict.ok && isAlone(replica))
      return startup.disown(
        hello,
        `its data is from before ${hello.name} joined, and the cluster has gone on since`,
        error,
      );
    // A removed member may know none of the current members: all may have been replaced meanwhile.
    const known = replica.machine.members.some(({ peerId }) => peerId === hello.peerId);
    // An old disk lacks the members that have joined since. Their logs are longer.
    const isAhead = lastIndexOf(hello) > replica.core.status().persistedIndex;
    if (known || isAhead || code === 'ERR_MEMBER_REMOVED') fail(error, !verdict.ok);
  }
}

/** Returns the ids of all peers to which this node is linked. */
export function idsOf(transport: Pick<Transport, 'peers'>): NodeId[] {
  return transport.peers().map(({ id }) => id);
}
