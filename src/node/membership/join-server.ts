/**
 * Handles join requests on a member: has the leader add the node, and sends the node what it needs.
 */
import { KvorumError } from '../../errors.ts';
import { TOKEN_CLOCK_TOLERANCE_MS } from '../../transport/handshake/join-token.ts';
import { agentKeyOf } from '../../transport/handshake/proof.ts';
import type { Hello, Peer } from '../../transport/types.ts';
import { checkFeatureLevel } from './admission-rules.ts';
import type { ClusterMap } from '../records/cluster-map.ts';
import { secretCredential } from '../options/secrets.ts';
import { contactsOf, decodeJoin, encodeJoined, type Invitation, type JoinFrame } from './join-frames.ts';
import { capacityOf, heapTooSmall } from '../replica/heap-plan.ts';
import { fieldsOf, heapBytesOf } from '../peers/hello-fields.ts';
import { MAX_WAIT_MS, type MemberChangeHandler } from './member-change-handler.ts';
import type { AuditTrail } from '../../api/audit.ts';

export interface JoinServerOptions {
  readonly map: ClusterMap;
  readonly membership: MemberChangeHandler;
  /** Null for a cluster of one without a secret, which has no peers. */
  readonly secret: () => string | null;
  readonly peer: (id: string) => Peer | undefined;
  /** Feature level of the cluster. */
  readonly featureLevel: () => number;
  /** Heap that the state takes. */
  readonly stateBytes: () => number;
  readonly wallTime: () => number;
  readonly send: (to: string, parts: readonly Uint8Array[]) => boolean;
  readonly audit: AuditTrail | null;
}

/** Limit on nodes that join through this member at the same time. */
const MAX_AT_A_TIME = 64;

export class JoinServer {
  readonly #options: JoinServerOptions;
  /** Id of the joining node → its request in progress. */
  readonly #busy = new Map<string, number>();

  constructor(options: JoinServerOptions) {
    this.#options = options;
  }

  /** Handles a join request. Throws for a malformed frame. */
  frame(from: string, bytes: Uint8Array): void {
    const frame = decodeJoin(bytes);
    const { bootEpoch, request } = frame;
    const { map, membership } = this.#options;
    const answer = (error: KvorumError | null, invitation: Invitation | null, isKnown = true): void => {
      const contacts = isKnown ? contactsOf(membership.state.map.members, from) : [];
      this.#options.send(from, encodeJoined({ bootEpoch, request, contacts, error, invitation }));
    };
    // The node repeats its request, because the first frame may have been lost.
    if (this.#busy.get(from) === request) {
      answer(null, null);
      return;
    }
    // It may have disconnected when its request is settled.
    const peer = this.#options.peer(from);
    const checked = this.#check(from, frame);
    if (checked instanceof KvorumError) {
      this.#record(peer, frame, checked);
      answer(checked, null, false);
      return;
    }
    const { hello, secret } = checked;
    const credential = frame.role === 'agent' ? { agentKey: agentKeyOf(secretCredential(secret).secret) } : { secret };
    const settled = (error: KvorumError | null): void => {
      this.#record(peer, frame, error);
      answer(error, error === null ? { map, ...credential } : null);
    };
    this.#add(hello, frame).then(
      () => settled(null),
      (error: unknown) => settled(KvorumError.is(error) ? error : new KvorumError('ERR_INTERNAL', String(error))),
    );
  }

  #record(peer: Peer | undefined, { role, replaces }: JoinFrame, error: KvorumError | null): void {
    const { name = null, host: address = null } = peer ?? {};
    this.#options.audit?.record({
      call: 'join',
      outcome: error?.code ?? 'ok',
      address,
      name,
      role,
      replaces,
      ...(error?.outcome === 'unknown' && { effect: 'unknown' }),
    });
  }

  #check(from: string, { role }: JoinFrame): KvorumError | { readonly hello: Hello; readonly secret: string } {
    const { hello, credential } = this.#options.peer(from) ?? {};
    // Only the node that was admitted to join may ask, and only for the role that it was admitted
    // for.
    if (hello === undefined || fieldsOf(hello).join !== role) {
      return new KvorumError('ERR_FORBIDDEN', 'only a node that was admitted to join can send a join request');
    }
    // This node may have learnt of the upgrade after it admitted the joining node.
    const tooOld = checkFeatureLevel(hello, this.#options.featureLevel());
    if (tooOld?.ok === false) return new KvorumError('ERR_WRONG_PROTOCOL', tooOld.message);
    const expiresMs = credential?.type === 'token' ? credential.expiresMs : Infinity;
    if (this.#options.wallTime() > expiresMs + TOKEN_CLOCK_TOLERANCE_MS) {
      return new KvorumError('ERR_BAD_TOKEN', 'the join token has expired since the node was admitted');
    }
    const [heapBytes, stateBytes] = [heapBytesOf(hello), this.#options.stateBytes()];
    if (role !== 'agent' && stateBytes > capacityOf(heapBytes)) return heapTooSmall(hello.name, heapBytes, stateBytes);
    const secret = this.#options.secret();
    if (secret === null) return new KvorumError('ERR_FORBIDDEN', 'a cluster without a secret has no peers');
    return { hello, secret };
  }

  async #add(hello: Hello, { role, replaces, request, timeoutMs }: JoinFrame): Promise<void> {
    const { id, name, peerId, address } = hello;
    if (!this.#busy.has(id) && this.#busy.size >= MAX_AT_A_TIME) {
      throw new KvorumError('ERR_OVERLOADED', 'too many nodes are joining through this member; retry soon');
    }
    if (role === 'agent') return;
    this.#busy.set(id, request);
    try {
      const member = { id, name, peerId, address, role, replaces };
      await this.#options.membership.call({ type: 'add', member }, Math.min(timeoutMs, MAX_WAIT_MS));
    } finally {
      if (this.#busy.get(id) === request) this.#busy.delete(id);
    }
  }
}
