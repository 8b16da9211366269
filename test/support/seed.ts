/**
 * Seed of all tests that draw random numbers. All runs use the same one, so that they agree;
 * `KVORUM_TEST_SEED` sets another one, to look for more.
 */
export const TEST_SEED = read(process.env['KVORUM_TEST_SEED']);

/** A run with a seed, as each night, also has all repetitions. Each change gets fewer. */
export const IS_THOROUGH = (process.env['KVORUM_TEST_SEED'] ?? '').trim() !== '';

function read(text: string | undefined): number {
  if (text === undefined || text.trim() === '') return 1;
  const seed = Number(text);
  if (Number.isSafeInteger(seed) && seed > 0 && seed < 1_000_000) return seed;
  throw new Error(`KVORUM_TEST_SEED must be a whole number from 1 to 999999, not ${JSON.stringify(text)}`);
}
