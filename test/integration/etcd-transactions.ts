/**
 * EtcdTransactions is a load of transactions that write and read, with one client of etcd's API on
 * each member. A follower forwards them, so a command and its result may cross versions.
 *
 * Every acknowledged transaction must have read exactly what each member has at its revision.
 */
import { setTimeout as delay } from 'node:timers/promises';
import { expect } from 'vitest';

import { GrpcClient, type Message } from '../etcd/compare/grpc-client.ts';
import { until } from '../../src/lab/until.ts';
import { IS_THOROUGH } from '../support/seed.ts';

const ALL_KEYS = { key: 'etcd/', range_end: 'etcd0' };
const KEYS_OF_A_CLIENT = 4;
const VALUE_BYTES = 1000;
const PAUSE_MS = IS_THOROUGH ? 50 : 200;
/** Codes of gRPC for a member that is down, busy or without a leader. */
const NO_ANSWER = new Set([/* DEADLINE_EXCEEDED */ 4, /* RESOURCE_EXHAUSTED */ 8, /* UNAVAILABLE */ 14]);

interface Acknowledged {
  readonly key: string;
  readonly value: string;
  readonly answer: Message;
}

export class EtcdTransactions {
  readonly #urls: readonly string[];
  /** By member. */
  readonly #acknowledged: Acknowledged[][];
  readonly #failed: (error: unknown) => void;
  readonly #clients: Promise<unknown>;
  #isStopping = false;

  /** Starts the load. `failed` gets each error that a restart does not explain. */
  constructor(urls: readonly string[], failed: (error: unknown) => void) {
    this.#failed = failed;
    this.#urls = urls;
    this.#acknowledged = urls.map(() => []);
    this.#clients = Promise.all(urls.map((_, member) => this.#run(member)));
  }

  /** Number of acknowledged transactions, by member. */
  counts(): number[] {
    return this.#acknowledged.map(({ length }) => length);
  }

  async stop(): Promise<void> {
    this.#isStopping = true;
    await this.#clients;
  }

  /** Compares each answer with the history on another member. Call it after `stop`. */
  async expectSameHistory(): Promise<void> {
    await Promise.all(
      this.#acknowledged.map(async (transactions, member) => {
        const witness = new GrpcClient(this.#urls[(member + 1) % this.#urls.length]!);
        try {
          for (const transaction of transactions) await expectInHistory(witness, transaction);
        } finally {
          witness.close();
        }
      }),
    );
  }

  async #run(member: number): Promise<void> {
    let client = new GrpcClient(this.#urls[member]!);
    for (let number = 0; !this.#isStopping; number++) {
      const key = `etcd/${member}/${number % KEYS_OF_A_CLIENT}`;
      const value = `${number} `.padEnd(VALUE_BYTES, 'x');
      const answer = await client.call('KV.Txn', transactionOf(key, value, number % 2 === 0));
      if (answer['error'] === undefined) {
        this.#acknowledged[member]!.push({ key, value, answer });
      } else {
        if (!NO_ANSWER.has(answer['error'].code as number)) this.#failed(answer['error']);
        // A new client connects at once, where the old one would back off for seconds.
        client.close();
        client = new GrpcClient(this.#urls[member]!);
      }
      await delay(PAUSE_MS);
    }
    client.close();
  }
}

/** Reads all keys, puts one, and reads all again. `isNested` needs a command of feature level 5. */
function transactionOf(key: string, value: string, isNested: boolean): Message {
  const steps = [
    { request_range: ALL_KEYS },
    { request_put: { key, value, prev_kv: true } },
    { request_range: ALL_KEYS },
  ];
  return { success: isNested ? [{ request_txn: { success: steps } }] : steps };
}

async function expectInHistory(witness: GrpcClient, { key, value, answer }: Acknowledged): Promise<void> {
  const revision = answer['header'].revision as number;
  const [before, after] = await Promise.all([keysAt(witness, revision - 1), keysAt(witness, revision)]);
  const { responses } = answer['responses'][0].response_txn ?? answer;
  const [first, put, second] = responses as [Message, Message, Message];
  const what = `${key} at revision ${revision}`;
  expect(after, what).toContainEqual(expect.objectContaining({ key, value, mod_revision: revision }));
  expect(first['response_range'].kvs ?? [], what).toEqual(before);
  expect(put['response_put'].prev_kv, what).toEqual(before.find((entry) => entry['key'] === key));
  expect(second['response_range'].kvs, what).toEqual(after);
}

async function keysAt(client: GrpcClient, revision: number): Promise<Message[]> {
  const read = async (): Promise<Message | null> => {
    const answer = await client.call('KV.Range', { ...ALL_KEYS, revision });
    return NO_ANSWER.has(answer['error']?.code as number) ? null : answer;
  };
  const answer = await until(read, { what: `the keys at revision ${revision}` });
  expect(answer['error']).toBeUndefined();
  return (answer['kvs'] ?? []) as Message[];
}
