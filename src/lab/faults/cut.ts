/** Cuts in the network. Healing such a fault restores its own links only. */
import type { Fault, Lab, LabNode } from '../types.ts';

/** A directed link. */
export type Link = readonly [from: LabNode, to: LabNode];

/** `apart`: the nodes that the cut separates from the majority. */
export async function cut(
  lab: Lab,
  links: readonly Link[],
  what: string,
  apart: readonly LabNode[] = [],
): Promise<Fault> {
  await Promise.all(links.map(async ([from, to]) => await lab.network.block(from, to)));
  return {
    what,
    targets: apart.map(({ name }) => name),
    heal: async () => {
      await Promise.all(links.map(async ([from, to]) => await lab.network.unblock(from, to)));
    },
  };
}

/** Every link between the two sides, in both directions. */
export function between(left: readonly LabNode[], right: readonly LabNode[]): Link[] {
  return left.flatMap((a) => right.flatMap((b): Link[] => [[a, b], [b, a]])); // prettier-ignore
}

/** Names such as `n1 n4`, in order. */
export function names(nodes: readonly LabNode[]): string {
  return nodes
    .map(({ name }) => name)
    .sort()
    .join(' ');
}

export function others(lab: Lab, ...nodes: readonly LabNode[]): LabNode[] {
  return lab.nodes.filter((node) => !nodes.includes(node));
}

/** Number of nodes that can be lost while a majority is left. */
export function minority(lab: Lab): number {
  return Math.floor((lab.nodes.length - 1) / 2);
}
