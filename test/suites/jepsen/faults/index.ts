/**
 * Faults of the disk and the clock of a node. docs/internals/scenarios.md describes how they work
 * with root and without.
 */
import type { Nemesis } from '../../../../src/lab/types.ts';
import { clockDrift, clockJump } from './clock.ts';
import { diskFull, ioError } from './failing-disk.ts';
import { corruptByte, oldCopy, truncated, wipe } from './lost-data.ts';
import { powerLoss } from './power-loss.ts';
import { slowDisk } from './slow-disk.ts';

export const diskAndClockNemeses: readonly Nemesis[] = [
  powerLoss,
  slowDisk,
  ioError,
  diskFull,
  clockJump,
  clockDrift,
  corruptByte,
  truncated,
  oldCopy,
  wipe,
];

export { expectedEnds } from './equipment.ts';
