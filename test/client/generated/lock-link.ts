/** A client of a simulated cluster behind a link that delays messages, and can be cut. */
import { createClient, type Client } from '../../../src/client/client.ts';
import { text } from '../../../src/client/codec.ts';
import type { Attempt } from '../../../src/client/transport/api.ts';
import type { KvorumNode } from '../../../src/api/kvorum-node.ts';
import type { SimClientOptions, SimCluster } from '../../../src/testing/sim-cluster.ts';
import type { SimNode } from '../../../src/testing/sim-node.ts';
import { SimTransport } from '../../../src/testing/sim-transport.ts';

export interface LinkedClient {
  readonly client: Client;
  readonly link: {
    /** Requests and answers are lost. */
    isCut: boolean;
    losesAnswers: boolean;
    /** Further delay of the requests that are sent now. They may arrive after their timeout. */
    lateMs: number;
    /** Until this time, the client's timers and messages stand still. */
    pausedUntil: number;
    readonly after: (ms: number, task: () => void) => () => void;
    /** The process computes: its clock advances at once, and its timers and messages wait. */
    readonly compute: (ms: number) => void;
  };
}

class LinkTransport extends SimTransport {
  /** Resolves with true if the message was late. */
  readonly #cross: (isAnswer?: boolean) => Promise<boolean>;

  constructor(node: SimNode, cross: (isAnswer?: boolean) => Promise<boolean>) {
    super(node);
    this.#cross = cross;
  }

  protected override async on<T>(attempt: Attempt, action: (node: KvorumNode) => Promise<T>): Promise<T> {
    // A late request has left its client, which cannot call it back.
    if (await this.#cross()) Object.defineProperty(attempt, 'signal', { value: new AbortController().signal });
    try {
      return await super.on(attempt, action);
    } finally {
      await this.#cross(true);
    }
  }
}

/** Each message takes up to `delayMs`, so messages overtake each other. */
export function linkedClient(cluster: SimCluster, options: SimClientOptions = {}, delayMs = 1): LinkedClient {
  const { time } = cluster;
  const random = cluster.random.fork();
  let busyUntil = 0;
  const now = (): number => Math.max(time.now, busyUntil);
  const after = (ms: number, task: () => void): (() => void) => {
    let cancel = time.schedule(ms + (now() - time.now), () => {
      if (time.now >= link.pausedUntil) task();
      else if (link.pausedUntil < Infinity) cancel = time.schedule(link.pausedUntil - time.now, task);
    });
    return () => cancel();
  };
  const compute = (ms: number): void => {
    busyUntil = now() + ms;
    link.pausedUntil = Math.max(link.pausedUntil, busyUntil);
  };
  const link = { isCut: false, losesAnswers: false, lateMs: 0, pausedUntil: 0, after, compute };
  const cross = (isAnswer = false): Promise<boolean> =>
    new Promise((resolve) => {
      if (link.isCut || (isAnswer && link.losesAnswers)) return;
      const lateMs = isAnswer ? 0 : link.lateMs;
      after(random.float() * delayMs + lateMs, () => resolve(lateMs > 0));
    });
  const client = createClient(
    cluster.nodes.map((node) => new LinkTransport(node, cross)),
    text,
    {
      ...options,
      environment: { now, random: () => random.float(), after },
    },
  );
  return { client, link };
}
