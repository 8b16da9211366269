/**
 * A soak run consists of rounds. In each round clients read and write, and the leader is killed and
 * started again. Then all watches catch up, and the checker judges the histories of the round. The
 * histories are dropped afterwards, so the memory does not grow. Clients and watches stay open.
 */
import { setTimeout as sleep } from 'node:timers/promises';

import type { Etcd3 } from 'etcd3';

import { check, type Operation } from '../../../src/checker/index.ts';
import { changesOf } from '../../../src/checker/written-revisions.ts';
import type { Cluster } from '../../support/processes/node-cluster.ts';
import { seededRandom } from '../../support/random.ts';
import { until } from '../../../src/lab/until.ts';
import { connectOnce, endOf } from './connection.ts';
import type { Defect } from './defects.ts';
import { WatchClient } from './watch-client.ts';
import { CONFLICT, SCRATCH, WATCHED, watchedKeys, Workloads, type SoakModel } from './workloads.ts';

const WATCH_CLIENTS = 6;
/** Callers begin their operations together, so that operations overlap at a low rate too. */
const CALLERS = 5;
/** Bounds the operations that wait for an election. */
const MAX_OPEN_OPERATIONS = 200;
/** Time limit of each wait. It is long, because the machine may be busy. */
const TIMEOUT_MS = 180_000;
const MODELS = ['watch', 'revisions', 'txn'] as const;
const HEADING = 'minute  killed  answered  unanswered   events  broken streams  memory of the nodes, MiB';

export interface SoakOptions {
  readonly durationMs: number;
  readonly roundMs: number;
  /** Operations a second. */
  readonly rate: number;
  readonly watches: number;
  readonly seed: number;
  readonly defect: Defect | null;
}

type Histories = Record<SoakModel, Operation[]>;

/** Rejects with the first violation. */
export async function runSoak(cluster: Cluster, options: SoakOptions, print: (line: string) => void): Promise<void> {
  const run = new SoakRun(cluster, options, print);
  try {
    await run.run();
  } finally {
    run.close();
  }
}

class SoakRun {
  readonly #cluster: Cluster;
  readonly #options: SoakOptions;
  readonly #print: (line: string) => void;
  readonly #hosts: readonly string[];
  readonly #random: () => number;
  readonly #workloads: Workloads;
  readonly #callers: readonly Etcd3[];
  readonly #watchClients: WatchClient[] = [];
  readonly #totals = { answered: 0, unanswered: 0, events: 0 };
  /** Message of an error → number of operations that it has ended. */
  readonly #errors = new Map<string, number>();
  /** Unanswered writes of the last round that no watch has received. They may still be applied. */
  #lateWrites: readonly Operation[] = [];
  #checkedRevision = 0;
  #peakBytes = 0;
  #operations = 0;

  constructor(cluster: Cluster, options: SoakOptions, print: (line: string) => void) {
    this.#cluster = cluster;
    this.#options = options;
    this.#print = print;
    this.#hosts = cluster.nodes.map(({ url }) => new URL(url).host);
    this.#random = seededRandom(options.seed);
    this.#workloads = new Workloads(this.#random, options.defect);
    this.#callers = Array.from({ length: CALLERS }, () => connectOnce(this.#hosts));
  }

