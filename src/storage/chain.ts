/**
 * The chain detects lost batches. The first operation of every batch overwrites one record with the
 * batch's number and a hash of the previous chain record.
 *
 * A batch lost between two others is found by reading them in order, as the scanner of the
 * write-ahead files does before LevelDB opens them. Batches lost at the end are found by comparing
 * the scanner's last batch with the chain record that LevelDB has after opening. Only a spare
 * database has no chain: see `makeSparePart`.
 */
import { crc32 } from 'node:zlib';
import { decodeNumbers, encodeNumbers } from './record.ts';

export interface ChainLink {
  /** Number of batches since the database was created, counted from 1. */
  readonly number: number;
  /** Hash of the previous chain record; 0 for the first. */
  readonly previous: number;
  /**
   * Random number of the process that wrote the record, so that two copies of a directory differ
   * once both were written to.
   */
  readonly nonce: number;
  /** Hash of this record. */
  readonly hash: number;
  readonly bytes: Uint8Array;
}

export function nextLink(before: ChainLink | null, nonce: number): ChainLink {
  const number = (before?.number ?? 0) + 1;
  const previous = before?.hash ?? 0;
  const bytes = encodeNumbers(number, previous, nonce);
  return { number, previous, nonce, hash: crc32(bytes), bytes };
}

export function decodeLink(bytes: Uint8Array): ChainLink {
  const [number, previous, nonce] = decodeNumbers(bytes, 3, 'the chain record') as [number, number, number];
  return { number, previous, nonce, hash: crc32(bytes), bytes };
}

export function follows(link: ChainLink, before: ChainLink): boolean {
  return link.number === before.number + 1 && link.previous === before.hash;
}
