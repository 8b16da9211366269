/** Transport to a node in this process: calls its methods. */
import { withClock } from '../../api/access.ts';
import { throwWithOwnBytes, withOwnBytes } from '../../api/own-bytes.ts';
import type { Attempt, ClusterInfo } from './api.ts';
import { NodeTransport, type NodeCalls } from './node-transport.ts';

export interface EmbeddedNode extends NodeCalls {
  readonly name: string;
  cluster(): ClusterInfo;
  head(): { readonly group: number };
  readonly dht: { host(service: string, instance: string, said: string | null): Promise<void> };
}

export class EmbeddedTransport extends NodeTransport<EmbeddedNode> {
  protected readonly node: EmbeddedNode;

  readonly #closed: () => void;

  /** `closed` is called when the client closes. */
  constructor(node: EmbeddedNode, closed: () => void = () => undefined) {
    super();
    this.node = node;
    this.#closed = closed;
  }

  get endpoint(): string {
    return `embedded:${this.node.name}`;
  }

  get servedBy(): string {
    return this.node.name;
  }

  /** An answer has views of the memory of the node, so the client gets copies. */
  protected override on<T>(_attempt: Attempt, action: (node: EmbeddedNode) => Promise<T>): Promise<T> {
    return action(this.node).then(withOwnBytes, throwWithOwnBytes);
  }

  protected reach(): Promise<EmbeddedNode> {
    return Promise.resolve(this.node);
  }

  protected groupOf(node: EmbeddedNode): number {
    return node.head().group;
  }

  // oxlint-disable-next-line typescript/require-await -- what it throws is a rejection
  async cluster(_attempt: Attempt): Promise<ClusterInfo> {
    return withClock(this.node, this.node.cluster());
  }

  announce(service: string, instance: string, said: string | null): void {
    // Only a hint for the DHT. The registry has the instance either way.
    this.node.dht.host(service, instance, said).catch(() => undefined);
  }

  /** The node belongs to its owner and stays open. */
  async close(): Promise<void> {
    this.#closed();
  }
}
