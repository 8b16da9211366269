/**
 * Clients of a simulated cluster. Each has one open operation at a time, on any node, which may be
 * paused, cut off or gone. After an operation with an unknown outcome the client continues under a
 * new name. Every value is written once.
 */
import { KvorumError } from '../../src/errors.ts';
import type { Condition, KvEntry } from '../../src/kv/types.ts';
import type { KvorumNode } from '../../src/api/kvorum-node.ts';
import type { Random } from '../../src/testing/random.ts';
import type { SimCluster } from '../../src/testing/sim-cluster.ts';
import type { SimNode } from '../../src/testing/sim-node.ts';
import type { Asking, Outcome } from './asking.ts';
import { History, nameOf, type Open, type View } from './history.ts';
import type { Compared } from './check-history.ts';
import type { Plan } from './plan.ts';

const BALLAST_WRITES = 40;

/** Attempts of the last read in the quiet phase, each with 4 s. */
const LAST_TRIES = 5;

const decoder = new TextDecoder();

export class Clients {
  readonly history = new History();
  readonly #asking: Asking;
  readonly #cluster: SimCluster;
  readonly #plan: Plan;
  #stopped = false;
  #values = 0;

  constructor(asking: Asking, plan: Plan) {
    this.#asking = asking;
    this.#cluster = asking.cluster;
    this.#plan = plan;
  }

  /** Resolves when every client has its last answer. */
  async run(random: Random): Promise<void> {
    const own = Array.from({ length: 8 }, () => random.fork());
    const ballast = random.fork();
    const clients = own.slice(0, this.#plan.clients).map((rng, i) => this.#client(`c${i + 1}`, rng));
    if (this.#plan.ballastBytes > 0) clients.push(this.#ballast(ballast));
    await Promise.all(clients);
  }

  /** Writes a few large keys again and again, so that the state is large. */
  async #ballast(rng: Random): Promise<void> {
    const { ballastBytes, operations, faultPhaseMs } = this.#plan;
    for (let i = 0; i < Math.min(operations, BALLAST_WRITES) && !this.#stopped; i++) {
      const value = `v${++this.#values} ${'x'.repeat(ballastBytes)}`;
      const node = rng.pick(this.#cluster.nodes);
      const timeoutMs = 4000;
      await this.#try(`ballast.${i}`, node, timeoutMs, 'put', `b${i % 4}`, value, async (running, open) => {
        const { revision } = await running.put(`b${i % 4}`, value, { timeoutMs });
        open.ok({ revision });
      });
      await this.#sleep((rng.float() * 2 * faultPhaseMs) / BALLAST_WRITES);
    }
  }

  stop(): void {
    this.#stopped = true;
  }

