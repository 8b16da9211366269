/**
 * Worker process of the order service: `node worker.ts SETTINGS`. It joins the shard space
 * `orders`, writes to the orders of its shards all the time, and serves HTTP requests for them.
 *
 * Requests use the handle of the shard, so `guard()` and the fence protect them. The worker's own
 * writes only have the token, like those of a process that was paused after `guard()`: the fence
 * alone protects them.
 */
import { once } from 'node:events';
import { createServer, type IncomingMessage, type OutgoingHttpHeaders, type ServerResponse } from 'node:http';
import { flushCompileCache } from 'node:module';
import type { AddressInfo } from 'node:net';
import path from 'node:path';
import { setTimeout as delay } from 'node:timers/promises';

import { connect, KvorumError, type Shard } from '../../../../src/client/index.ts';
import { Book } from './book.ts';
import { GuardLog } from './guard-log.ts';
import { isInSqlite, UncertainWrite } from './order-store.ts';
import { PostgresOrders } from './postgres-orders.ts';
import { SqliteOrders } from './sqlite-orders.ts';
import { SPACE, type FromWorker, type WorkerSettings } from './worker-process.ts';

/** Between two writes of the worker to one shard. */
const WRITE_EVERY_MS = 4000;
const GUARD_EVERY_MS = 20;
const JOIN_TIMEOUT = '60s';

const settings = JSON.parse(process.argv[2] ?? '') as WorkerSettings;
const { worker, nodes, version, defects } = settings;
const options = { worker, isFenced: !defects.includes('no-fence') };
const sqlite = await SqliteOrders.open(settings.sqliteFile, options);
const postgres = settings.postgresUrl === null ? null : new PostgresOrders(settings.postgresUrl, options);
const guards = new GuardLog(settings.guardFile, !defects.includes('no-guard'));
const client = connect(nodes);
/** By shard. */
const books = new Map<number, Book>();

function tell(message: FromWorker): void {
  process.send?.(message);
}

/** Reports an error of the client library. */
function mustNot(hasHappened: boolean, what: string): void {
  if (hasHappened) tell({ type: 'problem', what: `${worker}: ${what}` });
}

async function acquire(shard: Shard): Promise<() => Promise<void>> {
  const { space, number, token } = shard;
  mustNot(books.has(number), `onAcquire of shard ${number} before the end of its last ownership`);
  guards.pass(shard);
  const store = postgres === null || isInSqlite(number) ? sqlite : postgres;
  await store.claim(shard);
  const book = await Book.load({ space, number, token }, store);
  books.set(number, book);
  tell({ type: 'claimed', shard: number, token });
  return async () => {
    mustNot(books.get(number) !== book, `end of shard ${number} with token ${token}, which is not current`);
    books.delete(number);
    tell({ type: 'released', shard: number });
    // Before the handoff, unless the ownership was lost. Then the next owner may have claimed the
    // fence.
    await write(book);
    guards.end(shard);
  };
}

/** Writes to one shard after the other. */
async function work(): Promise<never> {
  for (;;) {
    for (const book of books.values()) {
      await write(book);
      await delay(WRITE_EVERY_MS / Math.max(1, books.size));
    }
    await delay(GUARD_EVERY_MS);
  }
}

/** Adds 1 to the next order of the book. */
async function write(book: Book): Promise<void> {
  const name = book.next();
  if (name === null) return;
  try {
    await book.add(book.owner, name, 1, null);
  } catch (error) {
    if (KvorumError.is(error, 'ERR_SHARD_LOST')) tell({ type: 'refused' });
    else console.error(`write to order ${name} of shard ${book.owner.number}:`, error);
  }
}

/** `POST /orders/NAME?amount=N&call=ID` adds to the balance of an order. */
async function serve(request: IncomingMessage, response: ServerResponse): Promise<void> {
  const { pathname, searchParams } = new URL(request.url ?? '', 'http://worker');
  const name = path.basename(pathname);
  try {
    const [status, answer] = await instance.run(name, async (shard) => {
      const book = books.get(shard.number);
      mustNot(book === undefined, `a call for shard ${shard.number} outside of its ownership`);
      try {
        guards.pass(shard);
        const balance = await book?.add(shard, name, Number(searchParams.get('amount')), searchParams.get('call'));
        return [200, { balance }];
      } catch (error) {
        return [503, { outcome: error instanceof UncertainWrite ? 'unknown' : 'none', reason: String(error) }];
      }
    });
    response.writeHead(status).end(JSON.stringify(answer));
  } catch (error) {
    // ERR_NOT_OWNER has the status and the headers that web frameworks answer it with.
    const { statusCode = 500, headers = {} } = error as { statusCode?: number; headers?: OutgoingHttpHeaders };
    response.writeHead(statusCode, headers).end(JSON.stringify({ reason: String(error) }));
  }
}

const server = createServer((request, response) => void serve(request, response));
server.listen(0, '127.0.0.1');
await once(server, 'listening');
const address = `127.0.0.1:${(server.address() as AddressInfo).port}`;

const instance = await client.shards(SPACE).join({
  address,
  version,
  instance: settings.instance,
  timeout: JOIN_TIMEOUT,
  onAcquire: acquire,
  onError: (error, { step, shard }) => console.error(`${step} of shard ${shard?.number ?? '-'}:`, error),
});
setInterval(() => guards.passAll(), GUARD_EVERY_MS);
void work();

process.once('SIGTERM', () => {
  void (async () => {
    await instance.close();
    server.close();
    await client.close();
    await postgres?.close();
    process.exit(0);
  })();
});
process.on('disconnect', () => process.exit(0));

// The parent may send SIGTERM as soon as it has this message.
tell({ type: 'joined', address });

// Later starts need half the time.
flushCompileCache();
