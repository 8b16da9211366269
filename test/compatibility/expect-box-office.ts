/** Checks that this version continues what `fillBoxOffice` has stored with a release. */
import { expect, onTestFinished } from 'vitest';

import * as kit from '../../src/kit/index.ts';
import { openBoxOffice } from './exact-contents.ts';

export async function expectBoxOfficeContinues(options: Parameters<typeof openBoxOffice>[1]): Promise<void> {
  const { office, sale, executed, reserve } = openBoxOffice(kit, options);
  onTestFinished(async () => await office.close());
  await office.start();

  expect(await reserve('request-1', 'ann')).toBe(true);
  await expect(reserve('request-1', 'eve')).rejects.toMatchObject({ code: 'ERR_IDEMPOTENCY_MISMATCH' });
  expect([await reserve('request-2', 'bob'), await reserve('request-3', 'cem')]).toEqual([true, false]);

  expect(await office.run(sale, 'second')).toMatchObject({ state: 'waiting' });
  for (const id of ['first', 'second']) await office.send(sale, id, 'paid', id);
  expect(await office.execute(sale, 'first', 900)).toBe('fast, first');
  await expect.poll(async () => (await office.run(sale, 'second'))?.state, { timeout: 30_000 }).toBe('finished');
  expect(executed.toSorted()).toEqual(['second charge', 'second fast quote', 'second slow quote']);
  expect((await options.cluster.get('sales'))?.value).toBe('950');
}