  async #client(name: string, rng: Random): Promise<void> {
    const { thinkMs, operations } = this.#plan;
    /** Last read version of each key, for conditional writes. */
    const seen = new Map<string, { value: string | null; modRevision: number }>();
    let life = 0;
    for (let i = 0; i < operations && !this.#stopped; i++) {
      await this.#sleep(rng.float() * 2 * thinkMs);
      if (this.#stopped) return;
      const client = life === 0 ? name : `${name}.${life}`;
      const node = rng.pick(this.#cluster.nodes);
      const key = `k${rng.between(1, this.#plan.keys)}`;
      const outcome = await this.#operation(client, node, key, rng, seen);
      if (outcome === 'unknown') life++;
    }
  }

  async #operation(
    client: string,
    node: SimNode,
    key: string,
    rng: Random,
    seen: Map<string, { value: string | null; modRevision: number }>,
  ): Promise<Outcome> {
    const timeoutMs = rng.pick([50, 300, 1000, 4000]);
    const choice = rng.float();
    const value = this.#value(rng);
    const known = seen.get(key);
    if (choice < 0.4) {
      return this.#try(client, node, timeoutMs, 'put', key, value, async (running, open) => {
        const { revision } = await running.put(key, value, { timeoutMs });
        seen.set(key, { value, modRevision: revision });
        open.ok({ revision });
      });
    }
    if (choice < 0.55 && known !== undefined) {
      const { modRevision, value: expected } = known;
      const was = expected === null ? null : nameOf(expected);
      const compared: Compared = { expected: was, revision: modRevision, value: nameOf(value) };
      return this.#try(client, node, timeoutMs, 'cas', key, compared, async (running, open) => {
        try {
          const condition: Condition =
            modRevision === 0 ? { type: 'absent' } : { type: 'modRevision', revision: modRevision };
          const { revision } = await running.put(key, value, { timeoutMs, condition });
          seen.set(key, { value, modRevision: revision });
          open.ok({ revision });
        } catch (error) {
          if (!KvorumError.is(error, 'ERR_CAS_FAILED')) throw error;
          seen.delete(key);
          open.ok(false);
        }
      });
    }
    if (choice < 0.65) {
      return this.#try(client, node, timeoutMs, 'delete', key, null, async (running, open) => {
        const { revision, deleted } = await running.delete(key, { timeoutMs });
        seen.set(key, { value: null, modRevision: 0 });
        open.ok({ revision, deleted: deleted > 0 });
      });
    }
    if (choice < 0.87) {
      return this.#try(client, node, timeoutMs, 'get', key, null, (running, open) =>
        this.#read(running, open, key, timeoutMs, seen),
      );
    }
    if (choice < 0.94) return this.#list(client, node, timeoutMs, rng.pick([1, 100]));
    const revision = rng.chance(0.5) || known === undefined || known.modRevision === 0 ? null : known.modRevision;
    return this.#look(client, node, key, timeoutMs, revision);
  }

  /** Lists all keys at one revision, which counts as a read of each key. */
  async #list(client: string, node: SimNode, timeoutMs: number, limit: number): Promise<Outcome> {
    const opened = new Map<string, Open>();
    for (let k = 1; k <= this.#plan.keys; k++) {
      opened.set(`k${k}`, this.history.call(`${client}/k${k}`, 'get', `k${k}`, null));
    }
    const all: Open = {
      ok: (output) => {
        const { found, revision } = output as { found: ReadonlyMap<string, KvEntry>; revision: number };
        for (const [key, open] of opened) open.ok(viewOf(found.get(key) ?? null, revision));
      },
      fail: () => {
        for (const open of opened.values()) open.fail();
      },
    };
    return this.#answer(`${client} list on ${node.name}`, node, timeoutMs, all, async (running, open) => {
      const found = new Map<string, KvEntry>();
      const first = await running.list({ prefix: 'k', limit, timeoutMs });
      for (let page = first; ;) {
        for (const entry of page.entries as readonly KvEntry[]) found.set(entry.key, entry);
        if (page.revision !== first.revision) throw new Error(`pages of ${first.revision} and ${page.revision}`);
        if (page.nextCursor === null) break;
        page = await running.list({ cursor: page.nextCursor, limit, timeoutMs });
      }
      open.ok({ found, revision: first.revision });
    });
  }

  /** A stale read of this node's state, or a read at a revision that this client knows. */
  async #look(
    client: string,
    node: SimNode,
    key: string,
    timeoutMs: number,
    revision: number | null,
  ): Promise<Outcome> {
    const none: Open = { ok: () => {}, fail: () => {} };
    return this.#answer(`${client} look at ${key} on ${node.name}`, node, timeoutMs, none, async (running) => {
      try {
        const options = revision === null ? { consistency: 'stale' as const } : { revision };
        const answer = await running.get(key, { timeoutMs, ...options });
        this.history.views.push({ key, ...viewOf(answer.entry, revision ?? answer.revision) });
      } catch (error) {
        // The revision exists, so a node that confirms the read must have it.
        if (KvorumError.is(error, 'ERR_FUTURE_REVISION')) throw new Error(error.message, { cause: error });
        throw error;
      }
    });
  }

  async #read(
    running: KvorumNode,
    open: Open,
    key: string,
    timeoutMs: number,
    seen: Map<string, { value: string | null; modRevision: number }>,
  ): Promise<void> {
    const { entry, revision } = await running.get(key, { timeoutMs });
    const view = viewOf(entry, revision);
    seen.set(key, view);
    open.ok(view);
  }

  /** Reads every key on every running node in the quiet phase. */
  async readAll(): Promise<void> {
    // A membership change requested in the fault phase may still remove a member. That node stops
    // and no longer belongs to the cluster.
    const gone = (node: SimNode): boolean => !this.#cluster.nodes.includes(node);
    for (const node of Array.from(this.#cluster.nodes)) {
      if (node.state !== 'running') continue;
      for (let k = 1; k <= this.#plan.keys; k++) {
        const key = `k${k}`;
        // Retries as a client would: a node that waits for a snapshot whose frame was lost takes a
        // while.
        for (let tries = 1; !gone(node); tries++) {
          const endMs = this.#cluster.now + 4000;
          const outcome = await this.#try(`last-${node.name}.${tries}`, node, 4000, 'get', key, null, (running, open) =>
            this.#read(running, open, key, 4000, new Map()),
          );
          if (outcome === 'ok') break;
          if (tries === LAST_TRIES) throw new Error(`${node.name} does not answer a read in the quiet phase`);
          // A stalled member refuses at once, which must not use up the attempts.
          await this.#sleep(Math.max(0, endMs - this.#cluster.now));
        }
      }
    }
  }

  async #try(
    client: string,
    node: SimNode,
    timeoutMs: number,
    op: string,
    key: string,
    input: unknown,
    action: (running: KvorumNode, open: Open) => Promise<void>,
  ): Promise<Outcome> {
    const open = this.history.call(client, op, key, shortened(input));
    const what = `${client} ${op} ${key} on ${node.name}`;
    const outcome = await this.#answer(what, node, timeoutMs, open, action, JSON.stringify(shortened(input)));
    if (outcome === 'ok' && op !== 'get') this.#asking.marks.moment('acknowledged', node);
    return outcome;
  }

  async #answer(
    what: string,
    node: SimNode,
    timeoutMs: number,
    open: Open,
    action: (running: KvorumNode, open: Open) => Promise<void>,
    input = '',
  ): Promise<Outcome> {
    return (await this.#asking.ask({ what, node, timeoutMs, open, input }, action)).outcome;
  }

  #sleep(ms: number): Promise<void> {
    return this.#asking.sleep(ms);
  }

  #value(rng: Random): string {
    const name = `v${++this.#values}`;
    if (!this.#plan.largeValues || !rng.chance(0.2)) return name;
    return `${name} ${'x'.repeat(rng.pick([200, 2000, 20_000]))}`;
  }
}

function viewOf(entry: KvEntry | null, revision: number): Omit<View, 'key'> {
  if (entry === null) return { value: null, modRevision: 0, revision };
  return { value: nameOf(decoder.decode(entry.value)), modRevision: entry.modRevision, revision };
}

function shortened(input: unknown): unknown {
  return typeof input === 'string' ? nameOf(input) : input;
}
