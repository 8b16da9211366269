/**
 * Generated programs that work on shards: they fail, recover, are slow, lose their link and close
 * at any moment. The oracle watches their work:
 *
 * - Two functions never work on one shard.
 * - While most instances are healthy, or one of two, all shards are served within a bounded time.
 * - While all instances fail, and when they recover, no shard moves.
 * - An instance that fails only briefly, or only on a few shards, never leaves the space.
 * - An instance that has recovered gets its share.
 */
import { messageOf } from '../../../src/errors.ts';
import { simCluster } from '../../../src/testing/index.ts';
import { Random } from '../../../src/testing/random.ts';
import { ShardProgram, ShardWorld } from './shard-program.ts';

type Log = (line: string) => void;

/** Longest time without service. An instance that works in part is found by two shards in turn. */
const SERVED_WITHIN_MS = 240_000;
/** The longest back-off, and a trial. */
const SHARE_WITHIN_MS = 400_000;
const CLOSED_WITHIN_MS = 60_000;

/** Plays one seed, and resolves with its first fault. `log` gets the events. */
export async function playShards(seed: number, log: Log = () => undefined): Promise<readonly string[]> {
  const cluster = await simCluster({ seed, nodes: 1 });
  const random = new Random(seed);
  try {
    await new ShardCase(new ShardWorld(cluster, random.pick([16, 16, 16, 16, 32, 32, 64])), random, log).run();
    return [];
  } catch (error) {
    return [messageOf(error)];
  } finally {
    cluster.close();
  }
}

class ShardCase {
  readonly #world: ShardWorld;
  readonly #random: Random;
  readonly #log: Log;
  readonly #programs = new Set<ShardProgram>();
  /** First lease of each program that has had no reason to lose it. */
  readonly #blameless = new Map<ShardProgram, string>();
  readonly #closing: Promise<unknown>[] = [];
  #started = 0;

  constructor(world: ShardWorld, random: Random, log: Log) {
    this.#log = (line) => log(`${Math.round(world.cluster.now)} ms: ${line}`);
    this.#world = world;
    this.#random = random;
  }

