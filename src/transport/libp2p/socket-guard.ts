/**
 * SocketGuard sits between the TCP socket and noise, where libp2p has its hook for private
 * networks. It adds three things that libp2p lacks:
 *
 * - **A limit for unauthenticated peers.** The multiplexer trusts the length in a frame's header
 *   and buffers megabytes for it. A connection that sends more than MAX_BYTES_BEFORE_ADMISSION
 *   before it is admitted is closed.
 * - **One write per message of the handshake.** Noise passes down its length and its parts. The TCP
 *   transport makes a system call (and, without delay, a packet) of each, so the guard joins them.
 *   Later messages are written in quiet-noise.ts.
 * - **An error for other protocols.** A dial to the port of another program fails at the first byte
 *   that the program sends.
 *
 * It does not encrypt: noise does.
 */
import type { ConnectionProtector, MultiaddrConnection } from '@libp2p/interface';
import type { AbstractMessageStream } from '@libp2p/utils';
import { invariant } from '../../errors.ts';
import { MAX_BYTES_BEFORE_ADMISSION } from '../limits.ts';

/**
 * Internals of libp2p's message streams: `onData` receives the bytes of the socket, `sendData`
 * writes to it. They may change in any release, so package.json pins exact versions of libp2p's
 * packages.
 */
type Receives = Pick<AbstractMessageStream, 'onData'>;
type Sends = Pick<AbstractMessageStream, 'sendData'>;

function receives(connection: object): connection is Receives {
  return 'onData' in connection && typeof connection.onData === 'function';
}

function sends(connection: object): connection is Sends {
  return 'sendData' in connection && typeof connection.sendData === 'function';
}

/**
 * Maximum size of writes that are joined. Above it there are few system calls per byte, and copying
 * costs more than it saves.
 */
const JOIN_BELOW_BYTES = 64 * 1024;

/** First byte that a libp2p host sends: the length of `/multistream/1.0.0` and a line feed. */
const FIRST_BYTE = 19;

/** Message of the error if another program has the port of a dialled address. */
export const NOT_LIBP2P = 'the peer does not speak libp2p';

interface Guarded {
  bytes: number;
  /** Noise and the multiplexer are ready: there is a libp2p connection. */
  upgraded: boolean;
  admitted: boolean;
}

export class SocketGuard implements ConnectionProtector {
  /** State by timeline object, which a connection and its socket share. */
  readonly #guarded = new WeakMap<object, Guarded>();
  readonly #onMalformed: (remote: string) => void;

  /**
   * `onGarbage` is called when an inbound connection ends that sent bytes but never became a libp2p
   * connection.
   */
  constructor(onGarbage: (remote: string) => void) {
    this.#onMalformed = onGarbage;
  }

  protect(connection: MultiaddrConnection): Promise<MultiaddrConnection> {
    const guarded: Guarded = { bytes: 0, upgraded: false, admitted: false };
    this.#guarded.set(connection.timeline, guarded);
    connection.addEventListener('close', () => {
      if (connection.direction === 'inbound' && !guarded.upgraded && guarded.bytes > 0) {
        this.#onMalformed(connection.remoteAddr.toString());
      }
    });
    // Without this hook unauthenticated peers would have no limit, so the connection is refused.
    invariant(receives(connection), 'unsupported version of libp2p: its sockets have no onData');
    // Wraps `onData` instead of listening for 'message'. With a listener, bytes that arrive while
    // noise hands over to the multiplexer would be lost.
    const onData = connection.onData.bind(connection);
    connection.onData = (data) => {
      if (guarded.bytes === 0 && connection.direction === 'outbound' && data.subarray(0, 1)[0] !== FIRST_BYTE) {
        connection.abort(new Error(NOT_LIBP2P));
        return;
      }
      guarded.bytes += data.byteLength;
      if (guarded.bytes > MAX_BYTES_BEFORE_ADMISSION && !guarded.admitted) {
        connection.abort(new Error('too many bytes before admission'));
      } else onData(data);
    };
    if (sends(connection)) {
      const sendData = connection.sendData.bind(connection);
      connection.sendData = (data) => {
        if (data.byteLength > JOIN_BELOW_BYTES || [...data].length === 1) return sendData(data);
        const joined = data.subarray();
        data.consume(joined.byteLength);
        data.append(joined);
        return sendData(data);
      };
    }
    return Promise.resolve(connection);
  }

  upgraded(connection: { timeline: object }): void {
    const guarded = this.#guarded.get(connection.timeline);
    if (guarded !== undefined) guarded.upgraded = true;
  }

  admitted(connection: { timeline: object }): void {
    const guarded = this.#guarded.get(connection.timeline);
    if (guarded !== undefined) guarded.admitted = true;
  }
}
