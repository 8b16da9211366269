/** ReadFloor against a model of a cluster whose members lag as far as a read allows. */
import { expect, test } from 'vitest';

import type { Client } from '../../../src/client/index.ts';
import { localRead, ReadFloor } from '../../../src/kit/read-floor.ts';
import { Random } from '../../../src/testing/index.ts';

const client = { codecForKit: () => undefined } as unknown as Client;

/** Returns the number of local reads. Throws if one of them may lack a write that it must have. */
async function play(seed: number): Promise<number> {
  const random = new Random(seed);
  const floor = new ReadFloor();
  // Earlier owners have written up to here.
  let newest = 5;
  let needed = newest;
  let localReads = 0;
  const responses: (() => void)[] = [];
  const respond = (revision: number, isLost: boolean, onArrival = (): void => undefined) =>
    new Promise<{ revision: number }>((resolve, reject) => {
      responses.push(() => (isLost ? reject(new Error('lost')) : (onArrival(), resolve({ revision }))));
    });
  const know = (revision: number): void => void (needed = Math.max(needed, revision));
  const actions = [
    () => void newest++,
    () => {
      const revision = random.between(1, newest);
      floor.raise(revision);
      know(revision);
    },
    () => {
      know(++newest);
      void floor.track(respond(newest, random.chance(0.3)));
    },
    () => {
      if (!random.chance(0.2)) return;
      floor.reset();
      know(newest);
    },
    () => {
      const reading = floor.read(client, ({ minRevision }) => {
        if (minRevision !== undefined) localReads++;
        expect(minRevision ?? newest, `seed ${seed}`).toBeGreaterThanOrEqual(needed);
        const revision = random.between(minRevision ?? newest, newest);
        return respond(revision, random.chance(0.1), () => know(revision));
      });
      reading.catch((error: Error) => void (error.message !== 'lost' && failures.push(error)));
    },
    ...Array.from(
      { length: 4 },
      () => () => responses.splice(random.between(0, Math.max(0, responses.length - 1)), 1)[0]?.(),
    ),
  ];
  const failures: Error[] = [];
  for (let left = 200; left > 0; left--) {
    random.pick(actions)();
    for (let turns = 8; turns > 0; turns--) await Promise.resolve();
  }
  for (const error of failures) throw error;
  return localReads;
}

test('a local read has every event, read and commit of its owner, and those of earlier owners', async () => {
  let localReads = 0;
  for (let seed = 1; seed <= 100; seed++) localReads += await play(seed);
  expect(localReads).toBeGreaterThan(200);
});

test('a client of 0.10.0 gets no option that it would warn of', () => {
  expect([localRead({}, 7), localRead(client, 7)]).toEqual([{}, { minRevision: 7 }]);
});
