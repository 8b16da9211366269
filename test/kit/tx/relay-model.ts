/**
 * Runs the relay against a model of the cluster, with everything that may go wrong: lost responses,
 * paused and killed owners, and clusters that are restored from a snapshot or new. The database and
 * the relay are the real ones.
 */
import { DatabaseSync } from 'node:sqlite';

import { exists, missing, put, text } from '../../../src/client/index.ts';
import type { Client, Codec, Guard, Operation, Shard } from '../../../src/client/index.ts';
import { KvorumError, sqlite, topic } from '../../../src/kit/index.ts';
import type { Database } from '../../../src/kit/index.ts';
import { KitMetrics } from '../../../src/kit/health/metrics.ts';
import { ServiceKeys, SHARDS, TopicKeys } from '../../../src/kit/keys.ts';
import { eventsOf, parseEntryKey } from '../../../src/kit/topic/event-entry.ts';
import { registerTopic } from '../../../src/kit/topic/publisher/topic-registration.ts';
import { HeldStarts } from '../../../src/kit/tx/held-starts.ts';
import { Outbox } from '../../../src/kit/tx/outbox.ts';
import { Relay } from '../../../src/kit/tx/relay.ts';
import { Transactions } from '../../../src/kit/tx/transactions.ts';
import type { FlowItem, FlowItems, FlowItemWrite, StartCapacity } from '../../../src/kit/tx/types.ts';
import type { KitContext, StoredEvent } from '../../../src/kit/types.ts';
import { Random } from '../../../src/testing/random.ts';
import { VirtualTime } from '../../../src/testing/virtual-time.ts';
import type { VirtualProcess } from '../../../src/testing/virtual-time.ts';
import { shardOwner } from '../shard-owner.ts';
import type { ShardOwner } from '../shard-owner.ts';

const SERVICE = 'orders';
const KEYS = 5;
/** Orders of a large transaction. */
const MANY_KEYS = 300;
const EPOCH_MS = Date.UTC(2026, 0, 1);
/** Beginning of the key that starts a run. */
const START = 'start/';
/** Beginning of the key of a message to a run. */
const MESSAGE = 'message/';
const checkout = { name: 'checkout' };

const numbered = topic('numbered', { counted: { type: 'object', required: ['order', 'n'] } }, { key: 'order' });

interface Numbered {
  readonly order: string;
  readonly n: number;
}

interface Stored {
  readonly value: string;
  readonly modRevision: number;
}

interface Transaction {
  readonly if: readonly Guard[];
  readonly then: readonly Operation[];
  readonly else?: readonly { readonly key: string }[];
}

/** An instance that owns shard 0, or believes so. */
interface Instance {
  readonly process: VirtualProcess;
  readonly shard: ShardOwner;
  readonly relay: Relay;
}

export class RelayModel {
  readonly #time = new VirtualTime();
  readonly #random: Random;
  readonly #database: Database;
  readonly #connection = new DatabaseSync(':memory:');
  readonly #entries = new Map<string, Stored>();
  #snapshot = new Map<string, Stored>();
  /** Larger than the time in microseconds, as in a cluster. */
  #token = EPOCH_MS * 1000;
  #revision = 0;
  #isCalm = false;
  #instances: Instance[] = [];
  /** Events committed in the database, by key. */
  readonly #committed = new Map<string, number>();
  /** A subscriber in another service: its positions are in its own database. */
  readonly #positions = new Map<number, number>();
  readonly #delivered = new Map<string, number[]>();
  /** Starts of runs that had an effect, by run and id of the outbox. */
  readonly #starts = new Map<string, Set<string>>();
  #started = 0;
  /** Number of messages that were committed in the database, by run. */
  readonly #sent = new Map<string, number>();
  /** Keys of the messages that the runs have got. */
  readonly #messages = new Set<string>();
  readonly #received = new Map<string, number[]>();
  #intrusions = 0;
  readonly #metrics = new KitMetrics();
  readonly errors: unknown[] = [];

  constructor(seed: number) {
    this.#random = new Random(seed);
    this.#database = sqlite(this.#connection, { environment: this.#environment(this.#process()) });
    this.#tick();
  }

