/**
 * Callers on every path to a cluster overwrite all bytes that they give and get. A model says what
 * each of them must get nevertheless.
 */
import assert from 'node:assert/strict';
import { join } from 'node:path';
import { afterEach, beforeEach, expect, test } from 'vitest';

import { bytes, connect, del, get, put, range, value, type Client, type Codec } from '../../src/client/index.ts';
import { startNode, type EmbeddedNode, type KvorumError } from '../../src/index.ts';
import { until } from '../../src/lab/until.ts';
import { simCluster } from '../../src/testing/index.ts';
import { Random } from '../../src/testing/random.ts';
import { freePorts } from '../support/processes/ports.ts';
import { TEST_SEED } from '../support/seed.ts';
import { testDirectory } from '../support/temporary-directory.ts';

const SECRET = 'a secret of this test, long enough';
const KIB = 1024;
const PATIENT = { timeoutMs: 30_000 };
/** Sizes at which a value takes another way: slabs, value files, the cache, blocks. */
const THRESHOLDS = [0, 64, 4 * KIB, 16 * KIB, 64 * KIB];
const LARGE_SIZES = [512 * KIB + 1, 900 * KIB];
const KEYS = ['k/a', 'k/b', 'k/c'];

type Found = { readonly value: Uint8Array } | null | undefined;

/** Calls of one caller. Each returns the entries that it has got, in the order of the answer. */
interface Caller {
  readonly name: string;
  put(key: Uint8Array, value: Uint8Array, once: string): Promise<{ revision: number; prev?: Found }>;
  putIfAbsent(key: Uint8Array, value: Uint8Array): Promise<unknown>;
  get(key: Uint8Array, revision?: number): Promise<Found>;
  delete(key: Uint8Array): Promise<{ revision: number; prev?: Found }>;
  list(start: Uint8Array, end: Uint8Array): Promise<readonly Found[]>;
  /** If the key has the value `old`: reads it, writes it, and reads the keys with `prefix`. */
  swap(key: Uint8Array, old: Uint8Array, next: Uint8Array, prefix: Uint8Array): Promise<[number, ...Found[]]>;
  /** Returns a function that waits for the next event: its entry, and the previous entry. */
  watch(prefix: Uint8Array): Promise<() => Promise<[Found, Found]>>;
}

function callerOfNode(name: string, node: EmbeddedNode): Caller {
  return {
    name,
    put: (key, written, once) => node.put(key, written, { ...PATIENT, prev: true, once: { key: once } }),
    putIfAbsent: (key, written) => node.put(key, written, { ...PATIENT, condition: { type: 'absent' } }),
    get: async (key, revision) => (await node.get(key, { ...PATIENT, revision })).entry,
    delete: (key) => node.delete(key, { ...PATIENT, prev: true }),
    list: async (start, end) => (await node.list({ ...PATIENT, start, end })).entries as readonly Found[],
    swap: async (key, old, next, prefix) => {
      const then = [{ get: { key } }, { put: { key, value: next, prev: true } }, { range: { prefix } }];
      const answer = await node.txn({ if: [{ target: 'value', key, operator: '=', value: old }], then }, PATIENT);
      const found = answer.responses.flatMap((step): readonly Found[] => {
        if ('get' in step) return [step.get];
        return 'put' in step ? [step.put.prev] : 'range' in step ? (step.range.entries as readonly Found[]) : [];
      });
      return [answer.revision, ...found];
    },
    watch: async (prefix) => {
      const watch = await node.watch({ ...PATIENT, prefix, prev: true });
      return async () => {
        for (;;) {
          const [event] = (watch.poll() ?? (await watch.next()).value).events;
          if (event !== undefined) return [event.type === 'put' ? event.entry : null, event.prev];
        }
      };
    },
  };
}

function callerOfClient(name: string, client: Client<Uint8Array>): Caller {
  return {
    name,
    put: (key, written, once) => client.put(key, written, { prev: true, once: { key: once } }),
    putIfAbsent: (key, written) => client.put(key, written, { condition: 'absent' }),
    get: (key, revision) => client.get(key, { revision }),
    delete: (key) => client.delete(key, { prev: true }),
    list: async (start, end) => (await client.list({ start, end })).entries,
    swap: async (key, old, next, prefix) => {
      const then = [get(key), put(key, next, { prev: true }), range({ prefix })] as const;
      const answer = await client.txn({ if: [value(key).is(old)], then });
      if (!answer.succeeded) return [answer.revision];
      const [read, written, listed] = answer.responses;
      return [answer.revision, read.entry, written.prev, ...listed.entries];
    },
    watch: async (prefix) => {
      const watch = client.watch({ prefix, prev: true });
      await watch.ready();
      return async () => {
        const event = (await watch.next()).value!.events[0]!;
        return [event.type === 'put' ? event : null, event.prev];
      };
    },
  };
}

/** Makes a call with copies of `given`, and overwrites these as soon as it has its promise. */
function lend<T>(given: readonly (string | Uint8Array)[], call: (...lent: Uint8Array[]) => T): T {
  const lent = given.map((each) => Buffer.from(each));
  const result = call(...lent);
  for (const each of lent) each.fill(0x78);
  return result;
}

