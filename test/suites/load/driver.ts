/** Driver runs steps on real members, and counts the outcomes of their calls. */
import net from 'node:net';
import { setTimeout as sleep } from 'node:timers/promises';

import { json, type Page } from '../../support/processes/api.ts';
import { until } from '../../../src/lab/until.ts';
import { Connection, DONE } from './connection.ts';
import { PATIENCE_MS, type ObservedCluster } from './observed-cluster.ts';
import { REQUESTS, valueAt, type Request, type Requests } from './requests.ts';
import { batchesOf, keyAt, type Action, type Delay, type Keys, type Kind, type Round, type Step } from './steps.ts';

type ActionOf<T extends Action['type']> = Extract<Action, { type: T }>;

/** Outcome of an idle connection that the driver has closed. */
const HUNG_UP = 'hung up';
/** Idle callers that read their answer in the end, and so show that the member has one. */
const PATIENT_CALLERS = 5;
const FILL_WRITERS = 8;
const RETRY_MS = 200;
/** Calls that share a connection of gRPC. */
const CALLS_OF_CONNECTION = 50;

/** Outcomes of the calls of one type of action in one kind of load. */
export interface Tally {
  readonly kind: Kind;
  readonly action: Action['type'];
  readonly outcomes: Map<string, number>;
}

export interface StepTime {
  readonly step: Step;
  readonly fromMs: number;
  /** End of the preparation: the answer to the last batch of a fill, or the start of the step. */
  lastFillMs: number;
  /** Includes the time in which the members still applied the round. */
  toMs: number;
}

export class Driver {
  readonly tallies: Tally[] = [];
  readonly times: StepTime[] = [];
  readonly #cluster: ObservedCluster;

  constructor(cluster: ObservedCluster) {
    this.#cluster = cluster;
  }

  /** Writes keys that the load needs. They count for no kind. */
  async store(keys: Keys): Promise<void> {
    await new StepRun(this.#cluster, { api: 'http', member: 0, actions: [{ type: 'fill', keys }] }, () => {}).run();
    await this.#cluster.settled();
  }

  async run(round: Round): Promise<void> {
    const times = round.map((step) => ({ step, fromMs: Date.now(), lastFillMs: Date.now(), toMs: Infinity }));
    this.times.push(...times);
    await Promise.all(
      times.map(async (time) => {
        const { step } = time;
        await new StepRun(this.#cluster, step, (action, outcome) => {
          if (action === 'fill') time.lastFillMs = Date.now();
          this.#count(step.kind, action, outcome);
        }).run();
        await this.#cluster.settled([step.member]);
        time.toMs = Date.now();
      }),
    );
    const endMs = Math.max(...times.map(({ toMs }) => toMs));
    await this.#cluster.settled();
    for (const time of times) if (time.toMs === endMs) time.toMs = Date.now();
  }

  /** Names the actions of which no call was done. */
  withoutProgress(): string[] {
    const stuck = this.tallies.filter(({ outcomes }) => !outcomes.has(DONE));
    return stuck.map(({ kind, action }) => `${kind} made no progress: no call of "${action}" was done`);
  }

  #count(kind: Kind, action: Action['type'], outcome: string): void {
    let tally = this.tallies.find((other) => other.kind === kind && other.action === action);
    if (tally === undefined) this.tallies.push((tally = { kind, action, outcomes: new Map() }));
    tally.outcomes.set(outcome, (tally.outcomes.get(outcome) ?? 0) + 1);
  }
}

type Count = (action: Action['type'], outcome: string) => void;

/** One step with its connections, which end with it. */
class StepRun {
  readonly #cluster: ObservedCluster;
  readonly #step: Omit<Step, 'kind'>;
  readonly #count: Count;
  readonly #requests: Requests;
  readonly #connections: Connection[] = [];
  readonly #main: Connection;
  /** Each function ends a group of watches, once they have seen all writes of the step. */
  readonly #watchEnds: (() => Promise<void>)[] = [];

