/**
 * FakeNode records, delays, fails or scripts the calls of a test, and passes the others to a real
 * single node in memory. The clock of that node stands still until `pass`, so nothing expires on a
 * busy machine. Its identity, members, DHT, inspection and watches of keys are fixed answers.
 */
import { Registry } from 'prom-client';

import { addCalls, makeCall, nameOfCall, type CallSpec, type TableCalls } from '../../../src/api/call-table.ts';
import type { Watch, WatchOptions } from '../../../src/api/coordination.ts';
import type {
  AnswerHead,
  CallOptions,
  ClusterInfo,
  KvorumNode,
  Limits,
  Readiness,
} from '../../../src/api/kvorum-node.ts';
import { Budget } from '../../../src/base/budget.ts';
import { KvorumError } from '../../../src/errors.ts';
import { runAs } from '../../../src/node/platform/caller.ts';
import { realEnvironment } from '../../../src/node/platform/env.ts';
import { Random } from '../../../src/testing/random.ts';
import { SimNode } from '../../../src/testing/sim-node.ts';
import { VirtualTime } from '../../../src/testing/virtual-time.ts';
import { MemoryNetwork } from '../../../src/transport/memory-transport.ts';
import { FakeDht } from './fake-dht.ts';
import { FakeInspect } from './fake-inspect.ts';
import { FakeMembers } from './fake-members.ts';
import { FakeWatch } from './fake-watch.ts';

/** Time within which the first instances of a space get their shards. */
export const FIRST_GRANT_MS = 1200;

export interface Call {
  readonly method: string;
  readonly options: CallOptions;
  /** Arguments before the options. */
  readonly args: readonly unknown[];
}

type Stream = AsyncIterableIterator<unknown> & { close(): void };

export type Script = (...args: readonly unknown[]) => unknown;

/** Records a call, waits for the gate, and returns the scripted answer if there is one. */
export type Enter = (method: string, args: readonly unknown[], options: CallOptions) => Promise<unknown>;

/** Tasks without a delay run in the event loop of the test. Timers wait for `pass`. */
class StoppedTime extends VirtualTime {
  override schedule(delayMs: number, task: () => void): () => void {
    if (delayMs > 0) return super.schedule(delayMs, task);
    this.letCallbacksRun();
    const immediate = setImmediate(task);
    return () => clearImmediate(immediate);
  }
}

/** Declares the calls that the constructor adds. */
const PassedCalls = Object as unknown as new () => Omit<TableCalls, OwnCalls>;
type OwnCalls = 'watch' | 'transferLeadership' | 'members' | 'dht' | 'inspect';

