/**
 * Link is one libp2p connection to a peer, from noise to its end. Admission comes first, on the
 * control stream. Then each channel gets a stream per direction, and the control stream carries
 * keep-alives and the reason of a dismissal.
 */
import { clearTimeout, setTimeout } from 'node:timers';
import type { Connection, Stream } from '@libp2p/interface';
import type { NodeId } from '../../raft/types.ts';
import { decodeControl, encodeControl, type Handshake, type HandshakeStep } from '../handshake/handshake.ts';
import type { BaseLink, Failure } from '../base-transport.ts';
import { FrameReader, encodeFrame } from '../frames.ts';
import { parseRefusal } from '../handshake/hello.ts';
import {
  ADMISSION_PROTOCOL,
  ADMISSION_TIMEOUT_MS,
  INITIAL_WINDOW_BYTES,
  MAX_CONTROL_BYTES,
  channelProtocol,
} from '../limits.ts';
import { DirectPath } from './direct-path.ts';
import { OutStream } from './out-stream.ts';
import { isMuxed, type MuxedStream } from './stream-internals.ts';
import { CHANNELS, type Channel, type Hello, type PeerCredential, type TransportLimits } from '../types.ts';

/** The callbacks of a link to its transport. */
export interface LinkOwner {
  readonly limits: TransportLimits;
  handshakeFor(link: Link): Handshake;
  admitted(link: Link, hello: Hello): void;
  /** Admission failed. Called once, before `closed`. */
  failed(link: Link, failure: Failure): void;
  frame(link: Link, channel: Channel, frame: Uint8Array): void;
  /** A part of a frame of the channel `client` has arrived. */
  arriving(link: Link): void;
  malformed(link: Link, reason: unknown): void;
  /** The peer closed the admitted connection and sent a reason. */
  dismissed(link: Link, code: string, message: string): void;
  /**
   * No more frames are sent or received on this connection, whichever side closed it. Called once.
   */
  closed(link: Link): void;
  /** The underlying connection has closed as well. Called after `closed`. */
  ended(link: Link): void;
  /** libp2p has other internals than the direct path needs, so its streams carry all data. */
  lacksDirectPath(): void;
  /** Flushes this stream at the end of the turn. */
  flushLater(stream: OutStream): void;
}

/** Time for a graceful close, after which the connection is aborted. */
const CLOSE_MS = 500;

export class Link implements BaseLink {
  readonly connection: Connection;
  readonly role: 'dialer' | 'listener';
  readonly id: NodeId;
  phase: 'new' | 'admitting' | 'up' | 'closed' = 'new';
  hello: Hello | null = null;
  credential: PeerCredential | null = null;
  key: string | Uint8Array | null = null;
  bearsToken = false;
  number = 0;
  /** This side closes the connection on purpose: the peer's process is not probed. */
  wanted = false;
  /** Data has arrived since the last tick. */
  hasReceived = true;
  silentTicks = 0;
  /** Ticks since a newer connection to the same peer replaced this one. */
  replacedTicks = 0;
  readonly #owner: LinkOwner;
  readonly #path = new DirectPath();
  readonly #out = new Map<Channel, OutStream>();
  /** Streams that the peer opened before this side had finished admission: not read until then. */
  #waiting: { channel: Channel; stream: Stream }[] = [];
  #control: Stream | null = null;
  #handshake: Handshake | null = null;
  #isMarkedClosed = false;
  readonly #timer: NodeJS.Timeout;
  /** Closes a dismissed connection if the peer has not done so in time. */
  #dismissTimer: NodeJS.Timeout | null = null;

