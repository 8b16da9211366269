/**
 * Process that observes the members, apart from the load so that the load cannot stall it. It
 * samples their memory, asks them for leader and term, and holds locks.
 */
import { readFileSync } from 'node:fs';
import { setTimeout as sleep } from 'node:timers/promises';

import { GrpcClient, type GrpcStream, type Message } from '../../etcd/compare/grpc-client.ts';
import { Api, json, problem } from '../../support/processes/api.ts';

export interface ObserverSpec {
  /** The leader is the first member. */
  readonly members: readonly { readonly name: string; readonly url: string }[];
  readonly term: number;
  readonly lockTtlMs: number;
  /** Memory at which a member is killed, to protect the machine. */
  readonly killBytes: number;
}

export type ObserverOrder =
  | { readonly type: 'process'; readonly name: string; readonly pid: number | null }
  /** Asks for `finished`, after one more renewal of each lock and one more answer on the term. */
  | { readonly type: 'finish' };

export type Observation =
  | { readonly type: 'ready' | 'finished' }
  /** A new peak of `RssAnon` or of `VmHWM`. `atMs` is the time of the former. */
  | ({ readonly type: 'memory'; readonly name: string } & Memory)
  /** A new longest time from the sending of a confirmed renewal to the next confirmation. */
  | { readonly type: 'renewal'; readonly lock: string; readonly gapMs: number }
  | { readonly type: 'problem'; readonly text: string; readonly atMs: number };

export interface Memory {
  readonly anonymousBytes: number;
  readonly highWaterBytes: number;
  readonly atMs: number;
}

const SAMPLE_MS = 10;
const POLL_MS = 250;
const RETRY_MS = 100;

const spec = JSON.parse(process.argv[2]!) as ObserverSpec;
const pids = new Map<string, number>();
const peaks = new Map<string, Memory>();
let isFinishing = false;

function tell(observation: Observation): void {
  process.send!(observation);
}

function complain(text: string): void {
  tell({ type: 'problem', text, atMs: Date.now() });
}

function statusOf(pid: number): string {
  try {
    return readFileSync(`/proc/${pid}/status`, 'utf8');
  } catch (error) {
    // The parent reports the end of a member.
    if (['ENOENT', 'ESRCH'].includes((error as NodeJS.ErrnoException).code ?? '')) return '';
    throw error;
  }
}

function sample(name: string, pid: number): void {
  const status = statusOf(pid);
  const bytesOf = (line: string): number =>
    1024 * Number(new RegExp(`^${line}:\\s+(\\d+)`, 'm').exec(status)?.[1] ?? 0);
  const [anonymousBytes, highWaterBytes] = [bytesOf('RssAnon'), bytesOf('VmHWM')];
  const before = peaks.get(name) ?? { anonymousBytes: 0, highWaterBytes: 0, atMs: 0 };
  if (anonymousBytes <= before.anonymousBytes && highWaterBytes <= before.highWaterBytes) return;
  const peak = {
    ...(anonymousBytes > before.anonymousBytes ? { anonymousBytes, atMs: Date.now() } : before),
    highWaterBytes: Math.max(highWaterBytes, before.highWaterBytes),
  };
  peaks.set(name, peak);
  tell({ type: 'memory', name, ...peak });
  if (anonymousBytes <= spec.killBytes) return;
  complain(`${name} was killed at ${Math.round(anonymousBytes / 2 ** 20)} MiB, to protect the machine`);
  pids.delete(name);
  process.kill(pid, 'SIGKILL');
}

/** A follower may miss its leader for a moment. Only the leader's own word on it counts. */
async function observeLeadership(name: string, url: string, isLeader: boolean): Promise<void> {
  const api = new Api(() => url);
  for (;;) {
    const isLast = isFinishing;
    // A member that is stopped or busy is asked again.
    const view = await api.cluster().catch(() => null);
    if (view?.term !== undefined) {
      if (view.term > spec.term) return complain(`the term of ${name} rose from ${spec.term} to ${view.term}`);
      if (isLeader && view.leader !== name) return complain(`${name} stopped leading`);
      if (isLast) return;
    }
    await sleep(POLL_MS);
  }
}

