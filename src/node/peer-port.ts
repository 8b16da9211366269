/** Opens the peer port of a node: admits peers, and routes their frames and link events. */
import type { KvorumError } from '../errors.ts';
import { FIRST_FEATURE_LEVEL } from '../machine/feature-level.ts';
import type { NodeId } from '../raft/types.ts';
import type { AdmissionResult, Hello } from '../transport/types.ts';
import type { JoinedNode } from './joined-node.ts';
import type { Startup } from './startup/startup.ts';
import { WAITING, type NodePhase } from './node-phase.ts';
import { PeerAdmission } from './membership/peer-admission.ts';
import { isAgent, isClient, isProvenMember } from './peers/hello-fields.ts';
import { voteFields } from './membership/votes/vote-frames.ts';
import { PeerDispatcher, type LastHello } from './peer-dispatcher.ts';
import type { AgentGate } from './peers/agent-gate.ts';
import { CopyReports } from './peers/copy-reports.ts';
import { PeerHistory } from './peers/peer-history.ts';
import type { PeerRuntime } from './peers/peer-runtime.ts';
import { ProcessConflicts } from './peers/process-conflicts.ts';
import { tokenIssuersOf } from './records/lineage.ts';
import type { RemoteServer } from './remote/server.ts';
import type { MemberPart } from './types/member-part.ts';

export interface PeerPortOptions {
  readonly runtime: PeerRuntime;
  readonly startup: Startup;
  readonly agents: AgentGate;
  /** Serves callers that are not members. */
  readonly remote: RemoteServer;
  /** Last Hello of each member. */
  readonly lastHellos: Map<NodeId, LastHello>;
  /** Null until the node has joined its cluster. */
  readonly joined: () => JoinedNode | null;
  /** Empty until then. */
  readonly parts: () => readonly MemberPart[];
  readonly phase: () => NodePhase;
  readonly isReady: () => boolean;
  /** Aborted when the node closes. */
  readonly closed: AbortSignal;
  /** Ends this member, which a peer has refused. `isMutual`: this node refuses that peer too. */
  readonly fail: (error: KvorumError, isMutual: boolean) => void;
  /** Something was staged for the next commit of the store, which must be synced. */
  readonly staged: () => void;
}

export interface PeerPort {
  readonly admission: PeerAdmission;
  readonly history: PeerHistory;
  readonly copies: CopyReports;
}

/** Rejects with ERR_ADDRESS_IN_USE, or with ERR_CONFIG if this machine lacks the address. */
export async function openPeerPort(options: PeerPortOptions): Promise<PeerPort> {
  const { agents, joined, remote, runtime, lastHellos, startup } = options;
  const { clock, env, store } = runtime;
  const { logger, name } = runtime.options;
  const history = new PeerHistory(store.node);
  const remembered = (): void => {
    if (history.stage(env.now())) options.staged();
  };
  const copies = new CopyReports({
    history,
    peers: () => runtime.transport.peers(),
    send: (to, channel, parts) => runtime.transport.send(to, channel, parts),
    noted: remembered,
  });
  const conflicts = new ProcessConflicts({
    env,
    transport: () => runtime.transport,
    probe: ({ hello }) => {
      joined()?.discovery.gossip.seed(hello.peerId);
      return joined() !== null;
    },
  });
  options.closed.addEventListener('abort', () => conflicts.close());
  const admission = new PeerAdmission({
    runtime,
    bootstrap: startup.bootstrap,
    standing: () => ({
      firstStart: startup.isFirstStart,
      ...voteFields(runtime.options, runtime.platform.isFounder === true),
      tolerates: startup.others.tolerated,
      hasLeader: hasLeader(options.phase(), joined()),
      isServing: options.isReady() && !isEnding(joined()!),
      ...startup.resumeFields,
    }),
    joining: () => startup.joining,
    history,
    conflicts,
    copies,
    remembered,
    members: () => joined()?.replica.machine.memberMap ?? null,
    featureLevel: () => joined()?.replica.machine.featureLevel ?? FIRST_FEATURE_LEVEL,
    judgeCaller: (hello, credential) => remote.judge(hello, credential),
  });
  const verdicts = new WeakMap<Hello, AdmissionResult>();
  const dispatcher = new PeerDispatcher({
    name,
    logger,
    startup,
    agents,
    clock,
    copies,
    remote,
    lastHellos,
    joined,
    parts: options.parts,
    transport: () => runtime.transport,
    links: () => runtime.links,
    verdictOn: (hello) => verdicts.get(hello),
    hasFailed: () => options.phase() === 'failed',
    fail: options.fail,
  });
  await runtime.listen(
    {
      hello: () => admission.hello(),
      tokenIssuers: () => tokenIssuersOf(startup.bootstrap.map?.lineage),
      admit: (hello, credential) => {
        startup.met(hello, credential);
        const result = admission.admit(hello, credential);
        if (isProvenMember(hello, credential)) verdicts.set(hello, result);
        return result;
      },
      frame: (from, channel, frame, credential) => dispatcher.frame(from, channel, frame, credential),
      peer: (event) => dispatcher.peer(event),
      dialled: (address, id, failure) => startup.dialled(address, id, failure),
      transient: (hello) => isClient(hello) || isAgent(hello),
    },
    {
      isKept: (id) => joined()?.members.keeps(id) ?? true,
      // An agent calls over the link that there is, whichever side made it.
      mayWait: (id) => agents.has(id),
      unreached: (id, tried) => joined()?.discovery.dht.unreached(id, tried),
    },
  );
  const { peerId, bootEpoch } = runtime.identity;
  logger.info({ node: name, peerId, bootEpoch, address: runtime.address }, 'listening for peers');
  return { admission, history, copies };
}

/** True if the leader closes. It may be the last voter. */
function isEnding({ members, replica }: JoinedNode): boolean {
  return members.hasSaidGoodbye(replica.softState.leader ?? '');
}

function hasLeader(phase: NodePhase, joined: JoinedNode | null): boolean {
  return joined !== null && phase !== 'failed' && !(phase in WAITING) && joined.replica.softState.leader !== null;
}
