/**
 * Fuzzes a cluster with an agent on virtual time: its own traffic is recorded, damaged, and sent to
 * its nodes as if by a peer. The only effect may be refusals. No node stops, no handler throws
 * anything but a KvorumError, and the replicas stay equal. The cluster still serves, and the state
 * that nodes keep of peers stays within its limits.
 *
 * Raft messages of members are excluded, because Raft does not tolerate a peer with the secret that
 * lies about its log. These frames are only decoded (`decodeMessage`). The same frames from an
 * agent, which has no part in Raft, are all refused. Digests are forged in the name of one member
 * only: a state is wrong by definition if a majority says so.
 */
import { KvorumError } from '../../../src/errors.ts';
import { decodeJoin } from '../../../src/node/membership/join-frames.ts';
import { decodeMemberCall } from '../../../src/node/membership/member-frames.ts';
import { FRAME } from '../../../src/node/peers/frame-kinds.ts';
import type { Replica } from '../../../src/node/replica/replica.ts';
import { clusterIdBytes, decodeMessage } from '../../../src/node/replica/wire.ts';
import { Random } from '../../../src/testing/random.ts';
import { simCluster, type SimCluster } from '../../../src/testing/sim-cluster.ts';
import type { SimNode } from '../../../src/testing/sim-node.ts';
import type { Channel, TransportHandlers } from '../../../src/transport/types.ts';
import { mutate } from './mutate.ts';

export interface EpisodeFigures {
  readonly frames: number;
  /** Number of frames by outcome: the error code, or `taken`. */
  readonly outcomes: ReadonlyMap<string, number>;
}

interface Sent {
  readonly from: string;
  readonly to: string;
  readonly channel: Channel;
  readonly bytes: Uint8Array;
}

/** Maximum number of recorded frames of one kind, which is a channel and a first byte. */
const MAX_OF_A_KIND = 40;
const SECRET = { type: 'secret' } as const;
const AGENT = 'a1';
const LIAR = 'n2';
/**
 * Maximum number of members after forged gossip, including the real ones: each update is signed,
 * and signatures cannot be forged.
 */
const MAX_GOSSIP_MEMBERS = 8;
const MAX_TRIES = 3;

export async function playEpisode(seed: number, frames: number): Promise<EpisodeFigures> {
  const episode = new Episode(seed);
  try {
    await episode.begin();
    await episode.record();
    await episode.attack(frames);
    await episode.check();
    return { frames, outcomes: episode.outcomes };
  } finally {
    episode.end();
  }
}

/** Name or id of the member that a valid frame asks to remove; null for all other frames. */
function removedBy(bytes: Uint8Array): string | null {
  try {
    if (bytes[0] === FRAME.join) return decodeJoin(bytes).replaces;
    if (bytes[0] !== FRAME.memberCall) return null;
    const { operation } = decodeMemberCall(bytes);
    if (operation.type === 'add') return operation.member.replaces;
    return operation.type === 'remove' || operation.type === 'replace' ? operation.member : null;
  } catch (error) {
    if (KvorumError.is(error)) return null;
    throw error;
  }
}

class Episode {
  readonly outcomes = new Map<string, number>();
  readonly #random: Random;
  readonly #seed: number;
  readonly #handlers = new Map<string, TransportHandlers>();
  readonly #replicas = new Map<string, Replica>();
  readonly #corpus = new Map<string, Sent[]>();
  #cluster!: SimCluster;

  constructor(seed: number) {
    this.#seed = seed;
    this.#random = new Random(seed);
  }

