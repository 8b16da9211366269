/**
 * Generates calls of `update` and of entities, under crashes, pauses, handoffs, lost answers,
 * aborts and changes that throw.
 *
 * Each change appends its own number to a list, so the stored list is the only possible order. A
 * history is then linearizable if each answer, even an error of a change, has seen a beginning of
 * that list, and no shorter one than any answer that came before its call.
 */
import { json, KvorumError, type Client, type Entities, type ShardInstance } from '../../../src/client/index.ts';
import { simCluster, type SimCluster } from '../../../src/testing/index.ts';
import { Random } from '../../../src/testing/random.ts';
import { linkedClient, type LinkedClient } from './lock-link.ts';
import { ModelDatabase } from './model-database.ts';

const KINDS = ['update', 'keys', 'rows'] as const;
const EVENTS = ['pause', 'cut', 'lose answers', 'crash', 'leave', 'release', 'node', 'none'] as const;
const KEYS = ['a', 'b', 'c'];
const TTL_MS = 1500;
const ABORTED = new Error('aborted');

interface Program extends LinkedClient {
  readonly instance: ShardInstance | null;
  readonly lists: () => Entities<number[]>;
}

interface Operation {
  readonly id: number;
  readonly key: string;
  /** Length of the longest list that an answer had shown before the call. */
  readonly floor: number;
  effect: 'yes' | 'none' | 'unknown';
  /** List on which the answer rests. */
  list?: readonly number[];
}

/** Plays one seed, and resolves with its faults. */
export async function playUpdates(seed: number, log?: (line: string) => void): Promise<readonly string[]> {
  const cluster = await simCluster({ seed, nodes: seed % 4 === 0 ? 3 : 1 });
  try {
    return await new UpdateWorld(cluster, seed, log).play();
  } finally {
    cluster.close();
  }
}

class UpdateWorld {
  readonly #cluster: SimCluster;
  readonly #random: Random;
  readonly #kind: (typeof KINDS)[number];
  readonly #log: (line: string) => void;
  readonly #database: ModelDatabase;
  readonly #programs: Program[] = [];
  readonly #operations: Operation[] = [];
  readonly #floors = new Map<string, number>();
  readonly #open = new Map<Operation, Program>();

  constructor(cluster: SimCluster, seed: number, log?: (line: string) => void) {
    this.#cluster = cluster;
    this.#random = new Random(seed).fork();
    this.#kind = KINDS[seed % KINDS.length]!;
    this.#log = (line) => log?.(`${cluster.now.toFixed(1).padStart(9)} ${this.#kind}: ${line}`);
    this.#database = new ModelDatabase(cluster, this.#random.fork());
  }

