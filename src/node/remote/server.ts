/**
 * Serves callers that are not members: services with the cluster secret or an access token that use
 * the transport. Their Hello says `client`, and their frames are requests only. The server forgets
 * a caller when it disconnects.
 */
import { SMALL_ANSWER_BYTES, type Budget } from '../../base/budget.ts';
import { KvorumError } from '../../errors.ts';
import type { Tracer } from '../../base/tracing.ts';
import type { Channel, Hello, Peer, PeerCredential, AdmissionResult } from '../../transport/types.ts';
import { CallerShares, type CallerShare } from '../api/access/caller-shares.ts';
import { runAs, runFrom, type RequestOrigin } from '../platform/caller.ts';
import type { Environment } from '../platform/env.ts';
import type { Caller, NodeAccess } from '../../api/access.ts';
import type { AuditTrail } from '../../api/audit.ts';
import { AGENTS, briefingOf, type BriefingSource } from './briefing.ts';
import { classOf } from './call-classes.ts';
import type { RemoteTarget } from './methods.ts';
import { METHOD } from './protocol.ts';
import { Session } from './session.ts';
import { Turns } from './turns.ts';

export interface RemoteServerOptions {
  readonly node: RemoteTarget;
  readonly access: Pick<NodeAccess, 'authenticate' | 'ended' | 'limits'>;
  /** Default: there is no audit log. */
  readonly audit?: AuditTrail | null;
  readonly env: Environment;
  readonly budget: Budget;
  /** Most callers at the same time. */
  readonly maxClients: number;
  /** Requests in progress that all callers share under an access policy. */
  readonly maxRequests: number;
  /** Null: nothing is traced. */
  readonly tracer: Tracer | null;
  /** Rejects while this node cannot tell. Default: agents get no briefing. */
  readonly briefing?: () => Promise<BriefingSource>;
  send(to: string, parts: readonly Uint8Array[]): boolean;
  queuedBytes(to: string): number;
  drop(id: string, code: string, message: string): void;
}

/**
 * Streams wait while this much is queued for their reader. The queue of the transport takes 16 MiB.
 */
const MAX_STREAM_QUEUE_BYTES = 1024 * 1024;
/** Interval of progress messages to idle streams. */
const BEAT_MS = 10_000;
/** Number of these intervals after which a caller that takes none of its answers is dropped. */
const STALL_BEATS = 6;

const NOT_READING = 'this client does not take its answers';

export class RemoteServer {
  readonly #options: RemoteServerOptions;
  readonly #sessions = new Map<string, Session>();
  /**
   * Callers that count towards the limit. Agents do not: they are peers, limited by the transport.
   */
  readonly #clients = new Set<string>();
  /** Principals of the callers; null for a client with the secret. */
  readonly #callers = new Map<string, Caller | null>();
  /** Sources of the calls; empty without an audit log. */
  readonly #origins = new Map<string, RequestOrigin>();
  /** Access tokens of the callers that have one. */
  readonly #tokens = new Map<string, string>();
  readonly #shares: CallerShares;
  /** Share of each caller. */
  readonly #shareOf = new Map<string, CallerShare>();
  /** Requests in progress of all callers. */
  #requests = 0;
  /** Callers that may have unsent answers, with the progress of their links at the last beat. */
  readonly #unsent = new Map<string, { sentBytes: number; takenBytes: number; stalledBeats: number }>();
  readonly #turns: Turns;
  /** Stops the interval; null while there are no callers. */
  #stop: (() => void) | null = null;

