import { expect, test } from 'vitest';

import { byDay, lineOf, mergeEvents } from '../../console/state/activity.ts';
import type { ClusterEvent } from '../../console/state/types.ts';

const event = (
  kind: ClusterEvent['kind'],
  subject: string,
  detail: Readonly<Record<string, unknown>> = {},
  id = 1,
): ClusterEvent => ({ id, key: String(id), timeMs: id, node: 'n1', kind, subject, detail: { change: '', ...detail } });

test.each([
  [event('leader', 'n2', { change: 'elected', term: 8, tookMs: 340 }), 'n2 elected leader in 0.34 s (term 8)'],
  [event('leader', '', { change: 'lost', term: 8 }), ' No leader'],
  [event('member', 'n6', { change: 'joined', role: 'learner' }), 'n6 joined as learner'],
  [event('member', 'n6', { change: 'promoted' }), 'n6 promoted to voter'],
  [event('member', 'n2', { change: 'demoted', reason: 'n2 is silent' }), 'n2 demoted to learner (n2 is silent)'],
  [event('member', 'n4', { change: 'unreachable', by: 'n1' }), 'n4 unreachable (reported by n1)'],
  [event('member', 'n4', { change: 'reachable' }), 'n4 reachable again'],
  [event('service', 'pay/a', { change: 'registered', version: '1.5.0' }), 'pay/a registered (version 1.5.0)'],
  [event('service', 'pay/a', { change: 'status', status: 'warning', note: 'draining' }), 'pay/a started draining'],
  [event('service', 'pay/a', { change: 'status', status: 'critical', note: 'no disk' }), 'pay/a critical (no disk)'],
  [event('service', 'pay/a', { change: 'updated', version: '1.5.0' }), 'pay/a updated to 1.5.0'],
  [event('lock', 'stock/7', { change: 'granted', owner: { name: 'shop' } }), 'stock/7 granted to shop'],
  [event('lock', '<b>\u202e', { change: 'granted', owner: null }), '<b>⟨202E⟩ granted'],
  [event('member', 'n1', { change: 'something-new' }), 'n1 something-new'],
])('%j', (given, text) => {
  const { subject, text: said, note } = lineOf(given);
  expect(`${subject} ${said}${note === null ? '' : ` (${note})`}`).toBe(text);
});

test('an event of a service leads to its instance', () => {
  const given = event('service', 'a/b/c', { change: 'registered', service: 'a/b', instance: 'c' });
  expect(lineOf(given).href).toBe('#/services/a%2Fb/c');
});

test('events are kept once, newest first', () => {
  const [a, b, c] = [1, 2, 3].map((id) => event('member', `n${id}`, {}, id));
  const before = mergeEvents([], [a!, b!]);
  expect(mergeEvents(before, [b!, c!]).map(({ id }) => id)).toEqual([3, 2, 1]);
  expect(mergeEvents(before, [a!])).toBe(before);
  const [one, same] = [4, 5].map((id) => ({ ...event('leader', 'n1', {}, id), key: 'elected-7' }));
  expect(mergeEvents([one!], [same!])).toEqual([one]);
});

test('many events of one kind do not push out the others', () => {
  const election = event('leader', 'n1', {}, 1);
  const grants = Array.from({ length: 3000 }, (_, at) => event('lock', 'stock/7', {}, at + 2));
  const kept = mergeEvents([election], grants);
  expect(kept.at(-1)).toBe(election);
  expect(kept.length).toBeLessThan(1000);
});

test('events are grouped by day', () => {
  const now = new Date(2026, 11, 20, 12).getTime();
  const at = (hours: number): ClusterEvent => ({ ...event('member', 'n1'), timeMs: now - hours * 3_600_000 });
  expect(byDay([at(0), at(1), at(13)], now).map(({ title, events }) => [title, events.length])).toEqual([
    ['Today', 2],
    ['Yesterday', 1],
  ]);
});