  constructor(connection: Connection, id: NodeId, owner: LinkOwner) {
    this.connection = connection;
    this.role = connection.direction === 'outbound' ? 'dialer' : 'listener';
    this.id = id;
    this.#owner = owner;
    this.#timer = setTimeout(() => this.#timedOut(), ADMISSION_TIMEOUT_MS);
    connection.addEventListener('close', () => this.#onClose());
  }

  get host(): string {
    const parts = this.connection.remoteAddr.getComponents();
    return parts.find(({ name }) => /^(ip[46]|dns[46]?)$/.test(name))?.value ?? 'unknown';
  }

  /** Dialer: opens the control stream and starts the handshake. Rejects if that fails. */
  async begin(): Promise<void> {
    const stream = await this.connection.newStream(ADMISSION_PROTOCOL, {
      signal: AbortSignal.timeout(ADMISSION_TIMEOUT_MS),
    });
    this.control(stream);
  }

  /** Takes the control stream, which the dialer opens. */
  control(stream: Stream): void {
    if (this.phase !== 'new') {
      stream.abort(new Error('a connection has only one admission'));
      return;
    }
    this.phase = 'admitting';
    this.#control = stream;
    this.#handshake = this.#owner.handshakeFor(this);
    this.#read(stream, MAX_CONTROL_BYTES, (frame) => this.#onControl(frame));
    if (this.role === 'dialer') this.#step(() => this.#handshake!.start());
  }

  /** Takes a stream that the peer opened for a channel. */
  incoming(channel: Channel, stream: Stream): void {
    if (this.phase === 'up') this.#attach(channel, stream);
    else if (this.phase === 'admitting' && this.#waiting.length < CHANNELS.length) {
      this.#waiting.push({ channel, stream });
    } else if (this.phase === 'closed') {
      stream.abort(new Error('closed'));
    } else {
      this.#owner.malformed(this, `${channel} before admission`);
    }
  }

  out(channel: Channel): OutStream {
    let stream = this.#out.get(channel);
    if (stream === undefined) {
      stream = new OutStream(this.#path, this.#owner.limits.maxQueueBytes[channel], (error) => this.abort(error));
      this.#out.set(channel, stream);
      void this.#open(channel, stream);
    }
    return stream;
  }

  send(channel: Channel, parts: readonly Uint8Array[], length: number): boolean {
    const stream = this.out(channel);
    if (!stream.push(parts, length)) return false;
    if (!stream.dirty) {
      stream.dirty = true;
      this.#owner.flushLater(stream);
    }
    return true;
  }

  prepare(channel: Channel): void {
    this.out(channel);
  }

  queuedBytes(channel: Channel): number {
    return this.#out.get(channel)?.queuedBytes ?? 0;
  }

  /** Number of frames that would be lost if the connection closed now. */
  queuedFrames(): number {
    let frames = 0;
    for (const stream of this.#out.values()) frames += stream.frames;
    return frames;
  }

  ping(): void {
    this.#sendControl({ t: 'ping' });
  }

  /**
   * Sends the peer the reason and marks the connection as closed. The peer closes it after reading
   * the reason: a close by this side could overtake the message.
   */
  dismiss(code: string, message: string): void {
    this.#sendControl({ t: 'dismissed', code, message });
    this.wanted = true;
    for (const stream of this.#out.values()) stream.flush();
    this.#markClosed();
    this.#dismissTimer ??= setTimeout(() => void this.close(), CLOSE_MS);
  }

  /**
   * Marks the connection as closed. Data already written is sent first, for at most half a second.
   */
  async close(): Promise<void> {
    this.wanted = true;
    for (const stream of this.#out.values()) stream.flush();
    this.#markClosed();
    try {
      await this.connection.close({ signal: AbortSignal.timeout(CLOSE_MS) });
    } catch (error) {
      this.abort(error);
    }
  }

  abort(reason: unknown): void {
    this.connection.abort(reason instanceof Error ? reason : new Error(String(reason)));
  }

  async #open(channel: Channel, out: OutStream): Promise<void> {
    try {
      const stream = await this.connection.newStream(channelProtocol(channel), {
        signal: AbortSignal.timeout(ADMISSION_TIMEOUT_MS),
      });
      stream.addEventListener('close', () => this.#streamClosed());
      out.attach(stream);
    } catch (error) {
      this.abort(error);
    }
  }

  #attach(channel: Channel, stream: Stream): void {
    const emit = (frame: Uint8Array): void => {
      // A chunk may hold several frames, and the handler of an earlier one may have closed the
      // connection.
      if (this.phase === 'up') this.#owner.frame(this, channel, frame);
    };
    const onPart = channel === 'client' ? () => this.#owner.arriving(this) : undefined;
    this.#read(stream, this.#owner.limits.maxFrameBytes[channel], emit, onPart);
  }

  #read(stream: Stream, maxFrameBytes: number, emit: (frame: Uint8Array) => void, onPart?: () => void): void {
    const reader = new FrameReader(maxFrameBytes, emit);
    const window = isMuxed(stream) ? lazyWindow(stream) : null;
    const deliver = (data: Uint8Array): boolean => {
      if (this.phase === 'closed') return false;
      this.hasReceived = true;
      window?.received(data.byteLength);
      try {
        const isKept = reader.push(data);
        if (reader.isInFrame) onPart?.();
        return isKept;
      } catch (error) {
        this.#owner.malformed(this, error);
        return true;
      }
    };
    this.#path.read(stream, deliver);
    stream.addEventListener('message', ({ data }) => {
      if (data instanceof Uint8Array) deliver(data);
      else for (const chunk of data) deliver(chunk);
    });
    stream.addEventListener('close', () => this.#streamClosed());
  }

  /**
   * Closes the connection with any of its streams: a closed channel would lose all its frames from
   * then on.
   */
  #streamClosed(): void {
    if (this.phase !== 'closed' && !this.wanted) this.abort('a stream closed');
  }

  #onControl(frame: Uint8Array): void {
    if (this.phase === 'admitting') return this.#step(() => this.#handshake!.receive(frame));
    const message = decodeControl(frame);
    if (message?.['t'] === 'ping') return;
    if (message?.['t'] === 'dismissed') {
      const { code, message: text } = parseRefusal(message);
      this.wanted = true;
      this.#owner.dismissed(this, code, text);
      void this.close();
      return;
    }
    this.#owner.malformed(this, 'control message');
  }

  #step(step: () => HandshakeStep): void {
    const { send, outcome } = step();
    for (const message of send) this.#write(message);
    // The connection may have failed while writing, which has reported the failure already.
    if (outcome === null || this.#isMarkedClosed) return;
    clearTimeout(this.#timer);
    this.key = this.#handshake?.key ?? null;
    this.#handshake = null;
    if (outcome.type === 'admitted') {
      this.phase = 'up';
      if (!this.#path.start(this.connection, this.#control!)) this.#owner.lacksDirectPath();
      this.hello = outcome.hello;
      this.credential = outcome.credential;
      this.bearsToken = outcome.bearsToken;
      this.number = outcome.number;
      this.#owner.admitted(this, outcome.hello);
      const waiting = this.#waiting;
      this.#waiting = [];
      for (const { channel, stream } of waiting) this.#attach(channel, stream);
      return;
    }
    this.#end(outcome);
  }

  #timedOut(): void {
    if (this.phase === 'new' || this.phase === 'admitting') this.#end({ type: 'timeout' });
  }

  #end(failure: Failure): void {
    clearTimeout(this.#timer);
    this.phase = 'closed';
    this.#owner.failed(this, failure);
    // Closes gracefully: a reset could overtake the verdict that tells the peer the reason.
    void this.close();
  }

  #sendControl(message: object): void {
    if (this.phase === 'up') this.#write(encodeControl(message));
  }

  #write(message: Uint8Array): void {
    try {
      this.#control?.send(encodeFrame(message));
    } catch (error) {
      this.abort(error);
    }
  }

  #onClose(): void {
    this.#markClosed();
    if (this.#dismissTimer !== null) clearTimeout(this.#dismissTimer);
    for (const stream of this.#out.values()) stream.close();
    this.#owner.ended(this);
  }

  #markClosed(): void {
    if (this.#isMarkedClosed) return;
    this.#isMarkedClosed = true;
    clearTimeout(this.#timer);
    const phase = this.phase;
    this.phase = 'closed';
    if (phase === 'admitting' || phase === 'new') {
      const outcome = this.#handshake?.ended() ?? null;
      this.#owner.failed(this, outcome === null || outcome.type === 'admitted' ? { type: 'broken' } : outcome);
    }
    this.#owner.closed(this);
    this.#waiting = [];
  }
}

/**
 * Delays the window updates of a stream until a quarter of the initial window is used. The
 * multiplexer sends an update after every message, which is encrypted, written, read and decrypted
 * like any other. The delay saves a quarter of the CPU time and a third of the latency of a small
 * frame there and back. The sender always has three quarters of a window left, so it never waits
 * for an update.
 */
function lazyWindow(stream: MuxedStream): { received(bytes: number): void } {
  let used = 0;
  const sendWindowUpdate = stream.sendWindowUpdate.bind(stream);
  stream.sendWindowUpdate = () => {
    if (used < INITIAL_WINDOW_BYTES / 4) return;
    used = 0;
    sendWindowUpdate();
  };
  return {
    received: (bytes) => {
      used += bytes;
    },
  };
}
