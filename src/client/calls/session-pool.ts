/**
 * Client sessions, which number the writes of this client so that a retried write is applied once
 * (Raft thesis, §6.3). Each session is a lease: opened with the first write, renewed, and replaced
 * when it is lost.
 *
 * Each write carries the lowest number that has no answer yet, and the cluster keeps every answer
 * from that number on, up to a limit: the window. So one slow write can fill the window, and block
 * all later writes of its session. The client therefore has two pools. Quick writes share one
 * session (`maxSessions: 1`), and wait when its window is full. Writes that may wait for a minute,
 * as in the queue of a lock, use the other pool, which opens a new session when a window is full.
 */
import { reasonOf, type ClientEnvironment } from '../../base/environment.ts';
import { isTransient } from '../../base/retry.ts';
import { KvorumError } from '../../errors.ts';
import type { Once } from '../transport/api.ts';

/**
 * Calls by which the sessions reach the cluster. `grant` and `renew` retry for as long as it makes
 * sense, and reject otherwise.
 */
export interface SessionCalls {
  /**
   * Grants a lease. Retries until `deadline`. `sentAt` is the earliest moment at which the lease
   * may have been made.
   */
  grant(
    ttlMs: number,
    deadline: number,
  ): Promise<{ readonly id: string; readonly ttlMs: number; readonly sentAt: number }>;
  /**
   * Renews a lease. `sentAt` is the time at which the acknowledged renewal was sent. Rejects with
   * ERR_LEASE_NOT_FOUND if the lease has ended.
   */
  renew(id: string, deadline: number): Promise<{ readonly ttlMs: number; readonly sentAt: number }>;
  /** Revokes a lease. Best effort. */
  revoke(id: string): Promise<void>;
}

export interface SessionOptions {
  readonly ttlMs: number;
  /**
   * Size of the window: sequence numbers from the lowest unanswered one on. The cluster refuses
   * more than 1024.
   */
  readonly window: number;
  /** Maximum number of open sessions. */
  readonly maxSessions: number;
  /** Maximum number of writes that wait for a free sequence number. */
  readonly maxWaiting: number;
  /** Time after which a session without writes is closed. Milliseconds. */
  readonly idleMs: number;
}

/** Sequence number for one write. Call `end` once the write will not be sent again. */
export interface SequenceSlot {
  /** Returns the number together with the lowest unanswered one, which changes over time. */
  once(): Once;
  /**
   * Reports that the cluster does not know the session. The next slot belongs to another session.
   */
  expired(): void;
  end(): void;
}

class WriteSession {
  readonly id: string;
  deadline: number;
  lastUse: number;
  retired = false;
  #next = 1;
  #lowest = 1;
  readonly #open = new Set<number>();

  constructor(id: string, deadline: number, now: number) {
    this.id = id;
    this.deadline = deadline;
    this.lastUse = now;
  }

  get lowestUnanswered(): number {
    return this.#lowest;
  }

  /** Number of answers that the cluster has to keep. */
  get span(): number {
    return this.#next - this.#lowest;
  }

  get idle(): boolean {
    return this.#open.size === 0;
  }

  take(): number {
    const sequence = this.#next++;
    this.#open.add(sequence);
    return sequence;
  }

