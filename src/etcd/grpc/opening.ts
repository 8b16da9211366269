/**
 * Reads the first request of a connection from etcd's Go client, to learn whether its `:authority`
 * needs repair (authority.ts). The client keeps one authority for a connection.
 *
 * The client sends no request before it has the SETTINGS of the server. So this file sends SETTINGS
 * too, and removes their acknowledgement, which Node.js does not expect. Connections of other
 * clients, which begin with SETTINGS that are not empty, pass unchanged.
 */
import { Buffer } from 'node:buffer';
import { getPackedSettings } from 'node:http2';
import type { Socket } from 'node:net';
import type { Duplex } from 'node:stream';
import { clearTimeout, setTimeout } from 'node:timers';

import { ReceivedBytes } from '../serving/received-bytes.ts';
import { AuthorityFilter, HEAD_BYTES, HEADERS, PREFACE_BYTES, repairAuthority } from './authority.ts';
import { MAX_STREAMS } from './grpc-connection.ts';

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

/**
 * Calls `ready` with the paused socket, or with a filter around it, once Node.js can take over.
 * Closes a socket that stalls.
 */
export function repairOpening(socket: Socket, ready: (bytes: Duplex) => void): void {
  const received = new ReceivedBytes();
  /** Start of the next frame. */
  let position = PREFACE_BYTES;
  let ackAt: number | null = null;
  let isAnswerDue = false;
  /** Null until the first request, which may come long after the connection is handed over. */
  let needsRepair: boolean | null = null;
  let isWriting = false;

  const stop = (): void => {
    clearTimeout(timer);
    socket.pause().off('data', read).off('close', stop);
  };
  const handOver = (): void => {
    stop();
    const bytes = received.take(received.length);
    socket.unshift(
      ackAt === null ? bytes : Buffer.concat([bytes.subarray(0, ackAt), bytes.subarray(ackAt + HEAD_BYTES)]),
    );
    ready(needsRepair === false ? socket : new AuthorityFilter(socket));
  };
  const read = (chunk: Buffer): void => {
    received.push(chunk);
    const { bytes, length } = received;
    while (position + HEAD_BYTES <= length) {
      const head = bytes.subarray(position, position + HEAD_BYTES);
      const end = position + HEAD_BYTES + head.readUIntBE(0, 3);
      if (position === PREFACE_BYTES && !head.equals(EMPTY_SETTINGS)) {
        needsRepair = false;
        handOver();
        return;
      }
      if (end > length) break;
      if (position === PREFACE_BYTES) sendSettings();
      if (head.equals(SETTINGS_ACK)) ackAt ??= position;
      if (head[3] === HEADERS) needsRepair ??= repairAuthority(bytes.subarray(position, end));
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
