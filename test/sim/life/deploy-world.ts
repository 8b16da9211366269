/**
 * DeployWorld is a simulated cluster with agents, and the model of all that gossip and the DHT must
 * say of it: the running nodes, the instances of a service, and the values with their ends.
 */
import type { KvorumNode } from '../../../src/api/kvorum-node.ts';
import { messageOf } from '../../../src/errors.ts';
import type { SimCluster, SimNode } from '../../../src/testing/index.ts';
import type { Random } from '../../../src/testing/random.ts';

/** Name that leads to a current member. */
const ENTRY = 'members:1';
const SERVICE = 'payments';
/** Time around the end of a value in which both answers are right: the error of the clocks. */
const TTL_MARGIN_MS = 2000;

interface StoredValue {
  readonly text: string;
  /** The TTL ends between these times, because a put takes time. */
  readonly endMs: readonly [earliest: number, latest: number];
  /** All its holders were down together. */
  mayBeLost: boolean;
}

export class DeployWorld {
  readonly cluster: SimCluster;
  readonly random: Random;
  readonly members: SimNode[];
  /** First breach of each rule. */
  readonly faults = new Map<string, string>();
  /** Nodes that the current event has stopped, frozen or cut off. */
  readonly disturbed = new Set<SimNode>();
  /** Nodes that are frozen or cut off now. */
  readonly away = new Set<SimNode>();
  readonly #instances = new Set<SimNode>();
  readonly #values = new Map<string, StoredValue>();
  readonly #watching = new Set<SimNode>();
  /** Ids of all agents so far. */
  readonly #agentIds = new Set<string>();
  /** Ids of the agents that were gone at the last check. */
  #goneIds: ReadonlySet<string> = new Set();
  /** Nodes that have missed the last check. */
  #behind: ReadonlySet<SimNode> = new Set();

  constructor(cluster: SimCluster) {
    this.cluster = cluster;
    this.random = cluster.random.fork();
    this.members = [...cluster.nodes];
    cluster.network.addAlias(ENTRY, this.members[0]!.address);
  }

  /** Nodes that run and can be reached. */
  get running(): SimNode[] {
    return this.cluster.nodes.filter((node) => node.state === 'running' && !this.away.has(node));
  }

  get agents(): SimNode[] {
    return this.running.filter((node) => !this.members.includes(node));
  }

  /** Starts new agents, of which about half offer the service. */
  async addAgents(count: number): Promise<void> {
    const { cluster, random } = this;
    const agents = Array.from({ length: count }, () => cluster.add(`a${cluster.nodes.length}`, { role: 'agent' }));
    for (const agent of agents) {
      const disk = random.chance(0.3) ? { dataDir: agent.name } : {};
      agent.options = {
        ...agent.options,
        ...disk,
        join: [ENTRY, ...this.members.slice(1).map(({ address }) => address)],
      };
    }
    await this.start(agents);
  }

  /** Replaces the oldest member by a node with another name and address. */
  async replaceMember(): Promise<void> {
    const { cluster, members } = this;
    const old = members[0]!;
    const next = cluster.add(`n${cluster.nodes.length + 1}`, { replaces: old.name });
    next.options = { ...next.options, join: members.map(({ address }) => address) };
    members.push(next);
    this.disturbed.add(old);
    await this.start([next]);
    await cluster.until(() => !old.alive, `${old.name} is removed`);
    members.shift();
    cluster.network.addAlias(ENTRY, members[0]!.address);
  }

  async start(nodes: readonly SimNode[]): Promise<void> {
    await this.cluster.run(Promise.all(nodes.map((node) => node.start())));
    for (const node of nodes) {
      if (node.failure !== null) throw node.failure;
      if (this.members.includes(node)) continue;
      this.#agentIds.add(node.node.id);
      if (this.random.chance(0.5)) continue;
      await this.#call(node, ({ dht }) => dht.host(SERVICE, node.name, '{}'));
      this.#instances.add(node);
    }
  }

