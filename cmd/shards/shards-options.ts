/** Values of the `kvorum shards` commands. */
import type { Parse } from '../parsing/parse.ts';

/** Number of shards of a space. */
export const shardCount: Parse<number> = (value) => {
  const number = /^\d{2,5}$/.test(value) ? Number(value) : 0;
  if (number < 16 || number > 16_384 || (number & (number - 1)) !== 0) {
    throw new Error('is not a power of two from 16 to 16384');
  }
  return number;
};

/** Above 0 and up to 1. */
export const ratio: Parse<number> = (value) => {
  const number = /^\d?\.?\d{1,9}$/.test(value) ? Number(value) : Number.NaN;
  if (!(number > 0 && number <= 1)) throw new Error('is not a number above 0 and up to 1, such as 0.1');
  return number;
};
