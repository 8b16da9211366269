/** Measures the garbage that survives the young generation of V8's heap. */
import { getHeapSpaceStatistics, setFlagsFromString } from 'node:v8';
import { runInNewContext } from 'node:vm';

setFlagsFromString('--expose-gc');
const collect = runInNewContext('gc') as (options?: { type: 'minor' }) => void;

export function collectYoung(): void {
  collect({ type: 'minor' });
}

function oldBytes(): number {
  return getHeapSpaceStatistics().find((space) => space.space_name === 'old_space')!.space_used_size;
}

/**
 * Returns the median of the bytes that a round adds to the old generation. All earlier objects are
 * old, and each round ends with a collection of the young generation.
 */
export function oldBytesOf(rounds: number, run: (round: number) => void): number {
  collect();
  collect();
  const added = Array.from({ length: rounds }, (_, round) => {
    const before = oldBytes();
    run(round);
    collectYoung();
    return oldBytes() - before;
  });
  return added.toSorted((a, b) => a - b)[rounds >> 1]!;
}