  async run(): Promise<void> {
    await this.#openWatches();
    this.#print(`${this.#options.watches} watches are open on ${this.#watchClients.length} streams.\n${HEADING}`);
    const began = performance.now();
    let rounds = 0;
    do {
      const killed = await this.#playRound(++rounds);
      this.#printRow((performance.now() - began) / 60_000, killed);
    } while (performance.now() - began < this.#options.durationMs);
    for (const [message, count] of this.#errors) this.#print(`${count} unanswered: ${message}`);
    const { answered, events } = this.#totals;
    this.#print(
      `Largest node: ${mebibytes(this.#peakBytes)} MiB. This process: ${mebibytes(process.memoryUsage.rss())} MiB.`,
    );
    this.#print(`PASSED: ${rounds} kills of the leader, ${answered} answered operations, ${events} events.`);
  }

  close(): void {
    for (const client of [...this.#callers, ...this.#watchClients]) client.close();
  }

  async #openWatches(): Promise<void> {
    const { watches, defect } = this.#options;
    const revision = await this.#clearScratch();
    const clients = Math.min(WATCH_CLIENTS, watches);
    for (let client = 0; client < clients; client++) {
      const length = Math.ceil((watches - client) / clients);
      const watched = Array.from({ length }, (_, index) => watchedKeys(index, this.#random));
      this.#watchClients.push(new WatchClient(`client${client}`, this.#hosts, watched, { revision, defect }));
    }
    this.#checkedRevision = revision;
    await this.#awaitWatches(revision);
  }

  /** Resolves with the name of the killed node. */
  async #playRound(round: number): Promise<string> {
    const began = performance.now();
    const histories: Histories = { watch: [], revisions: [], txn: [] };
    this.#workloads.beginRound(round);
    const end = new AbortController();
    const load = this.#sendLoad(histories, end.signal);
    const killed = await this.#killLeader().finally(() => end.abort());
    await load;
    const dead = this.#cluster.nodes.find((node) => !node.alive);
    if (dead !== undefined) throw new Error(`${dead.name} has ended by itself: ${JSON.stringify(dead.lastExit)}`);
    const revision = await this.#clearScratch();
    await this.#awaitWatches(revision);
    const watches = this.#watchClients.flatMap((client) => client.takeHistory(revision, began));
    this.#judge(round, histories, watches);
    await this.#compact(this.#checkedRevision);
    this.#checkedRevision = revision;
    return killed;
  }

  /** Lasts for a round, or until the killed node is ready again. Resolves with the node's name. */
  async #killLeader(): Promise<string> {
    const { roundMs } = this.#options;
    const roundEnd = sleep(roundMs);
    await sleep(roundMs * (0.2 + 0.2 * this.#random()));
    const leader = await this.#cluster.leader();
    await leader.kill('SIGKILL');
    await sleep(roundMs / 10);
    leader.start();
    await leader.ready(TIMEOUT_MS);
    await roundEnd;
    return leader.name;
  }

  async #sendLoad(histories: Histories, end: AbortSignal): Promise<void> {
    const open = new Set<Promise<void>>();
    while (!end.aborted) {
      for (const caller of open.size < MAX_OPEN_OPERATIONS ? this.#callers : []) {
        const operation = this.#perform(caller, histories).then(() => void open.delete(operation));
        open.add(operation);
      }
      await sleep((2 * this.#random() * CALLERS * 1000) / this.#options.rate);
    }
    await Promise.all(open);
  }

  async #perform(caller: Etcd3, histories: Histories): Promise<void> {
    const { model, perform, ...invocation } = this.#workloads.next();
    const operation = { ...invocation, client: ++this.#operations, call: performance.now() };
    try {
      const output = await perform(caller);
      const result = output === CONFLICT ? { output: null, fail: true } : { output };
      histories[model].push({ ...operation, ...result, return: performance.now() });
      this.#totals.answered++;
    } catch (error) {
      histories[model].push({ ...operation, output: null, return: null });
      this.#totals.unanswered++;
      // Without ports and times, the number of different messages is bounded.
      const message = (error as Error).message.replaceAll(/(?<=\D)\d[\d.:]*/gu, 'N').slice(0, 90);
      this.#errors.set(message, (this.#errors.get(message) ?? 0) + 1);
    }
  }

  /** Deletes the registers and lists. Resolves with a revision that covers all answered writes. */
  async #clearScratch(): Promise<number> {
    const request = { key: Buffer.from(SCRATCH), range_end: endOf(SCRATCH) };
    const { header } = await until(async () => await this.#callers[0]?.kv.deleteRange(request), {
      what: 'an answer to a deletion',
      timeoutMs: TIMEOUT_MS,
      pollMs: 200,
    });
    return Number(header.revision);
  }

  async #compact(revision: number): Promise<void> {
    const isCompacted = async (): Promise<boolean> => {
      await this.#callers[0]?.kv.compact({ revision }).catch((error: Error) => {
        // An attempt without an answer may have taken effect.
        if (!error.message.includes('has been compacted')) throw error;
      });
      return true;
    };
    await until(isCompacted, { what: 'a compaction', timeoutMs: TIMEOUT_MS, pollMs: 200 });
  }

  async #awaitWatches(revision: number): Promise<void> {
    const clients = this.#watchClients;
    const violation = (): string | null => clients.find((client) => client.violation !== null)?.violation ?? null;
    await until(() => violation() !== null || clients.filter((client) => !client.hasReached(revision)).length === 0, {
      what: `the progress of all watches to revision ${revision}`,
      timeoutMs: TIMEOUT_MS,
      pollMs: 200,
      explain: () => clients.map(({ state }) => state).join('\n'),
    });
    const found = violation();
    if (found !== null) throw new Error(found);
  }

  #judge(round: number, histories: Histories, watches: readonly Operation[]): void {
    for (const model of MODELS) {
      const history = model === 'watch' ? [...this.#lateWrites, ...histories.watch, ...watches] : histories[model];
      const { verdict, reason } = check(history, { model, init: model === 'revisions' ? this.#checkedRevision : null });
      if (verdict !== 'ok') throw new Error(`round ${round}, model ${model}: ${verdict}: ${reason}`);
      if (histories[model].every((operation) => operation.return === null)) {
        const errors = [...this.#errors.keys()].join('; ');
        throw new Error(`round ${round}, model ${model}: no operation was answered; errors: ${errors}`);
      }
    }
    this.#totals.events += watches.reduce((sum, watch) => sum + eventsOf(watch).length, 0);
    const values = new Set(
      watches.flatMap((watch) => (watch.key === WATCHED ? eventsOf(watch) : [])).map(({ value }) => value),
    );
    this.#lateWrites = histories.watch.filter(
      (write) => write.return === null && changesOf(write).every(({ value }) => value === null || !values.has(value)),
    );
  }

  #printRow(minute: number, killed: string): void {
    const { answered, unanswered, events } = this.#totals;
    const broken = this.#watchClients.reduce((sum, client) => sum + client.brokenStreams, 0);
    const bytes = this.#cluster.nodes.map((node) => node.residentBytes());
    this.#peakBytes = Math.max(this.#peakBytes, ...bytes);
    const cells = [minute.toFixed(1), killed, answered, unanswered, events, broken];
    const widths = [6, 6, 8, 10, 7, 14];
    const row = cells.map((cell, at) => String(cell).padStart(widths[at] ?? 0));
    this.#print([...row, ...bytes.map(mebibytes)].join('  '));
  }
}

function eventsOf({ output }: Operation): { readonly value: unknown }[] {
  return (output as { batches: { events: { value: unknown }[] }[] }).batches.flatMap(({ events }) => events);
}

function mebibytes(bytes: number): number {
  return Math.round(bytes / 2 ** 20);
}
