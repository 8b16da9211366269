/** An instance on simulated time that gets requests through `forward`. */
import { EventEmitter } from 'node:events';

import { shardOfKey } from '../../../src/base/key-hash.ts';
import { sharding, SHARDS } from './fake-cluster.ts';

export const SHARD = shardOfKey('42', SHARDS);
/** Default timeout of a client. */
export const TIMEOUT_MS = 10_000;

/** Has what `forward` uses of a `ServerResponse`. */
class FakeResponse extends EventEmitter {
  writableEnded = false;
  destroyed = false;
  readonly #headers = new Map<string, string>();
  getHeader = (name: string): unknown => this.#headers.get(name);
  setHeader = (name: string, value: string): unknown => this.#headers.set(name, value);
  writeHead = (): void => undefined;
  end(): void {
    this.writableEnded = true;
    if (!this.destroyed) this.emit('finish');
  }
  destroy(): void {
    this.destroyed = true;
    this.emit('close');
  }
}

export interface Plan {
  /** Time after which the handler makes its last call, and ends the response. */
  readonly ms: number;
  readonly method?: string;
  readonly kind?: 'plain' | 'events' | 'websocket';
  readonly hangsUpMs?: number | null;
  /** Default: 42. */
  readonly key?: string;
}

/** `refused`: the sender would try again. `failed`: the last call of the handler was refused. */
export type Outcome = 'refused' | 'running' | 'served' | 'failed';

/** An owner of the key 42. `endMs`: duration of the function that `onAcquire` returns. */
export async function owner(drainTimeout = 10_000, endMs: number | null = null, waitForStreams?: number) {
  const { client, time, cluster, node } = sharding();
  const next = cluster.join({ name: 'next', address: 'next:80' });
  const after = (ms: number): Promise<void> => new Promise((resolve) => time.after(ms, resolve));
  const state = { isEnding: false, hasEnded: false };
  const errors: unknown[] = [];
  const instance = await time.until(
    client.shards('orders').join({
      drainTimeout,
      waitForStreams,
      address: 'owner:80',
      onError: (error) => errors.push(error),
      onAcquire: (own) => {
        if (endMs === null) return undefined;
        return async () => {
          state.isEnding = true;
          await after(endMs);
          own.guard();
          state.hasEnded = true;
        };
      },
    }),
  );
  cluster.grant(SHARD, instance.lease);
  await time.pass(1);
  const shard = instance.owned[0]!;
  cluster.onGrant = (granted) => {
    if (granted === SHARD && !shard.signal.aborted) errors.push('two owners');
  };
  const call = (ms: number, key = '42'): Promise<Outcome> =>
    instance
      .run(key, async (own) => {
        if (state.isEnding) errors.push('a call after the end of the work');
        if (ms > 0) await after(ms);
        if (own.signal.aborted) errors.push('a call has lost its shard');
      })
      .then(
        () => 'served',
        () => 'failed',
      );
  const send = ({
    ms,
    kind = 'plain',
    method = kind === 'websocket' ? 'GET' : 'POST',
    hangsUpMs = null,
    key = '42',
  }: Plan) => {
    const response = new FakeResponse();
    const sent = { at: time.now(), outcome: 'running' as Outcome, response };
    // The marker of a hop makes `forward` refuse, and not look for another owner.
    const headers = { 'kvorum-forwarded': '1', ...(kind === 'websocket' && { upgrade: 'websocket' }) };
    const stream = { pipe: () => undefined, resume: () => undefined };
    const request = {
      ...stream,
      method,
      headers,
      rawHeaders: [],
      httpVersionMajor: 1,
      socket: { destroy: () => undefined },
    };
    const serve = async (): Promise<Outcome> => {
      if (await instance.forward(key, request, response as never)) return 'refused';
      if (kind === 'events') response.setHeader('content-type', 'text/event-stream');
      if (hangsUpMs !== null) time.after(hangsUpMs, () => response.destroy());
      if (ms === Infinity) return 'running';
      await after(ms);
      const outcome = await call(0, key);
      response.end();
      return outcome;
    };
    void serve().then((outcome) => (sent.outcome = outcome));
    return sent;
  };
  /** Sends a request at each interval, until the shard has moved or for `forMs`. */
  const flow = async (plan: Plan, everyMs: number, forMs = Infinity) => {
    const sent = [];
    for (let ms = 0; ms < forMs && !shard.signal.aborted; ms += everyMs) {
      sent.push(send(plan));
      await time.pass(everyMs);
    }
    return sent;
  };
  const isInGoodOrder = (): boolean => String(shard.signal.reason).endsWith('was released');
  const rebalance = (): void => cluster.drain(SHARD, next);
  return { client, node, time, cluster, instance, shard, state, errors, call, send, flow, rebalance, isInGoodOrder };
}

export const outcomes = (sent: readonly { readonly outcome: Outcome }[]): Outcome[] =>
  sent.map(({ outcome }) => outcome).filter((outcome, at, all) => outcome !== all[at - 1]);
