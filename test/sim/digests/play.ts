/**
 * Plays all seeds of a generator, and prints a digest of the observations of each seed. With a
 * seed, it prints the observations themselves, so that `diff` shows where two checkouts part.
 *
 *     node test/sim/digests/play.ts SUBJECT [SEED]
 */
import { writeSync } from 'node:fs';

import { Digest, observe } from './observations.ts';
import { SUBJECTS } from './subjects.ts';

const [name = '', shownSeed] = process.argv.slice(2);
const subject = SUBJECTS[name];
if (subject === undefined) throw new Error(`no subject ${name}: choose one of ${Object.keys(SUBJECTS).join(', ')}`);
if (shownSeed === undefined) {
  const digest = new Digest();
  const note = observe((line) => digest.add(line));
  for (let seed = 1; seed <= subject.seeds; seed++) {
    note(`faults: ${(await subject.play(seed, note)).join('; ')}`);
    console.log(`${digest.take()} seed ${seed}`);
  }
} else {
  await subject.play(
    Number(shownSeed),
    observe((line) => void writeSync(1, `${line}\n`)),
  );
}
