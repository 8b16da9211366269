/**
 * Histories of ordinary days: agents are deployed, killed, frozen and cut off, members restart, and
 * clocks are set. `REST_MS` after each event, gossip and the DHT must be true:
 *
 * - Each node lists exactly the running nodes as alive.
 * - The providers of a service are exactly its running instances.
 * - Each value is found until its TTL ends and no later, unless all holders were down together.
 * - No call or watch of an undisturbed agent has failed, unless its member was disturbed.
 */
import { simCluster, type SimNode } from '../../../src/testing/index.ts';
import { Random } from '../../../src/testing/random.ts';
import { DeployWorld, namesOf } from './deploy-world.ts';

const EVENT_COUNT = 5;
const REST_MS = 60_000;
/** Time after which no killed agent is listed as alive: that of a registration. */
const KILLED_MS = 15_000;
const WEEK_MS = 7 * 86_400_000;
/** Most agents in one event, so that some of the twenty holders of each value stay. */
const MAX_GROUP = 12;

type Log = (line: string) => void;
type DeployEvent = (world: DeployWorld, log: Log) => Promise<void>;

const EVENTS = {
  async deploy(world, log) {
    const [old, how] = [someAgents(world), howToStop(world)];
    log(`${how} ${namesOf(old)}`);
    await world.addAgents(old.length);
    await world.pass(3000);
    await world.stop(old, how);
  },

  async kill(world, log) {
    const killed = someAgents(world);
    log(namesOf(killed));
    await world.stop(killed, 'crash');
    await world.pass(KILLED_MS);
    world.checkLists();
    await (world.random.chance(0.5) ? world.start(killed) : world.addAgents(killed.length));
  },

  /** Restarts one node after the other: the members, and sometimes the agents too. */
  async roll(world, log) {
    const { random, running, members } = world;
    for (const node of running.length <= MAX_GROUP && random.chance(0.5) ? running : members) {
      await restart(world, [node], random.pick([0, 500, 3000]), log);
      await world.pass(3000);
    }
  },

  async outage(world, log) {
    const { random, running, members } = world;
    const nodes = random.pick([members, members, [random.pick(members)], running]);
    await restart(world, nodes, random.pick([0, 4000, 40_000]), log);
  },

  /** Sets a clock wrong, and corrects it. The only member would take the cluster's clock along. */
  async clock(world, log) {
    const { random } = world;
    const node = random.pick(world.members.length > 1 ? world.running : world.agents);
    const ms = random.pick([WEEK_MS, -WEEK_MS, 45_000, -45_000]);
    log(`${node.name} by ${ms} ms`);
    node.jumpClock(ms);
    if (random.chance(0.5)) await restart(world, [node], 0, log);
    await rest(world);
    node.jumpClock(-ms);
  },

  async freeze(world, log) {
    const nodes = someAbsentees(world);
    for (const node of nodes) node.pause();
    await whileAway(world, nodes, log);
    for (const node of nodes) node.resume();
  },

  /** Replaces all members, while agents are suspended. */
  async move(world, log) {
    const nodes = someAgents(world);
    log(`without ${namesOf(nodes)}`);
    for (const node of nodes) node.pause();
    world.sendAway(nodes);
    await world.pass(world.random.pick([0, 90_000]));
    for (let left = world.members.length; left > 0; left--) {
      await world.replaceMember();
      await world.pass(3000);
    }
    for (const node of nodes) node.resume();
    world.away.clear();
  },

  /** Cuts nodes off, together or each by itself. */
  async cut(world, log) {
    const nodes = someAbsentees(world);
    const names = nodes.map(({ name }) => name);
    const sides = world.random.chance(0.5) ? [names] : names.map((name) => [name]);
    const { network, nodes: all } = world.cluster;
    world.cluster.partition(
      ...sides,
      all.map(({ name }) => name).filter((name) => !names.includes(name)),
    );
    // The agents that may start meanwhile.
    for (let i = 0; i < MAX_GROUP; i++) for (const node of nodes) network.cut(node.address, `a${all.length + i}:1`);
    log(`${sides.length} sides`);
    await whileAway(world, nodes, log);
    world.cluster.heal();
  },
} satisfies Record<string, DeployEvent>;

/** Plays the history of a seed, and resolves with the rules that it has broken. */
export async function playDeploys(seed: number, log?: Log): Promise<string[]> {
  const size = new Random(seed);
  const cluster = await simCluster({ seed, nodes: size.pick([1, 3, 3, 3]) });
  try {
    const world = new DeployWorld(cluster);
    // Above 21 nodes, not all are neighbours in gossip, nor holders of each value.
    await world.addAgents(size.chance(0.08) ? 26 : size.between(2, 7));
    log?.(namesOf(world.running));
    await world.pass(10_000);
    for (let i = 0; i < EVENT_COUNT && world.faults.size === 0; i++) {
      await world.put();
      await world.put();
      const [name, event] = world.random.pick(Object.entries<DeployEvent>(EVENTS));
      await event(world, (line) => log?.(`${Math.round(cluster.now / 1000)} s ${name}: ${line}`));
      await rest(world);
    }
    return [...world.faults.values()];
  } finally {
    cluster.close();
  }
}

async function rest(world: DeployWorld): Promise<void> {
  await world.pass(REST_MS);
  await world.check();
  await world.put();
}

async function restart(world: DeployWorld, nodes: readonly SimNode[], downMs: number, log: Log): Promise<void> {
  const how = howToStop(world);
  log(`${how} ${namesOf(nodes)} for ${downMs} ms`);
  await world.stop(nodes, how);
  await world.pass(downMs);
  await world.start(nodes);
}

/** Lets nodes be away: shortly, or during a deploy, and sometimes until they are forgotten. */
async function whileAway(world: DeployWorld, nodes: readonly SimNode[], log: Log): Promise<void> {
  const { random } = world;
  log(namesOf(nodes));
  world.sendAway(nodes);
  await world.pass(random.between(1000, 60_000));
  if (random.chance(0.4)) {
    await EVENTS.deploy(world, log);
    if (world.running.length < MAX_GROUP && random.chance(0.15)) await world.pass(11 * 60_000);
    await rest(world);
  }
  log('back');
  world.away.clear();
}

function howToStop({ random }: DeployWorld): 'close' | 'crash' {
  return random.pick(['close', 'crash']);
}

/** Returns one agent, or many. */
function someAgents({ agents, random }: DeployWorld, most = agents.length): SimNode[] {
  const count = random.pick([1, random.between(1, most), most]);
  while (agents.length > Math.min(count, MAX_GROUP)) agents.splice(random.between(0, agents.length - 1), 1);
  return agents;
}

/** Returns one of three members, or agents. At least one agent stays. */
function someAbsentees(world: DeployWorld): SimNode[] {
  const { agents, members, random } = world;
  return members.length > 1 && random.chance(0.25) ? [random.pick(members)] : someAgents(world, agents.length - 1);
}
