/**
 * A service for the eighth release (5960ebb): updates, entities behind `forward`, a repeated
 * election, batches, and an irreversible step. It must compile and run with every later version,
 * so it never changes.
 */
import { ok } from 'node:assert/strict';
import { once } from 'node:events';
import { createServer, type IncomingMessage, type ServerResponse } from 'node:http';
import type { AddressInfo } from 'node:net';
import { DatabaseSync } from 'node:sqlite';
import { setTimeout as sleep } from 'node:timers/promises';

import { KvorumError, startNode } from '../../../src/index.ts';
import { connect, FENCE_SQL, json } from '../../../src/client/index.ts';
import { service } from '../../../src/kit/index.ts';

export async function run(dataDir: string): Promise<void> {
  const node = await startNode({ dataDir, http: { port: 0 } });
  const client = connect(node.url!, { batch: true });
  const db = new DatabaseSync(':memory:');
  db.exec(`${FENCE_SQL.table}; create table bills (id text primary key, total int)`);

  async function startInstance() {
    const server = createServer().listen(0, '127.0.0.1');
    await once(server, 'listening');
    const address = `127.0.0.1:${(server.address() as AddressInfo).port}`;
    const instance = await client.shards('carts').join({ address, shards: 16 });
    const carts = instance.entities<string[]>({ prefix: 'carts/' });
    const bills = instance.entities<number>({
      db,
      load: (connection, id) => connection.prepare('select total from bills where id = ?').get(id)?.total,
      save: (connection, id, total) => connection.prepare('replace into bills values (?, ?)').run(id, total),
    });
    const serve = async (request: IncomingMessage, response: ServerResponse): Promise<void> => {
      if (await instance.forward('42', request, response)) return;
      await bills.update('42', (total) => (total ?? 0) + 5);
      response.end(JSON.stringify(await carts.update('42', (cart) => [...(cart ?? []), request.url!])));
    };
    server.on('request', (request, response) => void serve(request, response));
    return { server, address, instance, carts };
  }

  const instances = [await startInstance(), await startInstance()];
  const shop = service('shop', { cluster: node.url!, strict: true, onError: () => {} });
  try {
    const stock = client.with(json<number>());
    const sold = await Promise.all([1, 2, 3].map(() => stock.update('sold', (count) => (count ?? 0) + 1)));
    ok(sold.join() === '1,2,3', 'updates take turns');
    ok((await stock.update('sold', () => null)) === null && (await stock.get('sold')) === null, 'null deletes');

    await Promise.all(
      instances.map(({ address }, i) =>
        fetch(`http://${address}/${i}`, { method: 'POST' }).then((answer) => answer.text()),
      ),
    );
    ok(
      (await client.with(json<string[]>()).get('carts/42'))?.value.sort().join() === '/0,/1',
      'both requests reach the owner',
    );
    ok(db.prepare('select total from bills').get()?.['total'] === 10, 'and its database');
    await sleep(3000);
    const reads = await Promise.all(instances.map(({ carts }) => carts.get('42').catch((error: unknown) => error)));
    ok(reads.filter((each) => KvorumError.is(each, 'ERR_NOT_OWNER')).length === 1, 'only the owner reads');

    const stop = new AbortController();
    let terms = 0;
    await client.withElection(
      'report',
      { repeat: true, signal: stop.signal },
      () => void (++terms === 2 && stop.abort()),
    );
    ok(terms === 2, 'an election repeats');
    ok(
      (await client.withLock('a', { awaitRelease: false }, () => 1)) + (await client.withLock('a', () => 1)) === 2,
      'a release in the background',
    );

    const keys: string[] = [];
    const charge = ({ key }: { key: string }): number => {
      if (keys.push(key) === 1) throw new Error('no answer');
      return new Set(keys).size;
    };
    const checkout = shop.flow('checkout', (run) =>
      run.step('charge', charge, { irreversible: true, attempts: 1, maxPause: '1s' }),
    );
    await shop.start();
    ok(
      (await shop.execute(checkout, 'order')) === 1 && keys.length === 2,
      'an irreversible step repeats under its key',
    );
  } finally {
    await shop.close();
    for (const { instance, server } of instances) {
      await instance.close();
      server.close().closeAllConnections();
    }
    await client.close();
    await node.close();
  }
}
