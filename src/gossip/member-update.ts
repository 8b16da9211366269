/** Member updates: their precedence, the bytes that are signed, and their size. */
import { invariant } from '../errors.ts';
import type { AliveUpdate, Details, MemberState, MemberUpdate } from './types.ts';

/**
 * Precedence within one incarnation (SWIM §4.2). `left` comes from the member itself and is final.
 */
export const RANK: Readonly<Record<MemberState, number>> = { alive: 0, suspect: 1, dead: 2, left: 3 };

/** Number of incarnations in one run of a node. The boot epoch counts the runs. */
export const INCARNATIONS_PER_BOOT = 2 ** 20;

export function bootEpochOf(incarnation: number): number {
  return Math.floor(incarnation / INCARNATIONS_PER_BOOT);
}

/**
 * Prefix of the signed bytes, so that a signature fits no other record. Part of the wire format.
 */
const DOMAIN = 'kvorum gossip statement 1';

const KIND: Readonly<Record<MemberUpdate['kind'], number>> = { alive: 1, suspect: 2, dead: 3, left: 4 };
const ROLE: Readonly<Record<Details['role'], number>> = { voter: 1, learner: 2, agent: 3 };

const encoder = new TextEncoder();

type Unsigned<T> = T extends MemberUpdate ? Omit<T, 'signature'> : never;
export type UnsignedUpdate = Unsigned<MemberUpdate>;

/**
 * Returns the bytes to sign. Each field is preceded by its length, so that no two updates have the
 * same bytes. They are computed from the decoded fields, not copied from the message.
 */
export function signedBytes(clusterId: string, update: UnsignedUpdate): Uint8Array {
  const writer = new Writer();
  writer.string(DOMAIN);
  writer.string(clusterId);
  writer.byte(KIND[update.kind]);
  writer.string(update.id);
  writer.uint64(update.incarnation);
  if (update.kind === 'alive') {
    const { peerId, name, role, addresses, http, metadata } = update;
    writer.string(peerId);
    writer.string(name);
    writer.byte(ROLE[role]);
    writer.byte(addresses.length);
    for (const address of addresses) writer.string(address);
    writer.string(http);
    writer.bytes(metadata);
  } else if (update.kind !== 'left') writer.string(update.by);
  return writer.take();
}

/**
 * Estimates the size of an update in a message: strings and bytes have a header of two bytes, the
 * kind takes one byte, the incarnation nine.
 */
export function sizeOfUpdate(update: MemberUpdate): number {
  let bytes = 1 + 9 + (2 + update.id.length) + (2 + update.signature.length);
  if (update.kind === 'alive') {
    bytes += 2 + update.peerId.length + (2 + update.name.length) + 1 + (2 + update.http.length);
    for (const address of update.addresses) bytes += 2 + address.length;
    bytes += 1 + 2 + update.metadata.length;
  } else if (update.kind !== 'left') bytes += 2 + update.by.length;
  return bytes;
}

export function sameDetails(left: AliveUpdate, right: AliveUpdate): boolean {
  return (
    left.name === right.name &&
    left.role === right.role &&
    left.http === right.http &&
    left.addresses.length === right.addresses.length &&
    left.addresses.every((address, i) => address === right.addresses[i]) &&
    left.metadata.length === right.metadata.length &&
    left.metadata.every((byte, i) => byte === right.metadata[i])
  );
}

/**
 * Shared buffer, because updates are encoded many thousand times a second. ASCII strings are
 * written without an encoder.
 */
let scratch = new Uint8Array(4096);

class Writer {
  #at = 0;

  byte(value: number): void {
    this.#need(1);
    scratch[this.#at++] = value;
  }

  uint64(value: number): void {
    const high = Math.floor(value / 2 ** 32);
    this.#need(8);
    for (let shift = 24; shift >= 0; shift -= 8) scratch[this.#at++] = high >>> shift;
    for (let shift = 24; shift >= 0; shift -= 8) scratch[this.#at++] = value >>> shift;
  }

  string(text: string): void {
    const start = this.#at;
    this.#length(text.length);
    this.#need(text.length);
    for (let i = 0; i < text.length; i++) {
      const code = text.charCodeAt(i);
      if (code > 127) {
        this.#at = start;
        this.bytes(encoder.encode(text));
        return;
      }
      scratch[this.#at++] = code;
    }
  }

  bytes(bytes: Uint8Array): void {
    this.#length(bytes.length);
    this.#need(bytes.length);
    scratch.set(bytes, this.#at);
    this.#at += bytes.length;
  }

  take(): Uint8Array {
    return scratch.slice(0, this.#at);
  }

  #length(length: number): void {
    invariant(length < 2 ** 16, 'A field of an update is too long');
    this.byte(length >>> 8);
    this.byte(length & 0xff);
  }

  #need(bytes: number): void {
    if (this.#at + bytes <= scratch.length) return;
    const wider = new Uint8Array(2 * (this.#at + bytes));
    wider.set(scratch);
    scratch = wider;
  }
}
