/** `POST /deposits/WALLET/ID` charges a card, and adds 1 to the wallet under a lock. */
import { checkFence, claimFence, connect, type Lock } from '../../../../src/client/index.ts';
import { charge, has, pool, serve, transaction, TTL } from './common.ts';

const kvorum = connect();

async function book(wallet: string, lock: Lock): Promise<number> {
  const isFenced = !has('no-fence');
  if (isFenced) await claimFence(pool, lock);
  const { rows } = await pool.query<{ sum: number }>('select sum from sums where key = $1', [wallet]);
  const sum = (rows[0]?.sum ?? 0) + 1;
  const checksEarly = has('fence-in-own-transaction');
  if (checksEarly) await transaction((connection) => checkFence(connection, lock));
  await transaction(async (connection) => {
    if (isFenced && !checksEarly) await checkFence(connection, lock);
    await connection.query('insert into sums values ($1, $2) on conflict (key) do update set sum = $2', [wallet, sum]);
  });
  return sum;
}

serve(async (_, wallet, id) => {
  const pay = (): Promise<void> => charge(id, has('retry-without-key') ? null : id);
  await pay().catch(pay);
  return await kvorum.withLock(`wallets/${wallet}`, { ttl: TTL, wait: '20s' }, (lock) =>
    has('retry-of-commit') ? book(wallet, lock).catch(() => book(wallet, lock)) : book(wallet, lock),
  );
});
