/**
 * Builds the Hello of this node, and decides whether a peer is admitted. Before the cluster is
 * formed these are first members; afterwards members, nodes that want to join, agents and clients.
 */
import { GROUP } from '../../raft/types.ts';
import type { Hello, PeerCredential, AdmissionResult } from '../../transport/types.ts';
import { fieldsOf, isAgent, isClient, type HelloFields } from '../peers/hello-fields.ts';
import { isStartOfCopy, checkClient, checkHello, otherCopy } from './admission-rules.ts';
import type { Bootstrap } from './bootstrap.ts';
import type { CopyReports } from '../peers/copy-reports.ts';
import type { JoinClient } from './join-client.ts';
import type { AppliedMemberMap } from '../../machine/members.ts';
import type { PeerHistory } from '../peers/peer-history.ts';
import type { PeerRuntime } from '../peers/peer-runtime.ts';
import type { ProcessConflicts } from '../peers/process-conflicts.ts';
import { startsOf } from '../identity/starts.ts';

export interface PeerAdmissionOptions {
  readonly runtime: Pick<PeerRuntime, 'hello' | 'identity' | 'platform' | 'store'>;
  readonly bootstrap: Bootstrap;
  readonly standing: () => Pick<HelloFields, 'firstStart' | 'hasLeader' | 'tolerates'>;
  /** Set on a node that is to join a running cluster. */
  readonly joining: () => JoinClient | null;
  readonly history: PeerHistory;
  readonly conflicts: ProcessConflicts;
  readonly copies: CopyReports;
  /** Called when `history` has a new record that must be on disk soon. */
  readonly remembered: () => void;
  /** Members of the state machine; null before this node has joined. */
  readonly members: () => AppliedMemberMap | null;
  /** Feature level of the cluster. */
  readonly featureLevel: () => number;
  readonly judgeCaller: (hello: Hello, credential: PeerCredential) => AdmissionResult;
}

/** Limit on remembered nodes that are joining. */
const MAX_JOINING = 256;

export class PeerAdmission {
  readonly #options: PeerAdmissionOptions;
  /**
   * Member id → process that was admitted last. A hello can wait in a socket while the same process
   * acknowledges newer entries over another connection. Its `lastIndex` then looks like a
   * rolled-back disk. Such a peer is told to dial again instead of being refused.
   */
  readonly #admitted = new Map<string, string>();
  /**
   * The same for the last nodes that asked to join. A node may be a member by the time that an
   * older hello of it is read.
   */
  readonly #joining = new Map<string, string>();

  constructor(options: PeerAdmissionOptions) {
    this.#options = options;
  }

  hello(): Hello {
    const { runtime, bootstrap } = this.#options;
    const joining = this.#options.joining();
    const clusterId = bootstrap.map?.clusterId ?? null;
    return runtime.hello(clusterId, {
      bootstrap: bootstrap.facts(),
      ...this.#options.standing(),
      lastIndex: { [GROUP]: runtime.store.log.lastIndex() },
      starts: runtime.identity.starts,
      ...(clusterId === null && joining !== null ? { join: joining.role, role: joining.role } : {}),
    });
  }

