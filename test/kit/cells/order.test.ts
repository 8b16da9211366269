/** Services on cells that were forgotten, and then initialised in another order. */
import { expect, test } from 'vitest';

import { Cells } from '../../../src/client/cells/cells.ts';
import { clientOf, keyIn, Shop, type Placement } from './shop.ts';

const SWAPPED: Placement = {
  options: (given) => ({ cluster: new Cells('another', [clientOf(given, 1), clientOf(given, 0)]) }),
};

test('a service refuses cells that have changed places, and finds its runs in the first order', async () => {
  const shop = await Shop.open();
  const id = keyIn(1);
  const first = await shop.startOrders();
  await first.run(({ orders, checkout }) => orders.startRun(checkout, id, true));
  await first.run(({ orders }) => orders.close());

  await expect(shop.startOrders(SWAPPED)).rejects.toMatchObject({
    code: 'ERR_CONFIG',
    message: expect.stringMatching(/cell (0 has .* in cell 1|1 has .* in cell 0)/u),
  });

  const second = await shop.startOrders();
  await second.run(({ orders, checkout }) => orders.send(checkout, id, 'go'));
  expect(await second.run(({ orders, checkout }) => orders.execute(checkout, id, true))).toBe(19);
});
