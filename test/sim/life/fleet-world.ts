/**
 * FleetWorld is a service of equal instances behind one DNS name, as a platform runs it. Each
 * instance has a node with the option `voters`, a new address and an empty disk.
 */
import type { MemberInfo, NodeOptions } from '../../../src/api/kvorum-node.ts';
import type { NodePlatform } from '../../../src/node/joined-node.ts';
import { foundIfNeeded } from '../../../src/node/membership/founding/resumption.ts';
import type { Resumption } from '../../../src/node/platform/platform.ts';
import { withdraw } from '../../../src/node/membership/founding/withdrawal.ts';
import type { Random } from '../../../src/testing/random.ts';
import { SimCluster } from '../../../src/testing/sim-cluster.ts';
import type { SimNode } from '../../../src/testing/sim-node.ts';
import type { Transport } from '../../../src/transport/types.ts';
import { addNode, originOf, restoring } from '../../support/simulated-backup.ts';
import { SimulatedBucket } from '../../node/backup/simulated-bucket.ts';
import { isReady } from './life-world.ts';

export const SERVICE = 'orders.internal:1';
export const ZONES = ['a', 'b', 'c'] as const;

export const zoneOf = ({ options }: SimNode): string | undefined => options.metadata?.['zone'];

export class FleetWorld {
  readonly cluster: SimCluster;
  readonly random: Random;
  /** Stands for any place in the option `backup`. */
  readonly bucket: SimulatedBucket;
  readonly log: (line: string) => void;
  /** Instances that the platform has started and not stopped, oldest first. */
  instances: SimNode[] = [];
  /** Nodes from before the last resumption. A node on their disks stops for the new cluster. */
  predecessors: readonly SimNode[] = [];
  /** Options of new instances. */
  options: NodeOptions;
  /** Log lines of all nodes. */
  readonly lines: string[] = [];
  /** Number of votes that leaders have given or taken. */
  moves = 0;
  writeMs: (name: string) => number = () => 0.3;
  platform: (node: SimNode) => Partial<NodePlatform> = () => ({});
  #started = 0;
  readonly #closing = new Set<SimNode>();
  readonly #hidden = new Set<SimNode>();
  readonly #resumptions = new WeakMap<SimNode, Resumption>();
  readonly #env = {
    now: () => this.cluster.now,
    after: (delayMs: number, task: () => void) => this.cluster.time.schedule(delayMs, task),
  };

  constructor(seed: number, options: NodeOptions, log?: (line: string) => void) {
    const cluster = (this.cluster = new SimCluster({
      seed,
      nodes: 0,
      writeMs: (name) => this.writeMs(name),
      platform: (node, given) => ({
        ...this.#withNames(given),
        isFounder: node.name.startsWith('founder'),
        resumption: this.#resumptions.get(node),
        openRepository: () => Promise.resolve(this.bucket.open(given.env)),
        ...this.platform(node),
      }),
    }));
    this.random = cluster.random.fork();
    this.bucket = new SimulatedBucket(cluster.time);
    this.options = options;
    this.log = (line) => log?.(`${(cluster.now / 1000).toFixed(3).padStart(9)} ${line}`);
  }

  /** Starts the first instances, and founds their cluster. */
  async begin(size: number): Promise<this> {
    this.start(size);
    await this.cluster.run(this.found(await this.founder()));
    await this.settle();
    return this;
  }

  /** Adds an instance, which is down, in the zone with the fewest. */
  add(options: NodeOptions = {}): SimNode {
    const sizeOf = (zone: string): number => this.instances.filter((one) => zoneOf(one) === zone).length;
    const zone = ZONES.reduce((best, one) => (sizeOf(one) < sizeOf(best) ? one : best));
    const instance = this.#addNode('pod', { name: undefined, metadata: { zone }, ...this.options, ...options });
    this.instances.push(instance);
    return instance;
  }

  start(count = 1, options: NodeOptions = {}): SimNode[] {
    const started = Array.from({ length: count }, () => this.add(options));
    for (const instance of started) void instance.start();
    return started;
  }

  /** Sends SIGTERM. As a platform, the caller need not wait for the end. */
  close(instance: SimNode): Promise<void> {
    this.#leave(instance, 'closes');
    this.#closing.add(instance);
    return instance.close().finally(() => this.#closing.delete(instance));
  }

  kill(instance: SimNode): void {
    this.#leave(instance, 'is killed');
    instance.crash();
  }

  /** Leaves an instance out of the DNS name for a while, as a cache does. */
  hide(instance: SimNode, forMs: number): void {
    this.#hidden.add(instance);
    this.cluster.time.schedule(forMs, () => this.#hidden.delete(instance));
  }

  /** Starts a stopped instance again, on its disk. */
  restart(instance: SimNode): void {
    this.instances.push(instance);
    void instance.start();
  }

  /** Returns the node of a `kvorum found` that has not started yet. */
  founder(backup?: Buffer): Promise<SimNode> {
    return backup === undefined ? this.#founder() : this.cluster.run(this.#founder(backup));
  }

  /** Does what `kvorum found --if-needed` does. Resolves with true if it has made a cluster. */
  async foundIfNeeded(restoresItself = false): Promise<boolean> {
    const run = async (backup: string | null): Promise<readonly string[]> => {
      const founder = await this.#founder(this.bucket.files.get(backup ?? ''));
      this.#resumptions.set(founder, { backup, timeoutMs: 60_000, restoresItself });
      return await this.found(founder);
    };
    const open = () => Promise.resolve(this.bucket.open(this.#env));
    const result = await foundIfNeeded({ ask: () => run(null), open, found: (_, backup) => run(backup) });
    return !('resumed' in result) || result.resumed !== null;
  }

  async #founder(backup?: Buffer): Promise<SimNode> {
    const founder = this.#addNode('founder', { name: 'founder' });
    if (backup !== undefined)
      founder.copyFrom(await restoring(this.cluster, 'founder', await originOf(backup), null, founder.address));
    return founder;
  }

  /** Does what `kvorum found --timeout 20s` does. */
  async found(founder: SimNode): Promise<readonly string[]> {
    const { time } = this.cluster;
    const late = new AbortController();
    if (this.#resumptions.get(founder)?.backup !== null) time.schedule(20_000, () => late.abort());
    founder.options = { ...founder.options, signal: late.signal };
    await founder.start();
    if (founder.failure !== null) throw founder.failure;
    if (!founder.alive) throw new Error(`${founder.name} was killed`);
    try {
      return await withdraw(founder.node, this.#env, new AbortController().signal, this.#resumptions.has(founder));
    } finally {
      await founder.close();
    }
  }

  get resumes(): boolean {
    const { backup } = this.options;
    return typeof backup === 'object' && backup.resume === true;
  }

  /** Nodes of the commands that are running. */
  get founders(): SimNode[] {
    return this.cluster.nodes.filter(({ alive, name }) => alive && name.startsWith('founder'));
  }

  get leader(): SimNode | undefined {
    const leads = ({ node }: SimNode): boolean => node.cluster().leader === node.name;
    const leaders = this.instances.filter((one) => one.state === 'running' && leads(one));
    return leaders.toSorted((a, b) => b.node.head().term - a.node.head().term)[0];
  }

  /** Members as the leader lists them. */
  get members(): readonly MemberInfo[] {
    return this.leader?.node.cluster().members ?? [];
  }

  /** Running instances that have a vote. */
  get voters(): SimNode[] {
    const ids = this.members.flatMap(({ id, role }) => (role === 'voter' ? id : []));
    return this.instances.filter((one) => one.state === 'running' && ids.includes(one.node.id));
  }

  get spares(): SimNode[] {
    const { voters } = this;
    return this.instances.filter((one) => !voters.includes(one));
  }

  async ready(instances: readonly SimNode[] = this.instances): Promise<void> {
    await this.until(() => instances.every(isReady), `${instances.map(({ name }) => name).join(', ')} are ready`);
  }

  /** Waits until the instances that got SIGTERM have ended. */
  async ended(): Promise<void> {
    const hasEnded = (node: SimNode): boolean =>
      !node.alive || this.instances.includes(node) || this.founders.includes(node);
    await this.until(() => this.cluster.nodes.every(hasEnded), 'the stopped instances have ended', 25_000);
  }

  /** Waits until all instances are ready, and exactly the wanted votes are with them. */
  async settle(limitMs?: number): Promise<void> {
    const able = this.instances.filter(({ options }) => options.role !== 'learner');
    const wanted = Math.min(this.options.voters ?? Infinity, able.length);
    const isSettled = (): boolean => {
      const { members, voters } = this;
      const votes = members.filter(({ role }) => role === 'voter').length;
      // A voter that has crashed keeps its vote as one of the last three.
      if (voters.length !== wanted || votes > (wanted === 2 ? 3 : wanted)) return false;
      const votesAt = (one: SimNode): number => voters.filter((voter) => zoneOf(voter) === zoneOf(one)).length;
      const most = Math.max(...voters.map(votesAt));
      return this.instances.every(isReady) && able.every((one) => voters.includes(one) || votesAt(one) + 1 >= most);
    };
    await this.until(isSettled, `${wanted} instances vote, spread over the zones`, limitMs);
    // The joint configuration ends with one more entry.
    await this.cluster.advance(200);
  }

  /** Polls a condition. Throws after `limitMs`, or at once if an instance has failed. */
  async until(isTrue: () => boolean, what: string, limitMs = 90_000): Promise<void> {
    const { cluster } = this;
    for (const endMs = cluster.now + limitMs; !isTrue(); await cluster.advance(100)) {
      const failed = this.instances.find(({ failure }) => failure !== null);
      if (failed !== undefined) throw new Error(`${failed.name} has stopped: ${failed.failure!.stack}`);
      if (cluster.now > endMs) throw new Error(`not true after ${limitMs / 1000} s: ${what}`);
    }
  }

  /** Returns up to `count` of the nodes, in random order. */
  some(nodes: readonly SimNode[], count = Infinity): SimNode[] {
    const drawn = nodes.map((node) => ({ node, rank: this.random.float() })).sort((a, b) => a.rank - b.rank);
    return drawn.slice(0, count).map(({ node }) => node);
  }

  /** Cuts these nodes off from all other running ones. */
  isolate(side: readonly SimNode[]): void {
    const others = this.cluster.nodes.filter((node) => node.alive && !side.includes(node));
    this.cluster.partition(...[side, others].map((nodes) => nodes.map(({ name }) => name)));
  }

  /** Kubernetes keeps a pod in the DNS name until its process has ended. */
  get #published(): SimNode[] {
    return [...this.instances, ...this.#closing].filter((one) => !this.#hidden.has(one));
  }

  #leave(instance: SimNode, how: string): void {
    this.log(`  ${instance.name} ${how}`);
    this.instances = this.instances.filter((one) => one !== instance);
  }

  #addNode(kind: string, options: NodeOptions): SimNode {
    const host = `${kind}${++this.#started}`;
    const line = ({ node, changes = [] }: { node?: string; changes?: string[] }, message: string): void => {
      if (/^(?:peer is up|the link to|the process of|a member |listening)/u.test(message)) return;
      this.moves += changes.filter((change) => !change.endsWith('removed')).length;
      this.lines.push(message);
      if (message === 'restoring the final backup')
        this.predecessors = this.cluster.nodes.filter((one) => !this.instances.includes(one));
      this.log(`    ${node}@${host}: ${message} ${changes.join()}`);
    };
    const logger = { debug() {}, info: line, warn: line, error: line };
    return addNode(this.cluster, host, { join: [SERVICE], backup: false, logger, ...options });
  }

  #withNames(given: NodePlatform): NodePlatform {
    const lookUp: Transport['lookUp'] = (address, done) => {
      if (address === SERVICE) given.env.after(1, () => done(this.#published.map((one) => one.address)));
      else done([address]);
    };
    return {
      ...given,
      createTransport: async (options) => Object.assign(await given.createTransport(options), { lookUp }),
    };
  }
}
