/** The rules of `update` and of entities, one by one. histories.slow.test.ts has the faults. */
import { AsyncLocalStorage } from 'node:async_hooks';
import { once } from 'node:events';
import { DatabaseSync } from 'node:sqlite';
import { beforeEach, describe, expect, onTestFinished, test, vi } from 'vitest';
import { z } from 'zod';

import {
  bytes,
  FENCE_SQL,
  json,
  type Client,
  type Entities,
  type KvorumError,
  type Shard,
  type ShardInstance,
} from '../../../src/client/index.ts';
import { MAX_CALLS_OF_KEY } from '../../../src/client/calls/sharing-call.ts';
import { MAX_UNKNOWN_OUTCOMES } from '../../../src/client/updates/value-cache.ts';
import { simCluster, type SimCluster } from '../../../src/testing/index.ts';
import { linkedClient, type LinkedClient } from '../generated/lock-link.ts';

const INVALID = 'ERR_INVALID_ARGUMENT';
let cluster: SimCluster;
let client: Client;
let link: LinkedClient['link'];

beforeEach(async () => {
  cluster = await simCluster({ seed: 1, nodes: 1 });
  ({ client, link } = linkedClient(cluster));
  return () => cluster.close();
});

/** Resolves with the value or the error code of each call. */
const all = (...calls: Promise<unknown>[]): Promise<unknown[]> =>
  cluster.run(Promise.all(calls.map((call) => call.catch((error: KvorumError) => error.code ?? error.message))));
const append = (text: string) => (old: string | null) => (old ?? '') + text;
const plusOne = (count: number | null): number => (count ?? 0) + 1;

/** Makes an update of the cached entity `a` time out. Its request arrives after `lateMs`. */
async function delayUpdate(
  counts: Entities<number>,
  next: number | null,
  lateMs: number,
  signal?: AbortSignal,
): Promise<void> {
  const change = (): number | null => ((link.lateMs = lateMs), next);
  await expect(cluster.run(counts.update('a', change, { timeout: 100, signal }))).rejects.toMatchObject({
    outcome: 'unknown',
  });
  link.lateMs = 0;
}

