/** Scenarios with shards: `npm run sim -- --scenario NAME` runs one. */
import { describe, expect, test } from 'vitest';
import { SCENARIOS } from './scenarios/index.ts';
import { Story } from './scenarios/story.ts';

describe('scenarios with shards', () => {
  test.each(SCENARIOS.map((scenario) => [scenario.name, scenario] as const))('%s', async (_name, scenario) => {
    expect(await Story.play(scenario, 1)).not.toBe('');
  });

  test('one seed makes one story', async () => {
    const [first] = SCENARIOS;
    if (first === undefined) throw new Error('there are no scenarios');
    expect(await Story.play(first, 7)).toBe(await Story.play(first, 7));
  });

  test('a broken expectation fails with the name of the scenario, the seed and the time', async () => {
    const broken = { name: 'broken', situation: '', expectation: '', play: () => Promise.reject(new Error('wrong')) };
    await expect(Story.play(broken, 3)).rejects.toThrow(/^broken, seed 3, \d+ ms: wrong$/u);
  });
});
