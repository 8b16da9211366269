/** Health of the nodes and agents of a cluster, as the node in this process knows it. */
import type { Health, Host, HostDht } from './host.ts';

/** Calls of the node that are used here. */
export interface Neighbour {
  readonly id: string;
  readonly dht?: HostDht;
  cluster(): {
    readonly leader: string | null;
    readonly members: readonly { readonly id: string; readonly health: Health }[];
  };
}

/** The list of members is cached for this long, because some callers ask with each request. */
const LOOK_EVERY_MS = 50;
/** Number of departed members that are remembered. */
const MAX_GONE = 1000;

export class HostHealth implements Host {
  readonly #node: Neighbour;
  readonly #now: () => number;
  #health: ReadonlyMap<string, Health> = new Map();
  #lookedAt = -Infinity;
  /**
   * With a leader, an unlisted node of an instance is probably new. Without a leader no instance
   * registers and no lease ends, so that node has probably left before the first look.
   */
  #hasLeader = true;
  /**
   * Members that have left, or were dead for so long that they were forgotten. An instance may
   * still name them until its lease ends.
   */
  readonly #gone = new Set<string>();

  constructor(node: Neighbour, now: () => number) {
    this.#node = node;
    this.#now = now;
  }

  get id(): string {
    return this.#node.id;
  }

  get dht(): HostDht | undefined {
    return this.#node.dht;
  }

  healthOf(id: string): Health | null {
    if (id === this.id) return 'alive';
    if (this.#now() - this.#lookedAt >= LOOK_EVERY_MS) this.#look();
    return this.#health.get(id) ?? (this.#gone.has(id) || !this.#hasLeader ? 'unreachable' : null);
  }

  #look(): void {
    this.#lookedAt = this.#now();
    const before = this.#health;
    const { leader, members } = this.#node.cluster();
    this.#hasLeader = leader !== null;
    this.#health = new Map(members.map(({ id, health }) => [id, health]));
    for (const id of before.keys()) if (!this.#health.has(id)) this.#gone.add(id);
    for (const id of this.#gone) if (this.#health.has(id) || this.#gone.size > MAX_GONE) this.#gone.delete(id);
  }
}
