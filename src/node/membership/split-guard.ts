/**
 * SplitGuard keeps a member with data from becoming a second cluster (ADR 0065).
 *
 * After `kvorum recover` on n3, the machines n1 and n2 may boot with their old disks. They are a
 * majority, and would grant the locks that n3 has granted. So a member that restarts neither votes
 * nor serves until it has reached a member with a leader, or has tried all its addresses. Then:
 *
 * - If it has met a successor, and no member with a leader, it stops and keeps a stop mark.
 * - If it is alone, and `join` leads to an unrelated cluster, it stops. Its data directory is most
 *   likely part of an image.
 *
 * The first rule holds until the member has known a leader. After that, only a member that is still
 * alone stops: if another cluster has its name and address, it is a wiped member that was cut off
 * at its start. In all other cases, both clusters alert.
 */
import type { Registry } from 'prom-client';
import { LiveMetrics } from '../../base/live-metrics.ts';
import { KvorumError, messageOf } from '../../errors.ts';
import { isVoter, members as idsOf } from '../../raft/configuration.ts';
import type { NodeId } from '../../raft/types.ts';
import type { DialFailure } from '../../transport/dial-failure.ts';
import { DIAL_TIMEOUT_MS } from '../../transport/limits.ts';
import type { Hello, PeerEvent } from '../../transport/types.ts';
import type { NodeContext } from '../peers/node-context.ts';
import { commit } from '../identity/identity.ts';
import { stageStopMark, stageTolerated, type StopMark } from '../records/stop-mark.ts';
import { isAlone } from '../replica/repair/repairer.ts';
import type { Replica } from '../replica/replica.ts';
import type { MemberPart } from '../types/member-part.ts';
import type { MemberConnections } from './member-connections.ts';
import { secondCluster, stoppedBy, type OtherClusters } from './other-clusters.ts';
import { isProvenMember, lastIndexOf, mayHaveLeader, RELATIONS } from './peer-standing.ts';

export interface SplitGuardOptions extends NodeContext {
  readonly dataDir: string;
  readonly replica: Replica;
  readonly others: OtherClusters;
  readonly connections: Pick<MemberConnections, 'addresses' | 'isResolved' | 'has' | 'isOfJoin'>;
  /** Stops this node. */
  readonly fail: (error: KvorumError) => void;
}

const POLL_INTERVAL_MS = 5;
/** Wait for silent addresses once a successor is met. A busy member may still have a leader. */
const BEFORE_STOP_MS = 3 * DIAL_TIMEOUT_MS;
const CONFIRM_TIMEOUT_MS = 2000;
const WARN_EVERY_MS = 600_000;

/** Failures that show that no other node is at an address. The rest may be a network that boots. */
const DEFINITE: ReadonlySet<DialFailure> = new Set(['port-closed', 'self', 'other-protocol']);

/** Results of the dials of a member that does not vote yet. */
interface Look {
  readonly startedMs: number;
  /** Addresses at which a node has answered, or at which there is none. */
  readonly answered: Set<string>;
  /** Addresses whose last dial was refused. The transport reports the same reason only once. */
  readonly refusing: Set<string>;
  /** Address → peer that has refused this node there, or was refused. */
  readonly refusals: Map<string, { readonly id: NodeId; readonly mustWait: boolean }>;
}

export class SplitGuard implements MemberPart {
  readonly #options: SplitGuardOptions;
  #look: Look | null = null;
  #isStopping = false;
  #isConfirming = false;
  #warnedMs = -Infinity;

  constructor(options: SplitGuardOptions) {
    this.#options = options;
  }

  /** True while this member must neither vote nor serve. */
  get isLooking(): boolean {
    return this.#look !== null || this.#isStopping;
  }

  /** Fields of `Hello.extra`. A learner that an operator forgets to stop must revive no voters. */
  get hello(): { readonly tolerates?: readonly string[] } {
    const { identity, others, replica } = this.#options;
    const isTold = others.tolerated.length > 0 && isVoter(replica.core.status().configuration, identity.id);
    return isTold ? { tolerates: others.tolerated } : {};
  }

