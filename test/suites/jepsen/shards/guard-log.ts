/**
 * GuardLog records the first and the last successful `guard()` of each ownership in a file. The
 * file is complete up to the moment in which the process is killed, except for the last few
 * milliseconds.
 */
import { openSync, readFileSync, writeSync } from 'node:fs';

import type { Shard } from '../../../../src/client/index.ts';
import { nowUs, type Ownership } from './records.ts';

/**
 * The file begins with the time at which all current ownerships have passed last. A record of four
 * numbers for each ownership follows: shard, token, firstUs and lastUs. The last one is 0 while the
 * ownership is current, so that one write is enough for all of them.
 */
const HEADER_BYTES = 8;
const RECORD_BYTES = 32;

interface Entry {
  readonly shard: Shard;
  readonly offset: number;
  readonly firstUs: number;
  lastUs: number;
}

export class GuardLog {
  readonly #file: number;
  /** False is a seeded defect: the worker goes on although `guard()` throws. */
  readonly #isObeyed: boolean;
  /** Current ownerships by shard. */
  readonly #entries = new Map<number, Entry>();
  #length = HEADER_BYTES;

  constructor(file: string, isObeyed: boolean) {
    this.#file = openSync(file, 'w');
    this.#isObeyed = isObeyed;
    this.#write(0, 0);
  }

  /** Calls `guard()` of the shard and records the time. Throws if the ownership has ended. */
  pass(shard: Shard): void {
    const beforeUs = nowUs();
    try {
      shard.guard();
    } catch (error) {
      if (this.#isObeyed) throw error;
    }
    const entry = this.#entries.get(shard.number);
    if (entry?.shard === shard) {
      entry.lastUs = beforeUs;
      return;
    }
    if (entry !== undefined) this.end(entry.shard);
    const firstUs = nowUs();
    this.#entries.set(shard.number, { shard, offset: this.#length, firstUs, lastUs: beforeUs });
    this.#write(this.#length, shard.number, shard.token, firstUs, 0);
    this.#length += RECORD_BYTES;
  }

  /** Calls `guard()` of all shards whose ownership has not ended. */
  passAll(): void {
    const beforeUs = nowUs();
    for (const { shard } of this.#entries.values()) {
      try {
        this.pass(shard);
      } catch {
        this.end(shard);
      }
    }
    this.#write(0, beforeUs);
  }

  /** The owner does no more work on the shard. */
  end(shard: Shard): void {
    const entry = this.#entries.get(shard.number);
    if (entry?.shard !== shard) return;
    this.#entries.delete(shard.number);
    this.#write(entry.offset, shard.number, shard.token, entry.firstUs, entry.lastUs);
  }

  #write(offset: number, ...numbers: readonly number[]): void {
    const bytes = Float64Array.from(numbers);
    writeSync(this.#file, bytes, 0, bytes.byteLength, offset);
  }
}

export function readGuardLog(worker: string, file: string): Ownership[] {
  const bytes = readFileSync(file);
  const ownerships: Ownership[] = [];
  if (bytes.length < HEADER_BYTES) return ownerships;
  const allUs = bytes.readDoubleLE(0);
  for (let at = HEADER_BYTES; at + RECORD_BYTES <= bytes.length; at += RECORD_BYTES) {
    const firstUs = bytes.readDoubleLE(at + 16);
    ownerships.push({
      worker,
      shard: bytes.readDoubleLE(at),
      token: bytes.readDoubleLE(at + 8),
      firstUs,
      lastUs: bytes.readDoubleLE(at + 24) || Math.max(firstUs, allUs),
    });
  }
  return ownerships;
}
