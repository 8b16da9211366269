import { expect, test } from 'vitest';

import type { Client, Guard, Operation } from '../../../src/client/index.ts';
import { KvorumError, topic } from '../../../src/kit/index.ts';
import type { Database } from '../../../src/kit/index.ts';
import { parseEntryKey } from '../../../src/kit/topic/event-entry.ts';
import { Outbox } from '../../../src/kit/tx/outbox.ts';
import { Relay } from '../../../src/kit/tx/relay.ts';
import { Transactions } from '../../../src/kit/tx/transactions.ts';
import type { PerformFlowItem } from '../../../src/kit/tx/types.ts';
import type { KitContext } from '../../../src/kit/types.ts';
import { VirtualTime } from '../../../src/testing/virtual-time.ts';
import { shardOwner } from '../shard-owner.ts';
import { contextWithDatabase } from './context.ts';

const COMMIT_MS = 500;

interface Setting {
  readonly time: VirtualTime;
  readonly transactions: Transactions;
  readonly relay: Relay;
  /**
   * Publishes events of one transaction, each with its own key. Also starts a run if `starts` is
   * set.
   */
  readonly publish: (count: number, starts?: boolean) => Promise<void>;
  /** Number of events that have a position. */
  readonly placed: () => Promise<number>;
  /** Number of events in each commit of the cluster. */
  readonly commits: number[];
  readonly errors: unknown[];
  /** Number of events that the metrics count as published. */
  readonly counted: () => Promise<number>;
}

interface StartOptions {
  readonly perform?: PerformFlowItem;
  /** Returns the database as the relay sees it. */
  readonly seen?: (database: Database) => Database;
  /** Called before each commit of the cluster, which fails if this throws. */
  readonly onCommit?: () => void;
  /** Returns how long a transaction takes to the cluster. `sent`: transactions before it. */
  readonly travelMs?: (sent: number) => number;
}

async function start({
  perform = () => Promise.resolve(),
  seen = (database) => database,
  onCommit = () => undefined,
  travelMs = () => 0,
}: StartOptions = {}): Promise<Setting> {
  const time = new VirtualTime();
  // Virtual time does not wait for long chains of promises, so it must pass in small steps.
  const tick = (): void => void time.schedule(1, tick);
  tick();
  const base = await contextWithDatabase(time);
  const commits: number[] = [];
  const errors: unknown[] = [];
  let published: string | null = null;
  let sent = 0;
  const client = {
    with: () => client,
    get: (key: string) =>
      Promise.resolve(key !== base.keys.published || published === null ? null : { value: published }),
    put: () => Promise.resolve(),
    count: () => Promise.resolve(0),
    txn: async ({ if: guards, then }: { readonly if: readonly Guard[]; readonly then: readonly Operation[] }) => {
      // The registration of the topic.
      if (!then.some((operation) => 'key' in operation && operation.key === base.keys.published)) {
        return { succeeded: true, revision: 1, responses: [] };
      }
      onCommit();
      const delayMs = travelMs(sent++);
      if (delayMs > 0) await new Promise<void>((resolve) => time.schedule(delayMs, resolve));
      const before = guards.find(({ target }) => target === 'value')?.value ?? null;
      if (before !== published) return { succeeded: false, responses: [{ entry: { value: published } }] };
      const events = then.flatMap((operation) => {
        const [, name] = 'key' in operation ? String(operation.key).split('/e/') : [];
        return name === undefined ? [] : parseEntryKey(name).count;
      });
      commits.push(events.reduce((sum, count) => sum + count, 0));
      for (const operation of then) {
        if (operation.type === 'put' && operation.key === base.keys.published) published = operation.value;
      }
      return await new Promise((resolve) =>
        time.schedule(COMMIT_MS, () => resolve({ succeeded: true, responses: [] })),
      );
    },
  };
  const database = seen(base.database);
  const context: KitContext = {
    ...base,
    database,
    client: client as unknown as Client,
    report: (error) => errors.push(error),
  };
  const shard = shardOwner({ number: 0, token: 1 });
  await time.settle(base.database.claim(shard));
  const relay = new Relay(context, new Outbox(database, 'orders'), shard, { perform });
  const transactions = new Transactions({ ...context, database: base.database }, () => relay.wake());
  const numbered = topic('numbered', { counted: { type: 'object' } }, { key: 'order' });
  const publish = async (count: number, starts = false): Promise<void> => {
    const publishing = transactions.tx((tx) => {
      if (starts) tx.start({ name: 'checkout' }, '1', null);
      for (let i = 0; i < count; i++) tx.publish(numbered.counted, { order: i });
    });
    await time.settle(publishing);
    await time.pass(50);
  };
  const placed = async (): Promise<number> => {
    const text = 'select id from kit_outbox where position > 0';
    return (await time.settle(base.database.query(text))).rows.length;
  };
  const counted = async (): Promise<number> => {
    const { values } = await base.metrics.events.get();
    return values.reduce((sum, { labels, value }) => sum + (labels['result'] === 'published' ? value : 0), 0);
  };
  return { time, transactions, relay, publish, placed, commits, errors, counted };
}

test('new events get their positions while the cluster commits the events before them', async () => {
  const { time, relay, publish, placed, commits } = await start();
  await publish(1);
  expect([commits, await placed()]).toEqual([[1], 1]);
  await publish(1);
  expect([commits, await placed()]).toEqual([[1], 2]);
  await time.pass(COMMIT_MS);
  expect(commits).toEqual([1, 1]);
  await time.pass(COMMIT_MS);
  await time.settle(relay.stop());
});