  constructor(cluster: ObservedCluster, step: Omit<Step, 'kind'>, count: Count) {
    this.#cluster = cluster;
    this.#step = step;
    this.#count = count;
    this.#requests = REQUESTS[step.api];
    this.#main = this.#connect();
  }

  get #member() {
    return this.#cluster.members[this.#step.member];
  }

  async run(): Promise<void> {
    try {
      for (const action of this.#step.actions) await this.#perform(action);
      for (const end of this.#watchEnds) await end();
    } finally {
      for (const connection of this.#connections) connection.close();
    }
  }

  async #perform(action: Action): Promise<void> {
    const requests = this.#requests;
    switch (action.type) {
      case 'fill':
        return await this.#fill(action.keys);
      case 'transactions': {
        const request = requests.transaction(action.operations);
        return await this.#burst(action.type, action.calls, () => request);
      }
      case 'puts': {
        const { keys } = action;
        return await this.#burst(action.type, keys.count, (at) => requests.put(keyAt(keys, at), valueAt(keys, at)));
      }
      case 'ranges': {
        const read = async (): Promise<void> =>
          this.#count('ranges', await this.#read(this.#connect(), action.keys, action.delay));
        await Promise.all(Array.from({ length: action.calls }, read));
        return;
      }
      case 'watches':
        return await this.#watch(action);
      case 'delete':
        await this.#insist('delete', requests.delete(action.prefix));
        return;
      case 'lease':
        return await this.#lease(action);
      case 'compact': {
        // After this put, the revision is newer than that of any compaction.
        await this.#insist('fill', requests.put('compacted', Buffer.of(1)));
        const { revision } = await this.#member.api.cluster();
        return this.#count('compact', await this.#main.send(requests.compact(revision)));
      }
      case 'idle':
        return await this.#idle(action);
      case 'stop':
        return await this.#cluster.stopFollower();
      case 'restart': {
        const source = await this.#cluster.restartFollower(action.from);
        return this.#count('restart', source === action.from ? DONE : `from the ${source}`);
      }
    }
  }

  #connect(): Connection {
    const connection = new Connection(this.#member.url);
    this.#connections.push(connection);
    return connection;
  }

  async #burst(action: Action['type'], calls: number, requestAt: (at: number) => Request): Promise<void> {
    const connections = Array.from({ length: Math.ceil(calls / CALLS_OF_CONNECTION) }, () => this.#connect());
    const send = async (_: unknown, at: number): Promise<void> =>
      this.#count(action, await connections[at % connections.length]!.send(requestAt(at)));
    await Promise.all(Array.from({ length: calls }, send));
  }

  /** Repeats a request until it is done, because later actions need its effect. */
  async #insist(action: Action['type'], request: Request): Promise<void> {
    const deadline = performance.now() + PATIENCE_MS;
    for (;;) {
      const outcome = await this.#main.send(request);
      this.#count(action, outcome);
      if (outcome === DONE) return;
      if (performance.now() > deadline) {
        throw new Error(`${this.#member.name} has refused a ${action} for ${PATIENCE_MS} ms, last with ${outcome}`);
      }
      await sleep(RETRY_MS);
    }
  }

  async #fill(keys: Keys, lease?: string): Promise<void> {
    const batches = batchesOf(keys);
    // In this order, a sort by revision is neither the order of the keys nor its reverse.
    const queue = batches.map((batch, at) => ({ batch, rank: (at * 7919) % 101 })).sort((a, b) => a.rank - b.rank);
    const write = async (): Promise<void> => {
      for (let next = queue.pop(); next !== undefined; next = queue.pop()) {
        await this.#insist('fill', this.#requests.transaction([{ type: 'put', keys: next.batch }], lease));
      }
    };
    await Promise.all(Array.from({ length: FILL_WRITERS }, write));
  }

  async #read(connection: Connection, keys: Keys, delay?: Delay): Promise<string> {
    let bytes = 0;
    const onData = (chunk: Buffer): void => void (bytes += chunk.length);
    for (const [at, request] of this.#requests.range(keys).entries()) {
      const outcome = await connection.send(request, { delay: at === 0 ? delay : undefined, onData });
      if (outcome !== DONE) return outcome;
    }
    return bytes >= keys.count * keys.valueBytes ? DONE : 'short answer';
  }

  /** A watch is done when it delivers a value that is put after all other writes of the step. */
  async #watch({ calls, prefix, delay }: ActionOf<'watches'>): Promise<void> {
    const last = Buffer.from(`LAST WRITE OF ${Date.now()}`);
    const mark = this.#step.api === 'gateway' ? Buffer.from(last.toString('base64')) : last;
    const watches = Array.from({ length: calls }, () => {
      const [opened, marked] = [Promise.withResolvers<void>(), Promise.withResolvers<string>()];
      let tail: Buffer = Buffer.alloc(0);
      const onData = (chunk: Buffer): void => {
        opened.resolve();
        const seam = Buffer.concat([tail, chunk.subarray(0, mark.length)]);
        if (seam.includes(mark) || chunk.includes(mark)) marked.resolve(DONE);
        tail = (chunk.length > mark.length ? chunk : seam).subarray(-mark.length);
      };
      const ended = this.#connect()
        .send(this.#requests.watch(prefix), { delay, onData })
        .then((outcome) => (outcome === DONE ? 'ended early' : outcome));
      return { opened: Promise.race([opened.promise, ended]), outcome: Promise.race([marked.promise, ended]) };
    });
    await Promise.all(watches.map(({ opened }) => opened));
    this.#watchEnds.push(async () => {
      await this.#insist('fill', this.#requests.put(`${prefix}last`, last));
      // Comments keep an event stream from being silent.
      const late = sleep(PATIENCE_MS, 'last write not delivered', { ref: false });
      for (const { outcome } of watches) this.#count('watches', await Promise.race([outcome, late]));
    });
  }

  /** All APIs share the leases, so Kvorum's own API grants and renews this one. */
  async #lease({ keys, ttlMs, end }: ActionOf<'lease'>): Promise<void> {
    const { api } = this.#member;
    const options = { headers: { 'content-type': 'application/json' }, body: JSON.stringify({ ttl: ttlMs }) };
    const id = await until(async () => (json(await api.call('POST', '/v1/leases', options)) as { id?: string }).id, {
      what: 'the grant of a lease',
      timeoutMs: PATIENCE_MS,
    });
    const renewer = new Connection(this.#member.url);
    const renewals = setInterval(() => void renewer.send({ method: 'POST', path: `/v1/leases/${id}/renew` }), 1000);
    try {
      await this.#fill(keys, id);
    } finally {
      clearInterval(renewals);
      renewer.close();
    }
    const outcome = end === 'revoke' ? await this.#main.send(this.#requests.revoke(id)) : DONE;
    const query = { start: keyAt(keys, 0), end: keyAt(keys, keys.count), countOnly: true };
    await until(async () => (json(await api.call('GET', '/v1/kv', { query })) as Page).count === 0, {
      what: 'the end of the keys of a lease',
      timeoutMs: ttlMs + PATIENCE_MS,
      pollMs: 100,
    });
    this.#count('lease', outcome);
  }

  async #idle({ silent, calls, keys, forMs }: ActionOf<'idle'>): Promise<void> {
    const sockets: net.Socket[] = [];
    for (let at = 0; at < silent; at++) {
      const socket = net.connect(this.#member.httpPort, '127.0.0.1');
      sockets.push(socket.on('error', ({ code }: NodeJS.ErrnoException) => this.#count('idle', `silent: ${code}`)));
      // All at once would overflow the kernel's queue of the port.
      if (at % 100 === 99) await sleep(20);
    }
    const call = async (_: unknown, at: number): Promise<void> => {
      const connection = this.#connect();
      const isPatient = at < PATIENT_CALLERS;
      const outcome = this.#read(connection, keys, { pace: 'stalled', forMs: isPatient ? forMs : PATIENCE_MS });
      this.#count('idle', await (isPatient ? outcome : Promise.race([outcome, sleep(forMs, HUNG_UP)])));
      connection.close();
    };
    await Promise.all(Array.from({ length: calls }, call));
    for (const socket of sockets) socket.destroy();
  }
}
