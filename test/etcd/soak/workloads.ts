/** Operations of the soak test over gRPC, in the formats of three models of the checker. */
import type { Etcd3, ICompare, IKeyValue, IRequestOp } from 'etcd3';

import type { Defect } from './defects.ts';
import type { WatchedKeys } from './watch-client.ts';

export const WATCHED = 'watched/';
/** Prefix of the registers and lists. Each round has keys of its own. */
export const SCRATCH = 'scratch/';
const GROUPS = 100;
const KEYS_PER_GROUP = 20;
/** Few keys, so that operations conflict. */
const REGISTERS = 3;
const LISTS = ['a', 'b', 'c', 'd'] as const;
/** Transactions on one set of lists. Bounds the length of a list. */
const TXNS_PER_SET = 150;

export type SoakModel = 'watch' | 'revisions' | 'txn';

/** Result of a transaction whose condition failed, so that it had no effect. */
export const CONFLICT = Symbol('conflict');

export interface Invocation {
  readonly model: SoakModel;
  readonly op: string;
  readonly key: string;
  readonly input: unknown;
  /** Resolves with the output of the operation. */
  readonly perform: (client: Etcd3) => Promise<unknown>;
}

type Step = readonly ['append', key: string, element: number] | readonly ['r', key: string, list: null];

/** Keys of a client's watch: the first has all keys, each tenth a group, the others one key. */
export function watchedKeys(index: number, random: () => number): WatchedKeys {
  if (index === 0) return { key: WATCHED, isPrefix: true };
  return index % 10 === 0 ? { key: group(random), isPrefix: true } : { key: watchedKey(random), isPrefix: false };
}

export class Workloads {
  readonly #random: () => number;
  readonly #defect: Defect | null;
  /** Register → its revision in the last read. */
  readonly #readRevisions = new Map<string, number>();
  #prefix = SCRATCH;
  #lastWatchedKey = `${WATCHED}0/0`;
  #values = 0;
  #txns = 0;

  constructor(random: () => number, defect: Defect | null) {
    this.#random = random;
    this.#defect = defect;
  }

  beginRound(round: number): void {
    this.#prefix = `${SCRATCH}${round}/`;
    this.#readRevisions.clear();
  }

  next(): Invocation {
    const draw = this.#random();
    if (draw < 0.45) return this.#watchedWrite();
    return draw < 0.8 ? this.#registerOperation() : this.#listTransaction();
  }

  #watchedWrite(): Invocation {
    const draw = this.#random();
    if (draw < 0.15) return remove('watch', this.#lastWatchedKey);
    this.#lastWatchedKey = watchedKey(this.#random);
    if (draw < 0.7) return put('watch', this.#lastWatchedKey, this.#newValue());
    const prefix = group(this.#random);
    const keys = new Set([this.#lastWatchedKey, watchedKey(this.#random, prefix), watchedKey(this.#random, prefix)]);
    const input = [...keys].map((key) => ({ op: 'put', key, value: this.#newValue() }));
    const success = input.map(({ key, value }) => putRequest(key, value));
    const perform = async ({ kv }: Etcd3): Promise<number> => Number((await kv.txn({ success })).header.revision);
    return { model: 'watch', op: 'batch', key: WATCHED, input, perform };
  }

  #registerOperation(): Invocation {
    const key = `${this.#prefix}register/${Math.floor(this.#random() * REGISTERS)}`;
    const draw = this.#random();
    if (draw < 0.5) return { model: 'revisions', op: 'get', key, input: null, perform: (etcd) => this.#get(etcd, key) };
    if (draw < 0.7) return put('revisions', key, this.#newValue());
    if (draw < 0.75) return remove('revisions', key);
    const input = { revision: this.#readRevisions.get(key) ?? 0, value: this.#newValue() };
    const perform = async ({ kv }: Etcd3): Promise<number | false> => {
      const request = { compare: [isAt(key, input.revision)], success: [putRequest(key, input.value)] };
      const { succeeded, header } = await kv.txn(request);
      return succeeded && Number(header.revision);
    };
    return { model: 'revisions', op: 'casRevision', key, input, perform };
  }

  async #get({ kv }: Etcd3, key: string): Promise<object> {
    // The defect reads the state of the previous read.
    const revision = this.#defect === 'stale-read' ? (this.#readRevisions.get(key) ?? 0) : 0;
    const { kvs, header } = await kv.range({ key: Buffer.from(key), revision });
    const [entry] = kvs;
    const modRevision = entry === undefined ? null : Number(entry.mod_revision);
    this.#readRevisions.set(key, modRevision ?? 0);
    return { value: entry?.value.toString() ?? null, modRevision, revision: Number(header.revision) };
  }

  #listTransaction(): Invocation {
    const prefix = `${this.#prefix}lists/${Math.floor(this.#txns++ / TXNS_PER_SET)}/`;
    const steps = LISTS.map((name): Step =>
      this.#random() < 0.35 ? ['append', prefix + name, ++this.#values] : ['r', prefix + name, null],
    );
    return { model: 'txn', op: 'txn', key: prefix, input: steps, perform: (etcd) => this.#transact(etcd, steps) };
  }

  /** Reads the lists to append to. The transaction then requires that none has changed. */
  async #transact({ kv }: Etcd3, steps: readonly Step[]): Promise<unknown> {
    const compare: ICompare[] = [];
    const success: IRequestOp[] = [];
    for (const [kind, key, element] of steps) {
      if (kind === 'r') {
        success.push({ request_range: { key: Buffer.from(key) } });
        continue;
      }
      const [entry] = (await kv.range({ key: Buffer.from(key) })).kvs;
      const list = listOf(entry) ?? [];
      if (this.#defect === 'lost-append') list.pop();
      compare.push(isAt(key, Number(entry?.mod_revision ?? 0)));
      success.push(putRequest(key, JSON.stringify([...list, element])));
    }
    const { succeeded, responses } = await kv.txn({ compare, success });
    if (!succeeded) return CONFLICT;
    return steps.map((step, at) =>
      step[0] === 'r' ? ['r', step[1], listOf(responses[at]?.response_range.kvs[0])] : step,
    );
  }

  #newValue(): string {
    return `v${++this.#values}`;
  }
}

function group(random: () => number): string {
  return `${WATCHED}${Math.floor(random() * GROUPS)}/`;
}

function watchedKey(random: () => number, prefix = group(random)): string {
  return `${prefix}${Math.floor(random() * KEYS_PER_GROUP)}`;
}

function put(model: SoakModel, key: string, value: string): Invocation {
  const perform = async ({ kv }: Etcd3): Promise<number> =>
    Number((await kv.put({ key: Buffer.from(key), value: Buffer.from(value) })).header.revision);
  return { model, op: 'put', key, input: value, perform };
}

function remove(model: SoakModel, key: string): Invocation {
  const perform = async ({ kv }: Etcd3): Promise<object> => {
    const { header, deleted } = await kv.deleteRange({ key: Buffer.from(key) });
    return { revision: Number(header.revision), deleted: Number(deleted) };
  };
  return { model, op: 'delete', key, input: null, perform };
}

function putRequest(key: string, value: string): IRequestOp {
  return { request_put: { key: Buffer.from(key), value: Buffer.from(value) } };
}

function isAt(key: string, modRevision: number): ICompare {
  return { key: Buffer.from(key), target: 'Mod', result: 'Equal', mod_revision: modRevision };
}

function listOf(entry: IKeyValue | undefined): number[] | null {
  return entry === undefined ? null : (JSON.parse(entry.value.toString()) as number[]);
}
