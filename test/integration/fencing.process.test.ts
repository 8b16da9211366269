/**
 * Shows why a lock needs a fencing token (docs/coordinate/locks.md). A holder that is paused for
 * longer than its lease overwrites the data of the next holder. If its token is checked, the late
 * write is refused: in a table, by a service, and in the store. sql-fence.process.test.ts tests
 * fences in SQL databases.
 */
import { spawn } from 'node:child_process';
import { createServer, type IncomingMessage } from 'node:http';
import type { AddressInfo } from 'node:net';
import path from 'node:path';
import { createInterface } from 'node:readline';
import { DatabaseSync } from 'node:sqlite';
import { text } from 'node:stream/consumers';
import { expect, onTestFinished, test } from 'vitest';

import { checkFence, claimFence, connect, FENCE_SQL, KvorumError, put, token } from '../../src/client/index.ts';
import { Cluster } from '../support/processes/node-cluster.ts';

const ORDER = 42;

/**
 * Resources outside of the cluster that the lock protects, each with and without a check of the
 * token.
 */
class Shop {
  readonly #database = new DatabaseSync(':memory:');
  readonly #server = createServer((request, response) => {
    void this.#answer(request).then((status) => {
      response.statusCode = status;
      response.end();
    });
  });
  /** State of the service, and the largest token that has claimed it. */
  readonly service = { unchecked: 'new', checked: 'new', claimed: 0 };

  async open(): Promise<string> {
    this.#database.exec(FENCE_SQL.table);
    for (const table of ['unchecked', 'checked']) {
      this.#database.exec(`create table ${table} (id integer primary key, state text)`);
      this.#database.exec(`insert into ${table} values (${ORDER}, 'new')`);
    }
    await new Promise<void>((resolve) => this.#server.listen(0, '127.0.0.1', resolve));
    return `http://127.0.0.1:${(this.#server.address() as AddressInfo).port}`;
  }

  /** State of the order in a table. */
  state(table: 'unchecked' | 'checked'): unknown {
    return this.#database.prepare(`select state from ${table} where id = ${ORDER}`).get()?.['state'];
  }

  /** Status 200, or 410 if a newer holder has claimed the fence. */
  write(where: string, state: string, fence: number): number {
    const holder = { name: `orders/${ORDER}`, token: fence };
    switch (where) {
      case 'sql/claim':
        return statusOf(() => claimFence(this.#database, holder));
      case 'sql/unchecked':
        return this.#update('unchecked', state);
      case 'sql/checked':
        this.#database.exec('begin immediate');
        try {
          return statusOf(() => {
            checkFence(this.#database, holder);
            this.#update('checked', state);
          });
        } finally {
          this.#database.exec('commit');
        }
      case 'http/claim':
        if (!(fence >= this.service.claimed)) return 410;
        this.service.claimed = fence;
        return 200;
      case 'http/unchecked':
        this.service.unchecked = state;
        return 200;
      case 'http/checked':
        if (fence !== this.service.claimed) return 410;
        this.service.checked = state;
        return 200;
      default:
        return 404;
    }
  }

  close(): void {
    this.#server.closeAllConnections();
    this.#server.close();
    this.#database.close();
  }

  #update(table: 'unchecked' | 'checked', state: string): number {
    this.#database.prepare(`update ${table} set state = ? where id = ${ORDER}`).run(state);
    return 200;
  }

  async #answer(request: IncomingMessage): Promise<number> {
    const state = await text(request);
    return this.write((request.url ?? '').slice(1), state, Number(request.headers['kvorum-fence']));
  }
}

function statusOf(work: () => void): number {
  try {
    work();
    return 200;
  } catch (error) {
    if (KvorumError.is(error, 'ERR_LOCK_LOST')) return error.status;
    throw error;
  }
}

test('a holder that was paused corrupts a resource without a check of its token, and not one with a check', async () => {
  const cluster = await Cluster.start();
  const [first, second] = cluster.nodes;
  const shop = new Shop();
  onTestFinished(() => shop.close());
  const url = await shop.open();
  const holder = spawn(process.execPath, [path.join(import.meta.dirname, 'paused-holder.ts'), first!.url, url], {
    stdio: ['pipe', 'pipe', 'inherit'],
  });
  // SIGKILL also ends a stopped process.
  onTestFinished(() => void holder.kill('SIGKILL'));
  const lines = createInterface({ input: holder.stdout })[Symbol.asyncIterator]();
  const held = Number(/^held (\d+)$/.exec((await lines.next()).value as string)?.[1]);
  holder.kill('SIGSTOP');

  // The lease of the stopped holder ends, and the next waiter gets the lock and works.
  const client = connect(second!.url);
  onTestFinished(async () => await client.close());
  const lock = await client.lock('orders/42', { wait: '60s' });
  expect(lock.token).toBeGreaterThan(held);
  const mine = 'shipped';
  for (const where of ['claim', 'unchecked', 'checked'].flatMap((path) => [`sql/${path}`, `http/${path}`])) {
    expect(shop.write(where, mine, lock.token), where).toBe(200);
  }
  await client.put('store/unchecked', mine);
  const guarded = [token('orders/42').is(lock.token)];
  expect((await client.txn({ if: guarded, then: [put('store/checked', mine)] })).succeeded).toBe(true);

  holder.kill('SIGCONT');
  holder.stdin.write('go on\n');
  expect(JSON.parse((await lines.next()).value as string)).toEqual({
    unchecked: { sql: 200, http: 200 },
    checked: { sql: 410, http: 410 },
    succeeded: false,
    // A call of `guard()` would have shown the loss.
    guarded: 'ERR_LOCK_LOST',
    aborted: true,
  });

  const harmed = [shop.state('unchecked'), shop.service.unchecked, (await client.get('store/unchecked'))?.value];
  expect(harmed, 'without a check the work of the next holder is gone').toEqual(Array(3).fill('cancelled'));
  const safe = [shop.state('checked'), shop.service.checked, (await client.get('store/checked'))?.value];
  expect(safe, 'with a check it is there').toEqual(Array(3).fill(mine));
  lock.guard();
  await lock.release();
});
