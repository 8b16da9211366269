import { expect, test } from 'vitest';

import { ConnectionRefusals } from '../../src/transport/refusals.ts';
import type { Hello, PeerEvent } from '../../src/transport/types.ts';

test('a refusal is reported once, and again when the peer belongs to another cluster', () => {
  const reports: PeerEvent[] = [];
  const refusals = new ConnectionRefusals((event) => reports.push(event));
  const add = (clusterId: string | null): void => {
    const hello = { clusterId } as Hello;
    refusals.add('out', { address: 'b:1', code: 'ERR_BOOTSTRAP_CONFLICT', message: 'no', by: 'them', hello });
  };
  add(null);
  add(null);
  add('7');
  add('7');
  expect(reports).toMatchObject([{ hello: { clusterId: null } }, { hello: { clusterId: '7' } }]);
  expect(refusals.counts()).toEqual({ ERR_BOOTSTRAP_CONFLICT: 4 });
});

test('peers that take turns at an address are reported once, and the last one is known', () => {
  const reports: PeerEvent[] = [];
  const refusals = new ConnectionRefusals((event) => reports.push(event));
  for (const id of ['1', '2', '1']) {
    refusals.add('out', { address: 'b:1', code: 'ERR_WRONG_SECRET', message: 'no', by: 'them', hello: null }, id);
    expect(refusals.refuserAt('b:1')).toBe(id);
  }
  expect(reports).toHaveLength(1);
  refusals.clear('out', 'b:1');
  expect(refusals.refuserAt('b:1')).toBeNull();
});
