/** Kvorum cluster as users start it: one process of `kvorum start` per node, with defaults. */
import { execFileSync } from 'node:child_process';
import { join } from 'node:path';
import type { LabProcess } from '../src/lab/processes/lab-process.ts';
import type { ProcessCluster } from '../src/lab/processes/process-cluster.ts';
import {
  askBytes,
  askJson,
  Cluster,
  NODES,
  type LoadRequest,
  type LockRequest,
  type Messages,
  type Via,
} from './cluster.ts';
import type { CallerOptions, ClientLoadOptions } from './client-load.ts';
import { requestRun } from './control-server.ts';
import { EtcdLoad } from './etcd-load.ts';
import type { EventLoadOptions } from './event-load.ts';
import type { EventResult } from './event-phases.ts';
import type { EmbeddedLoadOptions } from './embedded-load.ts';
import type { FlowLoadOptions } from './flow-load.ts';
import type { FlowResult } from './flow-phases.ts';
import type { GeneratorOptions } from './generator.ts';
import type { LockLoadOptions } from './lock-load.ts';
import type { WatchLoadOptions } from './watch-load.ts';
import { HttpConnection, requestBytes, type Answer } from './http-connection.ts';
import { kvorumArguments, loopback, type Member } from './members.ts';
import type { LoadResult } from './result.ts';
import type { ProcessSandbox } from './process-sandbox.ts';
import type { ShapeLoadOptions } from './shape-load.ts';
import type { Shape, ShapeResult } from './shape-table.ts';

export const CHECKOUT = join(import.meta.dirname, '..');
const GENERATOR = join(import.meta.dirname, 'generator.ts');
const CLIENT_LOAD = join(import.meta.dirname, 'client-load.ts');
const EMBEDDED_LOAD = join(import.meta.dirname, 'embedded-load.ts');
const FLOW_LOAD = join(import.meta.dirname, 'flow-load.ts');
const LOCK_LOAD = join(import.meta.dirname, 'lock-load.ts');
const EVENT_LOAD = join(import.meta.dirname, 'event-load.ts');
const SHAPE_LOAD = join(import.meta.dirname, 'shape-load.ts');
const WATCH_LOAD = join(import.meta.dirname, 'watch-load.ts');
const VALUE_BYTES = 256;
/** Number of keys of the load, the same as in the program for etcd. */
export const LOAD_KEYS = 100_000;
const LOAD = { keyPrefix: 'k', keyDigits: 7, valueBytes: VALUE_BYTES, patienceMs: 30_000 };
const FILL_CLIENTS = 256;
/** Time-out of a write before it is sent again, the same as in the program for etcd. */
const ATTEMPT_MS = 100;
const WRITES_BEFORE_KILL = 50;
const FAILOVER_TIMEOUT_MS = 60_000;
/** Time for one run of a shape, the same as in the program for etcd. */
const SHAPE_TIMEOUT_MS = 240_000;

interface Setup {
  readonly sandbox: ProcessSandbox;
  readonly via: Via;
  /** Folder of the load programs for etcd's API. */
  readonly programs: string | null;
  /** Default: the secret of the new cluster. */
  readonly secrets?: Pick<ProcessCluster, 'secret' | 'secretFile'>;
  /** Checkout whose command the members run. Default: this one. */
  readonly checkout?: string;
}

/** Returns the built command of a checkout. */
export function commandOf(checkout: string): string {
  return join(checkout, 'dist', 'cmd', 'kvorum.js');
}

/** Builds the command of this checkout, so that the nodes run from the files that a package has. */
export function bundleCommand(): void {
  execFileSync(process.execPath, [join(CHECKOUT, 'scripts', 'bundle-command.ts')]);
}

export class KvorumCluster extends Cluster {
  readonly kind = 'kvorum';
  readonly #sandbox: ProcessSandbox;
  readonly #httpAddresses: readonly string[];
  readonly #peerAddresses: readonly string[];
  /** Control address of `#loadProgram`. */
  readonly #control: string;
  /** Load program that lasts for several runs: the first embedded node, or the client of shapes. */
  #loadProgram: LabProcess | null = null;
  readonly #via: Via;
  /** Null unless the load uses etcd's API. */
  readonly #etcdLoad: EtcdLoad | null;
  readonly #secret: string;

