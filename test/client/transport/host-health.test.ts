/** Tests how a client beside a node uses the node's view of the other members. */
import { expect, test } from 'vitest';

import { HostHealth } from '../../../src/client/transport/host-health.ts';
import type { Health } from '../../../src/client/transport/host.ts';

function scene(members: Record<string, Health>) {
  const made = { now: 0, asked: 0, leader: 'n1' as string | null, members };
  const host = {
    id: '1',
    cluster: () => {
      made.asked++;
      return { leader: made.leader, members: Object.entries(made.members).map(([id, health]) => ({ id, health })) };
    },
  };
  return Object.assign(made, { neighbours: new HostHealth(host, () => made.now) });
}

test('the host’s view of the members is read at most twenty times a second; the host itself is healthy', () => {
  const made = scene({ '1': 'unreachable', '2': 'suspect', '3': 'alive' });
  const { neighbours } = made;
  expect(['1', '2', '3', '9'].map((id) => neighbours.healthOf(id))).toEqual(['alive', 'suspect', 'alive', null]);
  expect(made.asked).toBe(1);
  made.members = { '2': 'alive', '3': 'unreachable' };
  made.now = 49;
  expect(neighbours.healthOf('3')).toBe('alive');
  made.now = 50;
  expect(['2', '3'].map((id) => neighbours.healthOf(id))).toEqual(['alive', 'unreachable']);
  expect(made.asked).toBe(2);
});

test('a member that disappears is unreachable until it returns, but thousands of them are not remembered for ever', () => {
  const made = scene({ '2': 'alive', '3': 'alive' });
  const { neighbours } = made;
  const look = (members: Record<string, Health>): void => {
    made.members = members;
    made.now += 50;
    neighbours.healthOf('2');
  };
  look({ '2': 'alive', '3': 'alive' });
  look({ '2': 'alive' });
  expect(neighbours.healthOf('3')).toBe('unreachable');
  look({ '2': 'alive', '3': 'alive' });
  expect(neighbours.healthOf('3')).toBe('alive');
  look({ '2': 'alive' });
  const many = Array.from({ length: 1500 }, (_, at) => String(1000 + at));
  look(Object.fromEntries(many.map((id) => [id, 'alive'])));
  look({});
  expect(neighbours.healthOf('3')).toBeNull();
  expect(many.filter((id) => neighbours.healthOf(id) === 'unreachable').length).toBeLessThanOrEqual(1000);
  expect(neighbours.healthOf(many.at(-1)!)).toBe('unreachable');
});

test('a node that was never listed is unreachable only while there is no leader', () => {
  const made = scene({ '2': 'alive' });
  made.leader = null;
  expect(['2', '9'].map((id) => made.neighbours.healthOf(id))).toEqual(['alive', 'unreachable']);
  Object.assign(made, { leader: 'n1', now: 50 });
  expect(made.neighbours.healthOf('9')).toBeNull();
});
