/**
 * Seeds that have found a defect, and pass since its mend. `npm run sim -- --layer all` begins each
 * layer with one of them, which `--from` chooses: a seed that has reached a rare state once is
 * likely to reach it again. Seeds that a test names are not here.
 */
import type { Layer } from './batch.ts';

export const FAILED_SEEDS: Readonly<Partial<Record<Layer, readonly number[]>>> = {
  cluster: [32_660_977],
  core: [186_672_236],
  reactions: [8, 186, 406, 2003, 3039, 3046],
  life: [499_341_146],
  flows: [48, 102, 8019],
};