  admit(hello: Hello, credential: PeerCredential): AdmissionResult {
    const { bootstrap, judgeCaller } = this.#options;
    const joining = this.#options.joining();
    const { map } = bootstrap;
    const known = this.#options.members();
    const members = known === null || known.members.length === 0 ? (map?.members ?? []) : known.members;
    // The node asks other members, and may come back.
    if (credential.type === 'token' && map === null && fieldsOf(hello).join !== null) return NOT_FORMED;
    // A join token admits a node once, for its join request. A node that belongs to the cluster has
    // the secret.
    if (credential.type === 'token' && (map === null || hello.clusterId !== null || fieldsOf(hello).join === null)) {
      const message = `a join token is for a node that joins a formed cluster: ${hello.name} needs the secret`;
      return { ok: false, code: 'ERR_BAD_TOKEN', message };
    }
    if (credential.type === 'agentKey' && !isAgent(hello)) {
      const message = `${hello.name} has the key of an agent: a member or a client needs the secret of the cluster`;
      return { ok: false, code: 'ERR_FORBIDDEN', message };
    }
    if (isClient(hello)) {
      return checkClient({ clusterId: map?.clusterId ?? null, members }, hello) ?? judgeCaller(hello, credential);
    }
    const { hasLeader, process } = fieldsOf(hello);
    if (map === null) {
      const result =
        joining !== null ? joining.judge(hello) : fieldsOf(hello).join !== null ? NOT_FORMED : bootstrap.judge(hello);
      if (result.ok && typeof process === 'string') this.#admitted.set(hello.id, process);
      // The link on which this node joins may be its only handshake with that start of the member.
      if (result.ok && hasLeader === true && !isAgent(hello)) this.#noteStart(hello);
      return result;
    }
    const result = checkHello(
      {
        clusterId: map.clusterId,
        members,
        firstMembers: map.members,
        isFounder: this.#options.runtime.platform.isFounder,
        removed: known?.removed ?? [],
        leaving: known?.leaving ?? [],
        featureLevel: this.#options.featureLevel(),
        remembered: (id) => this.#options.history.get(id),
      },
      hello,
    );
    if (!result.ok) {
      const same = [this.#admitted, this.#joining].some((of) => of.get(hello.id) === process);
      if (result.code !== 'ERR_MEMBER_REPLACED' || typeof process !== 'string' || !same) {
        if (isStartOfCopy(this.#options.history.get(hello.id), hello)) this.#refuseCopy(hello);
        return result;
      }
      const message = `handshake of ${hello.name} is out of date; reconnect`;
      return { ok: false, code: 'ERR_UNAVAILABLE', message };
    }
    // Nothing is remembered of agents: they have no vote and no log, and their number is unlimited.
    if (isAgent(hello)) return result;
    // A node that only asks to join has not voted or acknowledged anything, and may be wiped and
    // come again.
    if (hello.clusterId === null) {
      if (typeof process === 'string') this.#noteJoining(hello.id, process);
      return result;
    }
    const conflict = this.#options.conflicts.judge(hello);
    if (conflict === 'copy') {
      this.#refuseCopy(hello);
      return otherCopy(hello.name);
    }
    if (conflict === 'wait') {
      const message = `another process of ${hello.name} is connected to this node; reconnect`;
      return { ok: false, code: 'ERR_UNAVAILABLE', message };
    }
    this.#noteStart(hello);
    if (typeof process === 'string') this.#admitted.set(hello.id, process);
    return result;
  }

  #noteStart(hello: Hello): void {
    const { history, remembered } = this.#options;
    const start = startsOf(hello).at(-1);
    history.noteEpoch(hello.id, hello.bootEpoch);
    if (start !== undefined) {
      history.noteStart(hello.id, [hello.bootEpoch, start[1]]);
      remembered();
    }
  }

  #refuseCopy(hello: Hello): void {
    const start = startsOf(hello).at(-1);
    if (start !== undefined) this.#options.copies.refused(hello.id, start[1]);
  }

  #noteJoining(id: string, process: string): void {
    this.#joining.delete(id);
    this.#joining.set(id, process);
    const [oldest] = this.#joining.keys();
    if (this.#joining.size > MAX_JOINING && oldest !== undefined) this.#joining.delete(oldest);
  }

  /** Forgets a removed identity, which is never admitted again. */
  forget(id: string): void {
    this.#admitted.delete(id);
    this.#joining.delete(id);
    this.#options.history.forget(id);
    this.#options.conflicts.forget(id);
  }
}

const NOT_FORMED: AdmissionResult = {
  ok: false,
  code: 'ERR_UNAVAILABLE',
  message: 'this node has not joined a cluster yet; retry later or use another member',
};
