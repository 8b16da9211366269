/**
 * Messenger sends the frames of a member's parts to the other members.
 *
 * During a rolling upgrade, a member may have an older protocol, and closes the link for a kind of
 * frame that it does not know. So a frame goes only to peers whose protocol has its kind
 * (frame-table.ts).
 */
import type { NodeId } from '../../raft/types.ts';
import { protocolWith } from '../../transport/handshake/protocol-range.ts';
import type { Hello } from '../../transport/types.ts';
import type { Environment } from '../platform/env.ts';

export interface MessengerOptions {
  readonly env: Pick<Environment, 'after'>;
  /** Ids of the voters and learners, without this node. */
  readonly others: () => readonly NodeId[];
  /** Hello of a linked peer. */
  readonly hello: (id: NodeId) => Pick<Hello, 'protocol' | 'extra'> | undefined;
  readonly leastProtocolOf: (kind: number) => number;
  readonly send: (to: NodeId, parts: readonly Uint8Array[]) => void;
}

/** A question to the other members, and the wait for their answers. */
export interface Question {
  /** Resolves when all asked members have answered, when the time is over, or at `end`. */
  readonly ended: Promise<void>;
  readonly isOpen: boolean;
  /** Stops waiting for this member. */
  answered(id: NodeId): void;
  end(): void;
}

const NOBODY_ASKED: Question = { ended: Promise.resolve(), isOpen: false, answered() {}, end() {} };

export class Messenger {
  readonly #options: MessengerOptions;

  constructor(options: MessengerOptions) {
    this.#options = options;
  }

  /** Returns the ids of the voters and learners, without this node. */
  others(): readonly NodeId[] {
    return this.#options.others();
  }

  isLinked(id: NodeId): boolean {
    return this.#options.hello(id) !== undefined;
  }

  /** True if the peer is linked, and knows this kind of frame. */
  canSend(id: NodeId, kind: number): boolean {
    const hello = this.#options.hello(id);
    return hello !== undefined && (protocolWith(hello) ?? 0) >= this.#options.leastProtocolOf(kind);
  }

  /** Sends a frame of `packFrame`. Returns false, and sends nothing, unless `canSend`. */
  send(to: NodeId, parts: readonly Uint8Array[]): boolean {
    if (!this.canSend(to, parts[0]![0]!)) return false;
    this.#options.send(to, parts);
    return true;
  }

  /**
   * Sends a frame to all other members that can take it, and waits up to `waitMs` for them. The
   * asking part receives the answers, and passes their senders to `Question.answered`.
   */
  askMembers(parts: readonly Uint8Array[], waitMs: number): Question {
    const awaited = new Set(this.others().filter((id) => this.send(id, parts)));
    if (awaited.size === 0) return NOBODY_ASKED;
    const { promise: ended, resolve } = Promise.withResolvers<void>();
    const end = (): void => {
      cancel();
      awaited.clear();
      resolve();
    };
    const cancel = this.#options.env.after(waitMs, end);
    return {
      ended,
      get isOpen() {
        return awaited.size > 0;
      },
      answered: (id) => {
        if (awaited.delete(id) && awaited.size === 0) end();
      },
      end,
    };
  }
}
