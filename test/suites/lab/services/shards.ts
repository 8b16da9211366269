/** `POST /deposits/WALLET/ID` charges a card. The owner of the wallet adds 1 to its cached sum. */
import { checkFence, claimFence, connect, type Shard } from '../../../../src/client/index.ts';
import { address, charge, has, log, pool, serve, transaction, TTL } from './common.ts';

const space = connect().shards('wallets');
/** Sums by ownership and wallet. */
const cache = new Map<string, number>();
/** The last deposit to each wallet, for which the next one waits. */
const queues = new Map<string, Promise<unknown>>();
const isFenced = !has('unfenced-owner');

const instance = await space.join({
  address,
  ttl: TTL,
  shards: 16,
  async onAcquire(shard) {
    if (isFenced) await claimFence(pool, shard);
  },
});

async function book(wallet: string, shard: Shard): Promise<number> {
  const entry = has('cache-outlives-shard') ? wallet : `${shard.token} ${wallet}`;
  const cached = cache.get(entry);
  // After an error, the database may have the old sum or the new one.
  if (!has('cache-outlives-shard')) cache.delete(entry);
  const sum = await transaction(async (connection) => {
    if (isFenced) await checkFence(connection, shard);
    const read = 'select sum from sums where key = $1';
    const next = (cached ?? (await connection.query<{ sum: number }>(read, [wallet])).rows[0]?.sum ?? 0) + 1;
    await connection.query('insert into sums values ($1, $2) on conflict (key) do update set sum = $2', [wallet, next]);
    return next;
  });
  cache.set(entry, sum);
  return sum;
}

serve(async (kind, wallet, id) => {
  if (kind === 'own') {
    return await instance.run(wallet, (shard) => {
      const booked = (queues.get(wallet) ?? Promise.resolve()).then(() => book(wallet, shard));
      queues.set(wallet, booked.catch(log));
      return booked;
    });
  }
  await charge(id, id);
  const forward = async (): Promise<unknown> => {
    const response = await space.route(wallet, (owner) =>
      fetch(`http://${owner.address}/own/${wallet}`, { method: 'POST', signal: owner.signal }),
    );
    if (!response.ok) throw new Error(await response.text());
    return await response.json();
  };
  return await (has('retry-of-forward') ? forward().catch(forward) : forward());
});
