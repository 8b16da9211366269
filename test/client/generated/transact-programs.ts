/**
 * Generates calls of `transact` from several clients, under crashes, partitions, pauses, lagging
 * members, lost responses, compaction, aborts, and functions that are slow, compute or throw.
 *
 * The checker's model `txn` judges the appends to lists, write skew and added phantoms included. A
 * function that throws counts as a read of the lists that it has seen. Two invariants cover what
 * that model cannot express, and hold in every attempt, even in one that is never committed: a
 * roster has one to three keys, which transactions add and delete, and two accounts add up to 100.
 *
 * Additions, pages and TTLs have the model of number-programs.ts. Some clusters are too old to add.
 * The others are restored in the end, and get their requests with `once` again.
 */
import { isDeepStrictEqual } from 'node:util';

import { check } from '../../../src/checker/index.ts';
import {
  json,
  KvorumError,
  type Client,
  type Entry,
  type KeyTransaction,
  type TransactOptions,
} from '../../../src/client/index.ts';
import { NUMBERS_FEATURE_LEVEL } from '../../../src/machine/feature-level.ts';
import { SimCluster } from '../../../src/testing/index.ts';
import { Random } from '../../../src/testing/random.ts';
import { begin, FORWARD_MS, originOf, save } from '../../support/simulated-backup.ts';
import { History } from '../../sim/history.ts';
import { lag } from './lag.ts';
import { MEMBERS, performSteps, randomSteps, type Step } from './list-steps.ts';
import { linkedClient, type LinkedClient } from './lock-link.ts';
import { faultsOfPrograms, INVALID, performProgram, randomNumberSteps, type Program } from './number-programs.ts';

const EVENTS = ['pause', 'cut', 'lose answers', 'crash', 'close', 'node', 'partition', 'compact', 'none'] as const;
const WAYS = ['plain', 'plain', 'plain', 'once', 'once', 'abort', 'throw', 'roster', 'roster', 'transfer'] as const;
const NUMBER_WAYS = ['plain', 'plain', 'once', 'throw'] as const;
const EXCUSES = ['ERR_TIMEOUT', 'ERR_UNAVAILABLE', 'ERR_NO_LEADER', 'ERR_SESSION_EXPIRED', 'ERR_CLOSED'];
const ROUNDS = 6;
const ABORTED = new Error('aborted');

type Ending = { readonly value: unknown } | { readonly thrown: unknown } | 'none' | 'unknown';

/** Plays one seed, and resolves with its faults. */
export async function playTransactions(seed: number, log?: (line: string) => void): Promise<readonly string[]> {
  const isOld = seed % 4 === 1;
  const cluster = new SimCluster({
    seed,
    nodes: seed % 3 === 0 ? 1 : 3,
    platform: (_, platform) => (isOld ? { ...platform, featureLevel: NUMBERS_FEATURE_LEVEL - 1 } : platform),
  });
  try {
    for (const node of cluster.nodes) node.jumpClock(FORWARD_MS);
    await cluster.start();
    return await new TransactionWorld(cluster, seed, log).play(!isOld);
  } finally {
    cluster.close();
  }
}

class TransactionWorld {
  readonly #cluster: SimCluster;
  readonly #random: Random;
  readonly #log: (line: string) => void;
  readonly #history = new History();
  readonly #programs: LinkedClient[] = [];
  readonly #faults = new Set<string>();
  readonly #open = new Map<number, LinkedClient>();
  readonly #groups = new Set<string>();
  readonly #numberPrograms: Program[] = [];
  readonly #repeatable: Program[] = [];
  #count = 0;
  #successes = 0;

  constructor(cluster: SimCluster, seed: number, log?: (line: string) => void) {
    this.#cluster = cluster;
    this.#random = new Random(seed).fork();
    this.#log = (line) => log?.(`${cluster.now.toFixed(1).padStart(9)} transact: ${line}`);
  }