  private constructor(processes: ProcessCluster, members: readonly Member[], control: string, setup: Setup) {
    super(processes, members);
    const { sandbox, via, programs, secrets = processes, checkout = CHECKOUT } = setup;
    this.#sandbox = sandbox;
    this.#via = via;
    this.#httpAddresses = members.map(({ http }) => http);
    this.#peerAddresses = members.map(({ peerAddress }) => peerAddress);
    this.#control = control;
    this.#secret = secrets.secret;
    this.#etcdLoad = via === 'etcd' && programs !== null ? new EtcdLoad(sandbox, programs, this.#httpAddresses) : null;
    this.addMembers((member, node) =>
      via === 'embedded'
        ? [process.execPath, EMBEDDED_LOAD, JSON.stringify(this.#embeddedOptions(member, node))]
        : [
            process.execPath,
            commandOf(checkout),
            'start',
            ...kvorumArguments(member, members),
            '--secret-file',
            secrets.secretFile,
          ],
    );
    if (via === 'embedded') this.#loadProgram = processes.node('n1');
  }

  /** `programs`: folder of the load programs for etcd's API. */
  static async create(
    sandbox: ProcessSandbox,
    name: string,
    via: Via,
    programs: string | null = null,
  ): Promise<KvorumCluster> {
    return await KvorumCluster.#create(name, { sandbox, via, programs });
  }

  /** Returns a cluster whose members run the built command of a checkout. */
  static async createOf(checkout: string, sandbox: ProcessSandbox, name: string): Promise<KvorumCluster> {
    return await KvorumCluster.#create(name, { sandbox, via: 'http', programs: null, checkout });
  }

  /** Returns a cluster of one member. */
  static async createSingle(sandbox: ProcessSandbox, name: string): Promise<KvorumCluster> {
    return await KvorumCluster.#create(name, { sandbox, via: 'http', programs: null }, 1);
  }

  static async #create(name: string, setup: Setup, size = NODES): Promise<KvorumCluster> {
    const processes = setup.sandbox.cluster(name);
    const [control = ''] = loopback(await processes.ports.take(1));
    return new KvorumCluster(processes, await Cluster.membersFor(processes, size), control, setup);
  }

  /** Returns another cluster with the same secret, as the cells of a set have. */
  async createSibling(name: string): Promise<KvorumCluster> {
    const setup = { sandbox: this.#sandbox, via: this.#via, programs: null, secrets: this.processes };
    return await KvorumCluster.#create(name, setup);
  }

  /** Runs `kvorum` with these arguments. */
  async command(...args: readonly string[]): Promise<void> {
    await this.#sandbox.run(process.execPath, [commandOf(CHECKOUT), ...args]);
  }

  /** All nodes are embedded, and the first node runs the load. */
  #embeddedOptions({ name, dataDir, http, peerAddress }: Member, node: number): EmbeddedLoadOptions {
    return {
      name,
      dataDir,
      listen: peerAddress,
      initialCluster: Object.fromEntries(this.members.map((each) => [each.name, each.peerAddress])),
      secret: this.#secret,
      http,
      control: node === 0 ? this.#control : null,
    };
  }

  override async remove(): Promise<void> {
    await this.#loadProgram?.kill();
    await super.remove();
  }

  /** Returns the options with which a node can join. */
  joining(): { readonly join: readonly string[]; readonly secret: string } {
    return { join: this.#peerAddresses, secret: this.#secret };
  }

  urls(): string[] {
    return this.#httpAddresses.map((address) => `http://${address}`);
  }

  protected admit({ name, dataDir, http, peerAddress }: Member): Promise<readonly string[]> {
    const own = ['--name', name, '--data-dir', dataDir, '--listen', peerAddress, '--http', http];
    const joining = [
      '--join',
      this.#peerAddresses[0]!,
      '--role',
      'learner',
      '--secret-file',
      this.processes.secretFile,
    ];
    return Promise.resolve([process.execPath, commandOf(CHECKOUT), 'start', ...own, ...joining]);
  }

  async read(node: number, key: string | null): Promise<boolean> {
    const value = await askBytes(`http://${this.#httpAddresses[node]}/v1/kv/${key ?? 'health'}`);
    return value !== null && (key === null || value.length === VALUE_BYTES);
  }

  override async messages(): Promise<Messages | null> {
    const pages = await Promise.all(this.#httpAddresses.map((address) => askBytes(`http://${address}/metrics`)));
    const text = pages.map((page) => page?.toString() ?? '').join('\n');
    const sum = (name: string): number =>
      [...text.matchAll(new RegExp(`^${name}(?:\\{[^}]*\\})? (\\S+)$`, 'gm'))].reduce(
        (all, [, n]) => all + Number(n),
        0,
      );
    return { frames: sum('kvorum_peer_frames_sent_total'), syncs: sum('kvorum_store_synced_batches_total') };
  }

  override async entries(): Promise<number | null> {
    const page = await askBytes(`http://${this.#httpAddresses[0]!}/metrics`);
    const [, index] = /^kvorum_raft_commit_index\S* (\S+)$/m.exec(page?.toString() ?? '') ?? [];
    return index === undefined ? null : Number(index);
  }

  async leader(): Promise<number | null> {
    for (const address of this.#httpAddresses) {
      const cluster = (await askJson(`http://${address}/v1/cluster`)) as { leader: string | null } | null;
      if (cluster !== null && cluster.leader !== null) return Number(cluster.leader.slice(1)) - 1;
    }
    return null;
  }

  async fill(which: 'load' | 'bulk', count: number): Promise<{ seconds: number }> {
    const names = which === 'bulk' ? { ...LOAD, keyPrefix: 'key', keyDigits: 8 } : LOAD;
    const began = performance.now();
    await this.#generate({
      ...names,
      op: 'put',
      clients: FILL_CLIENTS,
      seconds: 0,
      warmupSeconds: 0,
      count,
      keys: count,
      stale: false,
    });
    return { seconds: (performance.now() - began) / 1000 };
  }

  async load(request: LoadRequest): Promise<LoadResult> {
    if (this.#etcdLoad !== null) return await this.#etcdLoad.load(request);
    const { op, clients, seconds, warmupSeconds, stale, rate, measuring } = request;
    const callers: CallerOptions = { ...LOAD, op, clients, seconds, warmupSeconds, keys: LOAD_KEYS, stale };
    if (this.#via === 'embedded') return await this.#loadEmbedded(callers, measuring);
    if (this.#via === 'stream') {
      const options: ClientLoadOptions = { ...callers, endpoints: this.endpoints(), secret: this.#secret };
      return await this.#runLoad(CLIENT_LOAD, options, measuring);
    }
    const open = rate === null ? {} : { rate };
    return await this.#generate(
      { ...LOAD, op, clients, seconds, warmupSeconds, keys: LOAD_KEYS, stale, ...open },
      measuring,
    );
  }

  async runShape(shape: Shape): Promise<ShapeResult> {
    if (this.#etcdLoad !== null) return await this.#etcdLoad.runShape(shape);
    const options: ShapeLoadOptions = { ...this.#access(), control: this.#control };
    this.#loadProgram ??= this.#sandbox.start(process.execPath, [SHAPE_LOAD, JSON.stringify(options)]);
    const signal = AbortSignal.timeout(SHAPE_TIMEOUT_MS);
    return await requestRun(this.#loadProgram, this.#control, { path: '/shape', body: shape, signal });
  }

  async #generate(
    options: Omit<GeneratorOptions, 'endpoints'>,
    measuring: () => void = () => undefined,
  ): Promise<LoadResult> {
    const whole: GeneratorOptions = { ...options, endpoints: this.#httpAddresses };
    return await this.#runLoad(GENERATOR, whole, measuring);
  }

  async lock({ measuring, ...request }: LockRequest): Promise<LoadResult> {
    if (this.#etcdLoad !== null) return await this.#etcdLoad.lock({ ...request, measuring });
    const options: LockLoadOptions = {
      ...request,
      endpoints: this.endpoints(),
      secret: this.#secret,
    };
    return await this.#runLoad(LOCK_LOAD, options, measuring);
  }

  /** Returns the events delivered to watchers of the same keys, and the puts per second. */
  async watch({
    measuring,
    ...request
  }: Omit<WatchLoadOptions, 'endpoints'> & { readonly measuring: () => void }): Promise<LoadResult & { puts: number }> {
    const options: WatchLoadOptions = { ...request, endpoints: this.#httpAddresses };
    return await this.#runLoad(WATCH_LOAD, options, measuring);
  }

  /** Runs a service that publishes and processes events. `measuring`: called after its warm-up. */
  async events({
    measuring,
    ...request
  }: Omit<EventLoadOptions, 'endpoints' | 'secret'> & { readonly measuring: () => void }): Promise<EventResult> {
    return await this.#runLoad(EVENT_LOAD, { ...request, ...this.#access() }, measuring);
  }

  /** Runs a service with flows. `measuring` is called before the steps are measured. */
  async flows({
    measuring,
    ...request
  }: Omit<FlowLoadOptions, 'endpoints' | 'secret'> & { readonly measuring: () => void }): Promise<FlowResult> {
    return await this.#runLoad(FLOW_LOAD, { ...request, ...this.#access() }, measuring);
  }

  /** Returns what a service needs to use the cluster. */
  #access(): Pick<FlowLoadOptions, 'endpoints' | 'secret'> {
    return { endpoints: this.endpoints(), secret: this.#secret };
  }

  /** Returns the endpoints for the client. */
  endpoints(via = this.#via): string[] {
    if (via === 'stream') return this.#peerAddresses.map((address) => `kvorum://${address}`);
    return this.#httpAddresses.map((address) => `http://${address}`);
  }

  async #loadEmbedded(options: CallerOptions, measuring: () => void): Promise<LoadResult> {
    if (this.#loadProgram === null) throw new Error('the cluster has not been started');
    return await requestRun(this.#loadProgram, this.#control, { path: '/load', body: options, measuring });
  }

  async #runLoad<R extends LoadResult>(program: string, options: object, measuring: () => void): Promise<R> {
    let result: R | null = null;
    await this.#sandbox.run(process.execPath, [program, JSON.stringify(options)], (text) => {
      const line = JSON.parse(text) as R | { event: string };
      if ('event' in line) measuring();
      else result = line;
    });
    if (result === null) throw new Error(`${program} gave no result`);
    return result;
  }

  async failover(): Promise<{ killed: number; ms: number }> {
    const killed = await this.leader();
    if (killed === null) throw new Error('the cluster has no leader');
    const survivor = String(this.#httpAddresses[(killed + 1) % NODES]);
    const connection = new HttpConnection(survivor);
    const value = Buffer.alloc(VALUE_BYTES, 'x');
    const put = requestBytes('PUT', `/v1/kv/failover?timeout=${ATTEMPT_MS}ms`, survivor, value);
    try {
      // These writes only warm up the connections, as in the program for etcd.
      for (let i = 0; i < WRITES_BEFORE_KILL; i++) await attempt(connection, put);
      // Not awaited: the time counts from the signal, as for etcd.
      const gone = this.killNode(killed);
      const began = performance.now();
      for (;;) {
        if ((await attempt(connection, put))?.status === 200) break;
        if (performance.now() - began > FAILOVER_TIMEOUT_MS) throw new Error('no fail-over within a minute');
      }
      const ms = performance.now() - began;
      await gone;
      return { killed, ms };
    } finally {
      connection.close();
    }
  }
}

/** Sends a request. Resolves with null after a time-out or a lost connection. */
async function attempt(connection: HttpConnection, request: Buffer): Promise<Answer | null> {
  return await new Promise((resolve) => {
    const timer = setTimeout(() => {
      connection.close();
      resolve(null);
    }, ATTEMPT_MS);
    const settle = (answer: Answer | null): void => {
      clearTimeout(timer);
      // After a refusal, a short pause keeps the loop of the caller from using a whole core.
      if (answer?.status === 200) resolve(answer);
      else setTimeout(resolve, 1, answer);
    };
    connection.send(request, { done: settle, failed: () => settle(null) });
  });
}