  constructor(options: RemoteServerOptions) {
    this.#options = options;
    this.#turns = new Turns(options.env);
    options.budget.count(() => this.#unsentBytes());
    this.#shares = new CallerShares(() => options.access.limits, {
      requests: () => options.maxRequests - this.#requests,
      connections: () => options.maxClients - this.#clients.size,
    });
  }

  get size(): number {
    return this.#sessions.size;
  }

  get streams(): number {
    let streams = 0;
    for (const session of this.#sessions.values()) streams += session.streams;
    return streams;
  }

  /** Decides whether a client that speaks a known protocol is admitted. */
  judge({ id }: Hello, credential: PeerCredential): AdmissionResult {
    const { access, maxClients } = this.#options;
    if (credential.type === 'accessToken') {
      const caller = access.authenticate(credential.token);
      // The client goes on to ask other nodes.
      if (caller === null) return { ok: false, code: 'ERR_UNAVAILABLE', message: 'this node has not joined yet' };
      const reason = access.ended(caller);
      if (reason !== null) return { ok: false, code: 'ERR_FORBIDDEN', message: reason };
      const refused = this.#clients.has(id) ? null : this.#shares.connectionRefusal(caller, id);
      if (refused !== null) return { ok: false, code: refused.code, message: refused.message };
    }
    if (this.#clients.size < maxClients || this.#clients.has(id)) return { ok: true };
    return { ok: false, code: 'ERR_OVERLOADED', message: `${maxClients} clients are connected to this node` };
  }

  has(id: string): boolean {
    return this.#sessions.has(id);
  }

  /** A caller is linked, perhaps again: answers to its earlier requests have no receiver. */
  up({ id, name: client, host: address, credential }: Peer, kind: 'client' | 'agent'): void {
    this.down(id);
    const caller = callerOf(credential, kind);
    this.#callers.set(id, caller);
    if (this.#options.audit) this.#origins.set(id, { address, client });
    if (credential.type === 'accessToken') this.#tokens.set(id, credential.token);
    if (kind === 'client') this.#clients.add(id);
    const share = this.#shares.of(caller, id);
    share.connections++;
    this.#shareOf.set(id, share);
    const options = this.#options;
    const briefing = kind === 'agent' ? options.briefing : undefined;
    this.#stop ??= options.env.every(BEAT_MS, () => {
      for (const session of this.#sessions.values()) session.beat();
      this.#dropEnded();
      this.#dropStalled();
    });
    this.#sessions.set(
      id,
      new Session({
        node: options.node,
        send: (parts) => this.#send(id, parts),
        room: () => {
          const bytes = options.queuedBytes(id);
          return bytes < SMALL_ANSWER_BYTES || (bytes < MAX_STREAM_QUEUE_BYTES && options.budget.hasRoom);
        },
        answering: () => {
          if (!this.#unsent.has(id)) this.#unsent.set(id, { sentBytes: 0, takenBytes: -Infinity, stalledBeats: 0 });
        },
        overflow: () => options.drop(id, 'ERR_OVERLOADED', NOT_READING),
        later: (task) => this.#turns.later(task),
        soon: (task) => options.env.soon(task),
        tracer: options.tracer,
        ...(briefing !== undefined && {
          own: new Map([[METHOD.briefing, async ([, , known]) => briefingOf(await briefing(), known)]]),
        }),
        refusal: (method) => {
          // Agents at their limit must still learn of a new policy.
          if (!this.#shares.active || (method === METHOD.briefing && briefing !== undefined)) return null;
          this.#shares.count(caller);
          return classOf(method) === 'priority' ? null : this.#shares.requestRefusal(caller, id, share);
        },
        openCalls: (change) => {
          share.requests += change;
          this.#requests += change;
        },
      }),
    );
  }

  #send(id: string, parts: readonly Uint8Array[]): boolean {
    if (!this.#options.send(id, parts)) return false;
    const progress = this.#unsent.get(id);
    if (progress !== undefined) for (const { length } of parts) progress.sentBytes += length;
    return true;
  }

  /** Returns the bytes of all unsent answers, and forgets the callers that have none. */
  #unsentBytes(): number {
    let total = 0;
    for (const id of this.#unsent.keys()) {
      const bytes = this.#sessions.get(id)!.unsentBytes + this.#options.queuedBytes(id);
      if (bytes === 0) this.#unsent.delete(id);
      total += bytes;
    }
    return total;
  }

  /** Unsent answers count against the budget, so they must not stay for ever. */
  #dropStalled(): void {
    const options = this.#options;
    for (const [id, progress] of this.#unsent) {
      const queued = options.queuedBytes(id);
      const takenBytes = progress.sentBytes - queued;
      progress.stalledBeats = queued === 0 || takenBytes > progress.takenBytes ? 0 : progress.stalledBeats + 1;
      progress.takenBytes = takenBytes;
      if (progress.stalledBeats >= STALL_BEATS) options.drop(id, 'ERR_OVERLOADED', NOT_READING);
    }
  }

  /**
   * Closes connections whose token has expired or was revoked, or whose secret was deleted since.
   * An open connection counts as use of its token, which `kvorum access show` reports.
   */
  #dropEnded(): void {
    const options = this.#options;
    const { access } = options;
    for (const [id, token] of this.#tokens) {
      const caller = this.#callers.get(id)!;
      const isGenuine = access.authenticate(token) !== null;
      const reason = access.ended(caller) ?? (isGenuine ? null : secretDeleted(caller));
      if (reason !== null) options.drop(id, 'ERR_FORBIDDEN', reason);
    }
  }

  down(id: string): void {
    const session = this.#sessions.get(id);
    if (session === undefined) return;
    session.close();
    this.#sessions.delete(id);
    this.#unsent.delete(id);
    const share = this.#shareOf.get(id)!;
    share.connections--;
    this.#shares.release(share);
    this.#shareOf.delete(id);
    this.#callers.delete(id);
    this.#origins.delete(id);
    this.#tokens.delete(id);
    this.#clients.delete(id);
    if (this.#sessions.size > 0) return;
    this.#stop?.();
    this.#stop = null;
  }

  /** Throws for a malformed frame, and the link is closed. */
  frame(from: string, channel: Channel, frame: Uint8Array): void {
    if (channel !== 'client') throw new KvorumError('ERR_INVALID_ARGUMENT', `a client does not speak on ${channel}`);
    const session = this.#sessions.get(from);
    const caller = this.#callers.get(from) ?? null;
    const origin = this.#origins.get(from);
    const serve = (): void => session?.frame(frame);
    const run = caller === null ? serve : () => runAs(caller, serve);
    if (origin === undefined) run();
    else runFrom(origin, run);
  }

  close(): void {
    for (const id of this.#sessions.keys()) this.down(id);
  }
}

function secretDeleted({ name, tokenId }: Caller): string {
  return `the token ${tokenId} of ${name} was made with a secret that this node no longer accepts; create another one`;
}

/**
 * Principal of a caller. Clients with the secret of the cluster may do everything: null. An agent
 * passes on calls of others, whatever its own credential is.
 */
function callerOf(credential: PeerCredential, kind: 'client' | 'agent'): Caller | null {
  if (kind === 'agent' || credential.type === 'agentKey') return AGENTS;
  if (credential.type !== 'accessToken') return null;
  const { name, id: tokenId, expiresMs } = credential.claims;
  return { name, tokenId, expiresMs };
}