  /**
   * Resolves when the member may vote, or when `hasEnded`. Rejects with ERR_WRONG_CLUSTER. Call it
   * in the turn in which the first dials begin.
   */
  async look(hasEnded: () => boolean): Promise<void> {
    const { env } = this.#options;
    const look: Look = { startedMs: env.now(), answered: new Set(), refusing: new Set(), refusals: new Map() };
    this.#look = look;
    while (this.#isStopping || !(this.#reachesLeader() || this.#isComplete(look))) {
      await new Promise<void>((resolve) => env.after(POLL_INTERVAL_MS, resolve));
      if (hasEnded()) return;
    }
    if (!this.#reachesLeader()) await this.#judge(look);
    this.#look = null;
  }

  /** `failure`: why a dial has reached no node. Null with a null `id`: one side has refused. */
  dialled(address: string, id: NodeId | null, failure: DialFailure | null): void {
    if (failure === null || DEFINITE.has(failure)) this.#look?.answered.add(address);
    if (id === null && failure === null) this.#look?.refusing.add(address);
    else this.#look?.refusing.delete(address);
  }

  peerRefused({ address, by, code, hello }: Extract<PeerEvent, { type: 'refused' }>): void {
    const { clusterId, connections, name, others, replica } = this.#options;
    this.#stopForLateSuccessor();
    if (hello === null) return void this.#look?.refusals.delete(address);
    // The peer is finding out whether this node runs on a copy: see process-conflicts.ts.
    const mustWait = by === 'them' && code === 'ERR_UNAVAILABLE' && hello.clusterId === clusterId;
    if (connections.addresses.includes(address)) this.#look?.refusals.set(address, { id: hello.id, mustWait });

    if (by !== 'them' || code !== 'ERR_MEMBER_REPLACED' || !isAlone(replica)) return;
    const other = others.sightings.find(({ id }) => id === hello.id);
    if (other?.relation !== 'unrelated' || others.tolerated.includes(other.clusterId)) return;
    const reason = `the cluster of ${other.name} knows ${name} at this address under another key`;
    this.#stop({ clusterId: other.clusterId, address: other.address, reason });
  }

  /** Stops a member that is alone, and that a later member of its own cluster has refused. */
  stopOldDisk({ address, name }: Hello, error: KvorumError): void {
    const reason = `its data is from before ${name} joined, and the cluster has gone on since`;
    this.#stop({ clusterId: this.#options.clusterId, address, reason }, error);
  }

  tick(nowMs: number): void {
    const { clusterId, logger, name, others } = this.#options;
    this.#stopForLateSuccessor();
    this.#tolerateSuccessors(nowMs);
    const other = others.sightings.find((sighting) => sighting.mayHaveLeader);
    if (other === undefined || nowMs - this.#warnedMs < WARN_EVERY_MS) return;
    this.#warnedMs = nowMs;
    logger.warn(
      { node: name, address: other.address, cluster: other.clusterId },
      `another cluster was found: ${other.name} at ${other.address} belongs to cluster ${other.clusterId}, and ${name} to ` +
        `cluster ${clusterId}. To keep one of the two, stop the members of the other, move their data aside, and let ` +
        'them join. To keep both, give each its own secret and addresses',
    );
  }

  register(registry: Registry): void {
    const help =
      'Number of other clusters with a leader that this member meets, by relation: successor (restored or ' +
      'recovered from this cluster), predecessor, sibling (restored from the same cluster), unrelated.';
    new LiveMetrics(registry).gauges('kvorum_other_clusters', help, ['relation'], (report) => {
      const serving = this.#options.others.sightings.filter((sighting) => sighting.mayHaveLeader);
      for (const relation of RELATIONS) {
        const ids = serving.flatMap((sighting) => (sighting.relation === relation ? sighting.clusterId : []));
        report({ relation }, new Set(ids).size);
      }
    });
  }

  #reachesLeader(): boolean {
    const { connections, identity, replica, transport } = this.#options;
    const { leader } = replica.core.status();
    if (leader !== null && leader !== identity.id) return true;
    return transport.peers().some(({ id, hello }) => connections.has(id) && hello.extra['hasLeader'] === true);
  }

  #isComplete({ answered, refusals, refusing, startedMs }: Look): boolean {
    const { connections, env, group, others, store, transport } = this.#options;
    const { addresses, isResolved } = connections;
    // Copies of two members would be a majority, so this wait has no limit of its own.
    if (addresses.some((address) => refusing.has(address) && refusals.get(address)?.mustWait === true)) return false;
    if (env.now() - startedMs >= (others.successors.length > 0 ? BEFORE_STOP_MS : DIAL_TIMEOUT_MS)) return true;
    // A member that has joined after this disk was written may be about to report a removal.
    const lastIndex = store.group(group).log.lastIndex();
    if (transport.peers().some(({ id, hello }) => !connections.has(id) && lastIndexOf(hello, group) > lastIndex))
      return false;
    return isResolved && addresses.every((address) => answered.has(address) || address === transport.address);
  }