  /** Virtual time does not wait for long chains of promises, so it must pass in small steps. */
  #tick(): void {
    this.#time.schedule(1, () => this.#tick());
  }

  async run(steps: number): Promise<void> {
    await this.#time.settle(this.#database.createTables());
    await this.#takeOver();
    for (let i = 0; i < steps; i++) {
      await this.#step();
      await this.#time.pass(this.#random.float() * 30);
    }
    this.#isCalm = true;
    // The owner may stay the same, also if the last step has restored the cluster.
    if (this.#instances.at(-1)!.process.stopped || this.#random.float() < 0.5) await this.#takeOver();
    await this.#time.pass(12_000);
    this.#subscribe();
  }

  /** Differences between what was committed and what the subscriber got. */
  problems(): string[] {
    const problems: string[] = [];
    if (this.#intrusions > 0) problems.push('another service has got the topic');
    for (const [key, count] of this.#committed) {
      const expected = Array.from({ length: count }, (_, n) => n).join();
      const delivered = (this.#delivered.get(key) ?? []).join();
      if (delivered !== expected) problems.push(`${key}: committed ${expected}, delivered ${delivered}`);
    }
    const twice = [...this.#starts].filter(([, ids]) => ids.size !== 1);
    for (const [run, ids] of twice) problems.push(`${run}: started with the ids ${[...ids].join()}`);
    for (const [run, count] of this.#sent) {
      const received = (this.#received.get(run) ?? []).join();
      const expected = Array.from({ length: count }, (_, n) => n).join();
      if (received !== expected) problems.push(`${run}: sent ${expected}, received ${received}`);
    }
    if (this.#starts.size !== this.#started) problems.push(`${this.#started} starts, ${this.#starts.size} runs`);
    return problems;
  }

  close(): void {
    for (const { process } of this.#instances) process.stop();
    this.#connection.close();
  }

  async #step(): Promise<void> {
    const dice = this.#random.float();
    if (dice < 0.7) await this.#write();
    else if (dice < 0.8) this.#subscribe();
    else if (dice < 0.85) await this.#takeOver();
    else if (dice < 0.9) this.#pause();
    else if (dice < 0.93) this.#snapshot = new Map(this.#entries);
    else if (dice < 0.95) this.#restore(this.#snapshot);
    else if (dice < 0.96) this.#restore(new Map());
    else if (dice < 0.98) this.#instances.at(-1)?.process.stop();
    else await this.#intrude();
  }

  /** Another service has events of the topic, which wait in its outbox. */
  async #intrude(): Promise<void> {
    const context = this.#context(this.#process(), null, 'other');
    const registering = registerTopic(context, 'numbered', { retention: 'processed', mayBeNew: false });
    const registration = await this.#time.settle(registering.catch(() => null));
    if (registration?.service === 'other') this.#intrusions++;
  }

  /**
   * A transaction with up to three events of one order, and sometimes a start. Some transactions
   * have events of more orders than the relay can publish with one. It sends several at once.
   */
  async #write(): Promise<void> {
    const context = this.#context(this.#process(), this.#database);
    const transactions = new Transactions(context, () => this.#instances.at(-1)?.relay.wake());
    const isLarge = this.#random.float() < 0.004;
    const orders = isLarge ? Array.from({ length: MANY_KEYS }, (_, i) => `m${i}`) : [`o${this.#int(KEYS)}`];
    const count = 1 + this.#int(3);
    const isFailing = this.#random.float() < 0.1;
    const isStarting = this.#random.float() < 0.2;
    const runs = this.#started + (isStarting ? 1 : 0);
    // Often one of the last runs, whose start may wait.
    const run = runs > 0 && this.#random.float() < 0.3 ? `run${Math.max(0, runs - 1 - this.#int(4))}` : null;
    const writing = transactions.tx((tx) => {
      for (let i = 0; i < count; i++) {
        for (const order of orders) {
          tx.publish(numbered.counted, { order, n: (this.#committed.get(order) ?? 0) + i });
        }
      }
      if (isStarting) tx.start(checkout, `run${this.#started}`, null);
      if (run !== null) tx.send(checkout, run, 'counted', this.#sent.get(run) ?? 0);
      if (isFailing) throw new Error('rolled back');
    });
    if (isFailing) {
      await this.#time.settle(writing.catch(() => undefined));
      return;
    }
    await this.#time.settle(writing);
    for (const order of orders) this.#committed.set(order, (this.#committed.get(order) ?? 0) + count);
    if (isStarting) this.#started++;
    if (run !== null) this.#sent.set(run, (this.#sent.get(run) ?? 0) + 1);
  }

  /**
   * The cluster gives shard 0 to another instance. The last owner may not know it, or has handed
   * the shard over.
   */
  async #takeOver(): Promise<void> {
    const last = this.#instances.at(-1);
    const dice = this.#random.float();
    if (dice < 0.3) last?.shard.lose();
    else if (dice < 0.7) {
      void last?.relay.stop();
      await this.#time.pass(this.#random.float() * 50);
    }
    this.#token++;
    const process = this.#process();
    const shard = shardOwner({ number: 0, token: this.#token });
    await this.#time.settle(this.#database.claim(shard));
    const context = this.#context(process, gated(this.#database, process));
    const items: FlowItems = {
      perform: async (item, unique) =>
        await this.#call(process, () => {
          for (const { key, value } of writeOf(item, unique).then) this.#put(key as string, value);
        }),
      write: writeOf,
    };
    const starts = new HeldStarts(context, context.database!, shard, this.#capacity(process));
    const relay = new Relay(context, new Outbox(context.database!, SERVICE), shard, items, starts);
    this.#instances = [...this.#instances.filter((instance) => !instance.process.stopped), { process, shard, relay }];
  }

  /** Often there is no room for further runs. */
  #capacity(process: VirtualProcess): StartCapacity {
    const roomOf = (): number => (this.#isCalm ? 100 : this.#int(3));
    return {
      get knownRoom() {
        return roomOf();
      },
      room: () => this.#call(process, roomOf),
      take: () => undefined,
      exists: ({ id }) => this.#call(process, () => this.#entries.has(`run/${id}`)),
      refusal: () => new KvorumError('ERR_OVERLOADED', 'too many runs'),
    };
  }

  #start(run: string, id: string): void {
    const ids = this.#starts.get(run) ?? new Set();
    this.#starts.set(run, ids.add(id));
  }

  /** A run ignores repeated messages. */
  #receive(key: string, n: number): void {
    if (this.#messages.has(key)) return;
    this.#messages.add(key);
    const run = key.split('/')[1]!;
    this.#received.set(run, [...(this.#received.get(run) ?? []), n]);
  }

  #pause(): void {
    const running = this.#instances.filter(({ process }) => !process.paused && !process.stopped);
    if (running.length === 0) return;
    const { process } = running[this.#int(running.length)]!;
    process.pause();
    this.#time.schedule(this.#random.float() * 300, () => process.resume());
  }

  #restore(entries: ReadonlyMap<string, Stored>): void {
    this.#entries.clear();
    for (const [key, entry] of entries) this.#entries.set(key, entry);
  }

  /** Reads the events behind its positions, and sometimes deletes what it has processed. */
  #subscribe(): void {
    const topicKeys = new TopicKeys('numbered');
    for (let shard = 0; shard < SHARDS; shard++) {
      const prefix = topicKeys.events(shard);
      const keys = [...this.#entries.keys()].filter((key) => key.startsWith(prefix)).toSorted();
      for (const key of keys) {
        const entryKey = parseEntryKey(key.slice(topicKeys.allEvents.length));
        for (const { position, body } of eventsOf(entryKey, Buffer.from(this.#entries.get(key)!.value))) {
          if (position <= (this.#positions.get(shard) ?? 0)) continue;
          const { data } = JSON.parse(Buffer.from(body).toString()) as StoredEvent;
          const { order, n } = data as Numbered;
          this.#delivered.set(order, [...(this.#delivered.get(order) ?? []), n]);
          this.#positions.set(shard, position);
        }
        if (this.#random.float() < 0.5) this.#entries.delete(key);
      }
    }
  }

  /** Returns a random integer from 0 to below `end`. */
  #int(end: number): number {
    return Math.floor(this.#random.float() * end);
  }

  #process(): VirtualProcess {
    return this.#time.process(() => this.#random.float(), { epochMs: EPOCH_MS });
  }

  #environment(process: VirtualProcess): KitContext['environment'] {
    return {
      now: () => process.now(),
      wallNow: () => process.wallTime(),
      random: process.random,
      after: (delayMs, task) => process.after(delayMs, task),
    };
  }

  #client(process: VirtualProcess, codec: Codec<unknown>): object {
    return {
      with: (other: Codec<unknown>) => this.#client(process, other),
      get: (key: string) =>
        this.#call(process, () => {
          const entry = this.#entries.get(key);
          return entry === undefined ? null : { ...entry, value: codec.decode(Buffer.from(entry.value)) };
        }),
      put: (key: string, value: unknown) => this.#call(process, () => this.#put(key, value)),
      count: ({ prefix }: { prefix: string }) =>
        this.#call(process, () => [...this.#entries.keys()].filter((key) => key.startsWith(prefix)).length),
      txn: (transaction: Transaction) => this.#call(process, () => this.#txn(transaction)),
    };
  }

  #context(process: VirtualProcess, database: Database | null, service = SERVICE): KitContext {
    return {
      service,
      environment: this.#environment(process),
      database,
      keys: new ServiceKeys(service),
      client: this.#client(process, text) as Client,
      instance: null,
      metrics: this.#metrics,
      report: (error) => this.errors.push(error),
    };
  }

  #txn(transaction: Transaction): unknown {
    const holds = transaction.if.every((guard) => {
      if (guard.target === 'shard') return guard.value === this.#token;
      const entry = 'key' in guard ? this.#entries.get(guard.key as string) : undefined;
      if (guard.target === 'value') return entry?.value === guard.value;
      if (guard.target === 'modRevision') return (entry?.modRevision ?? 0) === guard.value;
      return guard.target === 'version' && (entry === undefined) === (guard.operator === '=');
    });
    if (!holds) {
      const responses = transaction.else?.map(({ key }) => ({ entry: this.#entries.get(key) ?? null }));
      return { succeeded: false, responses };
    }
    for (const operation of transaction.then) {
      if (operation.type === 'put') this.#put(operation.key as string, operation.value);
    }
    return { succeeded: true, revision: this.#revision, responses: [] };
  }

  #put(key: string, value: unknown): void {
    const text = typeof value === 'string' ? value : JSON.stringify(value);
    this.#entries.set(key, { value: text, modRevision: ++this.#revision });
    if (key.startsWith(START)) this.#start(key.slice(START.length), text);
    if (key.startsWith(MESSAGE)) this.#receive(key, Number(text));
  }

  /** A call to the cluster, whose request or response may be lost. */
  async #call<T>(process: VirtualProcess, apply: () => T): Promise<T> {
    await this.#travel();
    const fate = this.#isCalm ? 1 : this.#random.float();
    if (fate < 0.05) return await this.#fail(process);
    const result = apply();
    await this.#travel();
    if (fate < 0.1) return await this.#fail(process);
    await arrival(process);
    return result;
  }

  async #fail(process: VirtualProcess): Promise<never> {
    await arrival(process);
    throw new KvorumError('ERR_TIMEOUT', 'no response', { outcome: 'unknown' });
  }

  #travel(): Promise<void> {
    return new Promise((resolve) => this.#time.schedule(this.#random.float() * 5, resolve));
  }
}

function writeOf(item: FlowItem, unique: string): FlowItemWrite {
  const run = `run/${item.id}`;
  if (item.type === 'start') return { if: [missing(run)], then: [put(run, ''), put(`${START}${item.id}`, unique)] };
  const message = `${MESSAGE}${item.id}/${unique}`;
  return { if: [exists(run)], then: [put(message, String(item.data)), put(`timer/${unique}`, '')] };
}

/** Resolves when the process runs, and never if it has ended. */
function arrival(process: VirtualProcess): Promise<void> {
  return new Promise((resolve) => process.enter(resolve));
}

/** The database as a process sees it that may be paused or killed before and after each call. */
function gated(database: Database, process: VirtualProcess): Database {
  const through = async <T>(call: () => Promise<T>): Promise<T> => {
    await arrival(process);
    const result = await call();
    await arrival(process);
    return result;
  };
  return {
    dialect: database.dialect,
    createTables: () => database.createTables(),
    query: (text, values) => through(() => database.query(text, values)),
    transaction: (work, options) => through(() => database.transaction(work, options)),
    claim: (shard: Shard) => through(() => database.claim(shard)),
    isUnavailable: (error) => database.isUnavailable(error),
  };
}
