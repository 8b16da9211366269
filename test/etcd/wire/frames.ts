/** Builds frames of gRPC and of HTTP/2, for tests that need control of each byte. */
import { encode } from '../../../src/etcd/codec.ts';
import type { MessageInit, MessageName } from '../../../src/etcd/messages.ts';

export function frame<N extends MessageName>(name: N, message: MessageInit<N> = {}): Buffer {
  const bytes = encode(name, message);
  return Buffer.concat([frameHead(bytes.length), bytes]);
}

export function frameHead(length: number, flag = 0): Buffer {
  const head = Buffer.of(flag, 0, 0, 0, 0);
  head.writeUInt32BE(length, 1);
  return head;
}

export const PREFACE = Buffer.from('PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n');
export const TYPE = { data: 0, headers: 1, reset: 3, settings: 4, ping: 6, goAway: 7, continuation: 9 } as const;

export function http2Frame(type: number, flags: number, stream: number, payload: Buffer = Buffer.alloc(0)): Buffer {
  const head = Buffer.of(0, 0, 0, type, flags, 0, 0, 0, 0);
  head.writeUIntBE(payload.length, 0, 3);
  head.writeUInt32BE(stream, 5);
  return Buffer.concat([head, payload]);
}

/** First bytes of a client that disables push. */
export const OPENING = Buffer.concat([PREFACE, http2Frame(TYPE.settings, 0, 0, Buffer.of(0, 2, 0, 0, 0, 0))]);

/** Returns the headers of a call in HPACK. `authority`: its encoded length and value. */
export function callHeaders(stream: number, path: string, authority: Buffer = Buffer.of(1, 0x61)): Buffer {
  const text = (value: string): Buffer => Buffer.concat([Buffer.of(value.length), Buffer.from(value)]);
  const fields = [
    Buffer.of(0x83, 0x86, 0x04),
    text(path),
    Buffer.of(0x41),
    authority,
    Buffer.of(0x0f, 0x10),
    text('application/grpc'),
  ];
  return http2Frame(TYPE.headers, 4, stream, Buffer.concat(fields));
}

/** Returns the types of the complete frames in text of latin1. */
export function typesIn(received: string): number[] {
  const bytes = Buffer.from(received, 'latin1');
  const types = [];
  for (let at = 0; at + 9 <= bytes.length; at += 9 + bytes.readUIntBE(at, 3)) types.push(bytes[at + 3]!);
  return types;
}
