/**
 * Internals of libp2p's streams that the transport uses as shortcuts. A user's project may install
 * other versions of libp2p's packages than package.json names. So every object is checked for the
 * fields that the shortcut needs, and is left to libp2p if one is missing.
 */
import { Socket } from 'node:net';
import type { Connection, MessageStream, Stream } from '@libp2p/interface';
import type { AbstractMessageStream } from '@libp2p/utils';
import { MessageReader } from './noise-framing.ts';

export type Bytes = Parameters<MessageStream['send']>[0];

export interface TcpStream extends AbstractMessageStream {
  readonly socket: Socket;
}

/** Connection of noise. */
export interface EncryptedStream extends AbstractMessageStream {
  /** `buffer`: the beginning of a message, if its rest has not arrived. */
  decoder: Pick<MessageReader, 'decode' | 'hasPieces'> & { readonly buffer?: Bytes };
  readonly stream: TcpStream;
  encrypt: (data: Bytes) => Uint8Array;
  readonly handshake: {
    readonly encrypt: (plaintext: Bytes) => Bytes;
    /** `into` may get the plaintext. Throws if the tag is wrong. */
    readonly decrypt: (ciphertext: Bytes, into?: Uint8Array) => Bytes;
  };
}

/** Multiplexer of yamux. */
export interface Muxer {
  readonly maConn: EncryptedStream;
  /** `buffer`: the beginning of a frame, if its rest has not arrived. */
  readonly decoder: { readonly buffer: Bytes };
  send(data: Uint8Array): boolean;
}

/** Stream of yamux. */
export interface MuxedStream extends Stream {
  readonly streamId: number;
  readonly state: number;
  sendWindowCapacity: number;
  recvWindowCapacity: number;
  sendWindowUpdate(): void;
}

/** Fields of an object, each with its `typeof`, its class, or its own fields. */
interface Shape {
  readonly [field: string]: 'boolean' | 'function' | 'number' | 'string' | (new () => object) | Shape;
}

const MESSAGE_STREAM = {
  readStatus: 'string',
  writeStatus: 'string',
  remoteWriteStatus: 'string',
  readBufferLength: 'number',
  writeBufferLength: 'number',
  writableNeedsDrain: 'boolean',
  onData: 'function',
  sendData: 'function',
} satisfies Shape;

const DECODER = { buffer: { byteLength: 'number' } } satisfies Shape;

const ENCRYPTED_STREAM = {
  ...MESSAGE_STREAM,
  decoder: { ...DECODER, decode: 'function' },
  stream: { ...MESSAGE_STREAM, socket: Socket },
  encrypt: 'function',
  handshake: { encrypt: 'function', decrypt: 'function' },
} satisfies Shape;

/** Only a connection of noise that has passed its own check has a MessageReader. */
const MUXER = { maConn: { decoder: MessageReader }, decoder: DECODER, send: 'function' } satisfies Shape;

const MUXED_STREAM = {
  ...MESSAGE_STREAM,
  streamId: 'number',
  state: 'number',
  sendWindowCapacity: 'number',
  recvWindowCapacity: 'number',
  sendWindowUpdate: 'function',
} satisfies Shape;

export function isEncrypted(connection: object): connection is EncryptedStream {
  return hasShape(connection, ENCRYPTED_STREAM);
}

export function isMuxed(stream: Stream): stream is MuxedStream {
  return hasShape(stream, MUXED_STREAM);
}

/** Returns null if the multiplexer, or a layer below it, lacks a field. */
export function muxerOf(connection: Connection): Muxer | null {
  const { muxer } = connection as { readonly muxer?: unknown };
  return hasShape(muxer, MUXER) ? (muxer as Muxer) : null;
}

function hasShape(value: unknown, shape: Shape): boolean {
  if (typeof value !== 'object' || value === null) return false;
  return Object.entries(shape).every(([name, wanted]) => {
    const field: unknown = Reflect.get(value, name);
    if (typeof wanted === 'string') return typeof field === wanted;
    return typeof wanted === 'function' ? field instanceof wanted : hasShape(field, wanted);
  });
}

/** Whether libp2p would pass received data to the stream's listeners at once. */
export function isFlowing(stream: Stream | AbstractMessageStream): boolean {
  return stream.readStatus === 'readable' && stream.remoteWriteStatus === 'writable' && stream.readBufferLength === 0;
}

/** Whether libp2p would pass written data to the layer below at once. */
export function isWritable(stream: Stream | AbstractMessageStream): boolean {
  return stream.writeStatus === 'writable' && !stream.writableNeedsDrain && stream.writeBufferLength === 0;
}
