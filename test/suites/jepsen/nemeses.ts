/** All nemeses, and their names on the command line. */
import { diskAndClockNemeses } from './faults/index.ts';
import { churn } from './nemeses/churn.ts';
import { flapping } from './nemeses/flapping.ts';
import {
  bridge,
  deafLeader,
  halves,
  isolatedLeader,
  isolatedRandom,
  muteLeader,
  oneWay,
  ring,
} from './nemeses/partitions.ts';
import { kill, killAll, pause, restart } from './nemeses/processes.ts';
import { slowNetwork } from './nemeses/slow-network.ts';
import { snapshot } from './nemeses/snapshot.ts';
import { starve } from './nemeses/starve.ts';
import { stutter } from './nemeses/stutter.ts';
import { transfer } from './nemeses/transfer.ts';
import type { Layer, ListedNemesis, Nemesis } from '../../../src/lab/types.ts';

/** All nemeses, in display order. */
export function allNemeses(): ListedNemesis[] {
  const partitions = [halves, ring, bridge, isolatedLeader, isolatedRandom, deafLeader, muteLeader, oneWay, flapping];
  return [
    ...partitions.map((nemesis) => listed(nemesis, 'network', ['partition'])),
    ...slowNetwork().map((nemesis) => listed(nemesis, 'network', ['slow-network'])),
    ...[kill, killAll, restart, pause, stutter, starve, transfer, snapshot].map((nemesis) =>
      listed(nemesis, 'process', []),
    ),
    ...diskAndClockNemeses.map((nemesis) => ({
      ...listed(nemesis, 'machine', []),
      // The first turn of `old-copy` only makes the copy.
      turns: nemesis.name === 'old-copy' ? 2 : 1,
    })),
    // Not together with other faults that take a member's data or its process.
    listed(churn, 'machine', ['membership']),
  ];
}

function listed(nemesis: Nemesis, layer: Layer, groups: readonly string[]): ListedNemesis {
  return { nemesis, layer, groups };
}

/**
 * Selects nemeses by name, by group (`partition`, `slow-network`), by layer, by `all` or by `none`.
 * Throws if a word matches none.
 */
export function chooseNemeses(all: readonly ListedNemesis[], words: readonly string[]): ListedNemesis[] {
  const chosen = new Set<ListedNemesis>();
  for (const word of words) {
    if (word === 'none') continue;
    const named = all.filter(({ nemesis, layer, groups = [] }) => {
      return word === 'all' || word === nemesis.name || word === layer || groups.includes(word);
    });
    if (named.length === 0) throw new Error(`there is no nemesis "${word}"; --list shows them`);
    for (const one of named) chosen.add(one);
  }
  return all.filter((one) => chosen.has(one));
}
