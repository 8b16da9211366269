import { expect, test } from 'vitest';

import {
  EMPTY_HISTORY,
  hasEntry,
  wantedEvents,
  withEvents,
  withoutEvents,
} from '../../../../src/kit/topic/versions/handler-history.ts';
import type { HandlerHistory } from '../../../../src/kit/topic/versions/handler-history.ts';

const PAID = ['orders', 'paid'] as const;
const REFUNDED = ['orders', 'refunded'] as const;
const COUNTED = ['stock', 'counted'] as const;

function wanted(history: HandlerHistory): string[] {
  return [...new Set(wantedEvents(history).map((name) => name.join('.')))].toSorted();
}

test('an event is wanted until it is dropped, and again with its next handler', () => {
  const history = withEvents(withEvents(EMPTY_HISTORY, [PAID, REFUNDED, COUNTED]), [PAID]);
  expect(wanted(history)).toEqual(['orders.paid', 'orders.refunded', 'stock.counted']);
  const dropped = withEvents(withoutEvents(history, ...REFUNDED), [PAID]);
  expect([wanted(dropped), hasEntry(dropped, REFUNDED)]).toEqual([['orders.paid', 'stock.counted'], true]);
  expect(withEvents(dropped, [REFUNDED])).toEqual(history);
  expect(wanted(withoutEvents(history, 'orders', null))).toEqual(['stock.counted']);
});

test('the builds that 0.10.0 has stored stay as they are, and all their events are wanted', () => {
  const builds = [
    { id: 'monday', label: '1', topics: [['orders', ['paid', 'refunded']]], joined: 1, instances: [] },
    { id: 'tuesday', label: '2', topics: [['orders', ['paid']]], joined: 2, instances: ['a'] },
  ] as const;
  const stored = { starts: 2, versions: builds };
  const history = withEvents(stored, [PAID]);
  expect([history.starts, history.versions.slice(0, 2)]).toEqual([2, builds]);
  // An instance of 0.10.0 may forget a build.
  expect(wanted({ ...history, versions: history.versions.slice(2) })).toEqual(['orders.paid', 'orders.refunded']);
  const dropped = withoutEvents(stored, ...REFUNDED);
  expect([wanted(dropped), hasEntry(dropped, REFUNDED)]).toEqual([['orders.paid'], true]);
});
