/** Side is one of the two compared clusters. It records what a case observes there. */
import type { CallOptions, GrpcClient, GrpcStream, Message } from './grpc-client.ts';

/** Program that runs once on etcd and once on Kvorum. Both runs must record the same steps. */
export interface Case {
  /** Service and subject, such as `KV: ranges`. */
  readonly name: string;
  /** Takes seconds, so the short run leaves it out. */
  readonly isSlow?: boolean;
  /** Begins without keys and leases, at the same revision on both sides. */
  run(side: Side): Promise<void>;
}

export interface Step {
  readonly what: string;
  readonly outcome: unknown;
}

/** Fields of a header that differ between any two clusters. Only their presence is compared. */
const IDENTITIES = new Set(['cluster_id', 'member_id', 'raft_term']);

export class Side {
  readonly kind: 'etcd' | 'kvorum';
  /** Client URLs of the members. */
  readonly urls: readonly string[];
  /** Clients of the members, for calls that are not recorded. */
  readonly clients: readonly GrpcClient[];
  readonly steps: Step[] = [];
  /** Member that gets the next calls. */
  member: number;
  readonly #streams: GrpcStream[] = [];

  constructor(kind: Side['kind'], urls: readonly string[], clients: readonly GrpcClient[], member: number) {
    this.kind = kind;
    this.urls = urls;
    this.clients = clients;
    this.member = member;
  }

  /** Client of the current member, for calls that are not recorded. */
  get client(): GrpcClient {
    return this.clients[this.member]!;
  }

  /** Makes a call, such as `KV.Put`, and records its answer or its error. */
  async call(name: string, request: Message = {}, options: CallOptions = {}): Promise<Message> {
    return this.record(`${name} ${JSON.stringify(request)}`, await this.client.call(name, request, options));
  }

  /** Opens a stream, which ends with the case. Its answers are not recorded. */
  stream(name: string, options: CallOptions = {}): GrpcStream {
    const stream = this.client.stream(name, options);
    this.#streams.push(stream);
    return stream;
  }

  /** Records any observation, and returns it. */
  record<T>(what: string, outcome: T): T {
    const text = JSON.stringify(outcome ?? null, (name, value: unknown) => (IDENTITIES.has(name) ? 'set' : value));
    this.steps.push({ what, outcome: JSON.parse(text) });
    return outcome;
  }

  closeStreams(): void {
    for (const stream of this.#streams.splice(0)) stream.cancel();
  }
}
