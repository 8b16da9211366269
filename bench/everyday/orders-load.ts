/**
 * A shop that places orders: `node bench/everyday/orders-load.ts '{"kind":…}'`. It prints a line
 * when it is ready, and answers each line of input, an `OrderRun`, with its figures.
 */
import { createInterface } from 'node:readline';
import type * as Kvorum from '../../src/client/index.ts';
import { requireFrom } from '../peer-packages.ts';
import { median, type Figures } from '../result.ts';

export type ShopOptions =
  | { readonly kind: 'transact'; readonly checkout: string; readonly endpoints: readonly string[] }
  | { readonly kind: 'etcd3'; readonly host: string }
  | { readonly kind: 'postgres'; readonly url: string };

export interface OrderRun {
  readonly callers: number;
  readonly items: number;
  readonly clients: number;
  readonly seconds: number;
  /** Kvorum takes the item with `tx.add`, under a bound, if its checkout has that call. */
  readonly adds?: boolean;
}

type OrderKeys = Readonly<Record<'item' | 'wallet' | 'order', string>>;

interface Shop {
  buy(client: number, keys: OrderKeys, adds?: boolean): Promise<unknown>;
  /** Resolves with the sum of the values below a prefix. */
  sum(prefix: string): Promise<number>;
}

const MAX_CLIENTS = 10;
const STOCK = 1_000_000;
const clientsOf = <T>(make: (at: number) => T): T[] => Array.from({ length: MAX_CLIENTS }, (_, at) => make(at));

async function buy(
  tx: { get(key: string): Promise<unknown>; put(key: string, value: number): unknown },
  { item, wallet, order }: OrderKeys,
): Promise<void> {
  const [sold, spent] = await Promise.all([tx.get(item), tx.get(wallet)]);
  await Promise.all([tx.put(item, Number(sold) + 1), tx.put(wallet, Number(spent) + 1), tx.put(order, 1)]);
}

async function buyByAdding(tx: Kvorum.KeyTransaction, { item, wallet, order }: OrderKeys): Promise<void> {
  const [isTaken, spent] = await Promise.all([tx.add(item, 1, { max: STOCK }), tx.get(wallet)]);
  if (!isTaken) throw new Error('sold out');
  tx.put(wallet, Number(spent) + 1);
  tx.put(order, 1);
}

function openKvorum(checkout: string, endpoints: readonly string[]): Shop {
  const { connect } = requireFrom(checkout, './src/client/index.ts') as typeof Kvorum;
  // The first client calls the leader, as etcd3 does. The others must win against that advantage.
  const clients = clientsOf((at) => connect(endpoints, { timeout: '60s', preferLeader: at === 0 }));
  return {
    buy: (client, keys, adds = false) =>
      clients[client]!.transact((tx) => (adds && 'add' in tx ? buyByAdding : buy)(tx, keys), { once: keys.order }),
    async sum(prefix) {
      let sum = 0;
      for await (const { value } of clients[0]!.entries({ prefix })) sum += Number(value);
      return sum;
    },
  };
}

async function openEtcd(host: string): Promise<Shop> {
  const { Etcd3, STMConflictError } = await import('etcd3');
  const clients = clientsOf(() => new Etcd3({ hosts: host }));
  // Isolation 1 is `Serializable`. With the default, keys of different revisions never commit.
  const attempt = (client: number, keys: OrderKeys): Promise<unknown> =>
    clients[client]!.stm({ retries: 0, isolation: 1 }).transact(async (stm) => {
      const tx = {
        get: (key: string) => stm.get(key).string(),
        put: (key: string, value: number) => stm.put(key).value(value),
      };
      if ((await tx.get(`once/${keys.order}`)) === null)
        await Promise.all([buy(tx, keys), tx.put(`once/${keys.order}`, 1)]);
    });
  return {
    async buy(client, keys) {
      for (;;) {
        try {
          return await attempt(client, keys);
        } catch (error) {
          if (!(error instanceof STMConflictError)) throw error;
        }
      }
    },
    sum: async (prefix) =>
      Object.values(await clients[0]!.getAll().prefix(prefix).numbers()).reduce((a, b) => a + b, 0),
  };
}

async function openPostgres(connectionString: string): Promise<Shop> {
  const pool = new (await import('pg')).Pool({ connectionString, max: 20 });
  await pool.query('create table books (key text primary key, value int not null)');
  const ADD = 'insert into books values ($1, 1) on conflict (key) do update set value = books.value + 1';
  const ONCE = 'insert into books values ($1, 1) on conflict do nothing';
  return {
    async buy(_, { item, wallet, order }) {
      const connection = await pool.connect();
      await connection.query('begin');
      if ((await connection.query({ name: 'once', text: ONCE, values: [`once/${order}`] })).rowCount === 1) {
        // The contended row comes last, so that its lock is held for the shortest time.
        for (const key of [order, wallet, item]) await connection.query({ name: 'add', text: ADD, values: [key] });
      }
      await connection.query('commit');
      connection.release();
    },
    async sum(prefix) {
      const { rows } = await pool.query<{ sum: string }>('select sum(value) from books where starts_with(key, $1)', [
        prefix,
      ]);
      return Number(rows[0]!.sum);
    },
  };
}

async function run(shop: Shop, { callers, items, clients, seconds, adds }: OrderRun): Promise<Figures> {
  const name = crypto.randomUUID().slice(0, 8);
  const [timesMs, began] = [[] as number[], performance.now()];
  const counts = Array.from({ length: clients }, () => 0);
  const caller = async (_: unknown, at: number): Promise<void> => {
    const [item, wallet] = [`${name}/item/${at % items}`, `${name}/wallet/${at}`];
    for (let [calledAt, n] = [began, 0]; calledAt - began < seconds * 1000; calledAt = performance.now()) {
      await shop.buy(at % clients, { item, wallet, order: `${name}/order/${at}-${n++}` }, adds);
      timesMs.push(performance.now() - calledAt);
      counts[at % clients]!++;
    }
  };
  await Promise.all(Array.from({ length: callers }, caller));
  const perSecond = (1000 * timesMs.length) / (performance.now() - began);
  const books = await Promise.all(['item', 'wallet', 'order'].map((kind) => shop.sum(`${name}/${kind}/`)));
  if (books.some((each) => each !== timesMs.length)) {
    throw new Error(
      `${timesMs.length} orders were acknowledged, but stock, wallets and orders say ${books.join(', ')}`,
    );
  }
  const longestMs = timesMs.reduce((most, ms) => Math.max(most, ms));
  return { perSecond, p50Ms: median(timesMs), longestMs, leastShare: (Math.min(...counts) * clients) / timesMs.length };
}

function open(options: ShopOptions): Shop | Promise<Shop> {
  if (options.kind === 'transact') return openKvorum(options.checkout, options.endpoints);
  return options.kind === 'etcd3' ? openEtcd(options.host) : openPostgres(options.url);
}

const shop = await open(JSON.parse(process.argv[2] ?? '') as ShopOptions);
console.log('ready');
for await (const line of createInterface({ input: process.stdin })) {
  console.log(JSON.stringify(await run(shop, JSON.parse(line) as OrderRun)));
}
process.exit(0);
