/**
 * IsolatedNode is the interface to a node that runs in a worker thread, over a MessagePort. An
 * application that blocks its event loop delays only its own calls. Heartbeats, elections, lease
 * expiry, peers and the HTTP API run in the worker thread.
 */
import { clearTimeout, setTimeout } from 'node:timers';
import { Worker } from 'node:worker_threads';
import { DIRECT_CALLS, GROUPS, type CallGroups, type DirectCalls } from '../api/call-table.ts';
import { KvorumError, messageOf } from '../errors.ts';
import { withInfo } from '../node/platform/audit/audit-log.ts';
import { METHOD } from '../node/remote/protocol.ts';
import { RemoteNode } from '../node/remote/remote-node.ts';
import { Requester } from '../node/remote/requester.ts';
import type { AnswerHead, ClusterInfo, KvorumNode, Limits, NodeOptions, Readiness } from '../api/kvorum-node.ts';
import { errorOf, joined, type FromWorker, type State, type ToWorker, type WorkerData } from './messages.ts';

type Started = Extract<FromWorker, { type: 'started' }>;
import { GOODBYE_MS } from '../api/limits.ts';

/** Time after the drain timeout of `close` until the worker thread is terminated. */
const END_GRACE_MS = 5000;
const DRAIN_TIMEOUT_MS = 2000;

/** Metrics as text, read from the registry in the worker thread. */
export interface RemoteMetrics {
  readonly contentType: string;
  metrics(): Promise<string>;
}

/**
 * Starts a node in a worker thread. Rejects as `startNode` does, and with ERR_CONFIG for options
 * that cannot be passed to another thread.
 */
export async function startIsolated({
  logger,
  registry,
  signal,
  tracer,
  ...options
}: NodeOptions): Promise<KvorumNode> {
  if (registry !== undefined) {
    throw new KvorumError('ERR_CONFIG', 'registry cannot be used with isolate: the metrics are in another thread');
  }
  if (tracer !== undefined) {
    throw new KvorumError('ERR_CONFIG', 'tracer cannot be used with isolate: the node is in another thread');
  }
  const { secret, http } = options;
  if (typeof secret === 'function' || (typeof http === 'object' && typeof http.token === 'function')) {
    const message = 'secret and http.token cannot be functions with isolate: the node is in another thread';
    throw new KvorumError('ERR_CONFIG', message);
  }
  signal?.throwIfAborted();
  const workerData: WorkerData = { options, log: logger !== undefined };
  const auditLogger = logger && withInfo(logger);
  const entry = workerEntry();
  let worker: Worker;
  try {
    worker = new Worker(entry, { workerData, name: `kvorum ${options.name ?? 'n1'}` });
  } catch (cause) {
    throw new KvorumError('ERR_CONFIG', `cannot start the worker thread of the node: ${String(cause)}`, { cause });
  }
  const requester = new Requester({
    send: (parts) => {
      const frame = joined(parts);
      worker.postMessage(frame, [frame.buffer]);
      return true;
    },
    state: (answer) => node?.setState(answer[2] as State),
  });
  let node: IsolatedNode | null = null;
  const onAbort = (): void => worker.postMessage({ type: 'abort' } satisfies ToWorker);
  signal?.addEventListener('abort', onAbort, { once: true });
  try {
    return await new Promise<KvorumNode>((resolve, reject) => {
      let failure: KvorumError | null = null;
      const stopped = (error: KvorumError): void => {
        failure ??= error;
        requester.close(new KvorumError('ERR_CLOSED', `the node has stopped: ${error.message}`, { cause: error }));
        if (node === null) reject(error);
        else node.onStopped(error);
      };
      worker.on('message', (message: FromWorker) => {
        if (message instanceof Uint8Array) {
          requester.frame(message);
          return;
        }
        switch (message.type) {
          case 'started':
            node = new IsolatedNode(worker, requester, message);
            resolve(node);
            return;
          case 'refused':
            reject(signal?.aborted === true ? (signal.reason as Error) : errorOf(message.error));
            return;
          case 'failed':
            node?.onStopped(errorOf(message.error));
            return;
          case 'log':
            ('audit' in message.fields ? auditLogger : logger)?.[message.level](message.fields, message.message);
        }
      });
      worker.on('error', (error: unknown) => {
        const text = messageOf(error);
        stopped(new KvorumError('ERR_INTERNAL', `the worker thread of the node failed: ${text}`, { cause: error }));
      });
      worker.on('exit', (code) => {
        if (node?.closing !== true)
          stopped(new KvorumError('ERR_INTERNAL', `the worker thread of the node exited with code ${code}`));
        else requester.close(new KvorumError('ERR_CLOSED', 'the node is closed'));
      });
    });
  } finally {
    signal?.removeEventListener('abort', onAbort);
  }
}

// oxlint-disable-next-line typescript/no-unsafe-declaration-merging -- added by the constructor
interface IsolatedNode extends DirectCalls, CallGroups {}

