/**
 * Interface between the HTTP server and a guest: another API on the same port, such as etcd's. The
 * server keeps the port, the tokens, the limits and the audit log, and each call of the guest
 * enters through them.
 */
import type { IncomingHttpHeaders, IncomingMessage, ServerResponse } from 'node:http';
import type { ServerHttp2Stream } from 'node:http2';
import type { Socket } from 'node:net';

import type { KvorumError } from '../errors.ts';
import type { Caller, NodeAccess } from './access.ts';
import type { AuditTrail } from './audit.ts';
import type { KvorumNode, Logger } from './kvorum-node.ts';

/** Size of one read from a socket or a stream of HTTP/2, in bytes. */
export const READ_BYTES = 64 * 1024;

/** Bytes that Node.js may still receive for a paused request: its buffer, and one more read. */
export const PAUSED_BYTES = 2 * READ_BYTES;

export function headerBytesOf(headers: IncomingHttpHeaders): number {
  let bytes = 0;
  for (const name in headers) bytes += name.length + String(headers[name]).length;
  return bytes;
}

export interface ApiGate {
  /** Checks each call against the access policy, and records it in the audit log. */
  readonly node: KvorumNode;
  /** Null on an agent, which passes calls on to a member. */
  readonly access: NodeAccess | null;
  readonly audit: AuditTrail | null;
  readonly logger: Logger | null;
  /** Tokens with full access; null if the server admits callers without a token. */
  readonly httpTokens: { has(token: string): boolean } | null;
  /** Whether the plain or the HTTPS listener admits callers without credentials. */
  admitsAnonymous(isSecure: boolean): boolean;
  readonly timing: GateTiming;
  /** Time at which the server was created, by the monotonic clock. */
  readonly startedAt: number;
  /** Limits the target and the headers of a request. */
  readonly maxHeaderBytes: number;
  /** Passes a request of HTTP/2 to the HTTP server. */
  serveStream(stream: ServerHttp2Stream, headers: IncomingHttpHeaders, carrier: Carrier): void;
  /** Registers a route, which gets its own series in the metrics. */
  route(rules: GateRules): GateRoute;
  /** Returns the CORS headers of an answer as a flat list of names and values. */
  corsHeaders(request: IncomingMessage): readonly string[];
}

/** Connection of HTTP/2 that a stream belongs to. */
export interface Carrier {
  readonly socket: Socket;
  /** Notes that the client is alive: it has sent something, or has read after a lag. */
  touch(): void;
}

/** Time limits of the HTTP server, in milliseconds. */
export interface GateTiming {
  /** Time within which a request must arrive. */
  readonly requestTimeoutMs: number;
  /** Time for which a client may leave its responses unread. */
  readonly stallMs: number;
  /** Interval at which the token of a stream is checked again. */
  readonly tokenCheckMs: number;
  /** Interval at which a quiet watch gets progress. */
  readonly progressMs: number;
  /** Interval of the checks of these limits. */
  readonly checkMs: number;
}

/**
 * `priority`: frees something or keeps it alive, so no other load and no limit of its caller delays
 * it. `waiting`: may wait for any time. `login`: needs no token. `probe`: needs no token, and is
 * answered even under overload and while closing.
 */
export type RequestClass = 'ordinary' | 'priority' | 'waiting' | 'login' | 'probe';

export interface GateRules {
  readonly method: string;
  readonly path: string;
  readonly class: RequestClass;
  /** A token for a password is accepted after its expiry, until the password changes. */
  readonly acceptsExpiredLogin?: boolean;
}

export interface GateRoute {
  /** Checks the caller. The guest must check `refusal`, and call `finish` in any case. */
  enter(request: GateRequest): GatePass;
}

export interface GateRequest {
  readonly socket: Socket;
  readonly headers: IncomingHttpHeaders;
  /** Access token or HTTP token, without a scheme. */
  readonly token: string | undefined;
  /** Null for gRPC, which web pages cannot send. */
  readonly message: IncomingMessage | null;
}

/** Request that may have to wait for a limit of the server. */
export interface Applicant {
  /** Time for which a wait that begins now may last. */
  readonly maxWaitMs: number;
  /** Bytes that the request has received, and may receive while it waits. */
  readonly heldBytes: number;
  /** Called at the end of a wait; with null if the request may go on. */
  onTurn(refusal: KvorumError | null): void;
}

/**
 * Slot of one request within the limits of the server. If `takeSlot`, `reserveBody` or
 * `becomeStream` returns false, the request waits until `onTurn` of its applicant. They throw
 * ERR_OVERLOADED or ERR_RATE_LIMITED if it cannot wait.
 */
export interface GatePass {
  /** Null if the request is admitted. */
  readonly refusal: KvorumError | null;
  /** Null: nothing restricts the caller. */
  readonly caller: Caller | null;
  /** Renews `refusal` and `caller`. A node knows no access token until it has joined. */
  checkCallerAgain(): void;
  /** Runs a part of the request for its caller, whose permissions the node checks. */
  run<T>(task: () => T): T;
  /** Counts the request as in progress. Precedes the methods below. */
  takeSlot(applicant: Applicant): boolean;
  /**
   * Reserves memory for the size that the request can reach. Also called when a request that waits
   * has received more.
   */
  reserveBody(receivedBytes: number, expectedBytes: number): boolean;
  /** Counts the request as an event stream from now on. */
  becomeStream(): boolean;
  /** Counts the request as a call that only waits from now on. Throws if there are too many. */
  becomeWaiter(): void;
  /**
   * Counts a watch. Returns the function that ends the count. Throws ERR_OVERLOADED or
   * ERR_RATE_LIMITED at a limit.
   */
  holdWatch(): () => void;
  /** Checks the token again, for a call that lasts. */
  isAdmitted(): boolean;
  /** Ends all counts. `status`: HTTP status for the metrics. `error`: why the request failed. */
  finish(status: number, error?: unknown): void;
}

/** Another API on the HTTP port. */
export interface Guest {
  /** Takes over a connection that begins with the preface of HTTP/2. */
  accept(socket: Socket): void;
  /** Answers an HTTP/1.1 request for a path of the guest. */
  answer(request: IncomingMessage, response: ServerResponse): void;
  /** Ends all streams, and asks clients to leave. Requests in progress go on. */
  stopAccepting(): void;
}

export interface GuestOptions {
  /** True if the guest answers HTTP/1.1 requests for this path. */
  hasPath(path: string): boolean;
  /** Loads the guest, when its first client arrives. */
  load(gate: ApiGate): Promise<Guest>;
}
