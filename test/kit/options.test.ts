import { DatabaseSync } from 'node:sqlite';
import { expect, test } from 'vitest';

import { postgres, runInContext, service, sqlite, topic } from '../../src/kit/index.ts';
import { simCluster } from '../../src/testing/index.ts';
import { simService } from './sim.ts';

const orders = service('orders');
const work = (): null => null;

/** As in a program without a type check. */
const untyped = (value: unknown): never => value as never;

test.each([
  ['service', { outboxRetenton: '1d' }, 'service has no option outboxRetenton: use outboxRetention'],
  ['service', { endpoints: [] }, /^service has no option endpoints: known options are cluster, connect, db, /u],
  ['service', { connect: { tokn: 'a' } }, 'service has no option connect.tokn: use connect.token'],
  ['topic', { key: 'id', retain: 'latest' }, 'topic has no option retain: known options are key, retention, removed'],
  ['topic', undefined, 'the options of topic must be an object'],
  ['runInContext', { traceparent: '' }, /^runInContext has no option traceparent: known options are /u],
  ['start', { adress: '10.0.0.7:80' }, 'start has no option adress: use address'],
  ['start', '10.0.0.7:80', 'the options of start must be an object'],
  ['flow', { crom: '* * * * *' }, 'flow has no option crom: use cron'],
  ['httpClient', { timout: '5s' }, 'httpClient has no option timout: use timeout'],
  ['httpClient', { retry: { attempt: 1 } }, 'httpClient has no option retry.attempt: use retry.attempts'],
  ['httpClient', { breaker: 5 }, 'the option breaker of httpClient must be an object'],
  ['cache', { TTL: '5s' }, 'cache has no option TTL: use ttl'],
  ['rateLimit', { limit: 1, intervall: '5s' }, 'rateLimit has no option intervall: use interval'],
])('%s refuses the options %j', (method, options, message) => {
  const calls: Readonly<Record<string, () => unknown>> = {
    service: () => service('payments', untyped(options)),
    topic: () => topic('orders', { paid: { type: 'object' } }, untyped(options)),
    runInContext: () => runInContext(untyped(options), work),
    start: () => orders.start(untyped(options)),
    flow: () => orders.flow('report', work, untyped(options)),
    httpClient: () => orders.httpClient('payments', untyped(options)),
    cache: () => orders.cache('prices', work, untyped(options)),
    rateLimit: () => orders.rateLimit('bank', untyped(options)),
  };
  const text = message instanceof RegExp ? (expect.stringMatching(message) as unknown) : message;
  expect(calls[method]).toThrow(expect.objectContaining({ code: 'ERR_INVALID_ARGUMENT', message: text }));
});

test('a service closes all the same, and reports unknown options', async () => {
  const errors: unknown[] = [];
  const payments = service('payments', { onError: (error) => void errors.push(error) });
  await payments.close(untyped({ sever: null }));
  expect(errors).toMatchObject([{ message: 'close has no option sever: use server' }]);
});

test('a call refuses unknown options', async () => {
  const unset = { url: 'http://bank.example', headers: undefined, other: undefined };
  const bank = orders.httpClient('bank', unset);
  const call = bank.post('/charges', {}, untyped({ idempotencykey: 'a' }));
  await expect(call).rejects.toThrow('post has no option idempotencykey: use idempotencyKey');
  const limit = orders.rateLimit('mails', { limit: 1, interval: '1s' });
  await expect(limit.acquire(untyped({ timeOut: 1 }))).rejects.toThrow('use timeout');
});

test('a run refuses unknown options, and so does its caller', async () => {
  const cluster = await simCluster({ nodes: 1 });
  const payments = simService(cluster, 'payments', { onError: () => undefined });
  const charge = payments.flow('charge', async (run, options: { step?: object; waitFor?: object }) => {
    if (options.step !== undefined) await run.step('charge', work, untyped(options.step));
    await run.waitFor('paid', untyped(options.waitFor));
  });
  await cluster.run(payments.start());
  await cluster.run(payments.startRun(charge, '1', { step: { attempt: 3 } }));
  await cluster.run(payments.startRun(charge, '2', { waitFor: { timout: '2d' } }));
  await cluster.advance('5s');
  expect(await cluster.run(Promise.all(['1', '2'].map((id) => payments.run(charge, id))))).toMatchObject([
    { state: 'held', reason: expect.stringContaining('step has no option attempt: use attempts') },
    { state: 'held', reason: expect.stringContaining('waitFor has no option timout: use timeout') },
  ]);
  const execute = payments.execute(charge, '3', {}, untyped({ timeout: '5s' }));
  await expect(execute).rejects.toThrow('execute has no option timeout: known options are signal');
  await cluster.run(payments.close());
  cluster.close();
});

test('a database that the kit cannot use, and a topic without a list, are refused with the solution', () => {
  const db = new DatabaseSync(':memory:');
  expect(() => service('payments', { db: untyped(db) })).toThrow('pass sqlite(new DatabaseSync(');
  expect(() => sqlite(untyped('orders.db'))).toThrow("sqlite(new DatabaseSync('orders.db'))");
  expect(() => postgres(untyped('postgres://db.example/'))).toThrow('postgres needs a pool');
  const events = topic('orders', { paid: { type: 'object' } }, { key: 'id' });
  expect(() => service('payments', { publishes: untyped(events) })).toThrow('must be a list of topics');
  db.close();
});

test.for(['keepRuns', 'outboxRetention'])('%s needs a unit, unless it is 0', (name) => {
  const declare = (value: unknown): unknown => service('payments', { [name]: value, cluster: 'http://127.0.0.1:1' });
  for (const value of [30, '30', 60_000])
    expect(() => declare(value)).toThrow(`${name} needs a unit: write ${value}ms`);
  for (const value of [0, '30ms', '2d']) expect(() => declare(value)).not.toThrow();
});
