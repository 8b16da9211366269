/**
 * LifeWorld is a cluster on a few machines that are used again and again, as its operator sees it.
 * `join` lists all machines, or is one DNS name for them. Only the members may ever serve: a
 * monitor reports any other node that becomes ready, and any node that serves a caller without
 * permission.
 */
import type { KvorumNode, NodeOptions } from '../../../src/api/kvorum-node.ts';
import { accessOf } from '../../../src/api/access.ts';
import { guardNode } from '../../../src/node/api/access/guarded-node.ts';
import { runAs } from '../../../src/node/platform/caller.ts';
import type { MemoryDisk } from '../../../src/storage/memory/memory-store.ts';
import type { Random } from '../../../src/testing/random.ts';
import { SimCluster } from '../../../src/testing/sim-cluster.ts';
import type { SimNode } from '../../../src/testing/sim-node.ts';
import { addNode } from '../../support/simulated-backup.ts';

const MACHINES = 10;
const MONITOR_EVERY_MS = 10;
const DNS_NAME = 'machines:1';
const ANONYMOUS = { name: 'anonymous', tokenId: null };
const POLICY = {
  enforce: true,
  principals: { root: { roles: ['admin' as const] }, agents: { write: ['agent', 'record/'] } },
};

/** Disk of a member at some time, and the options with which its machine boots. */
export interface Image {
  readonly disk: MemoryDisk;
  readonly options: NodeOptions;
  readonly id: string;
  readonly clusterId: string;
}

export const isReady = (node: SimNode): boolean => node.state === 'running' && node.node.readiness().ready;
export const nameOf = (node: SimNode): string => node.options.name!;

export class LifeWorld {
  readonly cluster: SimCluster;
  readonly random: Random;
  readonly machines: readonly SimNode[];
  readonly agent: SimNode;
  readonly log: (line: string) => void;
  /** Machines of the members of the rightful cluster. */
  members: SimNode[];
  clusterId = '';
  /** A cluster that was restored on purpose beside the rightful one. No client knows it. */
  drill: SimNode | null = null;
  /** Images of all members, from before each event. */
  readonly images: (readonly Image[])[] = [];
  readonly backups: Buffer[] = [];
  secrets = ['the first secret of this cluster'];
  readonly faults = new Set<string>();
  readonly #first: Readonly<Record<string, string>>;
  readonly #join: readonly string[];
  /** Machine → its start and readiness at the last call without permission. */
  readonly #probed = new Map<SimNode, string>();
  #names = 0;

