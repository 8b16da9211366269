/**
 * SimPostgres is the PostgreSQL server of simulated processes. They use the real `pg`, whose
 * sockets lead to PGlite. PGlite has one session, so a connection has it alone from the first
 * statement of a transaction to its end.
 */
import { Duplex } from 'node:stream';

import { KvorumError } from '../../errors.ts';
import type { VirtualTime } from '../virtual-time.ts';
import type { ProcessRuntime } from './process-runtime.ts';

/** Part of a `PGlite` that the simulation uses. */
export interface Pglite {
  readonly ready: boolean;
  execProtocolRaw(message: Uint8Array, options: { syncToFs: boolean }): Promise<Uint8Array>;
  execProtocolRawSync(message: Uint8Array): unknown;
}

/** Options of `pg.Pool`. */
export interface SimPoolOptions {
  readonly stream: () => Duplex;
  readonly user: string;
  readonly ssl: false;
  /** 0: the pool sets no real timers. */
  readonly idleTimeoutMillis: 0;
}

interface Connection {
  /** Sends bytes to the process. Null closes the connection. */
  readonly reply: (bytes: Buffer | null) => void;
  readonly onCommit: () => void;
  isClosed: boolean;
}

/** Longest time between two statements of a transaction, as the kit sets it. */
const IDLE_TIMEOUT_MS = 5000;
/** AuthenticationOk and ReadyForQuery. */
const WELCOME = Buffer.concat([message('R', '\0\0\0\0'), message('Z', 'I')]);
const IDLE_ERROR = message('E', 'SFATAL\0C25P03\0Mterminating connection due to idle-in-transaction timeout\0\0');
const ROLLBACK = message('Q', 'rollback\0');
/** Command tag of a statement that has changed something. */
const CHANGE = /^(?:(?:INSERT 0|UPDATE|DELETE|MERGE) [1-9]|CREATE|ALTER|DROP|TRUNCATE|CALL|DO)/u;
/** The claims of all shards would be 256 crash points that are alike. */
const CLAIM = 'as claim (space, shard, token)';

export class SimPostgres {
  readonly #pglite: Pglite;
  readonly #time: VirtualTime;
  /** Connection that has the session. */
  #owner: Connection | null = null;
  /** The transaction of the owner has changed something. */
  #hasChanged = false;
  #waiting: { readonly connection: Connection; readonly request: Buffer }[] = [];
  #cancelTimeout = (): void => undefined;

  constructor(pglite: Pglite, time: VirtualTime) {
    if (typeof (pglite as Pglite | undefined)?.execProtocolRawSync !== 'function' || !pglite.ready) {
      throw new KvorumError('ERR_INVALID_ARGUMENT', 'postgres needs an open PGlite: pass `await PGlite.create()`', {
        details: { option: 'pglite' },
      });
    }
    this.#pglite = pglite;
    this.#time = time;
  }

  /** `onCommit`: called after each transaction that has changed something. */
  poolOptions(runtime: ProcessRuntime, onCommit: () => void): SimPoolOptions {
    return { stream: () => this.#socket(runtime, onCommit), user: 'postgres', ssl: false, idleTimeoutMillis: 0 };
  }

  #socket(runtime: ProcessRuntime, onCommit: () => void): Duplex {
    const arrive = (task: () => unknown): void => void runtime.receive(Promise.resolve()).then(task);
    const reply = (bytes: Buffer | null): void => arrive(() => socket.push(bytes));
    const connection: Connection = { reply, onCommit, isClosed: false };
    /** Messages of the next request. Null before the startup message. */
    let pending: Buffer[] | null = null;
    // `pg` writes each message with a call of its own.
    const receive = (bytes: Buffer): void => {
      if (pending === null) {
        pending = [];
        return reply(WELCOME);
      }
      const type = bytes.toString('latin1', 0, 1);
      if (type === 'X') return reply(null);
      // Another connection may have prepared a statement of this name in the session.
      if (type === 'P' && bytes[5] !== 0)
        pending.push(message('C', `S${bytes.toString('utf8', 5, bytes.indexOf(0, 5))}\0`));
      pending.push(bytes);
      // Query, Sync and Flush ask for an answer.
      if (!'QSH'.includes(type)) return;
      const request = Buffer.concat(pending.splice(0));
      runtime.depart(() => this.#request(connection, request));
    };
    const socket = new Duplex({
      allowHalfOpen: false,
      read: () => undefined,
      write(bytes: Buffer, _, done) {
        receive(bytes);
        done();
      },
    });
    const forget = runtime.onEnd(() => this.#close(connection));
    socket.on('close', () => {
      forget();
      this.#close(connection);
    });
    const ignored = (): void => undefined;
    const connect = (): void => arrive(() => socket.emit('connect'));
    return Object.assign(socket, { connect, setNoDelay: ignored, setKeepAlive: ignored, ref: ignored, unref: ignored });
  }

  #request(connection: Connection, request: Buffer): void {
    if (connection.isClosed) return;
    if (this.#owner !== null && this.#owner !== connection) {
      this.#waiting.push({ connection, request });
      return;
    }
    this.#owner = connection;
    this.#cancelTimeout();
    this.#pglite.execProtocolRaw(request, { syncToFs: false }).then(
      (answer) => this.#answer(connection, request, Buffer.from(answer)),
      (error: unknown) =>
        this.#fail(connection, message('E', `SFATAL\0CXX000\0MPGlite has failed: ${String(error)}\0\0`)),
    );
  }

  #answer(connection: Connection, request: Buffer, answer: Buffer): void {
    if (connection.isClosed) return;
    connection.reply(answer);
    let isIdle = false;
    let isRolledBack = false;
    for (let at = 0; at < answer.length; at += 1 + answer.readInt32BE(at + 1)) {
      const type = answer.toString('latin1', at, at + 1);
      if (!'CEZ'.includes(type)) continue;
      const body = answer.toString('latin1', at + 5, at + 1 + answer.readInt32BE(at + 1));
      if (type === 'Z') isIdle = body === 'I';
      else isRolledBack = type === 'E' || body === 'ROLLBACK\0';
      if (type === 'C' && CHANGE.test(body) && !request.includes(CLAIM)) this.#hasChanged = true;
    }
    if (!isIdle) {
      // All other connections wait for this transaction.
      this.#cancelTimeout = this.#time.schedule(IDLE_TIMEOUT_MS, () => this.#fail(connection, IDLE_ERROR));
      return;
    }
    if (this.#hasChanged && !isRolledBack) connection.onCommit();
    this.#release();
  }

  #fail(connection: Connection, error: Buffer): void {
    connection.reply(error);
    connection.reply(null);
    this.#close(connection);
  }

  #close(connection: Connection): void {
    connection.isClosed = true;
    this.#waiting = this.#waiting.filter((waiting) => waiting.connection !== connection);
    if (this.#owner !== connection) return;
    if (this.#pglite.ready) this.#pglite.execProtocolRawSync(ROLLBACK);
    this.#release();
  }

  #release(): void {
    this.#cancelTimeout();
    this.#owner = null;
    this.#hasChanged = false;
    // In an event of its own: at the end of a test, no further statement may reach the session.
    this.#time.schedule(0, () => {
      if (this.#owner !== null) return;
      for (const { connection, request } of this.#waiting.splice(0)) this.#request(connection, request);
    });
  }
}

/** Returns a message of PostgreSQL's protocol: type, length and body. */
function message(type: string, body: string): Buffer {
  const bytes = Buffer.from(`${type}0000${body}`);
  bytes.writeInt32BE(bytes.length - 1, 1);
  return bytes;
}
