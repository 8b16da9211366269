/**
 * Contents of the final backup of a released version: records of `once`, runs that transactions
 * have started, and the journals of steps with an unknown outcome.
 */
import path from 'node:path';

import type { Client } from '../../src/client/index.ts';
import type { NodeOptions } from '../../src/index.ts';
import type * as kit from '../../src/kit/index.ts';

/** Options of an instance that resumes from the folder `backups`, on the new disk `disk`. */
export function instanceOptions(home: string, disk: string, listen: string): NodeOptions {
  return {
    dataDir: path.join(home, disk),
    listen,
    join: [listen],
    secret: 'secret of the released backup, 40 letters',
    voters: 3,
    ephemeral: true,
    backup: { to: path.join(home, 'backups'), resume: true },
  };
}

/** Counts a visit once. Each repetition resolves with the first count. */
export function countVisit(cluster: Client): Promise<number> {
  return cluster.transact(
    async (tx) => {
      const count = (await tx.list({ prefix: 'visits/' })).length + 1;
      tx.put(`visits/${count}`, true);
      return count;
    },
    { once: 'visit' },
  );
}

/**
 * Declares a strict service, and does not start it. `isEdited` adds a step to the flow `order`.
 * While `isBankDown`, each charge has an unknown outcome.
 */
export function openStore({ service }: typeof kit, cluster: Client, { isEdited = true, isBankDown = false } = {}) {
  const store = service('store', { cluster, strict: true, keepRuns: '300d', onError() {} });
  /** Steps that this process has executed. */
  const executed: string[] = [];
  const order = store.flow('order', async (run) => {
    const step = (name: string, options: { added?: 'run' } = {}) =>
      run.step(name, () => void executed.push(name), options);
    const quote = (name: string, ms: number) => run.sleep(ms, { name }).then(() => name);
    if (isEdited) await step('added', { added: 'run' });
    const winner = await Promise.race([quote('slow quote', 400), quote('fast quote', 10)]);
    await run.sleep(600, { name: 'both quotes' });
    await step('ready');
    await run.waitFor('viewed');
    return `${winner}, ${String((await run.waitFor('paid'))?.data)}`;
  });
  const payment = store.flow('payment', (run, usesKey: boolean) =>
    run.step(
      'charge',
      (attempt) => {
        executed.push(`charge ${run.id}`);
        const key = usesKey ? attempt.key : null;
        if (isBankDown) throw new Error('the bank does not respond');
        return key !== null;
      },
      { attempts: 1, undo() {} },
    ),
  );
  /** Starts an order once. Each repetition resolves with the first number. */
  const place = (): Promise<number> =>
    store.transact(
      async (tx) => {
        const count = ((await tx.get<number>('orders')) ?? 0) + 1;
        tx.put('orders', count);
        tx.start(order, `order-${count}`, undefined);
        return count;
      },
      { once: 'request' },
    );
  return { store, order, payment, executed, place };
}
