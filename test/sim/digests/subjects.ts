/** The generators whose behaviour `npm run digests` compares. */
import { planWorld } from '../../kit/flow/generated/cases.ts';
import { playLoops } from '../../kit/flow/generated/loop-world.ts';
import { planRaces } from '../../kit/flow/generated/races/race-plan.ts';
import { playRaces } from '../../kit/flow/generated/races/race-world.ts';
import { playWorld } from '../../kit/flow/generated/world.ts';
import { GENERATORS } from '../generators.ts';
import type { Note } from './observations.ts';

export interface Subject {
  /** Number of seeds in a whole comparison. */
  readonly seeds: number;
  /** Resolves with the rules that the seed has broken. */
  readonly play: (seed: number, note: Note) => Promise<readonly string[]>;
}

/** Cases of a world. Any twelve seeds in a row have all kinds of worlds. */
const CASES = 200;

function flows(): Subject {
  const play: Subject['play'] = async (seed, log) => {
    const { faults } = await playWorld(planWorld(seed, CASES, false), { log });
    return [...faults.values()].flat();
  };
  return { seeds: 24, play };
}

function races(): Subject {
  const play: Subject['play'] = async (seed, note) => {
    const verdicts = await playRaces(planRaces(seed, CASES), { log: (id, line) => note(`${id}: ${line}`) });
    return verdicts.flatMap(({ faults }) => faults);
  };
  return { seeds: 12, play };
}

export const SUBJECTS: Readonly<Record<string, Subject>> = {
  flows: flows(),
  races: races(),
  loops: { seeds: 6, play: async (seed, log) => (await playLoops(seed, { log })).faults },
  transact: { seeds: 200, play: (seed, note) => GENERATORS.transact(seed, note) },
  owners: { seeds: 200, play: (seed, note) => GENERATORS.owners(seed, note) },
};
