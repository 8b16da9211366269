/**
 * Internals of libp2p's streams that the transport uses. They may change in any release, so
 * package.json pins exact versions of libp2p's packages.
 */
import type { Socket } from 'node:net';
import type { Connection, MessageStream, Stream } from '@libp2p/interface';
import type { AbstractMessageStream } from '@libp2p/utils';
import { invariant } from '../../errors.ts';
import type { MessageReader } from './noise-framing.ts';

export type Bytes = Parameters<MessageStream['send']>[0];

export interface TcpStream extends AbstractMessageStream {
  readonly socket: Socket;
}

/** Connection of noise. */
export interface EncryptedStream extends AbstractMessageStream {
  /** `buffer`: the beginning of a message, if its rest has not arrived. */
  decoder: Pick<MessageReader, 'decode'> & { readonly buffer?: Bytes };
  readonly stream: TcpStream;
  encrypt: (data: Bytes) => Uint8Array;
  readonly handshake: {
    readonly encrypt: (plaintext: Uint8Array) => Bytes;
    /** `into` may get the plaintext. Throws if the tag is wrong. */
    readonly decrypt: (ciphertext: Uint8Array, into: Uint8Array) => Bytes;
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

export function asEncrypted(connection: object): EncryptedStream {
  const { decoder, handshake, stream } = connection as Partial<EncryptedStream>;
  invariant(
    decoder !== undefined && handshake !== undefined && stream?.socket !== undefined,
    'unsupported version of libp2p: its noise has other fields',
  );
  return connection as EncryptedStream;
}

export function muxerOf(connection: Connection): Muxer {
  const { muxer } = connection as { readonly muxer?: Partial<Muxer> };
  invariant(
    muxer?.maConn !== undefined && muxer.decoder?.buffer !== undefined,
    'unsupported version of libp2p: its multiplexer has other fields',
  );
  asEncrypted(muxer.maConn);
  return muxer as Muxer;
}

/** Whether libp2p would pass received data to the stream's listeners at once. */
export function isFlowing(stream: Stream | AbstractMessageStream): boolean {
  return stream.readStatus === 'readable' && stream.remoteWriteStatus === 'writable' && stream.readBufferLength === 0;
}

/** Whether libp2p would pass written data to the layer below at once. */
export function isWritable(stream: Stream | AbstractMessageStream): boolean {
  return stream.writeStatus === 'writable' && !stream.writableNeedsDrain && stream.writeBufferLength === 0;
}
