/**
 * ConnectionTable bounds the connections of the HTTP port, because each takes a file. A full table
 * closes an idle connection for a new one. Calls that take something never occupy all connections,
 * and streams and waiters occupy fewer still. So a short call finds a connection beside any number
 * of watches, and a renewal finds one beside any load.
 */
import type { Socket } from 'node:net';

import { connectionOf, type Connection } from '../connection.ts';

/** One of this many connections is reserved: 500 of the default 11,000. */
const RESERVE_DIVISOR = 22;

/** Counts the connections that have calls of one kind. */
class Occupancy {
  #connections = 0;
  readonly #field: 'ordinaryCalls' | 'lastingCalls';

  constructor(field: 'ordinaryCalls' | 'lastingCalls') {
    this.#field = field;
  }

  /** Counts a call. Returns false if it would occupy more than `limit` connections. */
  add(connection: Connection, limit: number): boolean {
    if (connection[this.#field] === 0) {
      if (this.#connections >= limit) return false;
      this.#connections++;
    }
    connection[this.#field]++;
    return true;
  }

  remove(connection: Connection): void {
    if (--connection[this.#field] === 0) this.#connections--;
  }
}

export class ConnectionTable {
  readonly capacity: number;
  readonly #reserve: number;
  readonly #ordinary = new Occupancy('ordinaryCalls');
  readonly #lasting = new Occupancy('lastingCalls');
  /** In the order in which they are examined for closing. */
  readonly #sockets = new Set<Socket>();
  readonly #onShed: () => void;

  /** `onShed` is called for each connection that is closed because the table is full. */
  constructor(capacity: number, onShed: () => void) {
    this.capacity = capacity;
    this.#reserve = Math.floor(capacity / RESERVE_DIVISOR);
    this.#onShed = onShed;
  }

  get size(): number {
    return this.#sockets.size;
  }

  /** Counts a socket until it closes. Closes it, and returns false, if no connection is idle. */
  add(socket: Socket): boolean {
    if (this.#sockets.size >= this.capacity) {
      this.#onShed();
      const closed = this.#findIdle() ?? socket;
      this.#sockets.delete(closed);
      closed.destroy();
      if (closed === socket) return false;
    }
    connectionOf(socket);
    this.#sockets.add(socket);
    socket.once('close', () => this.#sockets.delete(socket));
    return true;
  }

  /** Stops counting a socket that another one wraps from now on. */
  forget(socket: Socket): void {
    this.#sockets.delete(socket);
  }

  /** Counts a call without priority. Returns false if the other connections are reserved. */
  beginOrdinary(connection: Connection): boolean {
    return this.#ordinary.add(connection, this.capacity - this.#reserve);
  }

  endOrdinary(connection: Connection): void {
    this.#ordinary.remove(connection);
  }

  /** Counts a stream or a waiter. Returns false if the other connections are reserved. */
  beginLasting(connection: Connection, isPriority: boolean): boolean {
    return this.#lasting.add(connection, this.capacity - (isPriority ? 1 : 2) * this.#reserve);
  }

  endLasting(connection: Connection): void {
    this.#lasting.remove(connection);
  }

  /**
   * Returns a connection without a call. A connection that had a call since the last search gets a
   * second chance, which approximates the least recently used without work for each request.
   */
  #findIdle(): Socket | null {
    let left = 2 * this.#sockets.size;
    for (const socket of this.#sockets) {
      if (left-- === 0) break;
      const connection = connectionOf(socket);
      if (connection.calls === 0 && !connection.wasUsed) return socket;
      connection.wasUsed = connection.calls > 0;
      this.#sockets.delete(socket);
      this.#sockets.add(socket);
    }
    return null;
  }
}
