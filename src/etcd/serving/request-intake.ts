/**
 * RequestIntake receives the requests of one call within the bounds of the server. It waits for a
 * slot, for memory, and for the turn to decode a large request, and slows the client meanwhile.
 */
import { performance } from 'node:perf_hooks';
import { setImmediate } from 'node:timers';

import { PAUSED_BYTES, READ_BYTES, type Applicant, type GatePass } from '../../api/api-gate.ts';
import type { Budget } from '../../base/budget.ts';
import type { KvorumError } from '../../errors.ts';
import type { MethodKind } from '../methods.ts';
import { deadlineExceeded } from './call-errors.ts';

/** Cuts received bytes into requests. Its methods throw an EtcdError for bad input. */
export interface RequestReader {
  /** Bytes that were pushed and are not part of a returned request. */
  readonly bufferedBytes: number;
  /** Size that `bufferedBytes` may reach until the next request is complete. */
  readonly expectedBytes: number;
  push(chunk: Buffer): void;
  /** Returns the next request; null if it is not complete. `isLast`: no more bytes follow. */
  read(isLast: boolean): object | null;
}

export interface ReceivingCall extends Pick<Applicant, 'maxWaitMs'> {
  readonly endpoint: { readonly kind: MethodKind };
  readonly isEnded: boolean;
  readonly timeoutMs: number | undefined;
  /** Stops or resumes the delivery of received bytes. */
  setPaused(isPaused: boolean): void;
  /** Counts the call as a stream. Returns false if it must wait for its slot. */
  becomeStream(): boolean;
  /** Starts the handler with the only request, or with the requests of a two-way stream. */
  start(input: object): void;
  fail(error: unknown): void;
}

/**
 * A call with one request goes `queued` → `reading` → `awaitingTurn`, if the budget delays its
 * decoding → `done`. A two-way stream goes `queued` → `streaming`: its handler pulls the requests.
 */
type Phase = 'queued' | 'reading' | 'awaitingTurn' | 'done' | 'streaming';

/**
 * Number of requests after which the handler waits for the next turn of the event loop. A client
 * that sends thousands at once must not delay the heartbeats of Raft.
 */
const REQUESTS_A_TURN = 64;

export class RequestIntake implements Applicant, AsyncIterable<object> {
  /** Begin of the wait for the rest of a request, by the monotonic clock; null if none is due. */
  readingSince: number | null;
  readonly #call: ReceivingCall;
  readonly #reader: RequestReader;
  readonly #pass: GatePass;
  readonly #budget: Budget;
  #phase: Phase = 'queued';
  #isPaused = false;
  #isInputEnded = false;
  /** Continues after the wait for a limit of the server; null if the call does not wait. */
  #afterWait: (() => void) | null = null;
  /** Set while the handler of a two-way stream waits for a request. */
  #wakeHandler: (() => void) | null = null;

  constructor(call: ReceivingCall, reader: RequestReader, pass: GatePass, budget: Budget, now: number) {
    this.#call = call;
    this.#reader = reader;
    this.#pass = pass;
    this.#budget = budget;
    this.readingSince = now;
  }

  get maxWaitMs(): number {
    return this.#call.maxWaitMs;
  }

  get heldBytes(): number {
    const { bufferedBytes } = this.#reader;
    return this.#isPaused || bufferedBytes >= READ_BYTES ? bufferedBytes + PAUSED_BYTES : bufferedBytes;
  }

