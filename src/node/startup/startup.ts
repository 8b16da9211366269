/**
 * Startup drives the start of a node with a replica. It gathers the facts for start-decision.ts,
 * does what that decides, and writes the marks. `enter` finds the cluster of the node, and `admit`
 * lets its replica vote. Later events can still stop the member, by the same decision.
 */
import { isLoopbackHost } from '../../base/hosts.ts';
import { KvorumError, messageOf } from '../../errors.ts';
import type { NodeId } from '../../raft/types.ts';
import { parseAddress } from '../../transport/address.ts';
import { describeDialFailure, type DialFailure } from '../../transport/dial-failure.ts';
import { BACKOFF_MAX_MS, DIAL_TIMEOUT_MS, REFUSED_RETRY_MS } from '../../transport/limits.ts';
import type { Channel, Hello, PeerCredential, PeerEvent } from '../../transport/types.ts';
import { BackupGuard } from '../backup/backup-guard.ts';
import { loadOpenMark, MarkGuard, placeOf, type OpenMark } from '../backup/mark-guard.ts';
import { openRepository } from '../backup/repository/open-repository.ts';
import { commit } from '../identity/identity.ts';
import { Bootstrap } from '../membership/bootstrap.ts';
import { Canvass } from '../membership/founding/canvass.ts';
import { Pledge } from '../membership/founding/pledge.ts';
import { ResumeOrder } from '../membership/founding/resume-order.ts';
import { Resumer } from '../membership/founding/resumer.ts';
import { OrderResult } from '../membership/founding/resumption.ts';
import { StartOver } from '../membership/founding/start-over.ts';
import { JoinClient } from '../membership/join-client.ts';
import type { MemberConnections } from '../membership/member-connections.ts';
import type { ResolvedOptions } from '../options/options.ts';
import { AddressTable, failureOf, type AddressRow } from '../peers/address-table.ts';
import { keepLinksOf } from '../peers/foreign-links.ts';
import { FRAME } from '../peers/frame-kinds.ts';
import { fieldsOf, isAgent, isClient, isProvenMember, lastIndexOf, mayHaveLeader } from '../peers/hello-fields.ts';
import type { PeerRuntime } from '../peers/peer-runtime.ts';
import { MAX_MEMBERS, type ClusterMap } from '../records/cluster-map.ts';
import { hasResumed, loadFirstStart, stageFirstStart } from '../records/lineage.ts';
import { loadStopMark, stageStopMark, type StopMark } from '../records/stop-mark.ts';
import { stageFirstEntries } from '../replica/first-entry.ts';
import { isAlone } from '../replica/repair/repairer.ts';
import type { Replica } from '../replica/replica.ts';
import type { MemberPart } from '../types/member-part.ts';
import { OtherClusters, type Sighting } from './other-clusters.ts';
import { decideStart, type EmptyFacts, type MemberFacts, type StopReason } from './start-decision.ts';
import { awaitingEmptyNode, clusterExists, restoredBeside, stoppedBy } from './start-messages.ts';

/** `stopping`: the stop mark is being written. Only a `running` node votes and serves. */
export type StartStage = 'opening' | 'forming' | 'joining' | 'looking' | 'running' | 'stopping';

interface Member {
  readonly replica: Replica;
  readonly connections: MemberConnections;
  /** Stops the running node. */
  readonly fail: (error: KvorumError) => void;
  readonly startOver: (next: StartOver) => void;
}

/** The longest gap between two dials of a member, and a second for the handshake. */
const LISTEN_MS = Math.max(DIAL_TIMEOUT_MS + BACKOFF_MAX_MS, REFUSED_RETRY_MS) + 1000;
/** Wait for silent addresses once all first members have met. A member restarts in less time. */
const SEARCH_MS = 30_000;
/** A wait that ends within this time is not worth a line in the log. */
const BRIEF_MS = 1000;
/** Results that show what is at an address. The others may come from a network that boots. */
const DEFINITE = new Set<AddressRow['result']>(['linked', 'refused', 'port-closed', 'self', 'other-protocol']);

