/** HandlerClient calls the handlers of etcd's API on a simulated node, without a transport. */
import { EventEmitter, on } from 'node:events';
import { setImmediate as nextTurn } from 'node:timers/promises';
import { onTestFinished } from 'vitest';

import { accessOf, type Caller } from '../../../src/api/access.ts';
import type { ApiGate } from '../../../src/api/api-gate.ts';
import type { KvorumNode } from '../../../src/api/kvorum-node.ts';
import { budgetOf } from '../../../src/base/budget.ts';
import { KvorumError } from '../../../src/errors.ts';
import { electionService } from '../../../src/etcd/calls/election.ts';
import { kvService } from '../../../src/etcd/calls/kv.ts';
import { leaseService } from '../../../src/etcd/calls/lease.ts';
import { lockService } from '../../../src/etcd/calls/lock.ts';
import { watchService } from '../../../src/etcd/calls/watch.ts';
import { decode, encode } from '../../../src/etcd/codec.ts';
import { toEtcdError } from '../../../src/etcd/errors.ts';
import type { Call, Handlers, StreamCall } from '../../../src/etcd/handler.ts';
import { LongResponse, protobufOf } from '../../../src/etcd/long-message.ts';
import type { Message, MessageInit, MessageName } from '../../../src/etcd/messages.ts';
import { METHODS, type MethodName } from '../../../src/etcd/methods.ts';
import { clientErrorOf, isLoginOutdated } from '../../../src/etcd/serving/call-errors.ts';
import { guardNode } from '../../../src/node/api/access/guarded-node.ts';
import { runAs } from '../../../src/node/platform/caller.ts';
import { Pace } from '../../../src/base/outflow.ts';
import { SimCluster, type SimClusterOptions } from '../../../src/testing/index.ts';

type Request<M extends MethodName> = MessageInit<(typeof METHODS)[M]['request']>;
export type Response<M extends MethodName> = Message<(typeof METHODS)[M]['response']>;
type AnyHandler = (input: unknown, call: Call) => Promise<unknown>;

export const bytes = (text: string): Uint8Array => Buffer.from(text, 'latin1');
export const textOf = (value: Uint8Array): string => Buffer.from(value).toString('latin1');
export const ALL = { key: bytes('\0'), rangeEnd: bytes('\0') };

/** Returns a running cluster, which ends with the test. */
export async function startCluster(options: SimClusterOptions = {}): Promise<SimCluster> {
  const cluster = new SimCluster({ nodes: 1, ...options });
  onTestFinished(() => cluster.close());
  await cluster.start();
  return cluster;
}

/** Like `cluster.until`, but the event loop turns too: long reads and streams yield to it. */
export async function until(cluster: SimCluster, condition: () => boolean, what: string, limitMs = 60_000) {
  const end = cluster.now + limitMs;
  for (await nextTurn(); !condition(); await nextTurn()) {
    if (cluster.now > end) throw new Error(`${what}: not within ${limitMs} simulated milliseconds`);
    await cluster.advance(1);
  }
}

export async function settle<T>(cluster: SimCluster, promise: Promise<T>): Promise<T> {
  let isSettled = false;
  void Promise.allSettled([promise]).then(() => (isSettled = true));
  await until(cluster, () => isSettled, 'the answer');
  return await promise;
}

export interface HandlerStream<M extends MethodName> {
  readonly responses: Response<M>[];
  /** Arguments of each call of `send`, before their encoding. */
  readonly sends: (readonly Response<M>[])[];
  /** Text of the error that has ended the stream; '' for a regular end, null while it runs. */
  status: string | null;
  write(request: Request<M>): void;
  /** From now on, each response fills the buffer of the client. */
  pause(): void;
  resume(): void;
  cancel(): void;
}

export class HandlerClient {
  readonly node: KvorumNode;
  freeStreams = 10_000;
  timeoutMs: number | undefined;
  readonly #cluster: SimCluster;
  readonly #caller: Caller | null;
  readonly #handlers: Handlers;
  #answered = 1;

  constructor(cluster: SimCluster, name = 'n1', caller: Caller | null = null) {
    this.node = guardNode(cluster.node(name).node);
    this.#cluster = cluster;
    this.#caller = caller;
    const gate = {
      node: this.node,
      access: accessOf(this.node),
      logger: null,
      timing: { progressMs: 5000 },
    } as ApiGate;
    const services = [kvService, watchService, leaseService, lockService, electionService];
    this.#handlers = Object.assign({}, ...services.map((service) => service(gate))) as Handlers;
  }

