/**
 * Frames a message of a stream as one chunk of HTTP/1.1, as etcd does. Clients such as OpenStack's
 * etcd3gw parse each chunk as JSON. Node.js would make a chunk of each write.
 */
import { Buffer } from 'node:buffer';

import { invariant } from '../../errors.ts';
import { lengthOf } from '../long-message.ts';

const END = Buffer.from('\r\n');

export function chunkOf(text: string): string {
  return `${headOf(Buffer.byteLength(text))}${text}\r\n`;
}

/**
 * Yields the steps of one chunk. A chunk begins with its length, so a message of several steps is
 * encoded twice, and never kept whole.
 */
export async function* longChunkOf(
  encode: () => AsyncIterable<readonly Uint8Array[]>,
): AsyncIterable<readonly Uint8Array[]> {
  let left = 0;
  let onlyStep: readonly Uint8Array[] | null = null;
  for await (const step of encode()) {
    onlyStep = left === 0 ? step : null;
    left += lengthOf(step);
  }
  let head = [Buffer.from(headOf(left))];
  for await (const step of onlyStep === null ? encode() : [onlyStep]) {
    left -= lengthOf(step);
    if (left < 0) break;
    yield left === 0 ? [...head, ...step, END] : [...head, ...step];
    head = [];
  }
  invariant(left === 0, 'a message has the same length in each pass');
}

function headOf(length: number): string {
  return `${length.toString(16)}\r\n`;
}
