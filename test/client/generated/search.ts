/**
 * `npm run owners`: plays generated programs that use the client on simulated time, and watches
 * their work.
 *
 *     npm run owners -- --seeds 5000          # --only locks: one generator
 *     npm run owners -- --seed 7              # one seed again, with its events
 *
 * Exits with 1 if a seed finds a fault.
 */
import { parseArgs } from 'node:util';

import { playLocks } from './lock-programs.ts';
import { playShards } from './shard-case.ts';

/** Plays one seed, and resolves with its faults. `log` gets the events. */
type Generator = (seed: number, log?: (line: string) => void) => Promise<readonly string[]>;

const GENERATORS: Readonly<Record<string, Generator>> = {
  locks: playLocks,
  shards: playShards,
};
const SHOWN_SEEDS = 20;

const { values } = parseArgs({
  options: { seeds: { type: 'string' }, seed: { type: 'string' }, only: { type: 'string' } },
});
const first = Number(values.seed ?? 1);
const count = Number(values.seeds ?? (values.seed === undefined ? 200 : 1));
if (![first, count].every((each) => Number.isSafeInteger(each) && each > 0)) {
  throw new Error('--seed and --seeds must be whole numbers from 1 on');
}
if (values.only !== undefined && !Object.hasOwn(GENERATORS, values.only)) {
  throw new Error(`--only must be one of ${Object.keys(GENERATORS).join(', ')}`);
}
for (const [name, play] of Object.entries(GENERATORS)) {
  if (name !== (values.only ?? name)) continue;
  const before = process.cpuUsage();
  let wrong = 0;
  for (let seed = first; seed < first + count; seed++) {
    const faults = await play(seed, count === 1 ? console.log : undefined).catch((error: unknown) => [String(error)]);
    if (faults.length > 0 && ++wrong <= SHOWN_SEEDS) console.log(`${name}, seed ${seed}: ${faults.join('; ')}`);
  }
  const { user, system } = process.cpuUsage(before);
  console.log(`${name}: ${wrong} of ${count} seeds wrong; ${Math.round((user + system) / 1e6)} s of CPU time`);
  if (wrong > 0) process.exitCode = 1;
}
