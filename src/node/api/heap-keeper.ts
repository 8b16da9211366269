/**
 * HeapKeeper sets the limit of the state from the smallest heap of the members, while this node
 * leads. Each member tells its heap in its Hello. Every node remembers them, since it may lead
 * later.
 */
import { newKeysBytesOf } from '../../kv/heap-room.ts';
import { HEAP_LIMIT_FEATURE_LEVEL } from '../../machine/feature-level.ts';
import type { NodeId } from '../../raft/types.ts';
import { capacityOf, heapTooSmall, limitFor, planLimit } from '../replica/heap-plan.ts';
import type { Replica } from '../replica/replica.ts';
import type { MemberPart } from '../types/member-part.ts';
import type { RequestHandler } from './request-handler.ts';

const TIMEOUT_MS = 4000;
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

  tick(): void {
    const { id: ownId, name, heapBytes, replica, heapOf, warn, fail } = this.#options;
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
    const known = (id: NodeId): number | null =>
      id === ownId ? heapBytes : (heapOf(id) ?? this.#heaps.get(id) ?? null);
    this.#heaps = new Map(machine.members.map(({ id }) => [id, known(id)]));
    if (replica.leaderTerm === null || this.#isProposing) return;
    const planned = planLimit(limitBytes, [...this.#heaps.values()], bytes);
    if (planned !== limitBytes) this.#propose(planned);
  }

  #propose(bytes: number): void {
    const { calls, warn } = this.#options;
    this.#isProposing = true;
    calls
      .propose({ type: 'heapLimit', bytes }, { timeoutMs: TIMEOUT_MS })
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
