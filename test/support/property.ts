/** fast-check for the tests, with their common seed. */
import { configureGlobal } from 'fast-check';
import { TEST_SEED } from './seed.ts';

configureGlobal({ seed: TEST_SEED });

export * from 'fast-check';