describe('update', () => {
  test('waiting changes share a commit in their order, even across scopes', async () => {
    const calls = [
      client.update('s/k', append('a')),
      client.scoped('s/').update('k', append('b')),
      client.update('s/k', append('c')),
    ];
    expect(await all(...calls)).toEqual(['a', 'ab', 'abc']);
    expect(await all(client.get('s/k'))).toMatchObject([{ value: 'abc', version: 1 }]);
  });

  test('a key keeps its lease until a change deletes it', async () => {
    const lease = await cluster.run(client.lease());
    await all(client.put('k', 'a', { lease }));
    await all(client.update('k', append('b')));
    expect(await all(client.get('k'))).toMatchObject([{ value: 'ab', lease: lease.id }]);
    expect(
      await all(
        client.update('k', () => null),
        client.update('k', append('c')),
      ),
    ).toEqual([null, 'c']);
    expect(await all(client.get('k'))).toMatchObject([{ lease: null }]);
    await all(client.update('k', () => null));
    expect(await all(client.get('k'))).toEqual([null]);
  });

  test('a promise, undefined, NaN and an idempotency key are refused', async () => {
    const values = client.with(json());
    const results = await all(
      // @ts-expect-error -- a promise
      values.update('k', async () => 1),
      // @ts-expect-error -- no result
      values.update('k', () => undefined),
      values.update('k', () => Number.NaN),
      // @ts-expect-error -- no such option
      values.update('k', () => 1, { once: { key: 'a' } }),
    );
    expect([...results, ...(await all(client.get('k')))]).toEqual([INVALID, INVALID, INVALID, INVALID, null]);
  });

  test('an async change gets the advice to await outside of the update', async () => {
    const change = (async () => 1) as never;
    await expect(cluster.run(client.with(json()).update('k', change))).rejects.toThrow('must be synchronous');
  });

  test('a change that throws or is too large leaves no trace, and fails no other', async () => {
    const spoil = (stored: Uint8Array | null): never => {
      stored!.fill(0);
      throw new Error('mine');
    };
    const results = await all(
      client.update('k', append('a')),
      client.with(bytes).update('k', spoil),
      client.update('k', append('x'.repeat(1_600_000))).then(() => 'stored'),
      client.update('k', (old) => `${old!.slice(0, 2)}b`),
    );
    expect(results).toEqual(['a', 'mine', 'ERR_TOO_LARGE', 'ab']);
    expect(await all(client.with(bytes).update('k', spoil), client.update('k', append('c')))).toEqual(['mine', 'abc']);
  });

  test('replace erases unknown fields, and stores a choice that equals the default', async () => {
    const users = client.typed(z.object({ id: z.number(), newsletter: z.boolean().default(false) }));
    await all(client.put('u', '{"id":7,"email":"e"}'));
    const change = (user: { id: number } | null) => ({ ...user!, newsletter: false });
    expect(await all(users.update('u', change, { replace: 'yes' as never }))).toEqual([INVALID]);
    await all(users.update('u', change));
    expect(await all(client.get('u'))).toMatchObject([{ value: '{"id":7,"email":"e"}' }]);
    await all(users.update('u', change, { replace: true }));
    expect(await all(client.get('u'))).toMatchObject([{ value: '{"id":7,"newsletter":false}' }]);
  });

  test('clients that change one key at once lose no update', async () => {
    const clients = Array.from({ length: 8 }, () => cluster.client().with(json<number>()));
    expect(new Set(await all(...clients.map((each) => each.update('k', plusOne))))).toEqual(
      new Set([1, 2, 3, 4, 5, 6, 7, 8]),
    );
  });

  test('updates whose answer is lost with their session are unknown, and not tried again', async () => {
    await all(client.put('k', ''));
    const lose = (old: string | null): string => ((link.losesAnswers = old === ''), `${old}a`);
    const calls = [lose, append('b')].map((change) =>
      client.update('k', change).catch(({ outcome }: KvorumError) => outcome),
    );
    await cluster.advance(100);
    const other = cluster.client();
    for (const { id } of await cluster.run(other.leases())) await cluster.run(other.revoke(id));
    link.losesAnswers = false;
    expect(await all(...calls)).toEqual(['unknown', 'unknown']);
    expect(await all(other.get('k'))).toMatchObject([{ value: 'ab' }]);
  });

  test('a waiting change that is aborted is never called', async () => {
    const abort = new AbortController();
    const calls = [client.update('k', append('a'), { signal: abort.signal }), client.update('k', append('b'))];
    abort.abort(new Error('mine'));
    expect(await all(...calls)).toEqual(['mine', 'b']);
  });

  test('a flood on one key is refused at once, loses nothing, and stalls no other key', async () => {
    const counts = client.with(json<number>());
    const flood = Array.from({ length: MAX_CALLS_OF_KEY }, () => counts.update('hot', plusOne));
    expect(await all(counts.update('hot', plusOne), counts.update('other', plusOne))).toEqual(['ERR_OVERLOADED', 1]);
    expect((await cluster.run(counts.get('hot')))?.value ?? 0).toBeLessThan(MAX_CALLS_OF_KEY / 2);
    expect((await cluster.run(Promise.all(flood))).at(-1)).toBe(MAX_CALLS_OF_KEY);
  });
});

