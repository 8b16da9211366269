/** Worker thread of a node, started by `startNode({ isolate: true })`. */
import { clearInterval, setImmediate, setInterval } from 'node:timers';
import { parentPort, workerData, type MessagePort } from 'node:worker_threads';
import { uncheckedNode } from '../checked-node.ts';
import { startNode } from '../index.ts';
import { realEnvironment } from '../node/platform/env.ts';
import { ANSWER, METHOD, STATE_ID } from '../node/remote/protocol.ts';
import { Session } from '../node/remote/session.ts';
import { Turns } from '../node/remote/turns.ts';
import type { KvorumNode, Logger } from '../api/kvorum-node.ts';
import {
  joined,
  plainError,
  type FromWorker,
  type LogLevel,
  type State,
  type ToWorker,
  type WorkerData,
} from './messages.ts';

/**
 * Interval of state updates, and so the maximum age of `cluster()` and `readiness()` in the other
 * thread.
 */
const STATE_EVERY_MS = 100;

interface Metrics {
  readonly contentType: string;
  metrics(): Promise<string>;
}

async function run(port: MessagePort, { options, log }: WorkerData): Promise<void> {
  const post = (message: FromWorker): void => port.postMessage(message);
  const given = new AbortController();
  const onMessage = (message: ToWorker): void => {
    if (message instanceof Uint8Array) session?.frame(message);
    else given.abort(new Error('the start was aborted'));
  };
  let session: Session | null = null;
  port.on('message', onMessage);
  let node: KvorumNode;
  try {
    node = await startNode({
      ...options,
      signal: given.signal,
      ...(log && { logger: loggerTo(post) }),
    });
  } catch (error) {
    post({ type: 'refused', error: plainError(error) });
    port.unref();
    return;
  }
  session = serve(port, uncheckedNode(node));
  const { name, id, clusterId, address, url, limits } = node;
  const metrics = node.registry as Metrics;
  post({
    type: 'started',
    name,
    id,
    clusterId,
    address,
    url,
    limits,
    head: node.head(),
    metricsType: metrics.contentType,
    state: stateOf(node),
  });
  void node.failed.then((error) => post({ type: 'failed', error: plainError(error) }));
}

function serve(port: MessagePort, node: KvorumNode): Session {
  const turns = new Turns(realEnvironment);
  let lastSent = '';
  const sendState = (): void => {
    const state = stateOf(node);
    const text = JSON.stringify(state);
    if (text === lastSent) return;
    lastSent = text;
    session.push([STATE_ID, ANSWER.item, state], text.length);
  };
  const watcher = setInterval(sendState, STATE_EVERY_MS);
  const session = new Session({
    node,
    maxInflight: node.limits.maxPending,
    send: (parts) => {
      const frame = joined(parts);
      port.postMessage(frame, [frame.buffer]);
      return true;
    },
    // Unlimited: the credit of each stream limits its messages in flight.
    room: () => true,
    overflow: () => undefined,
    later: (task) => turns.later(task),
    own: new Map<number, (a: readonly unknown[]) => Promise<unknown>>([
      [
        METHOD.dhtHost,
        async (a) => {
          const [, , service, instance, value] = a as [number, number, string, string, string | null];
          await node.dht.host(service, instance, value ?? null);
          return null;
        },
      ],
      [METHOD.metrics, () => (node.registry as Metrics).metrics()],
      [
        METHOD.close,
        async ([, , drainTimeoutMs]) => {
          const closing = node.close(typeof drainTimeoutMs === 'number' ? { drainTimeoutMs } : {});
          sendState();
          try {
            await closing;
          } finally {
            clearInterval(watcher);
            // Lets this thread end after the answer was sent. On Deno the port has no `close`.
            setImmediate(() => port.unref());
          }
          return null;
        },
      ],
    ]),
  });
  return session;
}

function stateOf(node: KvorumNode): State {
  return { id: node.id, name: node.name, cluster: node.cluster(), readiness: node.readiness() };
}

function loggerTo(post: (message: FromWorker) => void): Logger {
  const level =
    (name: LogLevel) =>
    (fields: object, message: string): void => {
      const plain = Object.fromEntries(
        (Object.entries(fields) as [string, unknown][]).map(([key, field]) => [
          key,
          field instanceof Error ? { ...plainError(field) } : field,
        ]),
      );
      try {
        post({ type: 'log', level: name, fields: plain, message });
      } catch {
        // DataCloneError: a field cannot be posted.
        post({ type: 'log', level: name, fields: { unreadable: Object.keys(fields) }, message });
      }
    };
  return { debug: level('debug'), info: level('info'), warn: level('warn'), error: level('error') };
}

if (parentPort === null)
  throw new Error('this is the worker thread of a node: start it with startNode({ isolate: true })');
await run(parentPort, workerData as WorkerData);
