/**
 * Histories of a cluster that outlives its machines. After each event, the cluster must do all that
 * a new one does. At no time may a second cluster serve, or a rightful member stop.
 */
import assert from 'node:assert/strict';
import type { Registry } from 'prom-client';
import type { FindingSource } from '../../../src/api/findings.ts';
import { messageOf } from '../../../src/errors.ts';
import type { SimNode } from '../../../src/testing/sim-node.ts';
import { EVENTS, type EventName, type LifeEvent } from './life-events.ts';
import { LifeService } from './life-service.ts';
import { isReady, LifeWorld, nameOf } from './life-world.ts';

const EVENTS_OF_A_HISTORY = 24;
/** Time in which gossip must notice a frozen process. Its links last longer. */
const NOTICE_MS = 9000;

/**
 * Plays a history, and resolves with the rules that it has broken. An even seed begins with one
 * member, an odd seed with three. Seeds 2 and 3 of every four use a DNS name. `events`: default,
 * drawn from the seed.
 */
export async function playLife(
  seed: number,
  log?: (line: string) => void,
  events?: readonly EventName[],
): Promise<readonly string[]> {
  const world = new LifeWorld(seed, seed % 2 === 0 ? 1 : 3, log);
  const played: EventName[] = [];
  try {
    await world.start();
    const service = new LifeService(world);
    await service.start();
    await checkAsNew(world, service);
    while (played.length < (events?.length ?? EVENTS_OF_A_HISTORY) && world.faults.size === 0) {
      const name = events?.[played.length] ?? drawEvent(world);
      played.push(name);
      world.log(`${name}, with ${world.members.map((member) => `${nameOf(member)}@${member.name}`).join(' ')}`);
      const images = world.takeImages();
      await EVENTS[name].play(world);
      world.images.push(images);
      await checkAsNew(world, service);
    }
  } catch (error) {
    world.faults.add(messageOf(error));
  }
  const faults = Array.from(world.faults, (fault) => `${fault} (after ${played.join(', ')})`);
  world.cluster.close();
  return faults;
}

function drawEvent(world: LifeWorld): EventName {
  const all = Object.entries(EVENTS) as [EventName, LifeEvent][];
  return world.random.pick(all.filter(([, event]) => event.isPossible?.(world) ?? true))[0];
}

async function checkAsNew(world: LifeWorld, service: LifeService): Promise<void> {
  const { agent, members, random } = world;
  const nodes = [...members, agent];
  await world.settle();
  await service.check();
  await world.until(() => isReady(agent) && agent.node.clusterId === world.clusterId, 'the agent is in the cluster');
  const allKnowEachOther = (): Promise<void> =>
    world.until(() => nodes.every((node) => nodes.every((other) => seesAlive(node, other))), 'gossip knows all nodes');
  await allKnowEachOther();
  await world.call(agent, (node) => node.put('agent', 'works'));

  const [key, from, at] = [`record/${random.uint32()}`, random.pick(nodes), random.pick(nodes)];
  await world.call(from, (node) => node.dht.put(key, 'found'));
  assert((await world.call(at, (node) => node.dht.get(key))).record !== null, `${nameOf(at)} finds no record`);

  const frozen = random.pick(members.length > 1 ? nodes : [agent]);
  const witness = random.pick(members.filter((member) => member !== frozen));
  // Each node that has just died takes turns of the probes, in a new cluster too.
  await world.until(
    async () => (await countProbed(witness)) === nodes.length,
    'gossip has given up the nodes that are gone',
  );
  frozen.pause();
  await world.until(() => !seesAlive(witness, frozen), `the frozen ${nameOf(frozen)} is noticed`, NOTICE_MS);
  frozen.resume();
  await allKnowEachOther();
  await world.settle();

  await world.until(async () => {
    const findings = await world.call(witness, (node) => (node as unknown as FindingSource).findings());
    const problems = findings.filter(({ level }) => level !== 'ok').map(({ message }) => message);
    if (problems.length === 0) return true;
    world.log(`  doctor: ${problems.join('; ')}`);
    await world.cluster.advance('2s');
    return false;
  }, 'doctor is content');
}

/** Counts the nodes that gossip has as alive or suspect, the witness among them. */
async function countProbed({ node }: SimNode): Promise<number> {
  const { values } = await (node.registry as Registry).getSingleMetric('kvorum_gossip_members')!.get();
  const probed = values.filter(({ labels: { state } }) => state === 'alive' || state === 'suspect');
  return probed.reduce((sum, { value }) => sum + value, 0);
}

/** Only gossip carries the metadata. */
function seesAlive(witness: SimNode, other: SimNode): boolean {
  const member = witness.node.cluster().members.find(({ id }) => id === other.node.id);
  return member?.health === 'alive' && member.metadata?.['name'] === nameOf(other);
}