  /** Takes a slot among the requests, or waits for one. Throws if the call cannot wait. */
  begin(): void {
    if (this.#pass.takeSlot(this)) this.#enter();
    else this.#await(() => this.#enter());
  }

  onTurn(refusal: KvorumError | null): void {
    const next = this.#afterWait!;
    this.#afterWait = null;
    if (this.#call.isEnded) return;
    try {
      if (refusal !== null) throw refusal;
      next();
    } catch (error) {
      this.#call.fail(error);
    }
  }

  /** Called with received bytes. A call with one request ignores all bytes behind it. */
  onData(chunk: Buffer): void {
    if (this.#call.isEnded || this.#phase === 'done') return;
    try {
      this.#reader.push(chunk);
      if (this.#phase === 'queued') {
        this.#reserve();
      } else if (this.#phase === 'reading') {
        this.#readOnlyRequest();
      } else if (this.#wakeHandler !== null) {
        this.wake();
      } else if (this.#phase === 'streaming') {
        this.#pause(true);
        this.#reserve();
      }
    } catch (error) {
      this.#call.fail(error);
    }
  }

  /** Called when the client has closed its side. */
  onInputEnd(): void {
    this.#isInputEnded = true;
    this.wake();
    if (this.#call.isEnded || this.#phase !== 'reading') return;
    try {
      this.#readOnlyRequest();
    } catch (error) {
      this.#call.fail(error);
    }
  }

  /** Lets the handler of a two-way stream look for the next request, or for the end. */
  wake(): void {
    this.#wakeHandler?.();
    this.#wakeHandler = null;
  }

  async *[Symbol.asyncIterator](): AsyncIterator<object> {
    for (let count = 1; ; count++) {
      const request = this.#takeFromStream();
      if (request !== null) yield request;
      else if (this.#isInputEnded || this.#call.isEnded) return;
      else await new Promise<void>((resolve) => (this.#wakeHandler = resolve));
      if (count % REQUESTS_A_TURN === 0) await new Promise(setImmediate);
    }
  }

  #await(next: () => void): void {
    this.#afterWait = next;
    // The client is not to blame for the rest of its request while the call does not read.
    this.readingSince = null;
  }

  #pause(isPaused: boolean): void {
    if (isPaused === this.#isPaused) return;
    this.#isPaused = isPaused;
    this.#call.setPaused(isPaused);
  }

  /** Goes on with a call that has its slot among the requests. */
  #enter(): void {
    if (this.#call.endpoint.kind !== 'twoWay') {
      this.#phase = 'reading';
      this.#readOnlyRequest();
      return;
    }
    this.readingSince = null;
    this.#startStream(() => {
      this.#phase = 'streaming';
      this.#reserve();
      this.#call.start(this);
    });
  }

  #startStream(start: () => void): void {
    if (this.#call.becomeStream()) start();
    else this.#await(start);
  }

  /** Reserves memory for the request that is arriving. Returns false if the call waits. */
  #reserve(): boolean {
    if (this.#pass.reserveBody(this.#reader.bufferedBytes, this.#reader.expectedBytes)) {
      this.#afterWait = null;
      return true;
    }
    // A short request arrives meanwhile, so that its queue counts what it really holds.
    if (this.#reader.bufferedBytes >= READ_BYTES) this.#pause(true);
    this.#await(this.#afterWait ?? (() => (this.#phase === 'streaming' ? this.wake() : this.#readOnlyRequest())));
    return false;
  }

  #readOnlyRequest(): void {
    if (!this.#reserve()) return;
    const { bufferedBytes, expectedBytes } = this.#reader;
    const isComplete = this.#isInputEnded || bufferedBytes >= expectedBytes;
    if (!isComplete || this.#budget.takesAtOnce(bufferedBytes)) return this.#decodeOnlyRequest();
    this.#phase = 'awaitingTurn';
    this.#pause(true);
    this.#await(() => {
      this.#phase = 'reading';
      this.#decodeOnlyRequest();
    });
    this.#budget.turn(bufferedBytes).then(
      () => this.onTurn(null),
      (error: KvorumError) => this.onTurn(error),
    );
  }

  #decodeOnlyRequest(): void {
    const { bufferedBytes } = this.#reader;
    const request = this.#reader.read(this.#isInputEnded);
    this.#pause(false);
    if (request === null) {
      this.readingSince ??= performance.now();
      return;
    }
    this.readingSince = null;
    if (this.#call.timeoutMs === 0) throw deadlineExceeded();
    this.#phase = 'done';
    // JSON of unknown length has reserved more than it needs.
    if (bufferedBytes > READ_BYTES) this.#pass.reserveBody(bufferedBytes, bufferedBytes);
    if (this.#call.endpoint.kind === 'unary') this.#call.start(request);
    else this.#startStream(() => this.#call.start(request));
  }

  /** A complete request never waits for memory: taking it frees its bytes. */
  #takeFromStream(): object | null {
    if (this.#call.isEnded) return null;
    try {
      const reader = this.#reader;
      const request = reader.bufferedBytes === 0 ? null : reader.read(this.#isInputEnded);
      const mayRead = this.#reserve() && request === null;
      const isPartial = mayRead && reader.bufferedBytes > 0;
      this.readingSince = isPartial ? (this.readingSince ?? performance.now()) : null;
      if (mayRead) this.#pause(false);
      return request;
    } catch (error) {
      this.#call.fail(error);
      return null;
    }
  }
}
