/**
 * Chooses the member that serves an agent's calls: one at a time, any that is linked and healthy.
 * When it fails, another takes its place. Calls pending on a lost member reject with outcome
 * unknown; the caller decides whether to repeat them.
 */
import { KvorumError } from '../../errors.ts';
import type { NodeId } from '../../raft/types.ts';
import type { Peer } from '../../transport/types.ts';
import { RemoteNode } from '../remote/remote-node.ts';
import { Requester } from '../remote/requester.ts';

export interface UpstreamOptions {
  /** Returns false if the frame was not sent. */
  send(to: NodeId, parts: readonly Uint8Array[]): boolean;
  /** Health of a member by gossip. */
  readonly isWell: (id: NodeId) => boolean;
  /** Monotonic clock. */
  now(): number;
  /** Returns a function that cancels the task. */
  after(delayMs: number, task: () => void): () => void;
  /** Random number in [0, 1). */
  readonly random: () => number;
  /** As `Environment.soon`. */
  soon(task: () => void): void;
}

/**
 * A member that knows no leader, or is stalled, is avoided for this long if there are others: it
 * may be the only one.
 */
const PASS_OVER_MS = 3000;

/**
 * Additional time for an answer. A member reports timeouts itself, unless it is stalled or cannot
 * be reached.
 */
const ANSWER_GRACE_MS = 1000;

interface Member {
  readonly name: string;
  readonly requester: Requester;
  readonly node: RemoteNode;
  passedOverUntilMs: number;
}

export class Upstream {
  readonly #options: UpstreamOptions;
  readonly #members = new Map<NodeId, Member>();
  #current: NodeId | null = null;
  #revision = 0;
  #term = 0;
  #closed: KvorumError | null = null;

  constructor(options: UpstreamOptions) {
    this.#options = options;
  }

  /** Number of members that can be asked now. */
  get size(): number {
    return this.#members.size;
  }

  /** Name of the member in use; null without one. */
  get name(): string | null {
    return this.#find()?.name ?? null;
  }

  /** Highest revision in any answer. */
  get revision(): number {
    return this.#newest((requester) => requester.revision, this.#revision);
  }

  get term(): number {
    return this.#newest((requester) => requester.term, this.#term);
  }

  /** Throws ERR_NO_LEADER (outcome none) while no member is linked, and ERR_CLOSED at the end. */
  get node(): RemoteNode {
    if (this.#closed !== null) throw this.#closed;
    const member = this.#find();
    if (member === null) throw new KvorumError('ERR_NO_LEADER', 'no member of the cluster can be reached');
    return member.node;
  }

  /**
   * Runs `action` on the current member. If the member knows no leader, or does not even report a
   * timeout, the next call goes to another one; the caller gets the error all the same.
   * `timeoutMs`: timeout given to the member. `late`: takes a result that arrives after the
   * caller's timeout.
   */
  async ask<T>(action: (node: RemoteNode) => Promise<T>, timeoutMs: number, late?: (result: T) => void): Promise<T> {
    const { node } = this;
    const silence = this.#silence(timeoutMs + ANSWER_GRACE_MS);
    try {
      const result = action(node);
      if (late !== undefined) result.then((given) => silence.isOver() && late(given)).catch(() => undefined);
      return await Promise.race([result, silence.over]);
    } catch (error) {
      if (KvorumError.is(error, 'ERR_NO_LEADER') || silence.isOver()) this.#passOver(node);
      throw error;
    } finally {
      silence.cancel();
    }
  }

  #silence(ms: number): {
    readonly over: Promise<never>;
    readonly isOver: () => boolean;
    readonly cancel: () => void;
  } {
    let isOver = false;
    let cancel = (): void => undefined;
    const over = new Promise<never>((_, reject) => {
      cancel = this.#options.after(ms, () => {
        isOver = true;
        const message = 'the member that was asked has not answered in time, nor said that it could not';
        reject(new KvorumError('ERR_TIMEOUT', message, { outcome: 'unknown' }));
      });
    });
    return { over, isOver: () => isOver, cancel: () => cancel() };
  }

  has(id: NodeId): boolean {
    return this.#members.has(id);
  }

  /** A member is linked, perhaps again: calls pending on its earlier link fail. */
  up({ id, name }: Peer): void {
    this.down(id);
    if (this.#closed !== null) return;
    const requester = new Requester({
      send: (parts) => this.#options.send(id, parts),
      soon: (task) => this.#options.soon(task),
      failed: ({ code }) => {
        if (code === 'ERR_UNAVAILABLE') this.#passOver(node);
      },
    });
    const node = new RemoteNode(requester);
    requester.revision = this.#revision;
    requester.term = this.#term;
    this.#members.set(id, { name, requester, node, passedOverUntilMs: -Infinity });
  }

  down(id: NodeId): void {
    const member = this.#members.get(id);
    if (member === undefined) return;
    const { name, requester } = member;
    this.#revision = this.revision;
    this.#term = this.term;
    this.#members.delete(id);
    if (this.#current === id) this.#current = null;
    requester.close(new KvorumError('ERR_UNAVAILABLE', `the link to ${name} was lost`, { outcome: 'unknown' }));
  }

  /** Throws ERR_INVALID_ARGUMENT for a malformed frame. */
  frame(from: NodeId, bytes: Uint8Array): void {
    this.#members.get(from)?.requester.frame(bytes);
  }

  close(error: KvorumError): void {
    this.#closed = error;
    for (const { requester } of this.#members.values()) requester.close(error);
    this.#members.clear();
  }

  #passOver(node: RemoteNode): void {
    for (const member of this.#members.values()) {
      if (member.node === node) member.passedOverUntilMs = this.#options.now() + PASS_OVER_MS;
    }
  }

  #find(): Member | null {
    const { random } = this.#options;
    const current = this.#current === null ? undefined : this.#members.get(this.#current);
    if (current !== undefined && this.#current !== null && this.#isGood(this.#current)) return current;
    const ids = [...this.#members.keys()];
    // An apparently unhealthy member is better than none: gossip may be wrong, and a member that
    // knew no leader may know one now.
    const choice = [ids.filter((id) => this.#isGood(id)), ids.filter((id) => this.#options.isWell(id))].find(
      ({ length }) => length > 0,
    );
    const id = (choice ?? ids)[Math.floor(random() * (choice ?? ids).length)];
    this.#current = id ?? null;
    return id === undefined ? null : (this.#members.get(id) ?? null);
  }

  #isGood(id: NodeId): boolean {
    const untilMs = this.#members.get(id)?.passedOverUntilMs ?? 0;
    return this.#options.isWell(id) && this.#options.now() >= untilMs;
  }

  #newest(of: (requester: Requester) => number, least: number): number {
    let newest = least;
    for (const { requester } of this.#members.values()) newest = Math.max(newest, of(requester));
    return newest;
  }
}
