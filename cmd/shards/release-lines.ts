/**
 * Finds the lines by which a worker releases shards. All other output passes through, byte by byte.
 */
import type { ShardOwnership } from '../../src/api/shards.ts';

const RELEASE = /^released (\d{1,5}) (\d{1,16})\r?$/;
/** Beginning of a line that may still become a release. */
const BEGINNING = /^released \d{0,5}(?: \d{0,16}\r?)?$/;
const WORD = 'released ';
const LONGEST = WORD.length + 5 + 1 + 16 + 1;
const NEWLINE = 0x0a;
const EMPTY = Buffer.alloc(0);

export interface Sifted {
  readonly output: Buffer;
  readonly released: readonly ShardOwnership[];
}

export class ReleaseLines {
  /** Beginning of a line that may still become a release. */
  #held: Buffer = EMPTY;
  /** The rest of the present line is output. */
  #isPassing = false;

  push(chunk: Buffer): Sifted {
    const bytes = this.#held.length === 0 ? chunk : Buffer.concat([this.#held, chunk]);
    this.#held = EMPTY;
    const output: Buffer[] = [];
    const released: ShardOwnership[] = [];
    let start = 0;
    while (start < bytes.length) {
      const newline = bytes.indexOf(NEWLINE, start);
      const end = newline === -1 ? bytes.length : newline;
      // Longer lines are not looked at.
      const line = end - start > LONGEST ? null : bytes.toString('latin1', start, end);
      if (newline === -1) {
        if (!this.#isPassing && line !== null && (WORD.startsWith(line) || BEGINNING.test(line))) {
          this.#held = Buffer.from(bytes.subarray(start));
        } else {
          output.push(bytes.subarray(start));
          this.#isPassing = true;
        }
        break;
      }
      const match = this.#isPassing || line === null ? null : RELEASE.exec(line);
      if (match === null) output.push(bytes.subarray(start, newline + 1));
      else released.push({ shard: Number(match[1]), token: Number(match[2]) });
      this.#isPassing = false;
      start = newline + 1;
    }
    return { output: output.length === 1 ? output[0]! : Buffer.concat(output), released };
  }

  /** The output has ended: a last line needs no newline. */
  end(): Sifted {
    if (this.#held.length === 0) return { output: EMPTY, released: [] };
    const { output, released } = this.push(Buffer.of(NEWLINE));
    return { output: output.subarray(0, Math.max(0, output.length - 1)), released };
  }
}