  async stop(nodes: readonly SimNode[], how: 'close' | 'crash'): Promise<void> {
    for (const node of nodes) {
      this.disturbed.add(node);
      this.#instances.delete(node);
    }
    await this.cluster.run(Promise.all(nodes.map(async (node) => await node[how]())));
    if (this.running.length === 0) for (const value of this.#values.values()) value.mayBeLost = true;
  }

  /** Notes that nodes are frozen or cut off. */
  sendAway(nodes: readonly SimNode[]): void {
    for (const node of nodes) {
      this.away.add(node);
      this.disturbed.add(node);
    }
  }

  /** Puts a new value through a random node. */
  async put(): Promise<void> {
    const { cluster, random } = this;
    const node = random.pick(this.running);
    const [key, text] = [`key-${this.#values.size}`, `by ${node.name}`];
    const ttlMs = random.pick([10_000, 40_000, 150_000, 86_400_000, 86_400_000]);
    const beganMs = cluster.now;
    try {
      await this.#call(node, ({ dht }) => dht.put(key, text, { ttlMs }));
      this.#values.set(key, { text, endMs: [beganMs + ttlMs, cluster.now + ttlMs], mayBeLost: false });
    } catch (error) {
      this.#fault('put', `${node.name} cannot put: ${messageOf(error)}`);
    }
  }

  /** Lets time pass, in which agents call and watch, and no agent that is long gone comes back. */
  async pass(ms: number): Promise<void> {
    for (let left = ms; left > 0; left -= 1000) {
      const calm = this.agents.filter((agent) => !this.disturbed.has(agent));
      if (calm.length > 0) this.#use(this.random.pick(calm));
      await this.cluster.advance(Math.min(1000, left));
      for (const node of this.running.filter((one) => !this.#behind.has(one))) {
        const ghost = aliveAt(node).find(({ id }) => this.#goneIds.has(id));
        if (ghost !== undefined) this.#fault('ghost', `${node.name} lists ${ghost.name} as alive again`);
      }
    }
  }

  checkLists(): void {
    const wanted = this.running.map(({ node }) => node.id);
    for (const node of this.running) {
      const alive = aliveAt(node);
      const extra = alive.filter(({ id }) => !wanted.includes(id));
      const missing = this.running.filter((one) => !alive.some(({ id }) => id === one.node.id));
      if (extra.length > 0) this.#fault('alive', `${node.name} lists ${namesOf(extra)} as alive`);
      if (missing.length > 0) this.#fault('missing', `${node.name} does not list ${namesOf(missing)} as alive`);
    }
  }

  /** Checks all rules of a cluster at rest. */
  async check(): Promise<void> {
    this.checkLists();
    const existing = new Set(this.cluster.nodes.filter(({ alive }) => alive).map(({ node }) => node.id));
    this.#goneIds = new Set([...this.#agentIds].filter((id) => !existing.has(id)));
    this.#behind = new Set(this.away);
    const providers = [0, 1, 2].map(() => this.#checkProviders(this.random.pick(this.running)));
    const values = Array.from(this.#values, ([key, value]) => this.#checkValue(key, value));
    await this.cluster.run(Promise.all([...providers, ...values]));
    for (const node of this.running) this.disturbed.delete(node);
  }

  async #checkProviders(node: SimNode): Promise<void> {
    const { records } = await node.call(({ dht }) => dht.providers(`service/${SERVICE}`));
    const wanted = this.running.filter((one) => this.#instances.has(one));
    const missing = wanted.filter((one) => !records.some(({ id }) => id === one.node.id));
    const extra = records.length - (wanted.length - missing.length);
    if (missing.length > 0) this.#fault('hidden provider', `${node.name} does not find ${namesOf(missing)}`);
    if (extra > 0) this.#fault('dead provider', `${node.name} finds ${extra} instances that do not run`);
  }

  async #checkValue(key: string, { text, endMs, mayBeLost }: StoredValue): Promise<void> {
    const node = this.random.pick(this.running);
    const lateMs = this.cluster.now - endMs[1];
    const { record } = await node.call(({ dht }) => dht.get(key));
    if (record === null) {
      const isDue = !mayBeLost && this.cluster.now < endMs[0] - TTL_MARGIN_MS;
      if (isDue) this.#fault('lost value', `${node.name} does not find ${key} ${text}`);
    } else if (lateMs > TTL_MARGIN_MS) {
      this.#fault('expired value', `${node.name} finds ${key} ${text} ${Math.round(lateMs)} ms after its end`);
    } else if (new TextDecoder().decode(record.value) !== text) this.#fault('wrong value', `${key} at ${node.name}`);
  }

  /** Makes a call through an agent, and opens its watch if it has none. */
  #use(agent: SimNode): void {
    const { checks } = agent.node.readiness();
    const serving = this.cluster.nodes.filter(({ name }) =>
      checks.some(({ detail }) => detail === `${name} serves it`),
    );
    const involved = [agent, ...(serving.length > 0 ? serving : this.members)];
    const isExcused = (): boolean => involved.some((node) => this.disturbed.has(node));
    if (isExcused()) return;
    const failed = (what: string) => (error: unknown) => {
      if (!isExcused()) this.#fault(what, `${agent.name} at ${namesOf(serving)}: ${messageOf(error)}`);
    };
    // A stale read needs no other member.
    agent.call((node) => node.get('key', { consistency: 'stale' })).catch(failed('call'));
    if (this.#watching.has(agent) || this.members.some((member) => this.disturbed.has(member))) return;
    this.#watching.add(agent);
    void agent
      .call(async (node) => {
        for await (const _ of await node.watch({ key: 'key' }));
        throw new Error('the watch has ended');
      })
      .catch(failed('watch'))
      .finally(() => this.#watching.delete(agent));
  }

  #call<T>(node: SimNode, action: (node: KvorumNode) => Promise<T>): Promise<T> {
    return this.cluster.run(node.call(action));
  }

  #fault(rule: string, text: string): void {
    if (!this.faults.has(rule)) this.faults.set(rule, `${rule} at ${Math.round(this.cluster.now / 1000)} s: ${text}`);
  }
}

function aliveAt({ node }: SimNode): readonly { readonly id: string; readonly name: string }[] {
  return node.cluster().members.filter(({ health }) => health === 'alive');
}

export function namesOf(nodes: readonly { readonly name: string }[]): string {
  return nodes.map(({ name }) => name).join(' ');
}
