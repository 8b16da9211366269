/** `POST /orders/ID` stores an order. The leader charges the open orders, and books them. */
import { randomUUID } from 'node:crypto';
import { setTimeout as delay } from 'node:timers/promises';

import { checkFence, claimFence, connect, type TokenHolder } from '../../../../src/client/index.ts';
import { charge, has, log, pool, serve, transaction, TTL } from './common.ts';

const POLL_MS = 100;
const kvorum = connect();
const isFenced = !has('unfenced-leader');

async function bill(id: string, term: TokenHolder): Promise<void> {
  const pay = (): Promise<void> => charge(id, has('new-key-each-attempt') ? randomUUID() : id);
  const book = (): Promise<void> =>
    transaction(async (connection) => {
      if (isFenced) await checkFence(connection, term);
      await connection.query('insert into ledger values ($1)', [id]);
      await connection.query('update orders set paid = true where id = $1', [id]);
    });
  await (has('commit-before-charge') ? book().then(pay) : pay().then(book));
}

async function billOpenOrders(term: TokenHolder): Promise<void> {
  if (isFenced) await claimFence(pool, term);
  const { rows } = await pool.query<{ id: string }>('select id from orders where not paid limit 20');
  for (const { id } of rows) await bill(id, term);
}

serve(async (_, id) => void (await pool.query('insert into orders values ($1)', [id])));

do {
  await kvorum
    .withElection('billing', { ttl: TTL }, async (term) => {
      while (!term.signal.aborted) {
        await billOpenOrders(term).catch(log);
        await delay(POLL_MS);
      }
    })
    .catch(log);
} while (!has('campaigns-once'));
