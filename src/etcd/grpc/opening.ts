/**
 * Repairs the first request of a connection from etcd's Go client 3.4.
 *
 * For Status, Defragment and HashKV that client opens a connection of its own, and sends the whole
 * endpoint as `:authority`, such as `http://host:2379`. Node.js resets such a request, and has no
 * option to accept it. So the two slashes are replaced before Node.js reads the connection.
 *
 * The client sends no request before it has the SETTINGS of the server. So this file sends SETTINGS
 * too, and removes their acknowledgement, which Node.js does not expect. Connections of other
 * clients, which begin with SETTINGS that are not empty, pass unchanged.
 */
import { Buffer } from 'node:buffer';
import { getPackedSettings } from 'node:http2';
import type { Socket } from 'node:net';

import { ReceivedBytes } from '../serving/received-bytes.ts';
import { MAX_STREAMS } from './grpc-connection.ts';

const PREFACE_BYTES = 24;
const FRAME_HEAD_BYTES = 9;
const HEADERS = 1;
const SETTINGS = 4;
const PING = 6;

const EMPTY_SETTINGS = Buffer.from([0, 0, 0, SETTINGS, 0, 0, 0, 0, 0]);
const SERVER_SETTINGS = Buffer.concat([
  Buffer.from([0, 0, 6, SETTINGS, 0, 0, 0, 0, 0]),
  getPackedSettings({ maxConcurrentStreams: MAX_STREAMS }),
]);
const SETTINGS_ACK = Buffer.from([0, 0, 0, SETTINGS, 1, 0, 0, 0, 0]);

/** Limits the bytes before the acknowledgement: more than the window of a new connection. */
const MAX_BYTES = 128 * 1024;

/** Time after which a client without a request gets its connection all the same. */
const TIMEOUT_MS = 10_000;

/** In HPACK, this byte begins a literal value of `:authority`. Its length follows. */
const AUTHORITY = 0x41;

/**
 * First bytes of `http://` and `https://` in the Huffman code of HPACK, and the bits that turn each
 * slash into a `6`. The length stays, so the header tables of both sides stay in step.
 */
const SCHEMES = [
  { code: Buffer.from('9d29aee30c', 'hex'), bits: [32, 38] },
  { code: Buffer.from('9d29ad1718', 'hex'), bits: [37, 43] },
] as const;

/** Calls `ready` once Node.js can take over the paused socket. Closes a socket that stalls. */
export function repairOpening(socket: Socket, ready: () => void): void {
  const received = new ReceivedBytes();
  /** Start of the next frame. */
  let position = PREFACE_BYTES;
  let ackAt: number | null = null;
  let isAnswerDue = false;
  let isWriting = false;

  const stop = (): void => {
    clearTimeout(timer);
    socket.pause().off('data', read).off('close', stop);
  };
  const handOver = (): void => {
    stop();
    const bytes = received.take(received.length);
    socket.unshift(
      ackAt === null ? bytes : Buffer.concat([bytes.subarray(0, ackAt), bytes.subarray(ackAt + FRAME_HEAD_BYTES)]),
    );
    ready();
  };
  const read = (chunk: Buffer): void => {
    received.push(chunk);
    const { bytes, length } = received;
    while (position + FRAME_HEAD_BYTES <= length) {
      const head = bytes.subarray(position, position + FRAME_HEAD_BYTES);
      const end = position + FRAME_HEAD_BYTES + head.readUIntBE(0, 3);
      if (position === PREFACE_BYTES && !head.equals(EMPTY_SETTINGS)) {
        handOver();
        return;
      }
      if (end > length) break;
      if (position === PREFACE_BYTES) sendSettings();
      if (head.equals(SETTINGS_ACK)) ackAt ??= position;
      if (head[3] === HEADERS) repairAuthority(bytes.subarray(position + FRAME_HEAD_BYTES, end));
      isAnswerDue ||= head[3] === HEADERS || head[3] === PING;
      position = end;
    }
    decide(length > MAX_BYTES);
  };
  const sendSettings = (): void => {
    isWriting = true;
    socket.write(SERVER_SETTINGS, () => {
      isWriting = false;
      if (!socket.destroyed) decide(false);
    });
  };
  const decide = (isAtLimit: boolean): void => {
    // Node.js aborts if it takes over a socket with a write in progress.
    const isSettled = ackAt !== null && !isWriting;
    if (isSettled && (isAnswerDue || isAtLimit)) handOver();
    else if (isAtLimit) socket.destroy();
  };
  const timer = setTimeout(() => decide(true), TIMEOUT_MS);
  socket.on('data', read).on('close', stop).resume();
}

function repairAuthority(block: Buffer): void {
  for (const { code, bits } of SCHEMES) {
    const at = block.indexOf(code);
    if (at < 2 || block[at - 2] !== AUTHORITY) continue;
    for (const bit of bits) block[at + (bit >> 3)]! |= 0x80 >> (bit & 7);
  }
}