/** Makes generated calls, and compares all that they get with its own copy of the history. */
class Model {
  readonly #random = new Random(TEST_SEED);
  readonly #values = new Map<string, Uint8Array>();
  readonly #history: { key: string; revision: number; written: Uint8Array }[] = [];
  /** Bytes that callers have got, each with the byte that its caller has filled it with. */
  #kept: [Uint8Array, number][] = [];
  #watches: [string, () => Promise<[Found, Found]>][] = [];
  #calls = 0;

  async run(callers: readonly Caller[], steps: number): Promise<void> {
    this.#watches = [];
    for (const caller of [...callers, ...callers]) {
      this.#watches.push([caller.name, await lend(['k/'], (prefix) => caller.watch(prefix))]);
    }
    for (const caller of callers) await this.#list(caller);
    for (const size of LARGE_SIZES) {
      await this.#put(this.#random.pick(callers), KEYS[0]!, this.#random.bytes(size));
      for (const caller of callers) await this.#get(caller, KEYS[0]!);
    }
    for (let step = 0; step < steps; step++) {
      const key = this.#random.pick(KEYS);
      await this.#step(callers[step % callers.length]!, key);
      const reader = this.#random.pick(callers);
      await Promise.all([reader, reader, this.#random.pick(callers)].map((each) => this.#get(each, key)));
    }
    const changed = this.#kept.filter(([got, fill]) => !Buffer.alloc(got.length, fill).equals(got));
    assert.equal(changed.length, 0, `values have changed in the hands of their callers, seed ${TEST_SEED}`);
    this.#kept = [];
  }

  async #step(caller: Caller, key: string): Promise<void> {
    const size = Math.max(1, this.#random.pick(THRESHOLDS) + this.#random.between(-80, 8));
    const next = this.#random.bytes(size);
    const old = this.#values.get(key);
    if (old === undefined) return this.#put(caller, key, next);
    return this.#random.pick([
      () => this.#put(caller, key, next),
      () => this.#swap(caller, key, old, next),
      () => this.#list(caller),
      async () => {
        const { revision, prev } = await lend([key], (lent) => caller.delete(lent));
        this.#take(`delete of ${caller.name}`, [prev], [old]);
        await this.#changed(key, revision, undefined);
      },
      async () => {
        const error = await lend([key, next], (...[k, v]) => caller.putIfAbsent(k!, v!)).catch((e: unknown) => e);
        assert.equal((error as KvorumError).code, 'ERR_CAS_FAILED');
        this.#take(`failed condition of ${caller.name}`, [(error as KvorumError).details['current'] as Found], [old]);
      },
      async () => {
        const past = this.#random.pick(this.#history);
        const found = await lend([past.key], (lent) => caller.get(lent, past.revision));
        this.#take(`history of ${caller.name}`, [found], [past.written]);
      },
    ])();
  }

  async #put(caller: Caller, key: string, next: Uint8Array): Promise<void> {
    const once = `put-${this.#calls++}`;
    const old = this.#values.get(key);
    const write = () => lend([key, next], (k, v) => caller.put(k, v, once));
    const { revision, prev } = await write();
    this.#take(`put of ${caller.name}`, [prev], [old]);
    await this.#changed(key, revision, next);
    for (let i = 0; i < 2; i++) this.#take(`repeated put of ${caller.name}`, [(await write()).prev], [old]);
  }

  async #swap(caller: Caller, key: string, old: Uint8Array, next: Uint8Array): Promise<void> {
    const [revision, ...found] = await lend([key, old, next, key], (k, o, n, prefix) => caller.swap(k, o, n, prefix));
    this.#take(`transaction of ${caller.name}`, found, [old, old, next]);
    await this.#changed(key, revision, next);
  }

  async #get(caller: Caller, key: string): Promise<void> {
    this.#take(`get of ${caller.name}`, [await lend([key], (lent) => caller.get(lent))], [this.#values.get(key)]);
  }

  async #list(caller: Caller): Promise<void> {
    const expected = KEYS.flatMap((key) => this.#values.get(key) ?? []);
    this.#take(`list of ${caller.name}`, await lend(['k/', 'k0'], (start, end) => caller.list(start, end)), expected);
  }

  async #changed(key: string, revision: number, written: Uint8Array | undefined): Promise<void> {
    const old = this.#values.get(key);
    if (written === undefined) this.#values.delete(key);
    else {
      this.#values.set(key, written);
      this.#history.push({ key, revision, written });
    }
    for (const [name, next] of this.#watches) this.#take(`watch of ${name}`, await next(), [written, old]);
  }

  /** Compares values with the model, and overwrites each before it looks at the next. */
  #take(what: string, found: readonly Found[], expected: readonly (Uint8Array | undefined)[]): void {
    assert.equal(found.length, expected.length, `${what} got ${found.length} values, seed ${TEST_SEED}`);
    found.forEach((entry, at) => {
      const wanted = expected[at];
      const isRight = entry && wanted ? Buffer.compare(entry.value, wanted) === 0 : !entry && !wanted;
      if (!isRight) assert.fail(`${what} got a wrong value for ${wanted?.length} bytes, seed ${TEST_SEED}`);
      if (!entry) return;
      const fill = this.#calls++ % 200;
      entry.value.fill(fill);
      if (entry.value.length <= 17 * KIB) this.#kept.push([entry.value, fill]);
    });
  }
}

