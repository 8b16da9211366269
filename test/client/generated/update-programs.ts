/**
 * Generates calls of `update` and of entities, under crashes, pauses, handoffs, lost answers, late
 * requests, lagging members, aborts and changes that throw. Other writers change the same keys and
 * rows meanwhile, unless the entities have `soleWriter`.
 */
import { json, type Client, type Entities, type ShardInstance } from '../../../src/client/index.ts';
import { simCluster, type SimCluster } from '../../../src/testing/index.ts';
import { Random } from '../../../src/testing/random.ts';
import { lag } from './lag.ts';
import { ListHistory } from './list-history.ts';
import { linkedClient, type LinkedClient } from './lock-link.ts';
import { ModelDatabase } from './model-database.ts';

const KINDS = ['update', 'keys', 'rows'] as const;
const EVENTS = ['pause', 'cut', 'lose answers', 'late', 'crash', 'leave', 'release', 'node', 'none'] as const;
const KEYS = ['a', 'b', 'c'];
const TTL_MS = 1500;
const ABORTED = new Error('aborted');

interface Program extends LinkedClient {
  readonly instance: ShardInstance | null;
  readonly lists: () => Entities<number[]>;
}

/** Plays one seed, and resolves with its faults. */
export async function playUpdates(seed: number, log?: (line: string) => void): Promise<readonly string[]> {
  const cluster = await simCluster({ seed, nodes: seed % 2 === 0 ? 3 : 1 });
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
  readonly #isSoleWriter: boolean;
  readonly #log: (line: string) => void;
  readonly #database: ModelDatabase;
  readonly #programs: Program[] = [];
  readonly #history: ListHistory;
  readonly #open = new Set<{ readonly program: Program; readonly key: string }>();
  #updates = 0;

  constructor(cluster: SimCluster, seed: number, log?: (line: string) => void) {
    this.#cluster = cluster;
    this.#random = new Random(seed).fork();
    this.#kind = KINDS[seed % KINDS.length]!;
    this.#isSoleWriter = this.#kind !== 'update' && seed % 15 >= 10;
    this.#log = (line) => log?.(`${cluster.now.toFixed(1).padStart(9)} ${this.#kind}: ${line}`);
    this.#history = new ListHistory(this.#log);
    this.#database = new ModelDatabase(cluster, this.#random.fork());
  }

  async play(): Promise<readonly string[]> {
    const [cluster, random] = [this.#cluster, this.#random];
    const judge = cluster.client();
    await cluster.run(judge.shards('lists').create({ shards: 16, stabilizationTime: 100, maxMovingRatio: 1 }));
    for (const _ of [1, 2]) await this.#start();
    await cluster.advance('2s');
    for (let round = 0; round < 6; round++) {
      const endLag = lag(cluster, random.pick(cluster.nodes), random.pick([0, 20, 200]));
      for (let left = 40; left > 0; left--) {
        cluster.time.schedule(random.pick([10, 100, 4000]) * random.float(), () => {
          const key = random.pick(KEYS);
          if (!this.#isSoleWriter && random.chance(0.25)) void this.#writeBeside(random.pick(this.#programs), key);
          else for (const program of this.#programs) void this.#call(program, key);
        });
      }
      await cluster.advance(random.float() * 60);
      await this.#disturb(random.pick(this.#programs));
      await cluster.advance('4s');
      endLag();
    }
    await cluster.advance('15s');
    const faults = [...this.#open]
      .filter(({ program }) => this.#programs.includes(program))
      .map(({ key }) => `a call of ${key} hangs`);
    for (const key of KEYS) faults.push(...this.#history.faults(key, await this.#stored(judge, key)));
    if (this.#updates === 0) faults.push('no update has succeeded');
    return faults;
  }

  async #stored(client: Client, key: string): Promise<readonly number[]> {
    if (this.#kind === 'rows') return this.#database.rows.get(key) ?? [];
    return (await this.#cluster.run(client.with(json<number[]>()).get(key)))?.value ?? [];
  }

  async #start(): Promise<void> {
    const options = { timeout: this.#random.pick([1000, 5000]), attemptTimeout: 300 };
    const { client, link } = linkedClient(this.#cluster, options, this.#random.pick([1, 30]));
    const joining = { ttl: TTL_MS, timeout: '1m', onError: () => undefined } as const;
    const instance = this.#kind === 'update' ? null : await this.#cluster.run(client.shards('lists').join(joining));
    const typed = client.with(json<number[]>());
    const table = this.#database.table(link);
    const open = (): Entities<number[]> =>
      instance?.entities({ ...(this.#kind === 'rows' ? table : { prefix: '' }), soleWriter: this.#isSoleWriter }) ?? {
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
    } else if (event === 'late') {
      link.lateMs = ms;
      cluster.time.schedule(100, () => (link.lateMs = 0));
    } else if (event !== 'none') {
      const fault = event === 'cut' ? 'isCut' : 'losesAnswers';
      link[fault] = true;
      cluster.time.schedule(ms, () => (link[fault] = false));
    }
  }

  async #call(program: Program, key: string): Promise<void> {
    if (program.link.pausedUntil > this.#cluster.now) return;
    const way = this.#random.pick(['add', 'add', 'add', 'abort', 'throw', 'get', 'get', 'get'] as const);
    const abort = new AbortController();
    if (way === 'abort') this.#cluster.time.schedule(this.#random.float() * 40, () => abort.abort(ABORTED));
    const open = { program, key };
    this.#open.add(open);
    const error = await this.#history.record({ key, way: way === 'abort' ? 'add' : way }, (change) =>
      way === 'get' ? program.lists().get(key) : program.lists().update(key, change, { signal: abort.signal }),
    );
    this.#open.delete(open);
    if (error === null && way !== 'get') this.#updates++;
  }

  /** Changes a list without entities, as a webhook or a job does. */
  async #writeBeside(program: Program, key: string): Promise<void> {
    if (program.link.pausedUntil > this.#cluster.now) return;
    const isRow = this.#kind === 'rows';
    await this.#history.record({ key, way: 'add' }, async (change) => {
      if (isRow) return this.#database.write(key, change);
      if (this.#random.chance(0.5)) return await program.client.with(json<number[]>()).update(key, change);
      return await program.client.transact(async (tx) => {
        const list = change(await tx.get<number[]>(key));
        tx.put(key, list);
        return list;
      });
    });
  }
}
