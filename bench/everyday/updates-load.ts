/**
 * A service that adds 1 to stored numbers: `node bench/everyday/updates-load.ts '{"kind":…}'`. It
 * prints a line when it is ready, and answers each line of input, an `UpdateRun`, with its figures.
 */
import { once } from 'node:events';
import http from 'node:http';
import type { AddressInfo } from 'node:net';
import { createInterface } from 'node:readline';
import { text } from 'node:stream/consumers';
import type { PoolClient } from 'pg';
import type * as Kvorum from '../../src/client/index.ts';
import { requireFrom } from '../peer-packages.ts';
import { median, type Figures } from '../result.ts';

interface KvorumOptions {
  /** An `instance` serves the requests of `forwarded`. */
  readonly kind: 'entities' | 'rows' | 'forwarded' | 'update' | 'withLock' | 'instance';
  readonly checkout: string;
  readonly endpoints: readonly string[];
  readonly instances: number;
  /** URL of PostgreSQL, for `rows`. */
  readonly database?: string;
  /** The option of entities, which older checkouts refuse. */
  readonly soleWriter?: true;
}

export type UpdaterOptions =
  | KvorumOptions
  | { readonly kind: 'etcd3'; readonly hosts: readonly string[] }
  | { readonly kind: 'redlock'; readonly packages: string; readonly ports: readonly number[] };

export interface UpdateRun {
  readonly callers: number;
  readonly keys: number;
  readonly seconds: number;
}

type Updater = Readonly<Record<'add' | 'read', (key: string) => Promise<unknown>>>;

/** Parts of `ioredis` and `redlock` that are used here. */
type RedisClass = new (port: number, host: string) => Record<'get' | 'set', (...words: unknown[]) => Promise<unknown>>;
type RedlockClass = new (servers: object[], options: object) => { using(...args: unknown[]): Promise<unknown> };

/** With their defaults, etcd3 and Redlock give up on a contended key. */
const RETRIES = 1000;

const plusOne = (count: unknown): number => Number(count ?? 0) + 1;

async function open(options: UpdaterOptions): Promise<Updater> {
  if (options.kind === 'etcd3') {
    const client = new (await import('etcd3')).Etcd3({ hosts: [...options.hosts] });
    return {
      add: (key) =>
        client.stm({ retries: RETRIES }).transact(async (tx) => tx.put(key).value(plusOne(await tx.get(key).string()))),
      read: (key) => client.get(key).string(),
    };
  }
  if (options.kind === 'rows') return await openRows(options);
  if (options.kind !== 'redlock') return await openKvorum(options);
  const { Redis } = requireFrom(options.packages, 'ioredis') as { Redis: RedisClass };
  const { default: Redlock } = requireFrom(options.packages, 'redlock') as { default: RedlockClass };
  const servers = options.ports.map((port) => new Redis(port, '127.0.0.1'));
  const [redlock, redis] = [new Redlock(servers, { retryCount: RETRIES }), servers[0]!];
  return {
    add: (key) => redlock.using([`lock/${key}`], 15_000, async () => redis.set(key, plusOne(await redis.get(key)))),
    read: (key) => redis.get(key),
  };
}

async function openRows({ checkout, endpoints, database, soleWriter }: KvorumOptions): Promise<Updater> {
  const { connect, FENCE_SQL } = requireFrom(checkout, './src/client/index.ts') as typeof Kvorum;
  const db = new (await import('pg')).Pool({ connectionString: database });
  await db.query(`${FENCE_SQL.table}; create table if not exists counts (id text primary key, n int)`);
  // The clusters of all checkouts share the table of fences.
  const space = connect(endpoints).shards(`rows-${process.pid}`);
  const load = async (connection: Pick<PoolClient, 'query'>, id: string): Promise<number | undefined> =>
    (await connection.query<{ n: number }>('select n from counts where id = $1', [id])).rows[0]?.n;
  const save = (connection: PoolClient, id: string, n: number | null): Promise<unknown> =>
    connection.query('insert into counts values ($1, $2) on conflict (id) do update set n = $2', [id, n]);
  const counts = (await space.join()).entities<number>({ db, load, save, soleWriter });
  await balanced(space, 1);
  return { add: (key) => counts.update(key, plusOne), read: (key) => load(db, key) };
}