  async run(): Promise<void> {
    const random = this.#random;
    const { cluster, poisoned, shards } = this.#world;
    // Several only in a large space, so that they are never most shards of an instance.
    const count = shards === 64 ? random.pick([2, 3, 4]) : Number(random.chance(0.3));
    while (poisoned.size < count) poisoned.add(random.uint32() % shards);
    this.#log(`${shards} shards, poisoned: ${[...poisoned].join()}`);
    for (let left = random.pick([2, 3, 3, 4]); left > 0; left--) await this.#start(false);
    await this.#expectShares();
    if (count > 1) await cluster.advance('4m');
    else if (random.chance(0.3)) await this.#outage();
    for (let round = random.pick([1, 1, 2]); round > 0; round--) {
      for (let left = random.pick([1, 2, 4]); left > 0; left--) {
        await this.#disturb(random.pick([...this.#programs]));
        await cluster.advance(random.between(0, random.pick([50, 5000, 25_000])));
      }
      for (const program of this.#programs) program.isCut = false;
      this.#repairMost();
      await this.#expect(SERVED_WITHIN_MS, () => this.#unserved());
    }
    for (const program of this.#programs) program.isBroken = false;
    if (random.chance(0.5)) await this.#expectShares();
    for (const program of this.#programs) this.#close(program);
    await cluster.run(Promise.all(this.#closing), CLOSED_WITHIN_MS);
    await this.#expect(0, () => (this.#world.working.size > 0 ? 'work goes on after the end' : null));
  }

  async #start(isBroken: boolean): Promise<void> {
    const random = this.#random;
    const style = {
      hasWorker: random.chance(0.5),
      hasCheck: random.chance(0.5),
      slowMs: random.pick([0, 0, 20, 1500]),
      // Renewals take most of the CPU time.
      ttlMs: random.pick([5000, 15_000, 20_000, 20_000]),
    };
    const program = new ShardProgram(this.#world, `i${++this.#started}`, style);
    this.#log(`start ${program.name} ${JSON.stringify({ ...style, isBroken })}`);
    program.isBroken = isBroken;
    const { lease } = await this.#world.cluster.run(program.join());
    this.#programs.add(program);
    if (!isBroken) this.#blameless.set(program, lease);
  }

  async #disturb(program: ShardProgram): Promise<void> {
    const random = this.#random;
    const event = random.pick(['break', 'break', 'break', 'recover', 'blip', 'cut', 'close', 'start'] as const);
    this.#log(`${program.name}: ${event}`);
    if (event === 'start') await this.#start(random.chance(0.5));
    else if (event === 'recover') program.isBroken = program.isCut = false;
    else if (event === 'close') {
      this.#close(program);
      if (this.#programs.size === 0) await this.#start(false);
    } else if (event === 'blip') {
      if (program.isBroken) return;
      program.isBroken = true;
      await this.#world.cluster.advance(random.between(0, 3000));
      program.isBroken = false;
      // Blips without a pause would be a lasting failure.
      await this.#world.cluster.advance(10_000);
    } else {
      this.#blameless.delete(program);
      if (event === 'cut') program.isCut = true;
      else program.isBroken = true;
    }
  }

  /** Repairs programs until the broken ones may withdraw. */
  #repairMost(): void {
    const { size } = this.#programs;
    for (;;) {
      const broken = [...this.#programs].filter(({ isBroken }) => isBroken);
      if (broken.length <= (size === 2 ? 1 : (size - 1) / 2)) return;
      this.#random.pick(broken).isBroken = false;
    }
  }

  #close(program: ShardProgram): void {
    const { client, instance } = program;
    this.#programs.delete(program);
    this.#blameless.delete(program);
    const first = this.#random.chance(0.5) ? instance!.close() : Promise.resolve();
    // A client without a link cannot end its leases.
    const closed = first.then(() => client.close()).catch((error: unknown) => (program.isCut ? null : error));
    this.#closing.push(closed.then((error) => (error instanceof Error ? Promise.reject(error) : null)));
  }

  /** All instances lose the database within a second, and get it back within a second. */
  async #outage(): Promise<void> {
    const { cluster, grants, poisoned } = this.#world;
    const before = grants.size;
    for (const isBroken of [true, false]) {
      this.#log(isBroken ? 'the database is down' : 'the database is back');
      for (const program of this.#programs) {
        program.isBroken = isBroken;
        await cluster.advance(this.#random.between(0, 250));
      }
      await cluster.advance(isBroken ? this.#random.between(5000, 90_000) : 35_000);
      // A poisoned shard changes its owner once in a minute, and balancing moves one in exchange.
      const allowed = poisoned.size * 3;
      if (this.#isOutageKnown && grants.size - before > allowed) {
        throw new Error(`${grants.size - before} shards have moved in an outage of all instances`);
      }
    }
    if (!this.#isOutageKnown) this.#blameless.clear();
  }

  /** A program that goes on serving without its database does not fail. */
  get #isOutageKnown(): boolean {
    const noticing = [...this.#programs].filter(({ noticesOutage }) => noticesOutage);
    return noticing.length === this.#programs.size;
  }

  #unserved(): string | null {
    const { unserved } = this.#world;
    return unserved.length === 0 ? null : `shards ${unserved.join()} are not served`;
  }

  #expectShares(): Promise<void> {
    const { shards, poisoned, working } = this.#world;
    const least = Math.floor(shards / this.#programs.size) - poisoned.size;
    const isShort = (program: ShardProgram): boolean =>
      [...working.values()].filter((worker) => worker === program).length < least;
    return this.#expect(SHARE_WITHIN_MS, () => {
      const short = [...this.#programs].find(isShort);
      return short === undefined ? this.#unserved() : `${short.name} lacks its share`;
    });
  }

  /** Advances time until `problem` has returned null for 3 s. */
  async #expect(withinMs: number, problem: () => string | null): Promise<void> {
    const { cluster, overlaps } = this.#world;
    const deadline = cluster.now + withinMs;
    for (let good = 0; good < 4; await cluster.advance(1000)) {
      if (overlaps.length > 0) throw new Error(overlaps[0]);
      for (const [{ name, instance }, lease] of this.#blameless) {
        if (instance!.lease !== lease || !instance!.isAlive) throw new Error(`${name} has left without a reason`);
      }
      const found = problem();
      good = found === null ? good + 1 : 0;
      if (found !== null && cluster.now >= deadline) throw new Error(`${found} after ${withinMs / 1000} s`);
    }
  }
}
