/** The cases of the comparison, in the order in which they run. */
import { KV_CASES } from './cases/kv-cases.ts';
import type { Case } from './side.ts';

export const CASES: readonly Case[] = [
  // The first case needs new clusters.
  ...KV_CASES,
];
