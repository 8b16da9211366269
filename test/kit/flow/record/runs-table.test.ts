/** The cost of a look-up in kit_runs does not grow with the table. */
import { expect, test } from 'vitest';

import type { Sql } from '../../../../src/kit/database/types.ts';
import { selectRows, selectRun } from '../../../../src/kit/flow/record/runs-table.ts';
import { VirtualTime } from '../../../../src/testing/virtual-time.ts';
import { contextWithDatabase } from '../../tx/context.ts';

test.each(Object.entries({ selectRun, selectRows }))('%s reads only the rows of its run', async (_, select) => {
  const { database } = await contextWithDatabase(new VirtualTime());
  const plans: string[] = [];
  const query: Sql['query'] = async (text, values) => {
    const { rows } = await database.query<{ readonly detail: string }>(`explain query plan ${text}`, values);
    plans.push(...rows.map(({ detail }) => detail).filter((detail) => detail.includes('kit_')));
    return await database.query(text, values);
  };
  await select({ query }, 'orders', { flow: 'checkout', id: '42' }, 50);
  expect(plans).not.toEqual([]);
  expect(plans.filter((plan) => !/AND id=\?|key>\? AND key<\?/u.test(plan))).toEqual([]);
});
