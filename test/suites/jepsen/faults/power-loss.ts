/**
 * Some or all nodes lose power at once: writes that were not synced are lost, completely or in
 * part.
 */
import type { Lab, LabNode, Nemesis } from '../../../../src/lab/types.ts';
import {
  acquireDisks,
  acquireShims,
  outOf,
  releaseDisks,
  releaseShims,
  requireDisk,
  requireShim,
  shimOf,
  wellNodes,
} from './equipment.ts';
import { hasDisk } from './loop-disk.ts';
import { probeShim, type PowerLossOptions } from './shim.ts';
import { startAgain } from './starting.ts';

/** Cuts the disk of each node off below its file system. Needs `acquireDisks`. */
export async function cutDisks(lab: Lab, nodes: readonly LabNode[]): Promise<void> {
  const disks = await Promise.all(nodes.map(async (node) => await requireDisk(lab, node)));
  // The processes are killed first: about 2 % of syncs that are under way during the ioctl report
  // success although their data is lost (Linux 6.18). Nothing is written back in between.
  await Promise.all(nodes.map(async (node) => await node.kill('SIGKILL')));
  await Promise.all(disks.map(async (disk) => await disk.cut()));
  await Promise.all(disks.map(async (disk) => await disk.mountAgain()));
  // The shim's record of synced files no longer matches the disk.
  for (const node of nodes) (await shimOf(lab, node))?.forget();
}

/**
 * Cuts the files to the lengths that the shim saw synced. Needs `acquireShims`. Returns a line for
 * each node with its losses.
 */
export async function cutFiles(
  lab: Lab,
  nodes: readonly LabNode[],
  options: PowerLossOptions = {},
): Promise<readonly { readonly node: LabNode; readonly lostBytes: number; readonly torn: readonly string[] }[]> {
  await Promise.all(nodes.map(async (node) => await node.kill('SIGKILL')));
  const losses: { node: LabNode; lostBytes: number; torn: readonly string[] }[] = [];
  for (const node of nodes) {
    const { lostBytes, torn, undone } = (await requireShim(lab, node)).cutPower(lab.chance, options);
    losses.push({ node, lostBytes, torn });
    lab.log(`${node.name} lost power: ${lostBytes} bytes gone, ${undone} names taken back, torn: ${torn.join(' ')}`);
  }
  return losses;
}

export const powerLoss: Nemesis = {
  name: 'power-loss',
  about: 'some or all nodes lose power at once, and with it all unsynced data',
  probe: async () => ((await hasDisk()) ? null : probeShim()),
  prepare: async (lab) => await ((await hasDisk()) ? acquireDisks(lab) : acquireShims(lab)),
  dispose: async (lab) => await ((await hasDisk()) ? releaseDisks(lab) : releaseShims(lab)),
  async inject(lab) {
    const { chance } = lab;
    const nodes = wellNodes(lab);
    const victims = chance.chance(0.4) ? nodes : nodes.filter(() => chance.chance(0.4));
    if (victims.length === 0) return null;
    if (await hasDisk()) await cutDisks(lab, victims);
    else await cutFiles(lab, victims);
    for (const node of victims) outOf(lab).add(node);
    return {
      what: `${victims.map(({ name }) => name).join(' ')} without power`,
      targets: victims.map(({ name }) => name),
      heal: async () => {
        for (const node of victims) outOf(lab).delete(node);
        await Promise.all(victims.map(async (node) => await startAgain(node)));
      },
    };
  },
};