  end(sequence: number): boolean {
    if (!this.#open.delete(sequence)) return false;
    while (this.#lowest < this.#next && !this.#open.has(this.#lowest)) this.#lowest++;
    return true;
  }
}

interface Waiting {
  readonly deadline: number;
  readonly resolve: (slot: SequenceSlot) => void;
  readonly reject: (error: Error) => void;
}

export class SessionPool {
  readonly #environment: ClientEnvironment;
  readonly #calls: SessionCalls;
  readonly #options: SessionOptions;
  /** Open sessions. The last one gives out numbers unless it is retired. */
  readonly #sessions = new Set<WriteSession>();
  readonly #renewals = new Map<WriteSession, () => void>();
  #current: WriteSession | null = null;
  #opening: Promise<void> | null = null;
  #closed = false;
  readonly #queue = new Set<Waiting>();

  constructor(environment: ClientEnvironment, calls: SessionCalls, options: SessionOptions) {
    this.#environment = environment;
    this.#calls = calls;
    this.#options = options;
  }

  /**
   * Returns a free slot, or null if the caller has to `wait` for one. Nearly every write finds a
   * slot here, and then waits for nothing.
   */
  take(): SequenceSlot | null {
    return this.#queue.size > 0 ? null : this.#tryTake();
  }

  /**
   * Waits for a free slot. Rejects with ERR_OVERLOADED if too many writes wait already, with the
   * reason of the signal, or with the error of opening a session. The caller aborts the signal at
   * `deadline`.
   */
  wait(deadline: number, signal: AbortSignal): Promise<SequenceSlot> {
    return new Promise((resolve, reject) => {
      if (signal.aborted) {
        reject(reasonOf(signal));
        return;
      }
      if (this.#queue.size >= this.#options.maxWaiting) {
        reject(
          new KvorumError(
            'ERR_OVERLOADED',
            `${this.#queue.size} writes of this client are already waiting for a session`,
          ),
        );
        return;
      }
      const leave = (): void => {
        this.#queue.delete(waiting);
        signal.removeEventListener('abort', onAbort);
      };
      const onAbort = (): void => {
        leave();
        reject(reasonOf(signal));
      };
      const waiting: Waiting = {
        deadline,
        resolve: (slot) => {
          leave();
          resolve(slot);
        },
        reject: (error) => {
          leave();
          reject(error);
        },
      };
      signal.addEventListener('abort', onAbort, { once: true });
      this.#queue.add(waiting);
      this.#serveQueue();
    });
  }

  /** Ends all sessions, and rejects all waiting writes with `error`. */
  async close(error: Error): Promise<void> {
    this.#closed = true;
    for (const waiting of this.#queue) waiting.reject(error);
    await this.#opening;
    await Promise.all([...this.#sessions].map((session) => this.#end(session)));
  }

  #tryTake(): SequenceSlot | null {
    const session = this.#usable();
    if (session === null) return null;
    const sequence = session.take();
    session.lastUse = this.#environment.now();
    return {
      once: () => ({ session: session.id, sequence, lowestUnanswered: session.lowestUnanswered }),
      expired: () => this.#forget(session),
      end: () => {
        if (!session.end(sequence)) return;
        if (session.retired && session.idle) void this.#end(session);
        if (this.#queue.size > 0) this.#serveQueue();
      },
    };
  }

  /**
   * Returns the session if it has a free number, otherwise null. Retires a full session if another
   * one may be opened.
   */
  #usable(): WriteSession | null {
    const current = this.#current;
    if (current !== null) {
      // Past its deadline, the cluster may have ended the session. Open a new one rather than
      // spend an attempt of a write to find out.
      if (this.#environment.now() >= current.deadline) this.#forget(current);
      else if (current.span < this.#options.window) return current;
      else if (this.#sessions.size >= this.#options.maxSessions) return null;
      else this.#retire(current);
    }
    return null;
  }

  #serveQueue(): void {
    while (this.#queue.size > 0) {
      const slot = this.#tryTake();
      if (slot === null) break;
      const [waiting] = this.#queue;
      waiting!.resolve(slot);
    }
    if (this.#queue.size > 0 && this.#current === null && !this.#closed) this.#opening ??= this.#open();
  }

  async #open(): Promise<void> {
    let deadline = 0;
    for (const waiting of this.#queue) deadline = Math.max(deadline, waiting.deadline);
    try {
      const { id, ttlMs, sentAt } = await this.#calls.grant(this.#options.ttlMs, deadline);
      const session = new WriteSession(id, sentAt + ttlMs, this.#environment.now());
      this.#sessions.add(session);
      if (!this.#closed) {
        this.#current = session;
        this.#scheduleRenewal(session, ttlMs);
      }
    } catch (error) {
      // Writes that started to wait later may have time for another attempt.
      const isFinal = !KvorumError.is(error) || !isTransient(error);
      for (const waiting of this.#queue) if (isFinal || waiting.deadline <= deadline) waiting.reject(error as Error);
    }
    this.#opening = null;
    this.#serveQueue();
  }

  #scheduleRenewal(session: WriteSession, ttlMs: number): void {
    const cancel = this.#environment.after(ttlMs / 3, () => void this.#renew(session), true);
    this.#renewals.set(session, cancel);
  }

  async #renew(session: WriteSession): Promise<void> {
    if (session.idle && this.#environment.now() - session.lastUse >= this.#options.idleMs) {
      await this.#end(session);
      return;
    }
    try {
      const { ttlMs, sentAt } = await this.#calls.renew(session.id, session.deadline);
      if (!this.#sessions.has(session)) return;
      session.deadline = sentAt + ttlMs;
      this.#scheduleRenewal(session, ttlMs);
    } catch {
      // The session has ended, or no node was reachable until its deadline. The next write opens
      // another.
      this.#forget(session);
    }
  }

  /** Stops giving out numbers of a session, which ends after its last write. */
  #retire(session: WriteSession): void {
    session.retired = true;
    if (this.#current === session) this.#current = null;
  }

  /** Removes a session that the cluster has ended, or is about to end. */
  #forget(session: WriteSession): void {
    this.#sessions.delete(session);
    this.#renewals.get(session)?.();
    this.#renewals.delete(session);
    if (this.#current === session) this.#current = null;
    if (this.#queue.size > 0) this.#serveQueue();
  }

  async #end(session: WriteSession): Promise<void> {
    this.#forget(session);
    await this.#calls.revoke(session.id);
  }
}