async function openKvorum({ kind, checkout, endpoints, instances, soleWriter }: KvorumOptions): Promise<Updater> {
  const { connect, json, put, token } = requireFrom(checkout, './src/client/index.ts') as typeof Kvorum;
  const client = connect(endpoints).with(json<number>());
  const read = async (key: string): Promise<unknown> => (await client.get(key))?.value;
  if (kind === 'update') return { read, add: (key) => client.update(key, plusOne) };
  if (kind === 'withLock') {
    const write = async ({ name, token: own }: Kvorum.Lock): Promise<unknown> =>
      client.txn({ if: [token(name).is(own)], then: [put(name, plusOne(await read(name)))] });
    return { read, add: (key) => client.withLock(key, { wait: '30s' }, write) };
  }
  const space = client.shards(kind === 'entities' ? `alone-${process.pid}` : 'shared');
  if (kind === 'forwarded') {
    const addresses = await balanced(space, instances);
    let turn = 0;
    return { read, add: (key) => post(`http://${addresses[turn++ % instances]}/${key}`) };
  }
  const server = http.createServer().listen(0, '127.0.0.1');
  await once(server, 'listening');
  const instance = await space.join({ address: `127.0.0.1:${(server.address() as AddressInfo).port}` });
  const counts = instance.entities<number>({ prefix: '', soleWriter });
  const serve = async (request: http.IncomingMessage, response: http.ServerResponse): Promise<void> => {
    const key = request.url!.slice(1);
    if (!(await instance.forward(key, request, response))) response.end(String(await counts.update(key, plusOne)));
  };
  server.on('request', (request, response) => void serve(request, response));
  if (kind === 'entities') await balanced(space, 1);
  return { read, add: (key) => counts.update(key, plusOne) };
}

/** Resolves with the addresses of the instances when each has its share. */
async function balanced(space: Kvorum.ShardSpace, count: number): Promise<(string | null)[]> {
  for await (const { instances, owners, shards } of space.watch()) {
    const shares = instances.map(({ lease }) => owners.filter((owner) => owner.lease === lease).length);
    if (shares.length === count && Math.min(...shares) === Math.floor(shards / count))
      return instances.map(({ address }) => address);
  }
  throw new Error('the shard map has ended');
}

async function post(url: string): Promise<void> {
  const [answer] = (await once(http.request(url, { method: 'POST' }).end(), 'response')) as [http.IncomingMessage];
  const body = await text(answer);
  if (answer.statusCode !== 200) throw new Error(body);
}

async function run({ add, read }: Updater, { callers, keys: count, seconds }: UpdateRun): Promise<Figures> {
  const keys = Array.from({ length: count }, () => crypto.randomUUID());
  const [timesMs, began] = [[] as number[], performance.now()];
  const caller = async (_: unknown, at: number): Promise<void> => {
    for (let calledAt = began; calledAt - began < seconds * 1000; calledAt = performance.now()) {
      await add(keys[at % count]!);
      timesMs.push(performance.now() - calledAt);
    }
  };
  await Promise.all(Array.from({ length: callers }, caller));
  const perSecond = (1000 * timesMs.length) / (performance.now() - began);
  const stored = (await Promise.all(keys.map(read))).reduce<number>((sum, each) => sum + Number(each), 0);
  if (stored !== timesMs.length)
    throw new Error(`${timesMs.length} updates were acknowledged, and ${stored} are stored`);
  return { perSecond, p50Ms: median(timesMs), longestMs: timesMs.reduce((most, ms) => Math.max(most, ms)) };
}

const updater = await open(JSON.parse(process.argv[2] ?? '') as UpdaterOptions);
console.log('ready');
for await (const line of createInterface({ input: process.stdin })) {
  console.log(JSON.stringify(await run(updater, JSON.parse(line) as UpdateRun)));
}
process.exit(0);
