/** Cuts the body of a gateway request into JSON objects. A stream sends them one after another. */
import type { Buffer } from 'node:buffer';

import { checkJsonItems } from '../../api/request-items.ts';
import { KvorumError } from '../../errors.ts';
import { READ_BYTES } from '../../api/api-gate.ts';
import { EtcdError, etcdError } from '../errors.ts';
import type { MessageName } from '../messages.ts';
import { MalformedRequest } from '../serving/call-errors.ts';
import { ReceivedBytes } from '../serving/received-bytes.ts';
import type { RequestReader } from '../serving/request-intake.ts';
import { fromJson } from './json.ts';

const SPACE = 0x20;
const QUOTE = 0x22;
const BACKSLASH = 0x5c;
const OPENING_BRACE = 0x7b;
const CLOSING_BRACE = 0x7d;

export class JsonReader implements RequestReader {
  readonly #name: MessageName;
  readonly #maxBytes: number;
  readonly #isStream: boolean;
  readonly #contentLength: number;
  readonly #received = new ReceivedBytes();
  /** State of the scan for the end of the next object. */
  #position = 0;
  #depth = 0;
  #isInString = false;

  /** `contentLength`: bytes of the whole body, Infinity if the client does not tell. */
  constructor(name: MessageName, maxBytes: number, isStream: boolean, contentLength = Infinity) {
    this.#contentLength = contentLength;
    this.#name = name;
    this.#maxBytes = maxBytes;
    this.#isStream = isStream;
  }

  get bufferedBytes(): number {
    return this.#received.length;
  }

  /** JSON does not tell its length, so a long object may reach the limit. */
  get expectedBytes(): number {
    const { length } = this.#received;
    return length <= READ_BYTES ? length : Math.max(length, Math.min(this.#maxBytes, this.#contentLength));
  }

  push(chunk: Buffer): void {
    this.#received.push(chunk);
  }

  read(isLast: boolean): object | null {
    const received = this.#received;
    if (this.#isStream && this.#position === 0) this.#skipSpace();
    const end = this.#scan();
    if ((end ?? received.length) > this.#maxBytes) throw etcdError('requestTooLarge');
    if (end === null && (!isLast || (this.#isStream && received.length === 0))) return null;
    this.#position = 0;
    const json = received.take(end ?? received.length);
    try {
      checkJsonItems(json);
      // An empty body is an empty request.
      return fromJson(this.#name, json.toString().trim() || '{}');
    } catch (error) {
      if (error instanceof EtcdError) throw error;
      if (KvorumError.is(error, 'ERR_TOO_LARGE')) throw etcdError('requestTooLarge');
      const status = this.#isStream ? 'UNKNOWN' : 'INVALID_ARGUMENT';
      throw new MalformedRequest(status, `kvorum: the request is invalid: ${(error as Error).message}`);
    }
  }

  #skipSpace(): void {
    const { bytes, length } = this.#received;
    let count = 0;
    while (count < length && bytes[count]! <= SPACE) count++;
    this.#received.take(count);
  }

  /** Returns the end of the first object; null if it has not arrived. */
  #scan(): number | null {
    const { bytes, length } = this.#received;
    while (this.#position < length) {
      const byte = bytes[this.#position++];
      if (byte === QUOTE) this.#isInString = !this.#isInString;
      else if (this.#isInString) this.#position += byte === BACKSLASH ? 1 : 0;
      else if (byte === OPENING_BRACE) this.#depth++;
      else if (byte === CLOSING_BRACE && --this.#depth <= 0) return this.#position;
    }
    return null;
  }
}