test('events that wait for a commit share the next one', async () => {
  const { time, relay, publish, commits } = await start();
  for (let i = 0; i < 5; i++) await publish(1);
  await time.pass(3 * COMMIT_MS);
  expect(commits).toEqual([1, 4]);
  await time.settle(relay.stop());
});

test('events that wait for a failing commit are published once', async () => {
  let sent = 0;
  const { time, relay, publish, commits, errors } = await start({
    onCommit: () => {
      if (++sent === 2) throw new KvorumError('ERR_UNAVAILABLE', 'no leader');
    },
  });
  for (let i = 0; i < 5; i++) await publish(1);
  await time.pass(3 * COMMIT_MS);
  await publish(1);
  await time.pass(2 * COMMIT_MS);
  expect(commits).toEqual([1, 4, 1]);
  expect(errors).toHaveLength(1);
  await time.settle(relay.stop());
});

test('a relay that stops leaves the events that wait for a commit to the next owner', async () => {
  const { time, relay, publish, commits } = await start();
  for (let i = 0; i < 3; i++) await publish(1);
  await time.settle(relay.stop());
  await time.pass(2 * COMMIT_MS);
  expect(commits).toEqual([1]);
});

test('the cluster gets many events at once, and later events after their commit', async () => {
  const { time, relay, publish, commits } = await start();
  await publish(250);
  await publish(1);
  const [first = 0, ...others] = commits;
  expect(others).toEqual([250 - first]);
  await time.pass(COMMIT_MS);
  expect(commits).toEqual([first, 250 - first, 1]);
  await time.pass(COMMIT_MS);
  await time.settle(relay.stop());
});

test('transactions that overtake each other are sent again, and their events count once', async () => {
  const { time, relay, publish, commits, errors, counted } = await start({
    travelMs: (sent) => [1, 5, 4][sent] ?? 0,
  });
  await publish(900);
  await time.pass(5 * COMMIT_MS);
  expect(commits).toHaveLength(3);
  expect(errors).toEqual([]);
  expect(await counted()).toBe(900);
  await time.settle(relay.stop());
});

test.each([0, 1])('a relay that stops publishes no row before the rows it leaves: %i later starts', async (starts) => {
  const { time, relay, publish, placed, commits } = await start();
  // A start must take effect before `o` passes it, so the relay sends one transaction at a time.
  await publish(149, true);
  await publish(1, starts > 0);
  expect(await placed()).toBe(151 + starts);
  await time.settle(relay.stop());
  expect(commits).toHaveLength(1);
  expect(commits[0]).toBeLessThan(149);
});

test('a start waits until the cluster has room, and a message for a finished run is dropped', async () => {
  const calls: string[] = [];
  const perform: PerformFlowItem = (item) => {
    calls.push(item.id);
    if (item.id === 'finished') return Promise.reject(new KvorumError('ERR_RUN_FINISHED', 'finished'));
    return calls.length < 3 ? Promise.reject(new KvorumError('ERR_QUOTA', 'full')) : Promise.resolve();
  };
  const { time, transactions, relay } = await start({ perform });
  await time.settle(transactions.tx((tx) => tx.start({ name: 'checkout' }, 'new', null)));
  await time.pass(5000);
  expect(calls).toEqual(['new', 'new', 'new']);
  await time.settle(transactions.tx((tx) => tx.send({ name: 'checkout' }, 'finished', 'packed')));
  await time.pass(5000);
  expect(calls).toEqual(['new', 'new', 'new', 'finished']);
  await time.settle(relay.stop());
});

/**
 * Loses the connection during the first commit of positions. As in PostgreSQL, the commit
 * continues: it ends after the next search for rows with a position, or while a claim waits for it.
 */
function withLateCommit(database: Database): Database {
  let isLost = false;
  let late: (() => Promise<unknown>) | null = null;
  const finish = async (): Promise<void> => {
    const commit = late;
    late = null;
    await commit?.();
  };
  return {
    dialect: database.dialect,
    createTables: () => database.createTables(),
    isUnavailable: (error) => database.isUnavailable(error),
    claim: async (shard) => {
      await finish();
      await database.claim(shard);
    },
    query: async <Row>(text: string, values?: readonly unknown[]) => {
      const result = await database.query<Row>(text, values);
      if (text.includes('position > $2 order by position')) await finish();
      return result;
    },
    transaction: async (work, options) => {
      if (isLost) return await database.transaction(work, options);
      await database.transaction(
        (sql) =>
          work({
            query: async <Row>(text: string, values?: readonly unknown[]) => {
              if (!text.startsWith('update')) return await sql.query<Row>(text, values);
              isLost = true;
              late = () => database.query(text, values);
              return { rows: [], rowCount: 0 };
            },
          }),
        options,
      );
      throw new KvorumError('ERR_UNAVAILABLE', 'connection lost', { outcome: 'unknown' });
    },
  };
}

test('events are published although the database ends a commit long after its connection was lost', async () => {
  const { time, relay, publish, commits } = await start({ seen: withLateCommit });
  await publish(1);
  await publish(1);
  await time.pass(4 * COMMIT_MS);
  expect(commits).toEqual([1, 1]);
  await time.settle(relay.stop());
});

test('new transactions do not shorten the pauses of the relay while the cluster refuses its commits', async () => {
  let isFull = true;
  let attempts = 0;
  const onCommit = (): void => {
    attempts++;
    if (isFull) throw new KvorumError('ERR_QUOTA', 'full');
  };
  const { time, relay, publish, commits } = await start({ onCommit });
  for (let i = 0; i < 40; i++) await publish(1);
  // 2 s with pauses of 25 ms, 50 ms, 100 ms and so on.
  expect(attempts).toBeLessThan(10);
  isFull = false;
  await time.pass(3000);
  expect(commits).toEqual([1, 39]);
  await time.settle(relay.stop());
});