  /** Makes a call, and advances time until it is answered. Rejects with an EtcdError. */
  call<M extends MethodName>(method: M, request: Request<M>): Promise<Response<M>> {
    return settle(this.#cluster, this.begin(method, request));
  }

  /** Like `call`, but time stands still. */
  async begin<M extends MethodName>(
    method: M,
    request: Request<M>,
    signal = new AbortController().signal,
  ): Promise<Response<M>> {
    const answer = await this.#run(method, recode(METHODS[method].request, request), this.#callOf(signal));
    const { response } = METHODS[method];
    if (!(answer instanceof LongResponse)) return recode(response, answer) as Response<M>;
    try {
      return (await this.#recodeLong(response, answer.message, signal)) as Response<M>;
    } finally {
      answer.hold.release();
    }
  }

  async #recodeLong(name: MessageName, message: object, signal: AbortSignal): Promise<unknown> {
    const pace = new Pace(budgetOf(this.node), signal);
    const all: Uint8Array[] = [];
    for await (const chunks of protobufOf(name, message, pace, () => new Uint8Array(0))) all.push(...chunks);
    return decode(name, Buffer.concat(all));
  }

  async put(key: string, value = '', lease = 0n): Promise<number> {
    return (await this.call('Put', { key: bytes(key), value: bytes(value), lease })).header!.revision;
  }

  async keys(): Promise<string[]> {
    return (await this.call('Range', ALL)).kvs.map(({ key }) => textOf(key));
  }

  /** Opens a stream. `request`: that of a call with one request. */
  stream<M extends MethodName>(method: M, request?: Request<M>): HandlerStream<M> {
    const spec = METHODS[method];
    const input = new EventEmitter();
    const arrivals = on(input, 'request', { close: ['end'] });
    const requests = (async function* () {
      for await (const [next] of arrivals) yield next as unknown;
    })();
    const abort = new AbortController();
    let drain: PromiseWithResolvers<void> | null = null;
    const stream: HandlerStream<M> = {
      responses: [],
      sends: [],
      status: null,
      write: (next) => void input.emit('request', recode(spec.request, next)),
      pause: () => void (drain = Promise.withResolvers()),
      resume() {
        drain?.resolve();
        drain = null;
      },
      cancel() {
        input.emit('end');
        abort.abort();
        stream.resume();
      },
    };
    const sending: Omit<StreamCall<unknown>, keyof Call> = {
      send(...responses) {
        stream.sends.push(responses as readonly Response<M>[]);
        if (!abort.signal.aborted)
          stream.responses.push(...responses.map((response) => recode(spec.response, response) as Response<M>));
        return drain === null;
      },
      sendLong: async (message) => {
        stream.responses.push((await this.#recodeLong(spec.response, message, abort.signal)) as Response<M>);
      },
      drained: async () => await drain?.promise,
      holdStream: () => {
        if (this.freeStreams === 0) throw new KvorumError('ERR_OVERLOADED', 'too many streams');
        this.freeStreams--;
        return () => void this.freeStreams++;
      },
    };
    const call = Object.assign(this.#callOf(abort.signal), sending);
    const end = (status: string): void => {
      stream.status = status;
      stream.cancel();
    };
    this.#run(method, request === undefined ? requests : recode(spec.request, request), call).then(
      () => end(''),
      (error: Error) => end(error.message),
    );
    onTestFinished(() => stream.cancel());
    return stream;
  }

  async #run(method: MethodName, input: unknown, call: Call): Promise<unknown> {
    try {
      return await runAs(this.#caller, () => (this.#handlers[method] as AnyHandler)(input, call));
    } catch (error) {
      if (METHODS[method].kind === 'unary') throw toEtcdError(error);
      // The server, and not the handler, chooses the error that ends a stream.
      const login = { caller: this.#caller, hasToken: true, isLoginOutdated: call.isLoginOutdated };
      throw clientErrorOf(error, { ...login, access: accessOf(this.node), isResumed: true });
    }
  }

  #callOf(signal: AbortSignal): Call {
    const { node } = this;
    const [access, caller] = [accessOf(node), this.#caller];
    const policyRevision = access?.revision ?? 0;
    return {
      node,
      signal,
      caller,
      address: undefined,
      isSecure: false,
      get isAbandoned() {
        return signal.aborted;
      },
      get isLoginOutdated() {
        return isLoginOutdated(access, caller, policyRevision);
      },
      timeoutMs: this.timeoutMs,
      metadata: () => undefined,
      becomeWaiter: () => undefined,
      header: (revision) => {
        this.#answered = Math.max(this.#answered, revision ?? node.head().revision);
        return { clusterId: 1n, memberId: 1n, revision: revision ?? this.#answered, raftTerm: 1 };
      },
    };
  }
}

/** Returns the message as its receiver sees it. */
function recode(name: MessageName, message: unknown): unknown {
  return decode(name, encode(name, message as never));
}

/** Applies a policy in which `app` may write below `app/`, and returns a client of `app`. */
export async function restrictedClient(cluster: SimCluster, ttlMs?: number): Promise<HandlerClient> {
  const access = accessOf(cluster.node('n1').node)!;
  await cluster.run(access.apply({ enforce: true, principals: { ...ADMINS, app: { write: ['app/'] } } }));
  const { token } = await cluster.run(access.createToken('app', { ttlMs }));
  return new HandlerClient(cluster, 'n1', access.authenticate(token));
}

export const ADMINS = { root: { roles: ['admin'] } };
