/**
 * Chooses the member that serves an agent's calls: one at a time, any that is linked and healthy.
 * When it fails or is overtaken (src/base/race.ts), another takes its place. Calls pending on a
 * lost member reject with outcome unknown; the caller decides whether to repeat them.
 */
import { KvorumError } from '../../errors.ts';
import { Hedging, Race, type After, type Inflow, type RaceTarget } from '../../base/race.ts';
import type { NodeId } from '../../raft/types.ts';
import type { Peer } from '../../transport/types.ts';
import { RemoteNode } from '../remote/remote-node.ts';
import { Requester } from '../remote/requester.ts';
import type { Repetition } from './repetition.ts';

/** Makes one attempt. `lost` aborts if another attempt wins; see `Repetition.isCancellable`. */
export type MemberAction<T> = (node: RemoteNode, lost?: AbortSignal) => Promise<T>;

export interface Forwarding<T> {
  /** Time limit that the member gets. */
  readonly timeoutMs: number;
  /** Null: the call has one attempt only. */
  readonly repetition: Repetition | null;
  /** Takes each result that the caller does not get. */
  readonly discard?: ((result: T) => void) | undefined;
}

export interface UpstreamOptions {
  /** Returns false if the frame was not sent. */
  send(to: NodeId, parts: readonly Uint8Array[]): boolean;
  /** Health of a member by gossip. */
  readonly isWell: (id: NodeId) => boolean;
  /** The cluster is known to enforce no policy. Default: false. */
  readonly isUnrestricted?: () => boolean;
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

/**
 * For this long, an answer outweighs gossip. A member that is cut off from the others suspects them
 * all, and the agent must not leave a working member for that one.
 */
const ANSWERED_MS = 1000;

interface Member extends RaceTarget {
  readonly id: NodeId;
  readonly name: string;
  readonly requester: Requester;
  readonly node: RemoteNode;
  /** Progress of the large frames of the member. All its answers wait behind them. */
  readonly inflow: Inflow;
  passedOverUntilMs: number;
  answeredAtMs: number;
}

/** Carries the answer of a release that has found nothing, while other attempts are pending. */
class NothingReleased extends KvorumError {
  readonly answer: unknown;

  constructor(answer: unknown) {
    super('ERR_LOCK_LOST', 'there was nothing to release');
    this.answer = answer;
  }
}

export class Upstream {
  readonly #hedging: Hedging;
  readonly #options: UpstreamOptions;
  readonly #members = new Map<NodeId, Member>();
  #current: NodeId | null = null;
  #revision = 0;
  #term = 0;
  #closed: KvorumError | null = null;

  constructor(options: UpstreamOptions) {
    this.#options = options;
    this.#hedging = new Hedging(options);
  }

  /** Number of members that can be asked now. */
  get size(): number {
    return this.#members.size;
  }