  async begin(): Promise<void> {
    this.#cluster = await simCluster({
      seed: this.#seed,
      platform: (node, platform) => ({
        ...platform,
        joined: (joined) => {
          this.#replicas.set(node.name, joined.replica);
          platform.joined?.(joined);
        },
        createTransport: (options) => {
          this.#handlers.set(node.name, options.handlers);
          const frame: TransportHandlers['frame'] = (from, channel, bytes, credential) => {
            this.#note({ from, to: node.name, channel, bytes: bytes.slice() });
            options.handlers.frame(from, channel, bytes, credential);
          };
          return platform.createTransport({ ...options, handlers: { ...options.handlers, frame } });
        },
      }),
    });
  }

  end(): void {
    this.#cluster?.close();
  }

  #note(sent: Sent): void {
    const kind = `${sent.channel} ${sent.bytes[0] ?? 'none'}`;
    const known = this.#corpus.get(kind);
    if (known === undefined) this.#corpus.set(kind, [sent]);
    else if (known.length < MAX_OF_A_KIND) known.push(sent);
    else if (this.#random.chance(0.05)) known[this.#random.between(0, known.length - 1)] = sent;
  }

  /** Records some frames of every kind of traffic. */
  async record(): Promise<void> {
    const cluster = this.#cluster;
    const agent = cluster.add(AGENT, { role: 'agent', metadata: { zone: 'a' } });
    void agent.start();
    await cluster.until(() => agent.state === 'running' && agent.node.readiness().ready, 'the agent is served');
    const learner = cluster.add('n4', { role: 'learner' });
    void learner.start();
    await cluster.until(() => learner.state === 'running' && learner.node.readiness().ready, 'n4 is ready');
    for (const { node } of cluster.nodes) {
      await cluster.run(node.put('k', 'v', { once: { key: `once-${node.name}` } }));
      await cluster.run(node.get('k'));
      await cluster.run(node.txn({ if: [], then: [{ put: { key: 'k2', value: 'v' } }], else: [] }));
      await cluster.run(node.list({ prefix: 'k' }));
      const { id } = await cluster.run(node.leases.grant({ ttlMs: 60_000 }));
      await cluster.run(node.leases.renew(id));
      await cluster.run(node.locks.acquire(`lock-${node.name}`));
      await cluster.run(node.counters.add('n', 1));
      await cluster.run(node.members.promote('n1'));
      (await cluster.run(node.watch({ prefix: 'k', from: 1 }))).close();
      await cluster.run(node.delete('k2'));
    }
    const { leader } = cluster;
    await cluster.run(leader!.node.transferLeadership());
    await cluster.advance(3000);
  }

  async attack(frames: number): Promise<void> {
    const cluster = this.#cluster;
    const random = this.#random;
    const clusterBytes = clusterIdBytes(cluster.node('n1').node.cluster().clusterId);
    const kinds = [...this.#corpus.keys()].toSorted();
    const idOf = new Map(cluster.nodes.map(({ node, name }) => [name, (node as unknown as { id: string }).id]));
    const namesAndIds = new Set<string | null>([...idOf].flat());
    for (let i = 0; i < frames; i++) {
      const sent = random.pick(this.#corpus.get(random.pick(kinds)) as Sent[]);
      const other = random.pick(this.#corpus.get(random.pick(kinds)) as Sent[]);
      const bytes = mutate(sent.bytes, other.bytes, random);
      const victim = random.pick(cluster.nodes);
      const kind = sent.channel === 'client' ? bytes[0] : undefined;
      // A notice of stored entries is a claim about the log, too.
      const isRaft = sent.channel === 'raft' || sent.channel === 'snapshot' || kind === FRAME.stored;
      const sender = random.chance(0.7) ? sent.from : (idOf.get(random.pick(cluster.nodes).name) as string);
      const from = isRaft || kind === FRAME.digest ? (idOf.get(isRaft ? AGENT : LIAR) as string) : sender;
      if (sent.channel === 'raft')
        this.#tally('decoding', () => void decodeMessage(bytes, sent.from, '1', clusterBytes));
      const { frame } = this.#handlers.get(victim.name) as TransportHandlers;
      // Two frames can join into a valid request to remove a member, which then rightly stops.
      const isRemoval = sent.channel === 'client' && namesAndIds.has(removedBy(bytes));
      if (victim.state === 'running' && !isRemoval)
        this.#tally(sent.channel, () => frame(from, sent.channel, bytes, SECRET));
      if (i % 25 === 24) await cluster.advance(20);
    }
  }

  /** A refusal is a KvorumError, after which the transport closes the link. */
  #tally(what: string, action: () => void): void {
    let outcome = 'taken';
    try {
      action();
    } catch (error) {
      if (!KvorumError.is(error)) throw error;
      outcome = error.code;
    }
    const key = `${what} ${outcome}`;
    this.outcomes.set(key, (this.outcomes.get(key) ?? 0) + 1);
  }

  async check(): Promise<void> {
    const cluster = this.#cluster;
    // By now forged calls have timed out, and suspected members have refuted.
    await cluster.advance(20_000);
    for (const node of cluster.nodes) {
      if (node.failure !== null) throw new Error(`${node.name} stopped`, { cause: node.failure });
      await cluster.until(() => node.node.readiness().ready, `${node.name} is ready`);
    }
    const members = cluster.nodes.filter(({ name }) => name !== AGENT);
    for (const { node, name } of cluster.nodes) {
      await this.#called(() => node.put(`after-${name}`, name));
      const { entry } = await this.#called(() => node.get(`after-${name}`));
      if (new TextDecoder().decode(entry?.value) !== name) throw new Error(`${name} does not read what it wrote`);
    }
    await cluster.until(() => this.#agree(members), 'all replicas are the same');
    for (const node of members) await this.#checkBounds(node);
  }

  /**
   * Retries as a client does after a lost link. A forged message in the agent's name may have
   * broken its session, which ends with the link.
   */
  async #called<T>(call: () => Promise<T>): Promise<T> {
    for (let tries = 1; ; tries++) {
      try {
        return await this.#cluster.run(call());
      } catch (error) {
        if (!KvorumError.is(error, 'ERR_UNAVAILABLE') || tries === MAX_TRIES) throw error;
        await this.#cluster.advance(1000);
      }
    }
  }

  #agree(members: readonly SimNode[]): boolean {
    const machines = members.map(({ name }) => (this.#replicas.get(name) as Replica).machine);
    const [first] = machines;
    if (!machines.every(({ appliedIndex }) => appliedIndex === first?.appliedIndex)) return false;
    if (!machines.every((machine) => machine.digest() === first?.digest())) throw new Error('replicas differ');
    return true;
  }

  async #checkBounds({ node, name }: SimNode): Promise<void> {
    const registry = node.registry as { getMetricsAsJSON(): Promise<{ name: string; values: { value: number }[] }[]> };
    const metrics = await registry.getMetricsAsJSON();
    const sum = (metric: string): number =>
      metrics.find((one) => one.name === metric)?.values.reduce((total, { value }) => total + value, 0) ?? Number.NaN;
    const gossip = sum('kvorum_gossip_members');
    if (!(gossip <= MAX_GOSSIP_MEMBERS)) throw new Error(`${name} knows ${gossip} members by gossip`);
    const links = sum('kvorum_links_on_demand');
    if (!(links <= MAX_GOSSIP_MEMBERS)) throw new Error(`${name} keeps ${links} links on demand`);
  }
}
