/**
 * HeapKeeper sets the limit of the state from the smallest heap of the members, while this node
 * leads. Each member tells its heap in its Hello. Every node remembers them, since it may lead
 * later, and since its refusals name the member that sets the limit.
 */
import { newKeysBytesOf } from '../../kv/heap-room.ts';
import { HEAP_LIMIT_FEATURE_LEVEL } from '../../machine/feature-level.ts';
import type { NodeId } from '../../raft/types.ts';
import { capacityOf, heapAdvice, heapTooSmall, limitFor, limitingMembers, planLimit } from '../replica/heap-plan.ts';
import type { MemberHeap } from '../replica/heap-plan.ts';
import type { Replica } from '../replica/replica.ts';
import type { MemberPart } from '../types/member-part.ts';
import { JOB_TIMEOUT_MS, type RequestHandler } from './request-handler.ts';

const UNPROTECTED =
  'the stored keys nearly fill the heap, and the cluster cannot refuse more before its upgrade is finished: ' +
  'run `kvorum upgrade --finish`, and delete keys or give each member more memory';

export interface HeapKeeperOptions {
  readonly id: NodeId;
  readonly name: string;
  readonly heapBytes: number;
  readonly replica: Replica;
  readonly calls: RequestHandler;
  /** Returns the heap of another member; undefined while it is not connected. */
  readonly heapOf: (id: NodeId) => number | undefined;
  readonly warn: (message: string, error?: unknown) => void;
  /** Stops this member. */
  readonly fail: (error: Error) => void;
}

export class HeapKeeper implements MemberPart {
  readonly #options: HeapKeeperOptions;
  #heaps = new Map<NodeId, number | null>();
  #isProposing = false;
  #isStopped = false;
  #hasWarned = false;

  constructor(options: HeapKeeperOptions) {
    this.#options = options;
  }

  /** Heap of the state from which new keys are refused. Without a limit: what suits this member. */
  get newKeysBytes(): number {
    const { replica, heapBytes } = this.#options;
    return replica.machine.kv.heap.newKeysBytes || (heapBytes === Infinity ? 0 : newKeysBytesOf(limitFor(heapBytes)));
  }

  /** Members that set the limit, as far as this node knows. */
  get limitingMembers(): readonly MemberHeap[] {
    const { machine } = this.#options.replica;
    const heaps = machine.members.map(({ id, name }) => ({ name, heapBytes: this.#heapOf(id) }));
    return limitingMembers(machine.kv.heap.limitBytes, heaps);
  }

  /** Remedies for a store that fills the memory. */
  get advice(): string {
    return heapAdvice(this.limitingMembers, this.#options.replica.machine.members.length);
  }

  tick(): void {
    const { name, heapBytes, replica, warn, fail } = this.#options;
    const { machine } = replica;
    if (this.#isStopped || replica.loading || machine.isApplying || !replica.trust.isUsable) return;
    const { limitBytes, liveBytes, bytes } = machine.kv.heap;
    if (machine.featureLevel < HEAP_LIMIT_FEATURE_LEVEL) {
      if (this.#hasWarned || liveBytes <= newKeysBytesOf(limitFor(heapBytes))) return;
      this.#hasWarned = true;
      return warn(UNPROTECTED);
    }
    // A member that returns with a small heap may catch up with a state that others can hold.
    if (limitBytes > limitFor(heapBytes) && bytes > capacityOf(heapBytes))
      return fail(heapTooSmall(name, heapBytes, bytes));
    this.#heaps = new Map(machine.members.map(({ id }) => [id, this.#heapOf(id)]));
    if (replica.leaderTerm === null || this.#isProposing) return;
    const planned = planLimit(limitBytes, [...this.#heaps.values()], bytes);
    if (planned !== limitBytes) this.#propose(planned);
  }

  #heapOf(id: NodeId): number | null {
    const { id: ownId, heapBytes, heapOf } = this.#options;
    return id === ownId ? heapBytes : (heapOf(id) ?? this.#heaps.get(id) ?? null);
  }

  #propose(bytes: number): void {
    const { calls, warn } = this.#options;
    this.#isProposing = true;
    calls
      .propose({ type: 'heapLimit', bytes }, { timeoutMs: JOB_TIMEOUT_MS })
      .catch((error: unknown) => {
        if (!this.#isStopped) warn('proposing the limit of the heap failed, retrying', error);
      })
      .finally(() => {
        this.#isProposing = false;
      });
  }

  stop(): void {
    this.#isStopped = true;
  }
}
