/**
 * Shows that the orders of a service go on when one instance loses its database, and that no shard
 * moves when all lose it: `node test/suites/load/database-loss.ts`. PostgreSQL, one node and three
 * instances are real processes. Each instance reaches the database through a relay of its own.
 *
 * With the argument `silent`, a cut relay passes nothing on, instead of ending its connections.
 */
import { once } from 'node:events';
import net from 'node:net';
import { setTimeout as sleep } from 'node:timers/promises';

import pg from 'pg';

import type { PastShardOwner } from '../../../src/api/inspect.ts';
import { connect } from '../../../src/client/index.ts';
import type { ShardState } from '../../../src/client/shards/messages.ts';
import { postgres, service } from '../../../src/kit/index.ts';
import type { Flow } from '../../../src/kit/index.ts';
import { until } from '../../../src/lab/until.ts';
import { spawnBound } from '../../support/processes/bound-child.ts';

const CHECKOUT: Flow<null, void> = { name: 'checkout' };
const CONTINUE_WITHIN_MS = 30_000;
/** Longer than the minute after which a failing shard is released. */
const OUTAGE_MS = 75_000;
const ORDERS = 60;

async function work(cluster: string, connectionString: string, address: string): Promise<void> {
  const pool = new pg.Pool({ connectionString, query_timeout: 30_000 });
  const orders = service('orders', { cluster, db: postgres(pool), onError: () => undefined });
  orders.flow(CHECKOUT, async (run) => {
    await run.tx('book', async (tx) => void (await tx.query('insert into booked values ($1)', [run.id])));
  });
  await orders.start({ address });
}

class Relay {
  readonly #server: net.Server;
  readonly #sockets = new Set<net.Socket>();
  readonly #isSilent: boolean;
  #isCut = false;

  constructor(port: number, isSilent: boolean) {
    this.#isSilent = isSilent;
    this.#server = net.createServer((near) => {
      const far = net.connect(port, '127.0.0.1');
      this.#pass(near, far);
      this.#pass(far, near);
      this.cut(this.#isCut);
    });
  }

  /** Returns the URL of the database behind this relay. */
  async listen(): Promise<string> {
    await once(this.#server.listen(0, '127.0.0.1').unref(), 'listening');
    return `postgresql://postgres@127.0.0.1:${(this.#server.address() as net.AddressInfo).port}/postgres`;
  }

  cut(isCut: boolean): void {
    this.#isCut = isCut;
    for (const socket of this.#sockets) {
      if (!isCut) socket.resume();
      else if (this.#isSilent) socket.pause();
      else socket.resetAndDestroy();
    }
  }

  #pass(from: net.Socket, to: net.Socket): void {
    this.#sockets.add(from.unref());
    from.on('data', (chunk) => to.write(chunk)).on('error', () => to.destroy());
    from.on('close', () => {
      this.#sockets.delete(from);
      to.destroy();
    });
  }
}

async function timed(what: string, condition: () => Promise<boolean>): Promise<number> {
  const since = performance.now();
  await until(condition, { what, pollMs: 200, timeoutMs: 120_000 });
  const ms = performance.now() - since;
  console.log(`${what}: ${(ms / 1000).toFixed(1)} s`);
  return ms;
}

/** `left`: the owner has withdrawn. `expired`: it lost its lease, as on an overloaded machine. */
async function endsOf(url: string, moved: readonly ShardState[]): Promise<Record<string, number>> {
  const counts: Record<string, number> = {};
  for (const { shard, token } of moved) {
    const answer = await fetch(`${url}/v1/shards/orders/history?shard=${shard}`);
    const { owners } = (await answer.json()) as { readonly owners: readonly PastShardOwner[] };
    const end = owners.find((owner) => owner.token === token)?.end ?? 'unknown';
    counts[end] = (counts[end] ?? 0) + 1;
  }
  return counts;
}

async function prove(isSilent: boolean): Promise<boolean> {
  const { Cluster, STABLE } = await import('../../support/processes/node-cluster.ts');
  const { PostgresServer } = await import('../../support/processes/postgres.ts');
  await using stack = new AsyncDisposableStack();
  const server = stack.adopt(await PostgresServer.start(), (each) => each.stop());
  const cluster = stack.adopt(await Cluster.create({ nodes: 1, args: STABLE }), (each) => each.destroy());
  await cluster.startAll();
  const { url } = cluster.nodes[0]!;
  const pool = stack.adopt(new pg.Pool({ connectionString: server.url }), (each) => each.end());
  await pool.query('create table booked (id text)');
  const relays = [0, 1, 2].map(() => new Relay(Number(new URL(server.url).port), isSilent));
  for (const [at, relay] of relays.entries()) {
    const args = [import.meta.filename, 'work', url, await relay.listen(), `instance-${at}:80`];
    const child = spawnBound([process.execPath, ...args], { stdio: 'inherit' });
    const exited = once(child, 'exit');
    stack.defer(async () => {
      child.kill('SIGKILL');
      await exited;
    });
  }
  const client = stack.use(connect(url));
  const space = client.shards('orders');
  const hasShares = async (): Promise<boolean> => {
    const { instances, owners } = await space.get();
    const counts = instances.map(({ lease }) => owners.filter((each) => each.lease === lease && !each.draining).length);
    return counts.length === 3 && counts.every((count) => count >= 85);
  };
  await until(hasShares, { what: 'three instances share the shards' });
  const producer = stack.use(service('orders', { cluster: url }));
  await producer.start({ producer: true });
  let placed = 0;
  const place = (): Promise<unknown> =>
    Promise.all(Array.from({ length: ORDERS }, () => producer.startRun(CHECKOUT, String(++placed), null)));
  const count = async (what: string): Promise<number> =>
    Number((await pool.query<{ count: string }>(`select count(${what}) from booked`)).rows[0]!.count);
  const isBooked = async (): Promise<boolean> => (await count('distinct id')) === placed;
  await place();
  await until(isBooked, { what: 'the first orders are booked' });

  relays[0]!.cut(true);
  const [ms] = await Promise.all([timed(`one loses the database, ${ORDERS} new orders are booked`, isBooked), place()]);
  relays[0]!.cut(false);
  await until(async () => !(await hasShares()), { what: 'the instance has withdrawn' });
  await timed('its database is back, it has its share', hasShares);

  const before = await space.get();
  for (const relay of relays) relay.cut(true);
  await place();
  await sleep(OUTAGE_MS);
  for (const relay of relays) relay.cut(false);
  await timed(`all had no database for ${OUTAGE_MS / 1000} s, the waiting orders are booked`, isBooked);
  await until(async () => (await client.services.list('orders.failing')).instances.length === 0, { what: 'health' });
  const { owners } = await space.get();
  const moved = before.owners.filter(({ shard, token }) => owners[shard]!.token !== token);
  const twice = (await count('*')) - placed;
  console.log(`shards moved in that outage: ${moved.length}; orders booked twice: ${twice} of ${placed}`);
  if (moved.length > 0) console.log('their ownerships ended as', await endsOf(url, moved));
  return ms <= CONTINUE_WITHIN_MS && moved.length === 0 && twice === 0;
}

const [mode, ...rest] = process.argv.slice(2);
if (mode === 'work') await work(...(rest as [string, string, string]));
else process.exitCode = (await prove(mode === 'silent')) ? 0 : 1;
