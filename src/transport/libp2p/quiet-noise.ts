/**
 * Noise as in libp2p, except that writing to a closing connection does nothing. libp2p's noise
 * throws there. The multiplexer above it writes from microtasks and event listeners (a window
 * update, a goodbye), so the error would be uncaught and end the process.
 */
import { noise, type NoiseComponents } from '@libp2p/noise';
import { freeBuffer } from '../../base/free-buffer.ts';
import { noiseCrypto } from './noise-crypto.ts';
import { encodeInPieces, encodeMessages, MessageReader } from './noise-framing.ts';
import { SendJoiner } from './send-joiner.ts';
import { isEncrypted, isWritable, type Bytes, type EncryptedStream } from './stream-internals.ts';
import type { ConnectionEncrypter, SecuredConnection } from '@libp2p/interface';

/** Size from which a write of several pieces costs less than a copy into one buffer. */
const IN_PIECES_BYTES = 32 * 1024;

export function quietNoise(): (components: NoiseComponents) => ConnectionEncrypter {
  return (components) => {
    const inner = noise({ crypto: noiseCrypto })(components);
    const secureInbound = inner.secureInbound.bind(inner);
    const secureOutbound = inner.secureOutbound.bind(inner);
    inner.secureInbound = async (connection, options) => quiet(await secureInbound(connection, options));
    inner.secureOutbound = async (connection, options) => quiet(await secureOutbound(connection, options));
    return inner;
  };
}

function quiet<T extends SecuredConnection>(secured: T): T {
  const { connection } = secured;
  const known = isEncrypted(connection) ? connection : null;
  const send = connection.send.bind(connection);
  const joiner = new SendJoiner((data) => {
    if (connection.status !== 'open') return false;
    try {
      return known !== null && isWritable(known) && isWritable(known.stream) ? writeDirectly(known, data) : send(data);
    } catch (error) {
      // The socket has closed and noise has not noticed yet. Users of the connection get its
      // 'close' event.
      connection.abort(error instanceof Error ? error : new Error(String(error)));
      return false;
    }
  });
  connection.send = (data) => {
    if (connection.status !== 'open') return false;
    return joiner.send(data) && !connection.writableNeedsDrain;
  };
  if (known !== null) frameQuickly(known);
  return secured;
}

/** Does the same as `send` of a writable connection, without the buffer lists of two streams. */
function writeDirectly(connection: EncryptedStream, data: Bytes): boolean {
  const { stream } = connection;
  const { socket } = stream;
  if (data.byteLength < IN_PIECES_BYTES) {
    socket.write(connection.encrypt(data));
  } else {
    // The ciphertext belongs to the socket until the callback of its last write.
    const pieces = encodeInPieces(data, connection.handshake.encrypt);
    socket.cork();
    for (const piece of pieces.slice(0, -1)) socket.write(piece);
    socket.write(pieces.at(-1)!, (error) => {
      if (!error) for (const piece of pieces) freeBuffer(piece);
    });
    socket.uncork();
  }
  // A write that the system has taken at once needs no wait, whatever `write` has returned.
  if (!socket.writableNeedDrain || socket.writableLength === 0) return true;
  // The event `drain` of the socket resets both.
  stream.writableNeedsDrain = true;
  connection.writableNeedsDrain = true;
  return false;
}

function frameQuickly(connection: EncryptedStream): void {
  const { handshake, stream, decoder } = connection;
  const reader = new MessageReader();
  if (decoder.buffer !== undefined) reader.decode(decoder.buffer);
  connection.decoder = reader;
  connection.encrypt = (data) => encodeMessages(data, handshake.encrypt);
  const sendData = connection.sendData.bind(connection);
  connection.sendData = (data) => {
    // After a graceful close only the goodbye of the multiplexer is left. An error would reset the
    // socket, and lose what it has not sent yet.
    const isOpen = stream.writeStatus !== 'closing' && stream.writeStatus !== 'closed';
    return isOpen ? sendData(data) : { sentBytes: data.byteLength, canSendMore: true };
  };
}
