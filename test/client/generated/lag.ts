/** A member that keeps its leader but gets its entries late, so that its local reads are old. */
import type { SimCluster } from '../../../src/testing/index.ts';
import type { SimNode } from '../../../src/testing/sim-node.ts';

/** Delays all frames to a member. Returns the function that ends the delay. */
export function lag({ network: { options } }: SimCluster, { address }: SimNode, ms: number): () => void {
  const usual = options.delayMs.bind(options);
  let extraMs = ms;
  options.delayMs = (from, to, ...frame) => usual(from, to, ...frame) + (to === address ? extraMs : 0);
  return () => (extraMs = 0);
}