// oxlint-disable-next-line typescript/no-unsafe-declaration-merging -- added by the constructor
class IsolatedNode implements KvorumNode {
  name: string;
  id: string;
  readonly clusterId: string;
  readonly address: string;
  readonly url: string | null;
  readonly limits: Limits;
  readonly registry: RemoteMetrics;
  readonly failed: Promise<Error>;
  readonly dht: KvorumNode['dht'];
  readonly #worker: Worker;
  readonly #requester: Requester;
  readonly #group: number;
  #state: State;
  #fail!: (error: Error) => void;
  #failure: KvorumError | null = null;
  #closing: Promise<void> | null = null;

  constructor(worker: Worker, requester: Requester, started: Started) {
    this.#worker = worker;
    this.#requester = requester;
    const { name, id, clusterId, address, url, limits, head, state, metricsType } = started;
    this.name = name;
    this.id = id;
    this.clusterId = clusterId;
    this.address = address;
    this.url = url;
    this.limits = limits;
    this.#group = head.group;
    this.#state = state;
    requester.maxInflight = limits.maxPending;
    requester.revision = Math.max(requester.revision, head.revision);
    requester.term = Math.max(requester.term, head.term);
    this.failed = new Promise((resolve) => {
      this.#fail = resolve;
    });
    const remote = new RemoteNode(requester);
    this.registry = {
      contentType: metricsType,
      metrics: () => remote.ask<string>(METHOD.metrics, []),
    };
    for (const group of GROUPS) Object.assign(this, { [group]: remote[group] });
    for (const method of Object.keys(DIRECT_CALLS) as (keyof DirectCalls)[]) {
      Object.assign(this, { [method]: remote[method].bind(remote) });
    }
    this.dht = {
      ...remote.dht,
      host: async (service, instance, value) =>
        void (await remote.ask<null>(
          METHOD.dhtHost,
          value === null ? [service, instance] : [service, instance, value],
        )),
    };
  }

  /**
   * Returns the last state sent by the worker thread. It is at most 100 ms old, plus the time for
   * which this thread was busy.
   */
  cluster(): ClusterInfo {
    return this.#state.cluster;
  }

  /**
   * Returns the newest position received from the worker thread, which is at least that of the last
   * answer.
   */
  head(): AnswerHead {
    const { revision, term } = this.#requester;
    return { group: this.#group, revision, term, servedBy: this.name };
  }

  /** As `cluster()`, but with checks of this thread that are up to date. */
  readiness(): Readiness {
    const { checks } = this.#state.readiness;
    const own = [
      { name: 'thread', ok: this.#failure === null, detail: this.#failure?.message ?? 'the worker thread is running' },
      { name: 'closing', ok: this.#closing === null, detail: this.#closing === null ? 'no' : 'the node is closing' },
    ];
    const all = [...own, ...checks];
    return { ready: all.every(({ ok }) => ok), checks: all };
  }

  get closing(): boolean {
    return this.#closing !== null;
  }

  setState(state: State): void {
    // Both change if the node joins its cluster again.
    this.id = state.id;
    this.name = state.name;
    this.#state = state;
  }

  onStopped(error: KvorumError): void {
    this.#failure ??= error;
    this.#fail(error);
  }

  close(options: { drainTimeoutMs?: number } = {}): Promise<void> {
    this.#closing ??= this.#close(options.drainTimeoutMs ?? DRAIN_TIMEOUT_MS);
    return this.#closing;
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close();
  }

  async #close(drainTimeoutMs: number): Promise<void> {
    const ended = new Promise<void>((resolve) => {
      if (this.#worker.threadId === -1) resolve();
      else this.#worker.once('exit', () => resolve());
    });
    const goodbyeMs = this.#state.readiness.checks.some(({ name }) => name === 'votes') ? GOODBYE_MS : 0;
    const timer = setTimeout(() => void this.#worker.terminate(), goodbyeMs + drainTimeoutMs + END_GRACE_MS);
    try {
      await this.#requester.call([0, METHOD.close, drainTimeoutMs], () => null);
    } catch (error) {
      // If the thread has ended already, the node is closed. Other errors while closing are thrown.
      if (!KvorumError.is(error, 'ERR_CLOSED')) throw error;
    } finally {
      await ended;
      clearTimeout(timer);
    }
  }
}

/**
 * Returns the first module of the worker. A worker inherits the options of the process, and with
 * `--input-type` Node.js refuses a file as the first module. An inline module then imports it.
 */
function workerEntry(): URL {
  // A bundle has another name, and in the format CommonJS maybe no URL.
  const url = (import.meta.url as string | undefined) ?? '';
  const file = URL.parse(url.endsWith('.ts') ? './worker.ts' : './worker.js', url);
  if (file === null || !/\/isolated-node\.[jt]s\b/u.test(url)) {
    const message = 'isolate needs the files of the package kvorum: mark it as external in your bundler';
    throw new KvorumError('ERR_CONFIG', message);
  }
  const flags = `${process.env['NODE_OPTIONS'] ?? ''} ${process.execArgv.join(' ')}`;
  if (!/--input[-_]type/.test(flags)) return file;
  return new URL(`data:text/javascript,${encodeURIComponent(`import ${JSON.stringify(file.href)};`)}`);
}
