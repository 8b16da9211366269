/** Simulated clusters with many agents, and their costs. Tests and `fleet-costs.ts` use them. */
import type { Registry } from 'prom-client';
import { SimCluster, type SimClusterOptions, type SimNode } from '../../../src/testing/index.ts';

export class Fleet extends SimCluster {
  readonly members: readonly SimNode[] = [...this.nodes];
  /** Each time that a node has taken another for dead. */
  readonly deaths: { readonly node: string; readonly member: string }[] = [];
  #added = 0;

  static async start(options: SimClusterOptions): Promise<Fleet> {
    const fleet = new Fleet(options);
    for (const member of fleet.members) fleet.#listen(member);
    await fleet.start();
    return fleet;
  }

  async addAgents(count: number, join = this.members.map(({ address }) => address)): Promise<SimNode[]> {
    const agents = Array.from({ length: count }, () => this.add(`a${++this.#added}`, { role: 'agent' }));
    for (const agent of agents) {
      agent.options = { ...agent.options, join };
      this.#listen(agent);
    }
    await this.run(Promise.all(agents.map((agent) => agent.start())));
    return agents;
  }

  cutOff(...nodes: readonly SimNode[]): void {
    const names = nodes.map(({ name }) => name);
    this.partition(
      names,
      this.nodes.map(({ name }) => name).filter((name) => !names.includes(name)),
    );
  }

  #listen(node: SimNode): void {
    const warn = (fields: object, message: string): void => {
      if (message === 'member declared dead') this.deaths.push(fields as Fleet['deaths'][number]);
    };
    node.options = { ...node.options, logger: { debug: () => {}, info: () => {}, warn, error: () => {} } };
  }
}

/** Returns the names of the nodes that a node lists as alive, sorted. */
export function aliveAt({ node }: SimNode): string[] {
  return node
    .cluster()
    .members.flatMap(({ name, health }) => (health === 'alive' ? [name] : []))
    .toSorted();
}

/** Returns the sum of all series of a metric. */
export async function metricOf({ node }: SimNode, name: string): Promise<number> {
  const { values } = await (node.registry as Registry).getSingleMetric(name)!.get();
  return values.reduce((sum, { value }) => sum + value, 0);
}

/** Returns the bytes a second that the members send to one of `count` idle agents. */
export async function idleBytes(count: number, restMs: number): Promise<number> {
  let bytes = 0;
  const delayMs = (from: string, to: string, _: unknown, size: number): number => {
    if (from.startsWith('n') && to.startsWith('a')) bytes += size;
    return 1;
  };
  const fleet = await Fleet.start({ network: { delayMs } });
  try {
    for (let left = count; left > 0; left -= 10) {
      await fleet.addAgents(Math.min(10, left));
      await fleet.advance('2s');
    }
    await fleet.advance(restMs);
    bytes = 0;
    await fleet.advance('10s');
    return Math.round(bytes / 10 / count);
  } finally {
    fleet.close();
  }
}

/** Troubles after which no node has died. Each resolves with the nodes that are rightly doubted. */
export const TROUBLES = {
  /** All members stand still again and again, each for up to six seconds. */
  async slow(fleet: Fleet): Promise<readonly SimNode[]> {
    const random = fleet.random.fork();
    for (const member of fleet.members) {
      for (let atMs = 0; atMs < 60_000; atMs += random.between(20, 300)) {
        fleet.time.schedule(atMs, () => member.pause());
        atMs += random.between(500, 6000);
        fleet.time.schedule(atMs, () => member.resume());
      }
    }
    await fleet.advance('70s');
    return [];
  },

  async cut(fleet: Fleet): Promise<readonly SimNode[]> {
    const member = fleet.random.pick(fleet.members);
    fleet.cutOff(member);
    await fleet.advance(fleet.random.between(5000, 70_000));
    fleet.heal();
    return [member];
  },
};

/** Returns the names of the nodes that took a running and connected node for dead, once a time. */
export async function falseDeaths(trouble: keyof typeof TROUBLES, seed: number): Promise<string[]> {
  const fleet = await Fleet.start({ seed });
  try {
    await fleet.addAgents([0, 3, 8][seed % 3]!);
    await fleet.advance('15s');
    const doubted = await TROUBLES[trouble](fleet);
    await fleet.advance('30s');
    return fleet.deaths.filter(({ member }) => !doubted.some(({ name }) => name === member)).map(({ node }) => node);
  } finally {
    fleet.close();
  }
}
