/** Tests the order in which copies are stored. Time is virtual. */
import { afterEach, beforeEach, expect, test } from 'vitest';

import { sleep } from '../../../../src/base/environment.ts';
import { JournalCopies } from '../../../../src/kit/flow/copies/journal-copies.ts';
import type { Database } from '../../../../src/kit/index.ts';
import type { KitContext } from '../../../../src/kit/types.ts';
import { simCluster } from '../../../../src/testing/index.ts';
import type { SimCluster } from '../../../../src/testing/index.ts';
import { kitEnvironment } from '../../sim.ts';

/** Time after which a statement fails in an outage. */
const OUTAGE_MS = 2000;

let cluster: SimCluster;
let copies: JournalCopies;
let statementMs: number;
let statements: number;

beforeEach(async () => {
  cluster = await simCluster({ seed: 2, nodes: 1 });
  statements = 0;
  const environment = kitEnvironment(cluster);
  const transaction = async (): Promise<number> => {
    await sleep(environment, statementMs);
    statements++;
    if (statementMs === OUTAGE_MS) throw new Error('the database is down');
    return 0;
  };
  const database = { dialect: 'sqlite', transaction, isUnavailable: () => true } as unknown as Database;
  const context = { service: 'shop', environment } as KitContext;
  const nothing = (): void => undefined;
  copies = new JournalCopies(context, database, new AbortController().signal, nothing, nothing);
});

afterEach(() => cluster.close());

const change = (id: string): Promise<boolean> => copies.change({ flow: 'checkout', id }, { taken: ['message'] });

test('a new change goes before the backlog of an outage', async () => {
  statementMs = OUTAGE_MS;
  void change('first');
  await cluster.until(() => statements === 1, 'the first failure');
  for (let i = 0; i < 5000; i++) void change(String(i));
  statementMs = 50;
  await cluster.until(() => statements === 2, 'the end of the outage');
  // The statement that is under way, and its own.
  await cluster.run(Promise.all([change('new'), change('4999')]));
  expect(statements).toBe(4);
  await cluster.until(() => statements === 12, 'the end of the backlog');
});
