/**
 * Members that leave and return. A follower is removed by the API and comes back as a new node, or
 * its disk is lost and a new node replaces it.
 */
import { until } from '../../../../src/lab/until.ts';
import { expectEnds, mayLoseOne, outOf, wellNodes } from '../faults/equipment.ts';
import { endsByItself, startAgain, WrongUnderFault } from '../faults/starting.ts';
import { isVoterEverywhere, makeNew, membersAt, remove } from '../members.ts';
import type { Fault, Lab, LabNode, Nemesis } from '../../../../src/lab/types.ts';

const REMOVAL_TIMEOUT_MS = 20_000;
const STOP_TIMEOUT_MS = 20_000;
const BACK_TIMEOUT_MS = 60_000;

export const churn: Nemesis = {
  name: 'churn',
  about: 'a member is removed or loses its disk, and a new node replaces it, also while the network is cut',
  probe: async () => await Promise.resolve(null),
  inject: async (lab) => {
    if (lab.nodes.length < 3 || !mayLoseOne(lab)) return null;
    const node = lab.chance.pick(lab.nodes);
    if (!wellNodes(lab).includes(node)) return null;
    const removes = lab.chance.chance(0.5);
    const before = (await membersAt(node))?.find(({ name }) => name === node.name)?.id ?? null;
    if (before === null) return null;
    outOf(lab).add(node);
    return removes ? await removed(lab, node, before) : await lost(lab, node, before);
  },
};

/**
 * The follower is removed while it runs. If it does not learn of that, it does after the fault has
 * healed.
 */
async function removed(lab: Lab, node: LabNode, before: string): Promise<Fault> {
  let done = false;
  const asking = remove(lab, node, REMOVAL_TIMEOUT_MS).then(
    () => {
      done = true;
    },
    // Without a quorum or a leader, no member is removed.
    () => undefined,
  );
  await asking;
  return {
    what: `${node.name} ${done ? 'removed' : 'could not be removed'}`,
    targets: [node.name],
    heal: async () => {
      // A removal that did not finish in time may still happen, through a leader that has it in its
      // log.
      const stops = await endsByItself(node, done ? STOP_TIMEOUT_MS : 0);
      if (done && !stops) throw new WrongUnderFault(`${node.name} was removed and did not stop`);
      await node.kill('SIGKILL');
      await back(lab, node, before, !done);
    },
  };
}

/** The disk is lost for good, and a new node replaces the member. */
async function lost(lab: Lab, node: LabNode, before: string): Promise<Fault> {
  await node.kill('SIGKILL');
  await makeNew(lab, node, { replaces: true });
  node.start();
  return {
    what: `${node.name} lost its disk and is replaced`,
    targets: [node.name],
    heal: async () => await back(lab, node, before, null),
  };
}

/** `replaces` null: the replacement is already under way. */
async function back(lab: Lab, node: LabNode, before: string, replaces: boolean | null): Promise<void> {
  if (replaces !== null) await makeNew(lab, node, { replaces });
  expectEnds(node, []);
  await startAgain(node, BACK_TIMEOUT_MS);
  await until(async () => await isVoterEverywhere(lab, node, before), {
    timeoutMs: BACK_TIMEOUT_MS,
    what: `${node.name} is a voter again`,
    pollMs: 100,
  });
  outOf(lab).delete(node);
}