  async play(isRestored: boolean): Promise<readonly string[]> {
    const [cluster, random] = [this.#cluster, this.#random];
    const judge = cluster.client({ timeout: '1m' });
    const seed = { 'roster/0': 1, 'roster/1': 1, 'accounts/0': 100, 'accounts/1': 0 };
    await cluster.run(judge.transact((tx) => Object.entries(seed).forEach((entry) => tx.put(...entry))));
    for (const _ of [1, 2, 3]) this.#start();
    let backup: Buffer | null = null;
    for (let round = 0; round < ROUNDS; round++) {
      const endLag = lag(cluster, random.pick(cluster.nodes), random.pick([0, 20, 200]));
      for (let left = 14; left > 0; left--) {
        const group = `g${round}-${random.between(0, 1)}`;
        const way = random.pick(WAYS);
        cluster.time.schedule(random.pick([10, 100, 3000]) * random.float(), () => {
          for (let calls = random.between(1, 5); calls > 0; calls--) void this.#call(way, group);
        });
      }
      for (let left = 10; left > 0; left--) {
        cluster.time.schedule(random.pick([10, 100, 3000]) * random.float(), () => {
          const client = random.chance(0.25) ? undefined : random.pick(this.#programs);
          for (let calls = random.between(1, 4); calls > 0; calls--) void this.#callProgram(client);
        });
      }
      await cluster.advance(random.float() * 60);
      if (isRestored && round === ROUNDS / 2) backup = await save(cluster, cluster.leader!.name);
      await this.#disturb(random.pick(this.#programs), () =>
        judge.keys({ limit: 1 }).then(({ revision }) => judge.compact(revision)),
      );
      await cluster.advance('3s');
      endLag();
    }
    await cluster.advance('15s');
    for (const [id, program] of this.#open) if (this.#programs.includes(program)) this.#faults.add(`${id} hangs`);
    for (const group of this.#groups) {
      const steps = MEMBERS.map((member): Step => ['r', `${group}/${member}`, null]);
      const open = this.#history.call(`judge of ${group}`, 'txn', '', steps);
      open.ok(await cluster.run(judge.transact((tx) => performSteps(tx, steps, true))));
    }
    await cluster.run(judge.transact((tx) => Promise.all([this.#roster(tx), this.#accounts(tx)])));
    const { verdict, reason } = check(this.#history.operations, { model: 'txn' });
    if (verdict !== 'ok') this.#faults.add(`the history is ${verdict}: ${reason}`);
    if (this.#successes < this.#count / 50) this.#faults.add(`only ${this.#successes} transactions have succeeded`);
    this.#log(`${this.#successes} transactions have succeeded`);
    const faults = faultsOfPrograms(this.#numberPrograms, await this.#entries(judge));
    return [...this.#faults, ...faults, ...(backup === null ? [] : await this.#repeatAfterRestore(backup))];
  }

  async #entries(client: Client): Promise<Entry<unknown>[]> {
    const entries: Entry<unknown>[] = [];
    const read = async (): Promise<void> => {
      for await (const entry of client.with(json()).entries({ start: 'holds/', end: 'n0' })) entries.push(entry);
    };
    await this.#cluster.run(read());
    return entries;
  }

  async #repeatAfterRestore(backup: Buffer): Promise<string[]> {
    const cluster = this.#cluster;
    for (const node of cluster.nodes) node.crash();
    await begin(cluster, 'restored', await originOf(backup));
    const client = cluster.client();
    const nonce = (): number => ++this.#count;
    for (const program of this.#repeatable) {
      program.ending = 'unknown';
      const work = (tx: KeyTransaction): Promise<unknown> => performProgram(tx, program, nonce, () => undefined);
      await cluster.run(client.transact(work, { once: program.name }).catch((error) => this.#failure(error, true)));
    }
    return faultsOfPrograms(this.#numberPrograms, await this.#entries(client), true).map((each) => `restored: ${each}`);
  }

  async #callProgram(client: LinkedClient | undefined): Promise<void> {
    const random = this.#random;
    const way = random.pick(NUMBER_WAYS);
    const program: Program = {
      name: `p${++this.#count}`,
      steps: randomNumberSteps(random, way === 'plain'),
      hold: random.pick([null, null, null, '1s', '1h'] as const),
      calledAt: this.#cluster.now,
      endedAt: Infinity,
      ending: 'unknown',
    };
    this.#numberPrograms.push(program);
    if (way === 'once') this.#repeatable.push(program);
    const work = async (tx: KeyTransaction, pause: () => Promise<void> | undefined): Promise<unknown> => {
      const outputs = await performProgram(tx, program, () => ++this.#count, pause);
      if (way === 'throw') throw new RangeError('refused', { cause: outputs });
      return outputs;
    };
    program.ending = await this.#transact(work, { once: way === 'once' ? program.name : undefined }, client, true);
    program.endedAt = this.#cluster.now;
    this.#log(JSON.stringify(program));
  }

  #start(): void {
    const options = { timeout: this.#random.pick([1000, 5000]), attemptTimeout: 300 };
    this.#programs.push(linkedClient(this.#cluster, options, this.#random.pick([1, 30])));
  }

  async #disturb(program: LinkedClient, compact: () => Promise<unknown>): Promise<void> {
    const [cluster, random, { link }] = [this.#cluster, this.#random, program];
    const [event, ms] = [random.pick(EVENTS), random.float() * 4000];
    this.#log(`${event}, ${Math.round(ms)} ms`);
    if (event === 'pause') link.pausedUntil = cluster.now + ms;
    else if (event === 'node') {
      random.pick(cluster.nodes).crash();
      await cluster.advance(ms);
      await cluster.start();
    } else if (event === 'partition') {
      const alone = random.pick(cluster.nodes).name;
      cluster.partition(
        [alone],
        cluster.nodes.map(({ name }) => name).filter((name) => name !== alone),
      );
      await cluster.advance(ms);
      cluster.heal();
    } else if (event === 'compact') {
      for (let left = 20; left > 0; left--) {
        await cluster.run(compact());
        await cluster.advance(random.float() * 30);
      }
    } else if (event === 'crash' || event === 'close') {
      if (event === 'crash') link.pausedUntil = Infinity;
      else void program.client.close();
      this.#programs.splice(this.#programs.indexOf(program), 1);
      this.#start();
    } else if (event !== 'none') {
      const fault = event === 'cut' ? 'isCut' : 'losesAnswers';
      link[fault] = true;
      cluster.time.schedule(ms, () => (link[fault] = false));
    }
  }

  async #call(way: (typeof WAYS)[number], group: string): Promise<void> {
    const random = this.#random;
    if (way === 'roster') return void (await this.#transact((tx, pause) => this.#changeRoster(tx, pause)));
    if (way === 'transfer') return void (await this.#transact((tx, pause) => this.#transfer(tx, pause)));
    this.#groups.add(group);
    const all = randomSteps(random, group, () => ++this.#count);
    const steps = way === 'throw' ? all.map(([, key]): Step => ['r', key, null]) : all;
    const lists = random.chance(0.5);
    const name = `t${++this.#count}`;
    const open = this.#history.call(name, 'txn', '', steps);
    const work = async (tx: KeyTransaction, pause: () => Promise<void> | undefined): Promise<Step[]> => {
      const output = await performSteps(tx, steps, lists, pause);
      if (way !== 'throw') return output;
      tx.put(steps[0]![1], [-1]);
      throw new RangeError('refused', { cause: output });
    };
    const abort = new AbortController();
    if (way === 'abort') this.#cluster.time.schedule(random.float() * 80, () => abort.abort(ABORTED));
    const options = { signal: abort.signal, once: way === 'once' ? name : undefined };
    // The repetitions of a request are one operation, which ends with the first result.
    let first: { readonly value: unknown } | undefined;
    const endings = await Promise.all(
      (way === 'once' ? [0, random.float() * 40, random.float() * 3000] : [0]).map(async (delayMs) => {
        if (delayMs > 0) await new Promise<void>((resolve) => void this.#cluster.time.schedule(delayMs, resolve));
        const ended = await this.#transact(work, options);
        if (typeof ended === 'string') return ended;
        const ending = { value: 'value' in ended ? ended.value : ended.thrown };
        if (first === undefined) open.ok((first = ending).value);
        else if (!isDeepStrictEqual(first, ending)) this.#faults.add(`${name} has two results`);
        return 'ok';
      }),
    );
    this.#log(`${name} (${way}${lists ? ', list' : ''}) ${JSON.stringify(first?.value ?? steps)}: ${endings.join()}`);
    if (endings.every((ending) => ending === 'none')) open.fail();
  }

  /** Calls `transact` on a client, by default on any. */
  async #transact(
    work: (tx: KeyTransaction, pause: () => Promise<void> | undefined) => Promise<unknown>,
    options: TransactOptions = {},
    program = this.#random.pick(this.#programs),
    mayBeInvalid = false,
  ): Promise<Ending> {
    const random = this.#random;
    // A process that only computes takes a call a little later.
    if (program.link.pausedUntil > this.#cluster.now + 100) return 'none';
    const longestMs = random.pick([0, 0, 0, 0, 5, 200]);
    const costMs = random.pick([0, 0, 0, 0, 0, 0, 1, 1, 1, 20]);
    const pause = (): Promise<void> | undefined => {
      if (costMs > 0) program.link.compute(costMs);
      if (longestMs === 0 || random.chance(0.5)) return undefined;
      return new Promise((resolve) => void program.link.after(random.float() * longestMs, resolve));
    };
    const id = ++this.#count;
    this.#open.set(id, program);
    try {
      const value = await program.client.transact((tx) => work(tx, pause), options);
      this.#successes++;
      return { value };
    } catch (error) {
      return this.#failure(error, mayBeInvalid);
    } finally {
      this.#open.delete(id);
    }
  }

  #failure(error: unknown, mayBeInvalid: boolean): Ending {
    if (error instanceof RangeError) return { thrown: error.cause };
    if (error === ABORTED) return 'none';
    if (mayBeInvalid && KvorumError.is(error, 'ERR_INVALID_ARGUMENT')) return { thrown: INVALID };
    if (!KvorumError.is(error) || !EXCUSES.includes(error.code)) this.#faults.add(`a call fails: ${String(error)}`);
    return KvorumError.is(error) && error.outcome === 'none' ? 'none' : 'unknown';
  }

  async #roster(tx: KeyTransaction): Promise<string[]> {
    const keys = (await tx.list({ prefix: 'roster/' })).map(({ key }) => key);
    if (keys.length < 1 || keys.length > 3) this.#faults.add(`the roster has ${keys.length} keys`);
    return keys;
  }

  async #changeRoster(tx: KeyTransaction, pause: () => Promise<void> | undefined): Promise<void> {
    const keys = await this.#roster(tx);
    await pause();
    if (keys.length === 3 || (keys.length === 2 && this.#random.chance(0.6))) tx.delete(this.#random.pick(keys));
    else tx.put(`roster/${++this.#count}`, 1);
  }

  async #accounts(tx: KeyTransaction, pause?: () => Promise<void> | undefined): Promise<number> {
    const first = (await tx.get<number>('accounts/0'))!;
    await pause?.();
    const sum = first + (await tx.get<number>('accounts/1'))!;
    if (sum !== 100) this.#faults.add(`the accounts add up to ${sum}`);
    return first;
  }

  async #transfer(tx: KeyTransaction, pause: () => Promise<void> | undefined): Promise<void> {
    const next = ((await this.#accounts(tx, pause)) + 7) % 101;
    tx.put('accounts/0', next);
    tx.put('accounts/1', 100 - next);
  }
}