  async play(): Promise<readonly string[]> {
    const [cluster, random] = [this.#cluster, this.#random];
    const judge = cluster.client();
    await cluster.run(judge.shards('lists').create({ shards: 16, stabilizationTime: 100, maxMovingRatio: 1 }));
    for (const _ of [1, 2]) await this.#start();
    await cluster.advance('2s');
    for (let round = 0; round < 6; round++) {
      for (let left = 30; left > 0; left--) {
        cluster.time.schedule(random.pick([10, 100, 4000]) * random.float(), () => {
          const key = random.pick(KEYS);
          for (const program of this.#programs) void this.#call(program, key);
        });
      }
      await cluster.advance(random.float() * 60);
      await this.#disturb(random.pick(this.#programs));
      await cluster.advance('4s');
    }
    await cluster.advance('15s');
    const faults = [...this.#open]
      .filter(([, program]) => this.#programs.includes(program))
      .map(([{ id }]) => `${id} hangs`);
    for (const key of KEYS) faults.push(...this.#judge(key, await this.#stored(judge, key)));
    if (!this.#operations.some(({ effect }) => effect === 'yes')) faults.push('no update has succeeded');
    return faults;
  }

  async #stored(client: Client, key: string): Promise<readonly number[]> {
    if (this.#kind === 'rows') return this.#database.rows.get(key) ?? [];
    return (await this.#cluster.run(client.with(json<number[]>()).get(key)))?.value ?? [];
  }

  *#judge(key: string, stored: readonly number[]): Iterable<string> {
    for (const { id, floor, effect, list } of this.#operations.filter((each) => each.key === key)) {
      const count = stored.filter((each) => each === id).length;
      if (count > Number(effect !== 'none') || count < Number(effect === 'yes'))
        yield `${id} (${effect}) is stored ${count} times`;
      if (list?.some((each, at) => stored[at] !== each)) yield `${id} has seen a list that was never stored`;
      if ((list?.length ?? floor) < floor || (count > 0 && stored.indexOf(id) < floor))
        yield `${id} has seen a stale list`;
    }
  }

  async #start(): Promise<void> {
    const options = { timeout: this.#random.pick([1000, 5000]), attemptTimeout: 300 };
    const { client, link } = linkedClient(this.#cluster, options, this.#random.pick([1, 30]));
    const joining = { ttl: TTL_MS, timeout: '1m', onError: () => undefined } as const;
    const instance = this.#kind === 'update' ? null : await this.#cluster.run(client.shards('lists').join(joining));
    const typed = client.with(json<number[]>());
    const table = this.#database.table(link);
    const open = (): Entities<number[]> =>
      instance?.entities(this.#kind === 'rows' ? { ...table } : { prefix: '' }) ?? {
        get: async (key) => (await typed.get(key))?.value ?? null,
        update: (key, change, given) => typed.update(key, change, given),
      };
    const kept = open();
    // Some programs open their entities anew in a request.
    this.#programs.push({ client, link, instance, lists: () => (this.#random.chance(0.1) ? open() : kept) });
  }

  async #disturb(program: Program): Promise<void> {
    const [cluster, random, { link, instance }] = [this.#cluster, this.#random, program];
    const [event, ms] = [random.pick(EVENTS), random.float() * 2.5 * TTL_MS];
    this.#log(`${event}, ${Math.round(ms)} ms`);
    if (event === 'pause') link.pausedUntil = cluster.now + ms;
    else if (event === 'release') for (const shard of instance?.owned ?? []) shard.release();
    else if (event === 'node') {
      random.pick(cluster.nodes).crash();
      await cluster.advance(ms);
      await cluster.start();
    } else if (event === 'crash' || event === 'leave') {
      if (event === 'crash') link.pausedUntil = Infinity;
      else void program.client.close();
      this.#programs.splice(this.#programs.indexOf(program), 1);
      await this.#start();
    } else if (event !== 'none') {
      const fault = event === 'cut' ? 'isCut' : 'losesAnswers';
      link[fault] = true;
      cluster.time.schedule(ms, () => (link[fault] = false));
    }
  }

  async #call(program: Program, key: string): Promise<void> {
    if (program.link.pausedUntil > this.#cluster.now) return;
    const random = this.#random;
    const way = random.pick(['add', 'add', 'add', 'abort', 'throw', 'get', 'get']);
    const id = this.#operations.length;
    const effect = way === 'add' || way === 'abort' ? 'unknown' : 'none';
    const operation: Operation = { id, key, floor: this.#floors.get(key) ?? 0, effect };
    this.#operations.push(operation);
    this.#open.set(operation, program);
    const abort = new AbortController();
    if (way === 'abort') this.#cluster.time.schedule(random.float() * 40, () => abort.abort(ABORTED));
    const change = (stored: number[] | null): number[] => {
      const list = stored ?? [];
      list.push(id);
      if (way === 'throw') throw new RangeError('refused', { cause: list.slice(0, -1) });
      return list;
    };
    try {
      const lists = program.lists();
      operation.list =
        (await (way === 'get' ? lists.get(key) : lists.update(key, change, { signal: abort.signal }))) ?? [];
      if (way !== 'get') operation.effect = 'yes';
    } catch (error) {
      if (error instanceof RangeError) operation.list = error.cause as number[];
      if (!KvorumError.is(error) || error.outcome === 'none') operation.effect = 'none';
      if (!KvorumError.is(error, 'ERR_NOT_OWNER')) this.#log(`${id} fails: ${String(error)}`);
    }
    this.#open.delete(operation);
    if (operation.list === undefined) return;
    this.#log(`${id} (${way} ${key}) has seen ${operation.list.join()}`);
    this.#floors.set(key, Math.max(this.#floors.get(key) ?? 0, operation.list.length));
  }
}