describe('entities', () => {
  let instance: ShardInstance;
  beforeEach(async () => {
    instance = await cluster.run(client.shards('counts').join({ shards: 16, oneAtATime: true }));
    await cluster.until(() => instance.owned.length === 16, 'the instance has its shards');
  });

  test('an edit by hand is not overwritten, and a read ends with the lease', async () => {
    const counts = instance.entities<number>({ prefix: 'n/' });
    await all(counts.update('a', plusOne));
    await all(client.put('n/a', '7'));
    expect(await all(counts.update('a', plusOne))).toEqual([8]);
    expect(await all(counts.get('a'))).toEqual([8]);
    link.isCut = true;
    await cluster.advance('5s');
    expect(await all(counts.get('a'))).toEqual(['ERR_NOT_OWNER']);
  });

  test('callers that repeat their updates keep sharing one commit', async () => {
    const counts = instance.entities<number>({ prefix: 'n/' });
    const repeat = async (): Promise<void> => {
      for (let left = 5; left > 0; left--) await counts.update('a', plusOne);
    };
    await all(...Array.from({ length: 8 }, repeat));
    expect(await all(client.get('n/a'))).toMatchObject([{ value: '40', version: 5 }]);
  });

  test('a read sees the write of another client immediately, even alongside an earlier read', async () => {
    const counts = instance.entities<number>({ prefix: 'n/' });
    const other = cluster.client();
    await all(counts.update('a', plusOne));
    for (const written of [5, 6, 7]) {
      const writing = other.put('n/a', String(written)).then(() => counts.get('a'));
      expect((await all(counts.get('a'), writing))[1]).toBe(written);
    }
  });

  test('an unknown option of get or update is refused', async () => {
    const counts = instance.entities<number>({ prefix: 'n/' });
    const calls = [counts.get('a', { timeoutMs: 1 } as never), counts.update('a', plusOne, { replce: true } as never)];
    expect(await all(...calls)).toEqual(['ERR_INVALID_ARGUMENT', 'ERR_INVALID_ARGUMENT']);
  });

  test('two spellings of an id and plain SQL lose no update of a row, and old => old saves nothing', async () => {
    const db = new DatabaseSync(':memory:');
    onTestFinished(() => db.close());
    db.exec(
      `${FENCE_SQL.table}; create table counts (id integer primary key, n int); insert into counts values (42, 0)`,
    );
    let saves = 0;
    const counts = instance.entities<number>({
      db,
      load: (own: DatabaseSync, id) => own.prepare('select n from counts where id = ?').get(id)?.['n'] as number,
      save: (own: DatabaseSync, id, n) => (saves++, own.prepare('update counts set n = ? where id = ?').run(n, id)),
    });
    for (const id of ['42', '042', '42', '042']) await all(counts.update(id, plusOne));
    db.exec('update counts set n = n + 10');
    expect([await all(counts.update('42', (old) => old)), saves]).toEqual([[14], 4]);
  });

  test('on SQLite, other code is never inside the transaction of an update, and loses no write', async () => {
    const db = new DatabaseSync(':memory:');
    onTestFinished(() => db.close());
    db.exec(`${FENCE_SQL.table}; create table counts (n int); insert into counts values (0)`);
    const counts = instance.entities<number>({
      db,
      load: (own: DatabaseSync) => own.prepare('select n from counts').get()?.['n'] as number,
      save: (own: DatabaseSync, _, n) => own.prepare('update counts set n = ?').run(n),
    });
    const writeBeside = async (): Promise<void> => {
      for (let left = 500; left > 0; left--) {
        await Promise.resolve();
        db.exec('begin; update counts set n = n + 1; commit');
      }
    };
    expect(await all(counts.update('a', plusOne), writeBeside())).toEqual([expect.any(Number), undefined]);
    expect(db.prepare('select n from counts').all()).toEqual([{ n: 501 }]);
  });

  test('save gets the output of the schema', async () => {
    const db = new DatabaseSync(':memory:');
    onTestFinished(() => db.close());
    db.exec(FENCE_SQL.table);
    const schema = z.object({ mail: z.string().trim(), plan: z.string().default('free'), since: z.coerce.date() });
    const saved: unknown[] = [];
    const users = instance.entities({ db, schema, load: () => null, save: (_, _id, user) => saved.push(user) });
    const answers = await all(users.update('a', () => ({ mail: ' a ', since: 0, isAdmin: true }) as never));
    expect([...answers, ...saved]).toEqual([1, 2].map(() => ({ mail: 'a', plan: 'free', since: new Date(0) })));
  });

  function cartsDatabase(): DatabaseSync {
    const db = new DatabaseSync(':memory:');
    onTestFinished(() => db.close());
    db.exec(`${FENCE_SQL.table}; create table carts (id text primary key, opened text, n int)`);
    return db;
  }

  interface Cart {
    readonly opened: string;
    readonly n: number;
  }
  const LOAD_CART = 'select opened, n from carts where id = ?';
  const SAVE_CART = 'replace into carts values (?, ?, ?)';
  const addItem = <T extends { readonly n: number }>(cart: T | null): T => ({ ...cart!, n: cart!.n + 1 });

  test.for([
    { through: 'the connection', soleWriter: false },
    { through: 'the database', soleWriter: false },
    { through: 'the connection', soleWriter: true },
  ])('a random fallback of load is saved, and no other write is lost: %j', async ({ through, soleWriter }) => {
    const db = cartsDatabase();
    let serial = 0;
    const carts = instance.entities<Cart>({
      db,
      soleWriter,
      load: (own: DatabaseSync, id) =>
        ((through === 'the database' ? db : own).prepare(LOAD_CART).get(id) as never) ?? {
          opened: `t${++serial}`,
          n: 0,
        },
      save: (own: DatabaseSync, id, cart) => own.prepare(SAVE_CART).run(id, cart!.opened, cart!.n),
    });
    expect(await all(carts.update('a', addItem))).toEqual([{ opened: 't1', n: 1 }]);
    expect(db.prepare(LOAD_CART).get('a')).toEqual({ opened: 't1', n: 1 });
    if (soleWriter) return;
    const insertFirst = (cart: Cart | null): Cart => (
      db.exec("insert or ignore into carts values ('b', 'other', 5)"),
      addItem(cart)
    );
    expect(await all(carts.update('b', insertFirst))).toEqual([{ opened: 'other', n: 6 }]);
  });

  test.for([false, true])(
    'an update to the fallback of load creates the row once; soleWriter: %s',
    async (soleWriter) => {
      const db = cartsDatabase();
      const save = vi.fn<(own: DatabaseSync, id: string, cart: Cart | null) => unknown>((own, id, cart) =>
        own.prepare(SAVE_CART).run(id, cart!.opened, cart!.n),
      );
      const empty = { opened: 'now', n: 0 };
      const load = (own: DatabaseSync, id: string): Cart => (own.prepare(LOAD_CART).get(id) as never) ?? empty;
      const carts = instance.entities<Cart>({ db, soleWriter, load, save });
      await all(carts.get('a'));
      for (const change of [() => empty, () => empty, (old: Cart | null) => old]) await all(carts.update('a', change));
      expect([db.prepare(LOAD_CART).get('a'), save.mock.calls.length]).toEqual([empty, 1]);
      await all(carts.update('a', () => empty, { replace: true }));
      expect(save).toHaveBeenCalledTimes(2);
    },
  );

  test.for([false, true])(
    'SQLite stores a Date of the schema, however save binds it; soleWriter: %s',
    async (soleWriter) => {
      const db = cartsDatabase();
      const opened = '2027-01-02T10:00:00.000Z';
      const schema = z.object({ opened: z.coerce.date(), n: z.number() });
      // oxlint-disable-next-line typescript/no-explicit-any -- SQLite's types refuse a Date
      const saves: ((own: DatabaseSync, id: string, cart: any) => unknown)[] = [
        (own, id, cart) => own.prepare('update carts set opened = ?, n = ? where id = ?').run(cart.opened, cart.n, id),
        (own, id, cart) => own.prepare('replace into carts values (:id, :opened, :n)').run({ id, ...cart }),
        (_, id, cart) => db.prepare(SAVE_CART).run(id, cart.opened, cart.n),
        (own, id, cart) => own.prepare(SAVE_CART).run(id, cart.opened.toISOString(), cart.n),
      ];
      db.prepare(SAVE_CART).run('a', opened, 0);
      const load = (own: DatabaseSync, id: string): never => own.prepare(LOAD_CART).get(id) as never;
      for (const [at, save] of saves.entries()) {
        await all(instance.entities({ db, schema, soleWriter, load, save }).update('a', addItem));
        expect(db.prepare(LOAD_CART).get('a')).toEqual({ opened, n: at + 1 });
      }
      const refuse = vi.fn<() => never>(() => {
        throw new TypeError('too late');
      });
      const refusing = instance.entities({ db, schema, soleWriter, load, save: refuse });
      expect([await all(refusing.update('a', addItem)), refuse.mock.calls.length]).toEqual([['too late'], 1]);
    },
  );

  test.for(['another statement', 'a clock'])('another writer is noticed if load also uses %s', async (kind) => {
    const db = cartsDatabase();
    db.prepare(SAVE_CART).run('a', '', 10);
    let ticks = 0;
    const carts = instance.entities<{ n: number }>({
      db,
      load(own: DatabaseSync, id) {
        own.prepare('select 1 where false').all();
        const { n } = (kind === 'a clock' ? own : db).prepare(LOAD_CART).get(id) as { n: number };
        return { n: kind === 'a clock' ? n + ++ticks / 1000 : n };
      },
      save: (own: DatabaseSync, id, cart) => own.prepare(SAVE_CART).run(id, '', Math.round(cart!.n)),
    });
    await all(carts.update('a', (cart) => (db.exec('update carts set n = 110 where n = 10'), addItem(cart))));
    expect(db.prepare(LOAD_CART).get('a')).toMatchObject({ n: 111 });
  });

  test('a load that changes the rows it has read, or whose SQL is random, is no fallback and no conflict', async () => {
    const db = cartsDatabase();
    db.exec("insert into carts values ('a', null, 0)");
    const loads: ((own: DatabaseSync) => unknown)[] = [
      (own) => own.prepare('select n from carts').all().pop(),
      (own) => Object.assign(own.prepare('select n from carts').get()!, { opened: crypto.randomUUID() }),
      (own) => own.prepare('select n, hex(randomblob(8)) as opened from carts').get(),
    ];
    for (const load of loads) {
      const save = vi.fn<() => void>();
      const carts = instance.entities<{ n: number }>({ db, load: load as never, save });
      await all(carts.update('a', (old) => old));
      expect([await all(carts.update('a', addItem)), save.mock.calls.length]).toMatchObject([[{ n: 1 }], 1]);
    }
  });

  test.for(['its SQL', 'an iterator'])('a number that varies by %s hides no other writer', async (kind) => {
    const db = cartsDatabase();
    db.prepare(SAVE_CART).run('a', '', 10);
    let ticks = 0;
    const carts = instance.entities<{ n: number }>({
      db,
      // After the first attempt, the clock stands still.
      load(own: DatabaseSync) {
        const time = Math.min(++ticks, 3) / 1000;
        if (kind === 'its SQL') return own.prepare('select n + ? as n from carts').get(time) as { n: number };
        return { n: Number([...own.prepare('select n from carts').iterate()][0]!['n']) + time };
      },
      save: (own: DatabaseSync, id, cart) => own.prepare(SAVE_CART).run(id, '', Math.round(cart!.n)),
    });
    await all(carts.update('a', (cart) => (db.exec('update carts set n = 110 where n = 10'), addItem(cart))));
    expect(db.prepare(LOAD_CART).get('a')).toMatchObject({ n: 111 });
  });

  test('an empty list of child rows is no fallback, and a sole writer gets the fallback after a deletion', async () => {
    const db = cartsDatabase();
    const save = vi.fn<() => void>();
    const load = (own: DatabaseSync, id: string): unknown[] => own.prepare(LOAD_CART).all(id);
    await all(instance.entities({ db, load, save }).update('a', () => []));
    expect(save).not.toHaveBeenCalled();
    const counts = instance.entities<number>({ db, soleWriter: true, load: () => 0, save });
    await all(counts.update('a', () => null));
    expect(await all(counts.get('a'))).toEqual([0]);
  });

  test('a sole writer loads a row once, and save still gets its untouched bytes', async () => {
    const db = cartsDatabase();
    const seal = Buffer.from('ok');
    const load = vi.fn<() => { seal: Buffer; n: number }>(() => ({ seal, n: 0 }));
    const saved: unknown[] = [];
    const carts = instance.entities({ db, soleWriter: true, load, save: (_, _id, cart) => saved.push(cart) });
    for (let left = 2; left > 0; left--) {
      await all(carts.update('a', addItem));
      await cluster.advance('1m');
      await all(carts.get('a'));
    }
    expect([saved, load.mock.calls.length]).toEqual([[1, 2].map((n) => ({ seal, n })), 1]);
  });

  test('a sole writer of keys trusts its memory, but not beyond its lease, and others do not', async () => {
    expect(() => instance.entities({ prefix: 'n/', soleWriter: 'no' as never })).toThrow('soleWriter');
    const [sole, shared] = [true, false].map((soleWriter) => instance.entities<number>({ prefix: 'n/', soleWriter }));
    await all(sole!.update('a', plusOne));
    await all(client.put('n/a', '7'));
    expect([await all(sole!.get('a')), await all(shared!.get('a'))]).toEqual([[1], [7]]);
    await cluster.advance('1m');
    link.isCut = true;
    expect(await sole!.get('a')).toBe(7);
    await cluster.advance('5s');
    expect(await all(sole!.get('a'))).toEqual(['ERR_NOT_OWNER']);
  });

  test('an owner that is paused in its calls neither writes nor reads after its lease', async () => {
    const counts = instance.entities<number>({ prefix: 'n/' });
    await all(counts.update('a', plusOne));
    const calls = [counts.update('a', plusOne, { timeout: '1m' }), counts.get('b', { timeout: '1m' })];
    link.pausedUntil = cluster.now + 8000;
    expect(await all(...calls)).toEqual(['ERR_SHARD_LOST', 'ERR_SHARD_LOST']);
    expect(await all(client.get('n/a'))).toMatchObject([{ value: '1' }]);
  });

  test('a write whose answer is lost drops the value from memory', async () => {
    const counts = instance.entities<number>({ prefix: 'n/' });
    await all(counts.update('a', plusOne));
    link.losesAnswers = true;
    await expect(cluster.run(counts.update('a', plusOne, { timeout: 200 }))).rejects.toMatchObject({
      outcome: 'unknown',
    });
    await cluster.advance(100);
    link.losesAnswers = false;
    expect(await all(counts.get('a'))).toEqual([2]);
  });

  test.each([
    { what: 'a change', first: 1, next: 2 },
    { what: 'a creation', first: null, next: 2 },
    { what: 'a deletion', first: 1, next: null },
  ])('a sole writer sees $what that is committed after its timeout', async (row) => {
    const [sole, shared] = [true, false].map((soleWriter) => instance.entities<number>({ prefix: 'n/', soleWriter }));
    await all(sole!.update('a', () => row.first));
    await delayUpdate(sole!, row.next, 500);
    expect([await all(sole!.get('a')), await all(shared!.get('a'))]).toEqual([[row.first], [row.first]]);
    await cluster.advance(500);
    expect(await all(sole!.get('a'))).toEqual([row.next]);
    link.isCut = true;
    expect(await sole!.get('a')).toBe(row.next);
  });

  test('a sole writer sees a late write although its caller has aborted', async () => {
    const counts = instance.entities<number>({ prefix: 'n/', soleWriter: true });
    await all(counts.update('a', plusOne));
    const controller = new AbortController();
    cluster.time.schedule(5, () => controller.abort());
    await delayUpdate(counts, 2, 500, controller.signal);
    expect(await all(counts.get('a'))).toEqual([1]);
    await cluster.advance(500);
    expect(await all(counts.get('a'))).toEqual([2]);
  });

  test('a sole writer trusts its memory again once a later update has ruled out the late write', async () => {
    const counts = instance.entities<number>({ prefix: 'n/', soleWriter: true });
    await all(counts.update('a', plusOne));
    await delayUpdate(counts, 7, 500);
    await all(counts.update('a', plusOne));
    await cluster.advance(500);
    link.isCut = true;
    expect(await counts.get('a')).toBe(2);
  });

  // A session refuses a write that is this late, but HTTP does not. Another client stands for it.
  test.each([
    { when: 'ten minutes later', first: 1, between: [] },
    { when: 'after a creation and a deletion of its missing key', first: null, between: [1, null] },
  ])('a sole writer sees a write with an unknown outcome that is committed $when', async ({ first, between }) => {
    const counts = instance.entities<number>({ prefix: 'n/', soleWriter: true });
    await all(counts.update('a', () => first));
    await all(counts.get('a'));
    link.isCut = true;
    expect(await all(counts.update('a', () => 7, { timeout: 100 }))).toEqual(['ERR_TIMEOUT']);
    link.isCut = false;
    for (const next of between) await all(counts.update('a', () => next));
    await cluster.advance('10m');
    expect(await all(counts.get('a'))).toEqual([first]);
    await all(cluster.client().put('n/a', '7'));
    expect(await all(counts.get('a'))).toEqual([7]);
  });

  test('a sole writer sees a late write beyond the unknown outcomes that it can remember', async () => {
    const counts = instance.entities<number>({ prefix: 'n/', soleWriter: true });
    const shardOf = (id: string): Promise<number> => instance.run(id, ({ number }) => number);
    const [ids, shard] = [[] as string[], await shardOf('a')];
    for (let id = 0; ids.length < MAX_UNKNOWN_OUTCOMES; id++) if ((await shardOf(`${id}`)) === shard) ids.push(`${id}`);
    await all(...[...ids, 'a'].map((id) => counts.get(id)));
    link.isCut = true;
    // A write that still waits for its turn in the client is known to have no effect.
    while (ids.length > 0) await all(...ids.splice(0, 10).map((id) => counts.update(id, plusOne, { timeout: 10 })));
    link.isCut = false;
    await cluster.advance(100);
    await delayUpdate(counts, 7, 500);
    expect(await all(counts.get('a'))).toEqual([null]);
    await cluster.advance(500);
    expect(await all(counts.get('a'))).toEqual([7]);
  });

  test('an unreadable value and a missing id fail alone, and a repair is seen', async () => {
    const counts = instance.entities({ prefix: 'n/', schema: z.number().max(1) });
    await all(client.put('n/a', '{'));
    const calls = ['a', 'b', 'b', '', undefined as never].map((id) => counts.update(id, plusOne));
    expect(await all(...calls)).toEqual([INVALID, 1, INVALID, 'ERR_BAD_KEY', 'ERR_BAD_KEY']);
    await expect(cluster.run(counts.get('a'))).rejects.toThrow(/not JSON.*"n\/a"/u);
    expect(await all(client.put('n/a', '0', { prev: true }))).toMatchObject([{ prev: { value: '{' } }]);
    expect(await all(counts.get('a'))).toEqual([0]);
    for (const options of [undefined, {}, { db: {} }, { prefix: 'n/', db: {} }, { prefix: 'n/', shema: z.number() }]) {
      expect(() => instance.entities(options as never)).toThrow(expect.objectContaining({ code: INVALID }));
    }
  });

  test('a value that the database refuses fails only its own change', async () => {
    const db = new DatabaseSync(':memory:');
    onTestFinished(() => db.close());
    db.exec(`${FENCE_SQL.table}; create table counts (id text primary key, n int check (n < 100))`);
    const counts = instance.entities<number>({
      db,
      load: (own: DatabaseSync, id) => own.prepare('select n from counts where id = ?').get(id)?.['n'] as number,
      save: (own: DatabaseSync, id, n) => own.prepare('replace into counts values (?, ?)').run(id, n),
    });
    expect(await all(...[plusOne, () => 100, plusOne].map((change) => counts.update('a', change)))).toEqual([
      1,
      'ERR_SQLITE_ERROR',
      2,
    ]);
    expect(db.prepare('select n from counts').all()).toEqual([{ n: 2 }]);
  });

  test('each change sees the async context of its caller', async () => {
    const user = new AsyncLocalStorage<string>();
    const names = instance.entities<string>({ prefix: 'n/' });
    const sign = (name: string): Promise<unknown> => user.run(name, () => names.update('a', () => user.getStore()!));
    expect(await all(sign('first'), sign('second'))).toEqual(['first', 'second']);
  });

  test('in a drain, entities work inside run, and refuse others without inviting a retry', async () => {
    const counts = instance.entities<number>({ prefix: 'n/' });
    const inside = instance.run('a', (shard) => {
      shard.release();
      return counts.update('a', plusOne);
    });
    await cluster.until(() => instance.owned.length < 16, 'the shard drains');
    const refusal = await counts.get('a').catch((error: unknown) => error);
    expect(refusal).toMatchObject({ code: 'ERR_NOT_OWNER', message: expect.stringMatching(/transact.*update/u) });
    expect(refusal).not.toHaveProperty('headers');
    const nested = instance.run('b', () => counts.get('a'));
    await expect(nested).rejects.toMatchObject({ code: 'ERR_NOT_OWNER', outcome: 'unknown' });
    expect(await all(inside)).toEqual([1]);
  });

  test('in a drain, entities also work inside the run of another shard that is nested in theirs', async () => {
    const counts = instance.entities<number>({ prefix: 'n/' });
    const transfer = instance.run('a', (outer) =>
      instance.run('b', (inner) => {
        expect(inner.number).not.toBe(outer.number);
        outer.release();
        return counts.update('a', plusOne);
      }),
    );
    expect(await all(transfer)).toEqual([1]);
  });

  test('an entity causes one warning outside of run and the functions of its shard, and none inside', async () => {
    const warn = vi.spyOn(process, 'emitWarning').mockReturnValue();
    onTestFinished(() => warn.mockRestore());
    const number = await cluster.run(client.shards('counts').shardOf('a'));
    const reads: Promise<unknown>[] = [];
    const read = async (shard: Shard): Promise<void> => {
      await new Promise<void>((resolve) => void cluster.time.schedule(100, resolve));
      const own = joined.find(({ owned }) => owned.includes(shard));
      if (shard.number === number) reads.push(own!.entities({ prefix: 'n/' }).get('a'));
      await once(shard.draining, 'abort');
    };
    const joined: ShardInstance[] = [];
    for (const options of [{ worker: read }, { onAcquire: (shard: Shard) => void read(shard) }]) {
      joined.push(await cluster.run(client.shards(`space-${joined.length}`).join({ shards: 16, ...options })));
    }
    await cluster.until(() => reads.length === 2, 'both functions have read');
    const counts = instance.entities<number>({ prefix: 'n/' });
    expect(
      await all(
        ...reads,
        instance.run('a', () => counts.get('a')),
      ),
    ).toEqual([null, null, null]);
    expect(warn).not.toHaveBeenCalled();
    await all(instance.run('b', () => counts.get('a')));
    expect(warn.mock.calls).toEqual([[expect.stringMatching(/"a".*transact.*update/u), 'KvorumWarning']]);
    await all(counts.get('a'));
    expect(warn).toHaveBeenCalledOnce();
  });

  test('a silent connection blocks its id only until the shard is loaded anew', async () => {
    const db = { connect: () => new Promise(() => undefined) };
    const counts = instance.entities<number>({ db, load: () => 0, save: () => null });
    const tokenOf = (): Promise<number> => cluster.run(instance.run('a', ({ token }) => token));
    const before = await tokenOf();
    expect(await all(counts.update('a', plusOne, { timeout: '1s' }))).toEqual(['ERR_TIMEOUT']);
    expect(await tokenOf()).toBe(before);
    // The silent transaction may still commit, so no other may begin before a new claim.
    expect(await all(counts.update('a', plusOne, { timeout: '2m' }))).toEqual(['ERR_SHARD_LOST']);
    await cluster.advance('5s');
    expect(await tokenOf()).toBeGreaterThan(before);
  });

  test('oneAtATime makes run take turns for each key, and a nested call times out', async () => {
    const events: string[] = [];
    const work = (key: string, ms: number): Promise<unknown> =>
      instance.run(key, async () => {
        await new Promise<void>((resolve) => void cluster.time.schedule(ms, resolve));
        events.push(`${key}${ms}`);
        return await instance.entities<number>({ prefix: 'n/' }).update(key, plusOne);
      });
    expect(await all(work('a', 30), work('a', 10), work('b', 20))).toEqual([1, 2, 1]);
    expect(events).toEqual(['b20', 'a30', 'a10']);
    expect(await all(instance.run('a', () => work('a', 0)))).toEqual(['ERR_TIMEOUT']);
  });
});
