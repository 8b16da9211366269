/**
 * ClusterClock is the wall clock of the cluster: the median of the voters' clocks. A minority with
 * wrong clocks, the leader included, ends no time limit early and extends no token.
 *
 * A member names its time in its Hello, and again in a frame when its clock jumps. The clock
 * of a voter that was never linked is unknown.
 */
import { isCount } from '../../base/count.ts';
import type { NodeId } from '../../raft/types.ts';
import type { Hello, Transport } from '../../transport/types.ts';
import { CLOCK_TOLERANCE_MS } from '../platform/clock-watch.ts';
import type { Environment } from '../platform/env.ts';
import { FRAME, malformedFrame, packFrame, unpackBody } from './frame-kinds.ts';

/** Interval of frames without a jump. They correct drift, and replace a frame that came late. */
const SEND_EVERY_MS = 30_000;
/** Smallest jump of the own clock that is sent at once. */
const MIN_JUMP_MS = 1000;

/** State of the Raft group that the clock follows. */
export interface ClockGroup {
  /** Ids of the voters, without this node. */
  readonly otherVoters: readonly NodeId[];
  /** State-machine time. */
  readonly time: number;
}

export class ClusterClock {
  readonly #env: Pick<Environment, 'now' | 'wallTime'>;
  readonly #transport: () => Pick<Transport, 'peer' | 'send'>;
  /** Wall clock of each peer minus the monotonic clock of this node. */
  readonly #offsets = new Map<NodeId, number>();
  #group: ClockGroup = { otherVoters: [], time: 0 };
  /** Offset of state-machine time at its last change. That time stands still without writes. */
  #stateOffsetMs = 0;
  /** Own offset and monotonic time of the last frame to each peer. */
  readonly #sent = new Map<NodeId, { readonly offsetMs: number; readonly atMs: number }>();
  /** Own offset at the last tick. */
  #offsetMs: number;

  constructor(env: Pick<Environment, 'now' | 'wallTime'>, transport: () => Pick<Transport, 'peer' | 'send'>) {
    this.#env = env;
    this.#transport = transport;
    this.#offsetMs = env.wallTime() - env.now();
  }

  /** Field of `Hello.extra`. */
  get hello(): { readonly clockMs: number } {
    return { clockMs: this.#ownMs };
  }

  /** Returns the milliseconds since the epoch: by the own clock, unless the others outvote it. */
  now(): number {
    const own = this.#env.wallTime();
    const monotonic = this.#env.now();
    const times = [own];
    for (const id of this.#group.otherVoters) {
      const offsetMs = this.#offsets.get(id);
      if (offsetMs !== undefined) times.push(Math.floor(monotonic + offsetMs));
    }
    if (times.every((time) => Math.abs(time - own) < CLOCK_TOLERANCE_MS)) return own;
    const agreed = median(times, this.#group.otherVoters.length + 1, monotonic + this.#stateOffsetMs);
    return Math.abs(agreed - own) < CLOCK_TOLERANCE_MS ? own : agreed;
  }

  /** Called for a new link to a peer that is or may become a member. */
  peerUp(id: NodeId, { extra: { clockMs } }: Pick<Hello, 'extra'>): void {
    this.#offsets.delete(id);
    this.#sent.delete(id);
    if (!isCount(clockMs)) return;
    const atMs = this.#env.now();
    this.#offsets.set(id, clockMs - atMs);
    this.#sent.set(id, { offsetMs: this.#offsetMs, atMs });
  }

  /** Throws for a malformed frame. */
  frame(from: NodeId, bytes: Uint8Array): void {
    const [clockMs] = unpackBody(bytes, 'clock');
    if (!isCount(clockMs)) throw malformedFrame('clock');
    if (this.#offsets.has(from)) this.#offsets.set(from, clockMs - this.#env.now());
  }

  /** Called before the replica runs, and then several times a second. */
  tick(group: ClockGroup): void {
    const atMs = this.#env.now();
    if (group.time !== this.#group.time) this.#stateOffsetMs = group.time - atMs;
    this.#group = group;
    const offsetMs = this.#env.wallTime() - atMs;
    this.#offsetMs = offsetMs;
    const transport = this.#transport();
    for (const [id, sent] of this.#sent) {
      if (transport.peer(id) === undefined) {
        // The clock of a voter that is down still counts.
        if (group.otherVoters.includes(id)) continue;
        this.#offsets.delete(id);
        this.#sent.delete(id);
      } else if (Math.abs(offsetMs - sent.offsetMs) >= MIN_JUMP_MS || atMs - sent.atMs >= SEND_EVERY_MS) {
        if (transport.send(id, 'client', packFrame(FRAME.clock, [this.#ownMs]))) this.#sent.set(id, { offsetMs, atMs });
      }
    }
  }

  get #ownMs(): number {
    return Math.max(0, Math.floor(this.#env.wallTime()));
  }
}

/**
 * Returns the median of `count` clocks, of which `times` are known. If unknown clocks or an even
 * count leave several candidates, returns the candidate that is nearest to `reference`.
 */
function median(times: readonly number[], count: number, reference: number): number {
  const unknown = count - times.length;
  return times
    .toSorted((one, other) => one - other)
    .slice(Math.max(0, ((count - 1) >> 1) - unknown), (count >> 1) + 1)
    .reduce((best, time) => (Math.abs(time - reference) < Math.abs(best - reference) ? time : best));
}