  /** Rejects if this member, which reaches no leader, must not serve. */
  async #judge({ refusals }: Look): Promise<void> {
    const { connections, name, others, replica } = this.#options;
    if (isAlone(replica)) {
      for (const [address, { id }] of refusals) {
        const other = others.sightings.find((sighting) => sighting.id === id);
        if (other === undefined || !connections.isOfJoin(address)) continue;
        if (['successor', 'predecessor'].includes(other.relation) || others.tolerated.includes(other.clusterId))
          continue;
        const reason = `its data is a cluster of its own, but join leads to ${other.name} of another cluster`;
        throw secondCluster(name, { clusterId: other.clusterId, address, reason }, 'start it without that address');
      }
      return;
    }
    const mark = this.#markForSuccessor();
    if (mark !== null) throw await this.#mark(mark);
  }

  /** Returns null unless a successor serves, and no linked member may have a leader. */
  #markForSuccessor(): StopMark | null {
    const { others, transport } = this.#options;
    const [successor] = others.successors;
    if (successor === undefined) return null;
    if (transport.peers().some(({ hello, credential }) => isProvenMember(hello, credential) && mayHaveLeader(hello)))
      return null;
    const { address, clusterId, name } = successor;
    const reason = `its cluster has no leader, and ${name} at ${address} continues its data after a restore or recovery`;
    return { clusterId, address, reason };
  }

  /**
   * When power returns to all machines, the successor may boot a moment after the old members. A
   * member without links goes on: it cannot serve, and has not heard what the others tolerate.
   */
  #stopForLateSuccessor(): void {
    const { connections, replica, transport } = this.#options;
    if (this.isLooking || replica.hasHadLeader || !transport.peers().some(({ id }) => connections.has(id))) return;
    const mark = this.#markForSuccessor();
    if (mark !== null) this.#stop(mark);
  }

  /** Refuses calls at once, and stops the node when the mark is on disk. */
  #stop(mark: StopMark, error?: KvorumError): void {
    const { fail } = this.#options;
    if (this.#isStopping) return;
    this.#isStopping = true;
    this.#mark(mark).then(
      (marked) => fail(error ?? marked),
      (cause: unknown) => fail(new KvorumError('ERR_STORE_POISONED', messageOf(cause), { cause })),
    );
  }

  /** Resolves with the error of the stop when its mark is on disk. */
  async #mark(mark: StopMark): Promise<KvorumError> {
    const { store } = this.#options;
    stageStopMark(store, mark);
    await commit(store);
    return stoppedBy(mark, this.#options);
  }

  /** A read proves that a majority works. A leader that was frozen only believes that it leads. */
  #tolerateSuccessors(nowMs: number): void {
    const { identity, others, replica, staged, store } = this.#options;
    const clusterIds = others.successors.map(({ clusterId }) => clusterId);
    if (clusterIds.length === 0 || this.#isConfirming || replica.softState.leader === null) return;
    this.#isConfirming = true;
    const done = (error: KvorumError | null): void => {
      this.#isConfirming = false;
      if (error !== null) return;
      others.tolerate(clusterIds);
      // The only voter may find no member that remembers this over its restart.
      const { configuration } = replica.core.status();
      if (idsOf(configuration).some((id) => id !== identity.id && isVoter(configuration, id))) return;
      for (const clusterId of clusterIds) stageTolerated(store, clusterId);
      staged();
    };
    replica.read({ deadline: nowMs + CONFIRM_TIMEOUT_MS, done });
  }
}
