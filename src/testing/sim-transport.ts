/**
 * SimTransport connects a client to one node of a simulated cluster. The connection breaks when the
 * node's process ends, and does not answer while the process is paused or its messages are lost.
 */
import { KvorumError } from '../errors.ts';
import type {
  Attempt,
  ClusterInfo,
  ElectionInfo,
  MemberInfo,
  RawBatch,
  Stream,
  WatchRequest,
} from '../client/transport/api.ts';
import { NodeTransport } from '../client/transport/node-transport.ts';
import type { ShardUpdate } from '../client/shards/messages.ts';
import type { KvorumNode } from '../api/kvorum-node.ts';
import { withClock } from '../api/access.ts';
import { throwWithOwnBytes, withOwnBytes } from '../api/own-bytes.ts';
import type { SimNode } from './sim-node.ts';

export class SimTransport extends NodeTransport<KvorumNode> {
  readonly endpoint: string;
  readonly servedBy: string;
  protected readonly node = null;
  readonly #simNode: SimNode;

  constructor(simNode: SimNode) {
    super();
    this.#simNode = simNode;
    this.endpoint = `sim:${simNode.name}`;
    this.servedBy = simNode.name;
  }

  protected override on<T>(attempt: Attempt, action: (node: KvorumNode) => Promise<T>): Promise<T> {
    return this.#simNode.call(async (node) => {
      // The call may have waited in a paused process until its caller gave up.
      attempt.signal.throwIfAborted();
      try {
        return withOwnBytes(await action(node));
      } catch (error) {
        return throwWithOwnBytes(error);
      }
    });
  }

  /** All calls go through `on` instead. */
  protected reach(): Promise<KvorumNode> {
    return Promise.resolve(this.#simNode.node);
  }

  protected groupOf(node: KvorumNode): number {
    return node.head().group;
  }

  cluster(attempt: Attempt): Promise<ClusterInfo> {
    return this.on(attempt, (node) => Promise.resolve(withClock(node, node.cluster())));
  }

  override async watch(request: WatchRequest, attempt: Attempt): Promise<Stream<RawBatch>> {
    const { starts } = this.#simNode;
    return this.#breakable(await super.watch(request, attempt), starts);
  }

  override async electionObserve(
    request: { readonly name: string; readonly idleMs: number },
    attempt: Attempt,
  ): Promise<Stream<ElectionInfo>> {
    const { starts } = this.#simNode;
    return this.#breakable(await super.electionObserve(request, attempt), starts);
  }

  override async membersWatch(
    request: { readonly idleMs: number },
    attempt: Attempt,
  ): Promise<Stream<readonly MemberInfo[]>> {
    const { starts } = this.#simNode;
    return this.#breakable(await super.membersWatch(request, attempt), starts);
  }

  override async shardsWatch(
    request: { readonly space: string; readonly idleMs: number },
    attempt: Attempt,
  ): Promise<Stream<ShardUpdate>> {
    const { starts } = this.#simNode;
    return this.#breakable(await super.shardsWatch(request, attempt), starts);
  }

  /**
   * Breaks a stream when its process ends. A process started in its place does not have the stream.
   */
  #breakable<T>(stream: Stream<T>, starts: number): Stream<T> {
    const simNode = this.#simNode;
    const broken = (): Promise<never> =>
      Promise.reject(new KvorumError('ERR_UNAVAILABLE', `the connection to ${simNode.name} broke`));
    let isClosed = false;
    let endNext = (): void => undefined;
    return {
      next: () =>
        new Promise((resolve, reject) => {
          if (isClosed) return resolve(null);
          // A node that is paused or out of reach cannot end the call.
          endNext = () => resolve(null);
          simNode.call(() => (simNode.starts === starts ? stream.next() : broken())).then(resolve, reject);
        }),
      close: () => {
        isClosed = true;
        stream.close();
        endNext();
      },
    };
  }

  async close(): Promise<void> {}
}
