/** Cuts the bytes of a gRPC stream into messages: each has a flag and a length before it. */
import { Buffer } from 'node:buffer';

import { decode } from '../codec.ts';
import { EtcdError } from '../errors.ts';
import type { MessageName } from '../messages.ts';
import { MalformedRequest } from '../serving/call-errors.ts';
import { ReceivedBytes } from '../serving/received-bytes.ts';
import type { RequestReader } from '../serving/request-intake.ts';

export const FRAME_HEAD_BYTES = 5;

export class FrameReader implements RequestReader {
  readonly #name: MessageName;
  readonly #maxBytes: number;
  readonly #isStream: boolean;
  readonly #received = new ReceivedBytes();

  /** `isStream`: more messages follow, so a message must not hold on to the buffer of a socket. */
  constructor(name: MessageName, maxBytes: number, isStream: boolean) {
    this.#name = name;
    this.#maxBytes = maxBytes;
    this.#isStream = isStream;
  }

  get bufferedBytes(): number {
    return this.#received.length;
  }

  get expectedBytes(): number {
    const { bytes, length } = this.#received;
    if (length < FRAME_HEAD_BYTES) return length;
    const announced = bytes.readUInt32BE(1);
    // `read` refuses a longer message, which must not wait for memory before that.
    return announced > this.#maxBytes ? 0 : Math.max(length, FRAME_HEAD_BYTES + announced);
  }

  push(chunk: Buffer): void {
    this.#received.push(chunk, this.#isStream ? 0 : this.expectedBytes);
  }

  read(isLast: boolean): object | null {
    const received = this.#received;
    const frameBytes = received.length < FRAME_HEAD_BYTES ? Infinity : FRAME_HEAD_BYTES + this.#readHead();
    if (received.length < frameBytes) {
      if (isLast) throw new MalformedRequest('UNKNOWN', received.length === 0 ? 'EOF' : 'unexpected EOF');
      return null;
    }
    const bytes = received.take(frameBytes).subarray(FRAME_HEAD_BYTES);
    try {
      return decode(this.#name, this.#isStream ? Buffer.from(bytes) : bytes, true);
    } catch (error) {
      if (error instanceof EtcdError) throw error;
      throw new MalformedRequest('INTERNAL', `grpc: error unmarshalling request: ${(error as Error).message}`);
    }
  }

  /** Returns the length of the next message. */
  #readHead(): number {
    const { bytes } = this.#received;
    const flag = bytes[0];
    const length = bytes.readUInt32BE(1);
    if (length > this.#maxBytes) {
      const message = `grpc: received message larger than max (${length} vs. ${this.#maxBytes})`;
      throw new EtcdError('RESOURCE_EXHAUSTED', message);
    }
    if (flag === 1) throw new MalformedRequest('INTERNAL', 'grpc: compressed flag set with identity or empty encoding');
    if (flag !== 0) throw new MalformedRequest('INTERNAL', `grpc: received unexpected payload format ${flag}`);
    return length;
  }
}