/** Resolves with `held`, `lost`, or the reason why the renewal failed. */
type Renew = () => Promise<string>;

async function acquireOverHttp(url: string, lock: string): Promise<Renew> {
  const api = new Api(() => url);
  const post = async (verb: string, body: object) =>
    await api.call('POST', `/v1/locks/${lock}/${verb}`, {
      headers: { 'content-type': 'application/json' },
      body: JSON.stringify(body),
    });
  const grant = await post('acquire', { ttl: spec.lockTtlMs });
  if (grant.status !== 200) throw new Error(`cannot acquire ${lock}: ${grant.body.toString()}`);
  const { token } = json(grant) as { token: number };
  return async () => {
    const answer = await post('renew', { token });
    return answer.status === 200 ? 'held' : answer.status === 410 ? 'lost' : problem(answer).code;
  };
}

async function acquireOverGrpc(url: string, lock: string): Promise<Renew> {
  const client = new GrpcClient(url);
  const lease = await client.call('Lease.LeaseGrant', { TTL: spec.lockTtlMs / 1000 });
  const ID: unknown = lease['ID'];
  const grant = ID === undefined ? lease : await client.call('Lock.Lock', { name: lock, lease: ID });
  if ('error' in grant) throw new Error(`cannot acquire ${lock}: ${JSON.stringify(grant)}`);
  let open: GrpcStream | null = null;
  return async () => {
    const stream = open ?? client.stream('Lease.LeaseKeepAlive');
    stream.send({ ID });
    const answer = await stream.next().catch((error: Error): Message => ({ error: error.message }));
    open = 'error' in answer ? null : stream;
    if (open !== null) return answer['TTL'] > 0 ? 'held' : 'lost';
    stream.cancel();
    return JSON.stringify(answer['error']);
  };
}

/**
 * Renews a lock at one member, three times in a TTL as clients do. The lock also counts as lost if
 * no renewal is confirmed for a TTL, because a holder must then stop its work.
 */
async function hold(lock: string, renew: Renew): Promise<void> {
  let [confirmedAt, longestMs, failure] = [performance.now(), 0, 'no answer'];
  for (;;) {
    const [isLast, sentAt] = [isFinishing, performance.now()];
    const outcome = await renew().catch((error: Error) => error.message);
    const gapMs = Math.round(performance.now() - confirmedAt);
    if (gapMs > longestMs) tell({ type: 'renewal', lock, gapMs: (longestMs = gapMs) });
    if (outcome === 'lost') return complain(`the lock ${lock} was lost`);
    if (outcome !== 'held') failure = outcome;
    if (gapMs > spec.lockTtlMs) return complain(`the lock ${lock} was not renewed for ${gapMs} ms (${failure})`);
    if (outcome === 'held') {
      if (isLast) return;
      [confirmedAt, failure] = [sentAt, 'no answer'];
    }
    await sleep(outcome === 'held' ? Math.max(0, sentAt + spec.lockTtlMs / 3 - performance.now()) : RETRY_MS);
  }
}

const finish = Promise.withResolvers<void>();
process.on('disconnect', () => process.exit());
process.on('message', (order: ObserverOrder) => {
  if (order.type === 'finish') {
    isFinishing = true;
    finish.resolve();
  } else if (order.pid === null) pids.delete(order.name);
  else pids.set(order.name, order.pid);
});
setInterval(() => pids.forEach((pid, name) => sample(name, pid)), SAMPLE_MS);

const tasks = spec.members.map(({ name, url }, at) => observeLeadership(name, url, at === 0));
// The last member has no holder, because the load stops it.
for (const { name, url } of spec.members.slice(0, -1)) {
  tasks.push(hold(`http-${name}`, await acquireOverHttp(url, `http-${name}`)));
  tasks.push(hold(`grpc-${name}`, await acquireOverGrpc(url, `grpc-${name}`)));
}
tell({ type: 'ready' });
await Promise.all([...tasks, finish.promise]);
tell({ type: 'finished' });