  /** All members that can be asked now. */
  get nodes(): readonly RemoteNode[] {
    return Array.from(this.#members.values(), ({ node }) => node);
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
    return this.#serving().node;
  }

  #serving(): Member {
    if (this.#closed !== null) throw this.#closed;
    const member = this.#find();
    if (member !== null) return member;
    // This lets a picker turn to the DHT, also from another thread.
    const details = this.#options.isUnrestricted?.() === true ? { enforce: false } : {};
    throw new KvorumError('ERR_NO_LEADER', 'no member of the cluster can be reached', { details });
  }

  /**
   * Runs `action` on the current member, and on another one too if it is late and may be repeated.
   * If a member knows no leader, or does not even report a timeout, the next call goes to another
   * one.
   */
  async ask<T>(action: MemberAction<T>, { timeoutMs, repetition, discard }: Forwarding<T>): Promise<T> {
    const options = this.#options;
    const deadline = options.now() + timeoutMs;
    const hasReleased = repetition?.hasReleased;
    const attempt: MemberAction<T> =
      hasReleased === undefined
        ? action
        : async (node: RemoteNode): Promise<T> => {
            const answer = await action(node);
            if (hasReleased(answer)) return answer;
            throw new NothingReleased(answer);
          };
    const race = new Race<Member, T>(
      this.#hedging,
      {
        isRepeatable: repetition !== null,
        isSelfDefeating: hasReleased !== undefined,
        extraMs: repetition?.extraMs,
        overdueMs: repetition?.overdueMs,
        discard,
        send: (raced) => {
          const { node } = (raced.progress = raced.target);
          const lost = repetition?.isCancellable === true ? new AbortController() : undefined;
          if (lost !== undefined) raced.cancel = () => lost.abort();
          const limitMs = Math.round(deadline - options.now()) + ANSWER_GRACE_MS;
          return this.#within(node, limitMs, raced.after, () => attempt(node, lost?.signal), discard);
        },
        choose: (tried) => (options.now() < deadline ? this.#choose(tried) : null),
        ended: (member, error) => {
          if (error === null) member.answeredAtMs = options.now();
          else if (KvorumError.is(error, 'ERR_NO_LEADER')) this.#passOver(member.node);
        },
        overtaken: ({ id, node }, winner) => {
          this.#passOver(node);
          if (this.#current === id) this.#current = winner.id;
        },
      },
      this.#serving(),
    );
    try {
      return await race.run();
    } catch (error) {
      if (error instanceof NothingReleased) return error.answer as T;
      throw error;
    }
  }

  /** Makes one attempt, and rejects if the member is silent for `limitMs`. */
  #within<T>(
    node: RemoteNode,
    limitMs: number,
    after: After,
    attempt: () => Promise<T>,
    discard: Forwarding<T>['discard'],
  ): Promise<T> {
    return new Promise((resolve, reject) => {
      const result = attempt();
      let isOver = false;
      const cancel = after(limitMs, () => {
        isOver = true;
        this.#passOver(node);
        const message = 'the member that was asked has not answered in time, nor said that it could not';
        reject(new KvorumError('ERR_TIMEOUT', message, { outcome: 'unknown' }));
      });
      result.then(
        (answer) => {
          cancel();
          if (isOver) discard?.(answer);
          else resolve(answer);
        },
        (error: Error) => {
          cancel();
          reject(error);
        },
      );
    });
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
    this.#members.set(id, {
      id,
      name,
      requester,
      node,
      inflow: { arrivedAt: -Infinity },
      passedOverUntilMs: -Infinity,
      answeredAtMs: -Infinity,
      overtakenAt: Infinity,
      hasCanary: false,
    });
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

  /** A part of a large frame has arrived. */
  arriving(from: NodeId): void {
    const member = this.#members.get(from);
    if (member !== undefined) member.inflow.arrivedAt = this.#options.now();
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
    const current = this.#current === null ? undefined : this.#members.get(this.#current);
    if (current !== undefined && this.#isGood(current.id)) return current;
    const member = this.#choose([]);
    this.#current = member?.id ?? null;
    return member;
  }

  /** Returns any of the best members, except the `tried` ones. */
  #choose(tried: readonly Member[]): Member | null {
    const free = [...this.#members.values()].filter((member) => !tried.includes(member));
    // An apparently unhealthy member is better than none: gossip may be wrong, and a member that
    // knew no leader may know one now.
    const ranks = [free.filter(({ id }) => this.#isGood(id)), free.filter(({ id }) => this.#options.isWell(id))];
    const choice = ranks.find(({ length }) => length > 0) ?? free;
    return choice[Math.floor(this.#options.random() * choice.length)] ?? null;
  }

  #isGood(id: NodeId): boolean {
    const { passedOverUntilMs, answeredAtMs } = this.#members.get(id)!;
    const now = this.#options.now();
    return now >= passedOverUntilMs && (now - answeredAtMs < ANSWERED_MS || this.#options.isWell(id));
  }

  #newest(of: (requester: Requester) => number, least: number): number {
    let newest = least;
    for (const { requester } of this.#members.values()) newest = Math.max(newest, of(requester));
    return newest;
  }
}
