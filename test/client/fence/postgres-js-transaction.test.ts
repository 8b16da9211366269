/** `withFence` on a model of version 3 of `postgres`, which sends queries even after a close. */
import { setImmediate as nextTurn } from 'node:timers/promises';
import { expect, test } from 'vitest';

import { withFence } from '../../../src/client/index.ts';

interface Scope {
  (text: TemplateStringsArray): Promise<unknown[]>;
  unsafe(text: string): Promise<unknown[]>;
  savepoint(work: (scope: Scope) => unknown): Promise<unknown>;
}

function driver() {
  const sent: string[] = [];
  const closed = Promise.withResolvers<never>();
  /** `await` calls `then` of a promise only if that has another constructor. */
  const unsafe = (text: string): Promise<unknown[]> => {
    let row: number | undefined;
    return Object.defineProperties(Promise.resolve([]), {
      constructor: { value: Object },
      // oxlint-disable-next-line unicorn/no-thenable -- the driver sends a query here, once
      then: {
        configurable: true,
        value: (done: (rows: unknown[]) => void) => done([(row ??= sent.push(text.split(' ')[0]!))]),
      },
    });
  };
  const savepoint = (work: (scope: Scope) => unknown): Promise<unknown> =>
    Promise.resolve(work(scope)).finally(() => sent.push('end'));
  const scope: Scope = Object.assign(([text]: TemplateStringsArray) => unsafe(text!), { unsafe, savepoint });
  const sql = { unsafe, begin: (work: () => unknown) => Promise.race([savepoint(work), closed.promise]) };
  const fenced = (work: (scope: Scope) => unknown) => withFence(sql, { name: 'a', token: 1 }, work as () => unknown);
  const close = (): Promise<void> => (closed.reject(new Error('closed')), nextTurn());
  return { sent, fenced, close };
}

test('a returned list of queries is sent before the commit', async () => {
  const { sent, fenced } = driver();
  await fenced((sql) => [sql`debit`, sql`credit`]);
  expect(sent).toEqual(['insert', 'select', 'debit', 'credit', 'end']);
});

const LATE: Readonly<Record<string, (sql: Scope, pause: () => Promise<void>) => unknown>> = {
  'a query': (sql, pause) => pause().then(() => sql`late`),
  'a text': (sql, pause) => pause().then(() => sql.unsafe('late')),
  'a query in a savepoint': (sql, pause) => sql.savepoint((inner) => pause().then(() => inner`late`)),
  'a query that was built before': (sql, pause) => {
    const query = sql`late`;
    return pause().then(() => query);
  },
  'the commit': (_, pause) => pause(),
};

test.for(Object.entries(LATE))('after the connection has closed, %s is not sent', async ([, work]) => {
  const { sent, fenced, close } = driver();
  await expect(fenced((sql) => work(sql, close))).rejects.toThrow('closed');
  await nextTurn();
  expect(sent).toEqual(['insert', 'select']);
});
