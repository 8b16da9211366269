/**
 * Two services whose runs are in the middle of a request to the bank. One service has the default
 * options of its release, and the other has `strict: 'exact'`. A later version must repeat each
 * request with its former idempotency key, or the bank books it twice.
 */
import { once } from 'node:events';
import path from 'node:path';
import { DatabaseSync } from 'node:sqlite';

import type { Client } from '../../src/client/index.ts';
import type * as kit from '../../src/kit/index.ts';
import { releasesBefore } from '../support/processes/released-version.ts';

/** Releases whose data has no tills. */
export const BEFORE_TILLS = releasesBefore('cbb9dec');

export const TILLS = ['default', 'exact'] as const;
export type Till = (typeof TILLS)[number];

/** Ids of the open runs, each with the request that the release has left without a response. */
export const OPEN_REQUESTS = { 'in flight': 'charge', 'lost response': 'charge', 'lost refund': 'refund' } as const;

/** Idempotency keys that the bank has received, by `RUN: REQUEST`. */
export type BankKeys = Record<string, string>;

/** Declares a till, and does not start it. While `isBankDown`, `OPEN_REQUESTS` get no response. */
export function openTill(version: typeof kit, cluster: Client, home: string, name: Till, { isBankDown = false } = {}) {
  const database = new DatabaseSync(path.join(home, `till-${name}.db`));
  const till = version.service(`till-${name}`, {
    cluster,
    db: version.sqlite(database),
    keepRuns: '300d',
    onError() {},
    ...(name === 'exact' && { strict: 'exact' }),
  });
  const keys: BankKeys = {};
  /** `RUN: REQUEST` for each attempt that this process has made. */
  const attempts: string[] = [];
  const purchase = till.flow('purchase', async (run) => {
    const request =
      (kind: string) =>
      async ({ key, signal }: { key: string; signal: AbortSignal }): Promise<void> => {
        keys[`${run.id}: ${kind}`] = key;
        attempts.push(`${run.id}: ${kind}`);
        if (!isBankDown || OPEN_REQUESTS[run.id as keyof typeof OPEN_REQUESTS] !== kind) return;
        if (run.id === 'in flight') await once(signal, 'abort');
        throw new Error('the bank does not respond');
      };
    await run.step('deposit', request('deposit'), { undo: request('refund') });
    if (run.id === 'lost refund') throw new version.NonRetryableError('sold out');
    await run.step('charge', request('charge'), { irreversible: true });
    return 'paid';
  });
  const close = async (): Promise<void> => {
    await till.close();
    database.close();
  };
  return { till, purchase, keys, attempts, close };
}