export class Startup implements MemberPart {
  readonly bootstrap: Bootstrap;
  readonly others: OtherClusters;
  stage: StartStage = 'opening';
  /** Set on a node that is to join a running cluster, or has joined one since it started. */
  joining: JoinClient | null = null;
  /** Set on a member that must end the mark of a final backup before its replica runs. */
  readonly markGuard: MarkGuard | null;
  readonly #resumer: Resumer | null;
  readonly #runtime: PeerRuntime;
  readonly #options: ResolvedOptions;
  readonly #canvass: Canvass | ResumeOrder | null;
  readonly #isSole: boolean;
  /** The addresses of the options, until the connections of a member take them over. */
  readonly #table: AddressTable;
  /** Address → member of a formed cluster that a sole first member has met, however long ago. */
  readonly #formed = new Map<string, Hello>();
  #backups: BackupGuard | null = null;
  /** Begin of the current wait. */
  #sinceMs = 0;
  #listenUntilMs = 0;
  /** Time since which the first members wait for nothing but the search. */
  #gatheredMs = Infinity;
  #hasMetEmptyNode = false;
  #member: Member | null = null;
  #disowned: { readonly mark: StopMark; readonly error?: KvorumError | undefined } | null = null;

  /** Throws ERR_CONFIG. `staged`: something was staged for a synced commit of the store. */
  constructor(runtime: PeerRuntime, staged: () => void) {
    const { credentials, env, identity, options, platform, store, waits } = (this.#runtime = runtime);
    const { initialCluster, join, name, signal } = (this.#options = options);
    const [log, { isFounder, resumption }] = [this.#log, platform];
    this.#isSole = Object.keys(initialCluster).length === 1;
    const founding = { env, id: identity.id, addresses: join ?? [], signal, log, resumption };
    this.#canvass = isFounder === true ? new (resumption?.backup === null ? ResumeOrder : Canvass)(founding) : null;
    const mayResume = options.role === 'voter' && options.voters !== null && platform.replaceStore !== undefined;
    // With only a join token, the instance could admit no other member.
    this.#resumer =
      mayResume && options.backup && credentials.secret !== null ? new Resumer(runtime, options.backup) : null;
    this.others = new OtherClusters(runtime, staged);
    this.#table = new AddressTable({
      env,
      transport: () => runtime.transport,
      takesAll: true,
      skips: (address) => !this.#isSearched(address),
      changed: () => this.bootstrap.consider(),
    });
    this.bootstrap = new Bootstrap({
      store,
      identity,
      name,
      initialCluster,
      log,
      report: waits.report,
      isHeld: () => this.#mayHaveBackups,
      objection: (isGathered) => this.#objection(isGathered),
      featureLevel: runtime.supportedLevel,
      stage: (map) => stageFirstEntries(store, map),
      schedule: (delayMs, task) => env.after(delayMs, task),
    });
    const [cluster, mark] = [this.bootstrap.map, this.#openMark()];
    this.markGuard = cluster && mark && new MarkGuard({ options, platform, cluster, mark, store });
    // A node whose data belongs to a cluster restarts as a member, whatever its options say.
    if (this.bootstrap.map !== null || decideStart(this.#emptyFacts()).action !== 'join') return;
    credentials.assertAny();
    this.joining = this.#joinClient(join!, false);
  }

  /** True for a restored member that has never served. */
  get isFirstStart(): boolean {
    return loadFirstStart(this.#runtime.store) !== null;
  }

  /** Fields of the Hello about resumptions. */
  get resumeFields(): Readonly<Record<string, unknown>> {
    const { resumed } = this.markGuard?.mark ?? {};
    return { resumes: this.#resumer !== null && this.#resumes, ...(resumed && { resumed }) };
  }

  /**
   * Claims the final backup that this disk has stored or restored. Call it before the peer port
   * opens, so that no instance meets a cluster that may yet withdraw. Rejects as `MarkGuard.run`,
   * or with `StartOver`.
   */
  async claimBackup(): Promise<void> {
    if (this.markGuard!.mark.name === null) return;
    try {
      await this.#endMark();
    } catch (error) {
      if (!KvorumError.is(error, 'ERR_BOOTSTRAP_CONFLICT')) throw error;
      if (this.#resumes || this.markGuard!.mark.resumed !== undefined) throw new StartOver(error.message);
      const advice = 'That backup has all data of this node: start it with an empty data directory';
      throw new KvorumError(error.code, `${error.message}. ${advice}`);
    }
  }

  /** Ends all work on backups. Resolves when the data directory is free of it. Never rejects. */
  async abort(): Promise<void> {
    this.markGuard?.stop();
    await this.#resumer?.stop();
  }

  /** Throws if the member has a stop mark. Call it before the peer port opens. */
  checkMark(): void {
    const mark = loadStopMark(this.#runtime.store);
    if (mark !== null && !this.isFirstStart) throw stoppedBy(mark, this.#options);
  }

  /**
   * Resolves with the map of the cluster that this node belongs to from now on. Rejects as
   * `Bootstrap.run` and `JoinClient.run`, with ERR_WRONG_CLUSTER, or with the signal's reason.
   */
  async enter(): Promise<ClusterMap> {
    const { env, transport, waits } = this.#runtime;
    this.#sinceMs = env.now();
    try {
      if (this.#canvass !== null) {
        if (this.bootstrap.map === null) await this.#formAlone();
        const result = await this.#canvass.run(transport);
        if (result !== undefined) throw new OrderResult(result);
      } else if (this.bootstrap.map !== null) this.stage = 'looking';
      if (this.isFirstStart) await this.#checkRestored();
      if (this.markGuard?.mark.name === null) await this.#endMark();
      return this.bootstrap.map ?? (await (this.joining === null ? this.#form() : this.#join(this.joining)));
    } finally {
      this.#backups?.stop();
      this.#table.dial([]);
      waits.current = null;
    }
  }

  /** Resolves when the member is `running`, or when `hasEnded`. Rejects if it must not serve. */
  async admit(member: Member, hasEnded: () => boolean): Promise<void> {
    const { env, transport, waits } = this.#runtime;
    [this.#member, this.#sinceMs] = [member, env.now()];
    // A new member has met these before it had a cluster.
    for (const { hello, credential } of transport.peers()) this.#noteMember(hello, credential);
    while (this.stage === 'looking') {
      const decision = decideStart(this.#memberFacts(member));
      if (decision.action === 'stop') throw this.#startOver() ?? (await this.#stop(decision.reason));
      if (decision.action !== 'wait') break;
      const doubt = 'waiting until the members give up another process of this member. If it runs, stop one of the two';
      await this.#wait(decision.reason === 'doubted' ? doubt : null);
      if (hasEnded()) return;
    }
    [this.stage, waits.current] = ['running', null];
  }

  tick(nowMs: number): void {
    this.#review();
    if (this.#member !== null) this.others.tick(nowMs, this.#member.replica, this.bootstrap.map!.clusterId);
  }

  close(): void {
    this.#member = null;
  }

  // Events of the peer port.

  /** Takes the Hello of each handshake, before the peer is admitted or refused. */
  met(hello: Hello, credential: PeerCredential): void {
    const { address, clusterId } = hello;
    if (isProvenMember(hello, credential)) this.#canvass?.metCluster(hello);
    this.#noteMember(hello, credential);
    // Once this member has met a rival, only the emptied rival shows the choice of an operator.
    if (clusterId === null && !isAgent(hello) && !isClient(hello))
      this.#hasMetEmptyNode ||= address === (loadStopMark(this.#runtime.store)?.address ?? address);
    if (this.bootstrap.map !== null || !this.#isSole || credential.type !== 'secret') return;
    // The node at this address may have lost its data, too.
    this.#formed.delete(address);
    if (isProvenMember(hello, credential) && this.#formed.size < MAX_MEMBERS) this.#formed.set(address, hello);
    this.bootstrap.consider();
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
    if (this.#table.dialled(address, id, failure)) this.bootstrap.consider();
    for (const part of [this.#canvass, this.joining, this.#member?.connections]) part?.dialled(address, id, failure);
  }

  peer(event: PeerEvent): void {
    for (const part of [this.bootstrap, this.#canvass, this.joining]) part?.peer(event);
    if (event.type !== 'refused') return;
    if ((this.#member?.connections.table ?? this.#table).refused(event)) this.bootstrap.consider();
    const other = this.others.rivals.find(({ id, relation }) => id === event.hello?.id && relation === 'unrelated');
    if (other === undefined || event.by !== 'them' || event.code !== 'ERR_MEMBER_REPLACED') this.#review();
    else
      this.disown(other, `the cluster of ${other.name} knows ${this.#options.name} at this address under another key`);
  }

  /** A peer has shown that its cluster has gone on without the data of this member. */
  disown({ clusterId, address }: Hello, reason: string, error?: KvorumError): void {
    this.#disowned ??= { mark: { clusterId: clusterId!, address, reason }, error };
    this.#review();
  }

  #noteMember(hello: Hello, credential: PeerCredential): void {
    if (this.bootstrap.map !== null && isProvenMember(hello, credential)) this.others.met(hello, this.bootstrap.map);
  }

  // A node without data.

  #emptyFacts(): EmptyFacts {
    const { join, joins, voters } = this.#options;
    const nowMs = this.#runtime.env.now();
    const mayJoin = this.#canvass === null && (join !== null || voters !== null);
    return {
      data: 'empty',
      may: mayJoin ? (joins && join !== null ? 'join' : 'either') : 'form',
      hasMetCluster: this.#formedMember !== undefined,
      isListening: nowMs < this.#listenUntilMs,
      mayHaveBackups: this.#mayHaveBackups,
      isSearching: this.#silent !== '' && nowMs - this.#gatheredMs < SEARCH_MS,
    };
  }

  get #mayHaveBackups(): boolean {
    return this.#backups === null ? Boolean(this.#options.backup) : this.#backups.reason !== null;
  }

  get #formedMember(): Hello | undefined {
    const atJoin = this.#table.rows.flatMap(({ result, refusal }) => (result === 'refused' && refusal?.hello) || []);
    return [...this.#formed.values(), ...atJoin].find(({ clusterId }) => clusterId !== null);
  }

  /** Describes the addresses in `join` that may still lead to a cluster; '' for none. */
  get #silent(): string {
    const silent = this.#table.rows.flatMap((row) => {
      const [{ address, result, refusal }, failure] = [row, failureOf(row)];
      const waitsToo = refusal?.hello && fieldsOf(refusal.hello).join !== null;
      // The nodes that are to join a sole first member may be started once it is ready.
      if (result === 'linked' || result === 'self' || waitsToo || (this.#isSole && result !== 'pending')) return [];
      return failure === null ? address : `${address} (${describeDialFailure(failure)})`;
    });
    return silent.join(', ') || (this.#table.isResolved ? '' : 'a name in join is not resolved yet');
  }

  /** A router may not let a node reach its own address, and bootstrap dials the first members. */
  #isSearched(address: string): boolean {
    const { advertise, initialCluster, listen, name } = this.#options;
    if ([listen, advertise, initialCluster[name]].includes(address)) return false;
    return (
      this.bootstrap.map !== null || !Object.values(initialCluster).map(withoutAlias).includes(withoutAlias(address))
    );
  }

  /** See `BootstrapOptions.objection`. */
  #objection(isGathered: boolean): KvorumError | string | null {
    this.#gatheredMs = isGathered ? Math.min(this.#gatheredMs, this.#runtime.env.now()) : Infinity;
    const [decision, silent] = [decideStart(this.#emptyFacts()), this.#silent];
    if (decision.action === 'form' && silent !== '')
      this.#log(`the first members form a new cluster, because no cluster to join was found: ${silent}`);
    if (decision.action === 'form') return null;
    if (decision.action !== 'wait') return clusterExists(this.#formedMember!, this.#options);
    if (decision.reason === 'backups') return this.#backups?.reason ?? 'the backups are not listed yet';
    if (decision.reason === 'search') return `waiting for an answer where a cluster to join may be: ${silent}`;
    return `listening for ${LISTEN_MS / 1000} s, to see that no cluster has a member at this address`;
  }

  /**
   * Forms the cluster with the other first members, or joins it as a new member if it exists. If
   * its members then lose their data too, the first members form a new cluster after all. That is
   * as safe as a restart: the identity of this node has never voted.
   */
  async #form(): Promise<ClusterMap> {
    const { backup, initialCluster, join, logger, name: node, signal } = this.#options;
    const { addresses, env, platform, transport } = this.#runtime;
    if (this.#isSole && mayBeDialled(this.#options)) this.#listenUntilMs = env.now() + LISTEN_MS;
    if (backup !== null && backup !== false) {
      this.#backups = new BackupGuard({
        env,
        open: (aborted) => (platform.openRepository ?? openRepository)(backup.to, aborted),
        warn: (message) => logger.warn({ node }, message),
        changed: () => this.bootstrap.announce(),
      });
    }
    for (; ; this.bootstrap.startOver()) {
      [this.stage, this.joining, this.#gatheredMs] = ['forming', null, Infinity];
      this.#table.dial(join?.filter((address) => this.#isSearched(address)) ?? []);
      try {
        return await (this.#isSole ? this.#formAlone() : this.bootstrap.run(transport, { signal }));
      } catch (error) {
        if (decideStart({ ...this.#emptyFacts(), hasMetCluster: true }).action !== 'join') throw error;
        if (!(this.#isSole ? KvorumError.is(error, 'ERR_MEMBER_REPLACED') : await this.bootstrap.withdraw()))
          throw error;
      }
      this.#log(`the cluster is formed already, and this node has no data: it joins as a new member`);
      this.#table.dial([]);
      // The members in `join` may have been replaced meanwhile.
      const joining = (this.joining = this.#joinClient([...addresses.contacts, ...this.#formed.keys()], true));
      // Dials at once, and says that it wants to join. Connected first members are dialled again,
      // too: they must not count on this node any more, and may have joined meanwhile.
      for (const address of Object.values(initialCluster)) transport.disconnect(address);
      for (const { id, name } of transport.peers()) if (Object.hasOwn(initialCluster, name)) transport.hangUp(id);
      try {
        return await this.#join(joining);
      } catch (error) {
        if (!joining.hasFoundNoCluster) throw error;
      }
      this.#log('reached no member of the cluster for 30 s: waiting to form a new one with the first members');
    }
  }

  async #formAlone(): Promise<ClusterMap> {
    for (let objection = this.#objection(true); objection !== null; objection = this.#objection(true)) {
      if (typeof objection !== 'string') throw objection;
      await this.#wait(objection, 'info');
    }
    return await this.bootstrap.formAlone(this.#runtime.addresses.advertised);
  }

  #joinClient(addresses: readonly string[], isWiped: boolean): JoinClient {
    const { options, platform } = this.#runtime;
    const pledge = options.voters === null || isWiped ? null : new Pledge(options, platform, this.#resumer);
    return JoinClient.of(this.#runtime, { addresses, isWiped, ...(pledge && { pledge }) });
  }

  async #join(joining: JoinClient): Promise<ClusterMap> {
    this.stage = 'joining';
    const map = await joining.run(this.#runtime.transport, { signal: this.#options.signal });
    // A restore that waits for its next bytes would keep the lock of the data directory.
    void this.#resumer?.stop();
    this.bootstrap.settled(map);
    keepLinksOf(this.#runtime.transport, map.clusterId);
    return map;
  }

  // A node with data.

  get #resumes(): boolean {
    const { backup } = this.#options;
    return backup !== null && backup !== false && backup.resume;
  }

  #openMark(): OpenMark | null {
    const [{ identity, store }, { map }] = [this.#runtime, this.bootstrap];
    const [stored, place] = [loadOpenMark(store), placeOf(this.#options.backup)];
    if (stored !== undefined) return stored || null;
    const { voters, votersOutgoing } = store.log.configurations.at(-1)?.configuration ?? {};
    const isRestored = map?.lineage !== undefined && map.members[0]?.id === identity.id;
    const isSoleVoter = voters?.join() === identity.id && votersOutgoing?.length === 0;
    return this.#options.ephemeral && isRestored && isSoleVoter && place !== null ? { place, name: null } : null;
  }

  async #endMark(): Promise<void> {
    const { waits } = this.#runtime;
    await this.markGuard!.run((reason) => waits.report(reason, undefined, 'warn'), this.#options.signal);
    waits.current = null;
  }

  /** With `backup.resume`, a member need not stop for a cluster that has all its writes. */
  #startOver(): StartOver | null {
    const own = this.bootstrap.map!;
    const later = this.others.rivals.find((other) => hasResumed(fieldsOf(other).map ?? other, own));
    if (!this.#resumes || later === undefined) return null;
    return new StartOver(`cluster ${later.clusterId} has resumed from the final backup of cluster ${own.clusterId}`);
  }

  /**
   * A restore on each of three machines, as etcd requires, makes three clusters. If they meet,
   * the smallest name prevails. A silent address may hide a rival, so only the first name of the
   * initial cluster starts by itself, and a member whose operator has declared the others lost.
   */
  async #checkRestored(): Promise<void> {
    const { initialCluster, joins, name } = this.#options;
    const { addresses, store } = this.#runtime;
    const [after, { clusterId }] = [loadFirstStart(store), this.bootstrap.map!];
    // The canvass has tried all addresses of a founder.
    const given = this.#canvass === null ? addresses.contacts.filter((address) => this.#isSearched(address)) : [];
    const isFirst = !joins && Object.keys(initialCluster).every((other) => name <= other);
    const needsEmptyNode = (after === 'refused' || (after === 'restore' && !isFirst)) && given.length > 0;
    const yields = (other: Sighting): boolean =>
      fieldsOf(other).firstStart && (name === other.name ? clusterId < other.clusterId : name < other.name);
    for (this.#table.dial(given); ;) {
      const { isResolved, rows } = this.#table;
      const rival = this.others.at(rows).find((other) => !yields(other));
      const taken = rows.filter((row) => row.result === 'refused' && this.others.at([row]).length > 0);
      const pending = rows.filter(({ result }) => result === 'pending');
      const decision = decideStart({
        data: 'restored',
        rival: rival === undefined ? (taken.length > 0 ? 'yielding' : 'none') : 'prevailing',
        hasTriedAll: isResolved && pending.length === 0,
        awaitsEmptyNode: needsEmptyNode && !this.#hasMetEmptyNode,
      });
      if (decision.action === 'stop') {
        stageFirstStart(store, 'refused');
        await this.#mark(markOf(rival!, `it was restored beside ${rival!.name}`));
        throw restoredBeside(rival!, this.#options);
      }
      if (decision.action !== 'wait') break;
      const open = [...taken, ...pending].map(({ address }) => address).join(', ') || given.join(', ');
      const looking = `waiting to see that no other restored member runs at ${open}`;
      await this.#wait(decision.reason === 'rival' ? looking : awaitingEmptyNode(loadStopMark(store), this.#options));
    }
    stageFirstStart(store, null);
    stageStopMark(store, undefined);
    await commit(store);
  }

  #memberFacts({ connections, replica }: Member): MemberFacts {
    const { env, identity, store, transport } = this.#runtime;
    const { isResolved, rows } = connections.table;
    const { configuration, leader } = replica.core.status();
    const peers = transport.peers().filter(({ hello, credential }) => isProvenMember(hello, credential));
    const members = peers.filter(({ id }) => connections.has(id));
    const isLed = (leader ?? identity.id) !== identity.id || members.some(({ hello }) => fieldsOf(hello).hasLeader);
    const isUntold = peers.some(({ hello }) => mayHaveLeader(hello));
    // A member that has joined after this disk was written may be about to report a removal.
    const lastIndex = store.log.lastIndex();
    const expectsNews = peers.some(({ id, hello }) => !connections.has(id) && lastIndexOf(hello) > lastIndex);
    const isAnswered = isResolved && !expectsNews && rows.every(({ result }) => DEFINITE.has(result));
    const timeouts = (env.now() - this.#sinceMs) / DIAL_TIMEOUT_MS;
    const refusals = rows.flatMap(({ result, refusal }) =>
      result === 'refused' && refusal?.by === 'them' ? refusal : [],
    );
    const voters = new Set([...configuration.voters, ...configuration.votersOutgoing]);
    const isSoleVoter = this.#options.voters !== null && voters.size === 1 && voters.has(identity.id);
    // A rival without a leader may be electing one, which the next dial shows.
    const dialsAgain = isSoleVoter && this.#rivalsAtJoin.length > 0 && this.#rivalAtJoin === undefined && timeouts < 3;
    const { clusterId } = this.bootstrap.map!;
    return {
      data: 'member',
      stage: this.stage === 'looking' ? 'looking' : replica.hasHadLeader ? 'led' : 'electing',
      isAlone: isAlone(replica),
      isSoleVoter,
      links: isLed ? 'led' : isUntold ? 'untold' : members.length > 0 ? 'leaderless' : 'none',
      dials: dialsAgain ? 'open' : isAnswered || timeouts >= 3 ? 'over' : timeouts >= 1 ? 'late' : 'open',
      isDoubted: refusals.some(({ code, hello }) => code === 'ERR_UNAVAILABLE' && hello?.clusterId === clusterId),
      hasSuccessor: this.others.successor !== undefined,
      hasRivalAtJoin: this.#rivalAtJoin !== undefined,
      isDisowned: this.#disowned !== null,
    };
  }

  get #rivalsAtJoin(): readonly Sighting[] {
    const atJoin = this.others.at(this.#member!.connections.table.rowsOf(this.#options.join ?? []));
    // Equal instances shrink to one member by routine, and `join` names the cluster that counts.
    const relations = ['sibling', 'unrelated', ...(this.#options.voters === null ? [] : ['successor'])];
    return this.others.rivals.filter((one) => atJoin.includes(one) && relations.includes(one.relation));
  }

  /** A member with spares may be production, which an old disk without a leader must not stop. */
  get #rivalAtJoin(): Sighting | undefined {
    return this.#rivalsAtJoin.find((one) => isAlone(this.#member!.replica) || mayHaveLeader(one));
  }

  /** Decides again for a running member. Without a rival there is nothing to decide. */
  #review(): void {
    const member = this.#member;
    if (member === null || this.stage !== 'running' || (this.#disowned ?? this.others.successor) === undefined) return;
    const decision = decideStart(this.#memberFacts(member));
    // A member with peers is not disowned later, when it happens to be alone.
    if (decision.action !== 'stop') return void (this.#disowned = null);
    const next = this.#startOver();
    if (next !== null) return member.startOver(next);
    this.#stop(decision.reason).then(member.fail, (cause: unknown) =>
      member.fail(new KvorumError('ERR_STORE_POISONED', messageOf(cause), { cause })),
    );
  }

  /** Resolves with the error of the stop when its mark is on disk. */
  async #stop(why: StopReason): Promise<KvorumError> {
    const other = why === 'successor' ? this.others.successor : this.#rivalAtJoin;
    const reason =
      why === 'successor'
        ? `its cluster has no leader, and ${other?.name} at ${other?.address} continues its data after a restore or recovery`
        : `its data is a cluster of its own, but join leads to ${other?.name} of another cluster`;
    const { mark, error } = why === 'disowned' ? this.#disowned! : { mark: markOf(other!, reason), error: undefined };
    await this.#mark(mark);
    return error ?? stoppedBy(mark, this.#options);
  }

  /** Refuses calls at once. Every stop of a node with data passes here. */
  #mark(mark: StopMark): Promise<void> {
    this.stage = 'stopping';
    stageStopMark(this.#runtime.store, mark);
    return commit(this.#runtime.store);
  }

  /** Pauses before the next decision. `reason`: null for a wait that soon ends by itself. */
  async #wait(reason: string | null, level: 'info' | 'warn' = 'warn'): Promise<void> {
    const { env, waits } = this.#runtime;
    const isBrief = env.now() - this.#sinceMs < BRIEF_MS;
    if (reason !== null && (level === 'info' || !isBrief)) waits.report(reason, undefined, level);
    await new Promise<void>((resolve) => env.after(isBrief || reason === null ? 5 : 20, resolve));
    this.#options.signal?.throwIfAborted();
  }

  readonly #log = (message: string): void => this.#options.logger.info({ node: this.#options.name }, message);
}

function markOf({ clusterId, address }: Sighting, reason: string): StopMark {
  return { clusterId, address, reason };
}

/** False for a node that no cluster can know, and for that of a developer, which starts at once. */
function mayBeDialled({ advertise, join, listen, secret }: ResolvedOptions): boolean {
  if (secret === null || listen === null || parseAddress(listen).port === 0) return false;
  return join !== null || [listen, advertise ?? listen].some((address) => !isLoopbackHost(parseAddress(address).host));
}

/** Makes the addresses of a port equal if they differ only in the name of the local machine. */
function withoutAlias(address: string): string {
  const { host, port } = parseAddress(address);
  return isLoopbackHost(host) ? `localhost:${port}` : address;
}