let directory: string;
let open: AsyncDisposable[];

beforeEach(() => {
  directory = testDirectory();
  open = [];
});
afterEach(() => closeAll());

async function closeAll(): Promise<void> {
  for (const each of open.splice(0).toReversed()) await each[Symbol.asyncDispose]();
}

function opened<T extends AsyncDisposable>(each: T): T {
  open.push(each);
  return each;
}

async function start(name: string, options: Parameters<typeof startNode>[0] = {}): Promise<EmbeddedNode> {
  return opened(await startNode({ name, dataDir: join(directory, name), secret: SECRET, ...options }));
}

test('no caller on any path changes the store or the bytes of another caller', { timeout: 180_000 }, async () => {
  const model = new Model();
  // After the restart, the values come from the files, and then from the cache.
  for (const steps of [56, 24]) {
    const member = await start('n1', { http: { port: 0 } });
    const isolated = await start('n2', { join: [member.address], role: 'learner', isolate: true });
    // If a member dialled the agent too, its link could replace the agent's own and fail a call.
    const advertise = `127.0.0.1:${(await freePorts(1))[0]}`;
    const agent = await start('a1', { join: [member.address], role: 'agent', listen: '127.0.0.1:0', advertise });
    // A restarted agent starts without a member, and its own calls do not wait for one.
    await until(() => agent.readiness().ready, { what: 'the agent has a member' });
    const options = { timeout: '30s', attemptTimeout: '30s' } as const;
    const callers = Object.entries({ member, isolated, agent }).flatMap(([name, node]) => [
      callerOfNode(name, node),
      callerOfClient(`the client of ${name}`, node.client(options).with(bytes)),
    ]);
    for (const url of [member.url!, `kvorum://${member.address}`]) {
      callers.push(callerOfClient(url, opened(connect(url, { ...options, secret: SECRET })).with(bytes)));
    }
    await expect(model.run(callers, steps)).resolves.toBeUndefined();
    await closeAll();
  }
});

test('no client of a simulated cluster changes the store or the bytes of another client', async () => {
  const cluster = await simCluster({ seed: TEST_SEED });
  const callers = ['c1', 'c2'].map((name) => callerOfClient(name, cluster.client().with(bytes)));
  await expect(cluster.run(new Model().run(callers, 60))).resolves.toBeUndefined();
  cluster.close();
});

test('a retry sends the bytes that the call was given', async () => {
  const node = await start('n1', { http: { port: 0 } });
  let requests = 0;
  const everyOther: typeof fetch = (url, init) =>
    requests++ % 2 === 0 ? Promise.reject(new TypeError('fetch failed')) : fetch(url, init);
  const client = opened(connect(node.url!, { fetch: everyOther, backoff: { baseMs: 1 } })).with(bytes);
  const keys = async (): Promise<string[]> => (await node.list({ prefix: 'r/' })).entries.map(({ key }) => key);
  for (const key of ['r/a', 'r/b', 'r/c', 'r/d']) await lend([key, key], (k, v) => client.put(k, v));
  const values: string[] = [];
  for await (const entry of lend(['r/'], (prefix) => client.entries({ prefix, limit: 3 }))) {
    values.push(Buffer.from(entry.value).toString());
  }
  expect(values).toEqual(['r/a', 'r/b', 'r/c', 'r/d']);
  await lend(['r/a'], (key) => client.txn({ then: [del(key)] }));
  await lend(['r/b', 'r/c'], (start, end) => client.deleteRange({ start, end }));
  expect(await keys()).toEqual(['r/c', 'r/d']);
  await lend(['r/c'], (prefix) => node.deleteRange({ prefix }));
  expect(await keys()).toEqual(['r/d']);
});

test('a codec may use one buffer for all values, and decode a value in place', async () => {
  const scratch = new Uint8Array(8 * KIB);
  const codec: Codec<number> = {
    contentType: 'application/octet-stream',
    encode: (number) => scratch.fill(number),
    decode: (stored) => ++stored[0]! - 1,
  };
  const client = (await start('n1')).client().with(codec);
  await Promise.all([client.put('a', 1), client.txn({ then: [put('b', 2), put('c', 3)] })]);
  for (let i = 0; i < 2; i++) expect((await client.list()).entries.map((entry) => entry.value)).toEqual([1, 2, 3]);
});

test('the DHT shares no bytes with its callers', async () => {
  const first = await start('n1');
  const nodes = [first, await start('a1', { join: [first.address], role: 'agent' })];
  for (const writer of nodes) {
    await lend([writer.name], (lent) => writer.dht.put(`of-${writer.name}`, lent));
    for (const reader of [...nodes, ...nodes]) {
      const { record } = await reader.dht.get(`of-${writer.name}`);
      expect(Buffer.from(record!.value).toString()).toBe(writer.name);
      record!.value.fill(0);
    }
  }
});