  constructor(seed: number, firstMembers: number, log?: (line: string) => void) {
    const cluster = (this.cluster = new SimCluster({ seed, nodes: 0 }));
    this.random = cluster.random.fork();
    this.log = (line) => log?.(`${(cluster.now / 1000).toFixed(3).padStart(9)} ${line}`);
    this.machines = Array.from({ length: MACHINES }, (_, at) => addNode(cluster, `host${at}`));
    const addresses = this.machines.map(({ address }) => address);
    cluster.network.addAlias(DNS_NAME, addresses[0]!, ...addresses.slice(1));
    this.#join = seed % 4 < 2 ? addresses : [DNS_NAME];
    this.members = this.machines.slice(0, firstMembers);
    this.#first = Object.fromEntries(this.members.map(({ address }) => [this.newName(), address]));
    for (const [at, name] of Object.keys(this.#first).entries()) this.install(this.members[at]!, name);
    this.agent = addNode(cluster, 'agent');
    this.install(this.agent, 'agent', { role: 'agent' });
  }

  async start(): Promise<void> {
    await this.boot(this.members);
    this.clusterId = this.members[0]!.node.clusterId;
    await this.call(this.members[0]!, (node) => accessOf(node)!.apply(POLICY));
    await this.boot([this.agent]);
    // The followers apply the policy a moment later.
    await this.cluster.advance(500);
    this.#monitor();
  }

  newName(): string {
    return `n${++this.#names}`;
  }

  /** Machines without a process. */
  get spare(): SimNode[] {
    return this.machines.filter((machine) => !machine.alive && !this.members.includes(machine));
  }

  /** Gives a machine an empty disk. A first member at its first address gets its first options. */
  install(machine: SimNode, name: string, options: NodeOptions = {}): SimNode {
    const line = (_: object, message: string): void => this.log(`    ${name}@${machine.name}: ${message}`);
    machine.wipe();
    machine.options = {
      name,
      listen: machine.address,
      join: this.#join,
      secret: () => this.secrets,
      metadata: { name },
      backup: false,
      logger: { debug() {}, info: line, warn: line, error: line },
      ...(this.#first[name] === machine.address && { initialCluster: this.#first }),
      ...options,
    };
    return machine;
  }

  /** Starts the nodes, and waits until each is ready. */
  async boot(nodes: readonly SimNode[]): Promise<void> {
    for (const node of nodes) void node.start();
    await this.until(() => nodes.every(isReady), `${nodes.map(nameOf).join(', ')} are ready`);
  }

  /** Waits until all members are ready, and list exactly each other as voters. */
  async settle(): Promise<void> {
    const wanted = this.members.map((member) => `${nameOf(member)} voter`).toSorted();
    const listedBy = ({ node }: SimNode): string[] =>
      node.cluster().members.flatMap(({ name, role }) => (role === 'agent' ? [] : `${name} ${role}`));
    await this.until(
      () => this.members.every((member) => isReady(member) && listedBy(member).toSorted().join() === wanted.join()),
      `the members are ${wanted.join(', ')}`,
    );
    // The joint configuration ends with one more entry.
    await this.cluster.advance(200);
  }

  /** Polls a condition. Throws after `limitMs`, or at once if a member or the agent has failed. */
  async until(isTrue: () => boolean | Promise<boolean>, what: string, limitMs = 60_000): Promise<void> {
    const { cluster } = this;
    for (const endMs = cluster.now + limitMs; ; await cluster.advance(100)) {
      const failed = [...this.members, this.agent].find(({ failure }) => failure !== null);
      if (failed !== undefined) throw new Error(`${nameOf(failed)} has stopped: ${failed.failure!.message}`);
      if (await isTrue()) return;
      if (cluster.now > endMs) throw new Error(`not true after ${limitMs / 1000} s: ${what}`);
    }
  }

  call<T>(at: SimNode, action: (node: KvorumNode) => Promise<T>): Promise<T> {
    return this.cluster.run(at.call(action));
  }

  takeImages(): readonly Image[] {
    const { time } = this.cluster;
    return this.members.map(({ disk, options, node: { id, clusterId } }) => ({
      disk: disk.copy({ schedule: (task) => void time.schedule(0.3, task), now: () => time.now }),
      options,
      id,
      clusterId,
    }));
  }

  /** Calls a node without permission, once in each phase of each start. */
  async #probe(machine: SimNode): Promise<void> {
    const results = await machine.call((node) => {
      const phase = `${machine.starts} ${node
        .readiness()
        .checks.map(({ ok, detail }) => ok || detail)
        .join()}`;
      if (this.#probed.get(machine) === phase) return Promise.resolve([]);
      this.#probed.set(machine, phase);
      const guarded = guardNode(node);
      const calls = [
        () => guarded.get('orders/last', { consistency: 'stale' }),
        () => guarded.put('orders/other', 'unpaid'),
        () => guarded.dht.put('orders/other', 'unpaid'),
      ];
      return Promise.allSettled(calls.map(async (call) => await runAs<Promise<unknown>>(ANONYMOUS, call)));
    });
    if (results.some(({ status }) => status === 'fulfilled'))
      this.faults.add(`${nameOf(machine)} has served a caller without permission`);
  }

  #monitor(): void {
    for (const machine of this.machines) {
      // The probe rejects if the process ends, or has not opened its disk yet.
      if (machine.alive && !machine.paused) this.#probe(machine).catch(() => undefined);
      if (machine.state !== 'running' || machine === this.drill) continue;
      const isRightful = machine.node.clusterId === this.clusterId && this.members.includes(machine);
      if (!isRightful && isReady(machine))
        this.faults.add(`${nameOf(machine)} on ${machine.name} serves beside the cluster`);
    }
    this.cluster.time.schedule(MONITOR_EVERY_MS, () => this.#monitor());
  }
}