export class FakeNode extends PassedCalls implements KvorumNode {
  readonly name = 'n1';
  readonly id = '101';
  readonly clusterId = '7000';
  readonly address = '127.0.0.1:7201';
  readonly url = null;
  readonly registry = new Registry();
  readonly limits: Limits = {
    maxKeyBytes: 4096,
    maxValueBytes: 1024 * 1024,
    maxUncommittedBytes: 64 * 1024 * 1024,
    maxPending: 16_384,
    maxOverlayBytes: 32 * 1024 * 1024,
    memoryBudgetBytes: 1024 ** 3,
    logKeepBytes: 64 * 1024 * 1024,
    maxClients: 10_000,
  };
  budget = new Budget(this.limits.memoryBudgetBytes, realEnvironment);
  readonly failed: Promise<Error>;
  /** All calls in order. */
  readonly calls: Call[] = [];
  /** If set, calls wait for it before they have any effect. */
  gate: Promise<void> | null = null;
  /** If set, the next calls throw it. */
  error: unknown = null;
  leader: string | null = 'n1';
  ready = true;
  fail: (error: Error) => void = () => undefined;
  /** Answers of the next calls by method. If a script returns undefined, the node answers. */
  readonly script = new Map<string, Script>();
  readonly watches: FakeWatch[] = [];
  /** Streams of elections and shards that are not closed. */
  readonly openStreams = new Map<object, PromiseWithResolvers<IteratorResult<unknown>>>();
  readonly #enter: Enter = async (method, args, options) => {
    this.calls.push({ method, options, args });
    if (this.gate !== null) await raceAbort(this.gate, options.signal);
    if (this.error !== null) throw this.error as Error;
    return this.script.get(method)?.(...args, options);
  };
  readonly members = new FakeMembers(this.#enter, {
    id: this.id,
    name: this.name,
    peerId: '12D3KooWFake',
    role: 'voter',
    addresses: [this.address],
    http: null,
    pid: 4711,
    health: 'alive',
    matchIndex: 9,
    appliedIndex: 9,
    metadata: null,
    incarnation: null,
    version: null,
    featureLevel: null,
    protocols: null,
  });
  readonly dht = new FakeDht(this.#enter);
  readonly inspect = new FakeInspect(this.#enter);
  readonly #time = new StoppedTime();
  #starting: Promise<KvorumNode> | null = null;
  #real: KvorumNode | null = null;

  constructor() {
    super();
    this.failed = new Promise((resolve) => {
      this.fail = resolve;
    });
    const { members, dht, inspect } = this;
    addCalls(
      this,
      (group, method, spec) =>
        (...given) =>
          this.#call(group, method, spec, given),
    );
    Object.assign(this, { members, dht, inspect });
  }

  /** Starts the real node at the first call that needs it: most tests of bad input have none. */
  #realNode(): Promise<KvorumNode> {
    return (this.#starting ??= this.#start());
  }

  async #start(): Promise<KvorumNode> {
    const time = this.#time;
    const network = new MemoryNetwork({ schedule: (delayMs, task) => time.schedule(delayMs, task) });
    const options = {
      name: 'n1',
      // Its clock stands still, and with a fixed port it would listen for other members first.
      listen: 'n1:0',
      initialCluster: { n1: 'n1:1' },
      secret: 'secret of the fake node in a test',
    };
    const sim = new SimNode({ name: 'n1', time, network, random: new Random(1), options, writeMs: () => 0 });
    await sim.start();
    if (sim.failure !== null) throw sim.failure;
    return (this.#real = sim.node);
  }

  /** Advances the clock of the real node. */
  pass(ms: number): Promise<void> {
    return this.#time.pass(ms);
  }

  #call(group: string | null, method: string, { takes, kind }: CallSpec, given: readonly unknown[]): unknown {
    const options = (given[takes.length] ?? {}) as CallOptions;
    const answer = this.#enter(nameOfCall({ group, method }), given.slice(0, takes.length), options).then(
      // The real node has no access policy: a test that needs one brings its own.
      (scripted) => scripted ?? runAs(null, async () => makeCall(await this.#realNode(), group, method, given)),
    );
    return kind === 'streams' ? this.#streamOf(answer as Promise<Stream>) : answer;
  }

  /** A call returns its stream at once, and `next` reports a failure to open it. */
  #streamOf(opening: Promise<Stream>): Stream {
    const opened = opening.catch(() => null);
    const end = Promise.withResolvers<IteratorResult<unknown>>();
    const stream: Stream = {
      next: () => Promise.race([end.promise, opening.then((real) => real.next())]),
      close: () => {
        this.openStreams.delete(stream);
        void opened.then((real) => real?.close());
      },
      [Symbol.asyncIterator]: () => stream,
    };
    this.openStreams.set(stream, end);
    return stream;
  }

  /** Ends the open streams, with an error or without a last item. */
  endStreams(error?: Error): void {
    for (const { resolve, reject } of this.openStreams.values()) {
      if (error === undefined) resolve({ done: true, value: undefined });
      else reject(error);
    }
  }

  get #revision(): number {
    return this.#real?.head().revision ?? 1;
  }

  cluster(): ClusterInfo {
    return {
      clusterId: this.clusterId,
      name: this.name,
      leader: this.leader,
      term: 3,
      revision: this.#revision,
      members: this.members.current,
    };
  }

  head(): AnswerHead {
    return { group: 1, revision: this.#revision, term: 3, servedBy: this.name };
  }

  readiness(): Readiness {
    const checks = [
      { name: 'running', ok: true, detail: 'no failure' },
      { name: 'open', ok: true, detail: 'not closing' },
      { name: 'joined', ok: true, detail: `cluster ${this.clusterId}` },
      { name: 'leader', ok: this.ready, detail: this.ready ? `${this.leader} leads` : 'no leader is known' },
      { name: 'caught-up', ok: true, detail: 'applied 9 of 9 known to be committed' },
    ];
    return { ready: this.ready, checks };
  }

  async transferLeadership(to?: string, options: CallOptions = {}): Promise<{ leader: string | null }> {
    await this.#enter('transferLeadership', [], options);
    if (to !== undefined && to !== 'n1' && to !== 'n2') {
      throw new KvorumError('ERR_NOT_FOUND', `there is no member "${to}"`);
    }
    this.leader = to ?? 'n2';
    return { leader: this.leader };
  }

  close(): Promise<void> {
    return Promise.resolve();
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close();
  }

  async watch(options: WatchOptions = {}): Promise<Watch> {
    const scripted = await this.#enter('watch', [], options);
    if (scripted !== undefined) return scripted as Watch;
    const watch = new FakeWatch(options.from ?? this.#revision + 1);
    this.watches.push(watch);
    return watch;
  }

  /** Delays every call until the returned function is called. */
  hold(): () => void {
    let release = (): void => undefined;
    this.gate = new Promise((resolve) => {
      release = () => {
        this.gate = null;
        resolve();
      };
    });
    return () => release();
  }
}

function raceAbort(gate: Promise<void>, signal: AbortSignal | undefined): Promise<void> {
  if (signal === undefined) return gate;
  return new Promise((resolve, reject) => {
    const abort = (): void => reject(signal.reason as Error);
    signal.addEventListener('abort', abort, { once: true });
    void gate.then(() => {
      signal.removeEventListener('abort', abort);
      resolve();
    });
  });
}

/** Returns the last call of the node: method, arguments, and options without the signal. */
export function lastCall(node: FakeNode): unknown[] {
  const { method, args, options } = node.calls.at(-1)!;
  const { signal: _, ...rest } = options;
  return [method, ...args, rest];
}
