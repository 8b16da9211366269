/** Types of the functions that answer etcd's methods, for gRPC and for the gateway alike. */
import type { Caller } from '../api/access.ts';
import type { ApiGate } from '../api/api-gate.ts';
import type { KvorumNode } from '../api/kvorum-node.ts';
import type { LongResponse } from './long-message.ts';
import type { Message, MessageInit } from './messages.ts';
import type { MethodName, METHODS } from './methods.ts';

/**
 * One call of a client. Its handler runs as its caller, so `node` checks the permissions and writes
 * the audit log. A handler fails by throwing an EtcdError or a KvorumError.
 */
export interface Call {
  readonly node: KvorumNode;
  /** Null: nothing restricts the caller. */
  readonly caller: Caller | null;
  /** IP address of the client. */
  readonly address: string | undefined;
  /** The client has connected with TLS. */
  readonly isSecure: boolean;
  /** See `isLoginOutdated` in call-errors.ts. */
  readonly isLoginOutdated: boolean;
  /**
   * Aborts when the call has ended: by the client, its deadline, the loss of the leader with
   * `hasleader`, or the shutdown. It is created on first use, so short calls do without it.
   */
  readonly signal: AbortSignal;
  /** Time limit for a call of the node that begins now; undefined for the node's default. */
  readonly timeoutMs: number | undefined;
  /** The call has ended, and its write must not be sent to a leader any more. */
  readonly isAbandoned: boolean;
  /** Returns a field of the gRPC metadata, by its name in lower case. */
  metadata(name: string): string | undefined;
  /**
   * Returns the header of a response. Default: the highest revision that this node has applied or
   * answered. It is at least 1.
   */
  header(revision?: number): Message<'ResponseHeader'>;
  /**
   * Declares that the call only waits from now on, so that it leaves its slot to other requests.
   * Throws ERR_OVERLOADED or ERR_RATE_LIMITED if too many calls wait.
   */
  becomeWaiter(): void;
}

/** Call with a stream of responses. The stream ends when the promise of its handler settles. */
export interface StreamCall<Response> extends Call {
  /**
   * Encodes responses at once, and queues them for one write. Returns false if the client lags:
   * then wait for `drained()` before reading more from the node. Does nothing after the end of the
   * call.
   */
  send(...responses: readonly Response[]): boolean;
  /**
   * Sends a `LongMessage` in steps, as fast as the client reads. Nothing else may be sent until it
   * has settled. If a list fails, it rejects; if bytes were sent before, the call has ended then.
   */
  sendLong(message: object): Promise<void>;
  /** Resolves when the client has caught up, or the call has ended. Never rejects. */
  drained(): Promise<void>;
  /** Counts a watch of the stream: see `GatePass.holdWatch`. */
  holdStream(): () => void;
}

export type UnaryHandler<Request, Response> = (request: Request, call: Call) => Response | Promise<Response>;

export type ServerStreamHandler<Request, Response> = (request: Request, call: StreamCall<Response>) => Promise<void>;

/**
 * `requests` ends when the client closes its side, or when the call has ended. The client is slowed
 * down while the handler does not read.
 */
export type TwoWayHandler<Request, Response> = (
  requests: AsyncIterable<Request>,
  call: StreamCall<Response>,
) => Promise<void>;

export type RequestOf<M extends MethodName> = Message<(typeof METHODS)[M]['request']>;
export type ResponseOf<M extends MethodName> = MessageInit<(typeof METHODS)[M]['response']>;

export type Handler<M extends MethodName> = {
  unary: UnaryHandler<RequestOf<M>, ResponseOf<M> | LongResponse>;
  serverStream: ServerStreamHandler<RequestOf<M>, ResponseOf<M>>;
  twoWay: TwoWayHandler<RequestOf<M>, ResponseOf<M>>;
}[(typeof METHODS)[M]['kind']];

/** Handlers by the name of their method. */
export type Handlers = { readonly [M in MethodName]?: Handler<M> };

/** Creates the handlers of a service, once for each server. */
export type Service = (gate: ApiGate) => Handlers;
