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
  /** While `isCut`, requests and answers are lost. */
  readonly link: { isCut: boolean };
}

class LinkTransport extends SimTransport {
  readonly #cross: () => Promise<void>;

  constructor(node: SimNode, cross: () => Promise<void>) {
    super(node);
    this.#cross = cross;
  }

  protected override async on<T>(attempt: Attempt, action: (node: KvorumNode) => Promise<T>): Promise<T> {
    await this.#cross();
    try {
      return await super.on(attempt, action);
    } finally {
      await this.#cross();
    }
  }
}

/** Each message takes up to `delayMs`, so messages overtake each other. */
export function linkedClient(cluster: SimCluster, options: SimClientOptions = {}, delayMs = 1): LinkedClient {
  const { time } = cluster;
  const random = cluster.random.fork();
  const link = { isCut: false };
  const cross = (): Promise<void> =>
    new Promise((resolve) => {
      if (!link.isCut) time.schedule(random.float() * delayMs, resolve);
    });
  const client = createClient(
    cluster.nodes.map((node) => new LinkTransport(node, cross)),
    text,
    {
      ...options,
      environment: { now: () => time.now, random: () => random.float(), after: (ms, task) => time.schedule(ms, task) },
    },
  );
  return { client, link };
}
