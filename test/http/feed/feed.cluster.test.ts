import { setTimeout } from 'node:timers/promises';

import { expect, test } from 'vitest';

import { serve } from '../../support/http/wire.ts';
import type { Listener, Served } from '../../support/http/wire.ts';

const ALL = 'cluster,stats,events,services,locks,key:shop%252Fa';

const topicsOf = ({ events }: Listener): (string | undefined)[] => events.map(({ event }) => event);
const dataOf = ({ events }: Listener, topic: string): Record<string, unknown>[] =>
  events.filter(({ event }) => event === topic).map(({ data }) => JSON.parse(data!) as Record<string, unknown>);

test('a feed begins with the state of each topic', async () => {
  const { listen, put } = await serve();
  await put('/v1/kv/shop/a', 'x');
  await put('/v1/services/pay/a', '{"address":"h:1"}', { 'content-type': 'application/json' });
  const feed = await listen(`/v1/feed?topics=${ALL}`);
  await feed.until((read) => new Set(topicsOf(read)).size === 6);
  expect(dataOf(feed, 'cluster')).toMatchObject([{ name: 'n1', leader: 'n1' }]);
  expect(dataOf(feed, 'stats')[0]).toMatchObject({ members: [{ name: 'n1', seconds: { stepMs: 1000 } }] });
  expect(dataOf(feed, 'events')).toMatchObject([{ events: [{ kind: 'leader' }] }]);
  expect(dataOf(feed, 'services')).toMatchObject([{ services: [{ name: 'pay', instances: 1 }] }]);
  expect(dataOf(feed, 'locks')).toMatchObject([{ totals: { contended: 1 }, locks: [{ name: 'invoice', waiting: 4 }] }]);
  expect(dataOf(feed, 'key')).toMatchObject([{ key: 'shop/a', entry: { value: 'x', version: 1 }, revision: 3 }]);
});

test('changes follow, and load comes every second without series', async () => {
  const { listen, node } = await serve();
  const feed = await listen('/v1/feed?topics=cluster,stats,key:a');
  await feed.until((read) => dataOf(read, 'key').length === 1 && dataOf(read, 'stats').length >= 2);
  expect(dataOf(feed, 'key')).toEqual([{ key: 'a', entry: null, revision: 0 }]);
  expect(dataOf(feed, 'stats')[1]).not.toHaveProperty('members.0.seconds');
  node.leader = null;
  const { revision } = await node.put('a', Buffer.alloc(70_000, 'x'));
  node.watches[0]!.push({ revision, events: [{ type: 'put', entry: (await node.get('a')).entry! }] });
  await feed.until((read) => dataOf(read, 'cluster').length === 2 && dataOf(read, 'key').length === 2);
  expect(dataOf(feed, 'cluster')[1]).toMatchObject({ leader: null });
  expect(dataOf(feed, 'key')[1]).toMatchObject({ truncated: true, entry: { size: 70_000, version: 1 } });
});

test('a member that begins to report brings its series', async () => {
  const { listen, node } = await serve();
  const feed = await listen('/v1/feed?topics=stats');
  await feed.until((read) => dataOf(read, 'stats').length === 2);
  const { members, ...rest } = await node.inspect.stats();
  const both = { ...rest, members: [...members, { ...members[0]!, name: 'n2' }] };
  node.script.set('inspect.stats', (...args) => {
    const { series = true } = args.at(-1) as { series?: boolean };
    const shown = both.members.map(({ seconds, minutes, ...now }) => (series ? { ...now, seconds, minutes } : now));
    return { ...both, members: shown };
  });
  await feed.until((read) =>
    dataOf(read, 'stats').some((data) => 'seconds' in ((data['members'] as object[])[1] ?? {})),
  );
});

test('a resumed feed repeats no state, and continues with the events', async () => {
  const { listen, node } = await serve();
  const topics = '/v1/feed?topics=cluster,events,locks';
  const first = await listen(topics);
  await first.until((read) => topicsOf(read).length === 3);
  const { id } = first.events.at(-1)!;
  node.script.set('inspect.events', (...args) => {
    const { after = 0 } = args.at(-1) as { after?: number };
    const event = { id: 2_000_000_000_000_000, timeMs: 7, node: 'n2', kind: 'member', subject: 'n3' };
    return { events: after < event.id ? [{ ...event, detail: { change: 'stopped' } }] : [], next: event.id };
  });
  const second = await listen(topics, { 'last-event-id': id! });
  await second.until((read) => topicsOf(read).length > 0);
  // The last two seconds repeat, since another node may have recorded them in a different order.
  expect(dataOf(second, 'events')).toMatchObject([{ events: [{ kind: 'leader' }, { subject: 'n3' }] }]);
  node.leader = null;
  await second.until((read) => topicsOf(read).length > 1);
  expect(topicsOf(second)).toEqual(['events', 'cluster']);
});

test('a feed goes on at a node with the same or another clock, without a gap and with the same keys', async () => {
  const SECOND_US = 1_000_000;
  /** Serves the changes of seconds 1 to `count`, as recorded by a node whose clock is ahead. */
  const serveEvents = async (count: number, aheadUs: number): Promise<Served> => {
    const served = await serve();
    const events = Array.from({ length: count }, (_, at) => {
      const id = (at + 10) * SECOND_US + aheadUs;
      return { id, key: `granted-${at + 1}`, timeMs: id / 1000, node: 'n', kind: 'lock', subject: 'l', detail: {} };
    });
    served.node.script.set('inspect.events', (...args) => {
      const { after = 0 } = args.at(-1) as { after?: number };
      return { events: events.filter(({ id }) => id > after), next: events.at(-1)!.id };
    });
    return served;
  };
  const keysOf = (feed: Listener): string[] =>
    dataOf(feed, 'events').flatMap(({ events }) => (events as { key: string }[]).map(({ key }) => key));
  const first = await serveEvents(10, 0);
  const feed = await first.listen('/v1/feed?topics=events');
  await feed.until((read) => keysOf(read).length === 10);
  for (const aheadUs of [0, -7 * SECOND_US, 3600 * SECOND_US]) {
    const { listen } = await serveEvents(12, aheadUs);
    const resumed = await listen('/v1/feed?topics=events', { 'last-event-id': feed.events[0]!.id! });
    await resumed.until((read) => keysOf(read).includes('granted-12'));
    // Nodes may record simultaneous changes in different orders, so the last two seconds repeat.
    expect(keysOf(resumed)).toEqual(['granted-9', 'granted-10', 'granted-11', 'granted-12']);
  }
});

test('streams share the work, which ends with the last one', async () => {
  const { listen, node } = await serve();
  let reads = 0;
  node.script.set('inspect.locks', () => ({ locks: [], totals: { held: ++reads } }));
  const topics = '/v1/feed?topics=locks,events';
  const feeds = await Promise.all([listen(topics), listen(topics), listen(topics)]);
  const readsOf = (feed: Listener): number[] =>
    dataOf(feed, 'locks').map(({ totals }) => (totals as { held: number }).held);
  const isShared = (): boolean => readsOf(feeds[0]).some((read) => feeds.every((feed) => readsOf(feed).includes(read)));
  for (const feed of feeds) await feed.until(isShared);
  for (const { response } of feeds) response.destroy();
  // The server probes a half-open connection before it takes the client for gone.
  let length = -1;
  while (node.calls.length !== length) {
    ({ length } = node.calls);
    await setTimeout(1100);
  }
});

test('refuses unknown topics, too many, and a foreign Last-Event-ID', async () => {
  const { send } = await serve();
  const many = Array.from({ length: 33 }, (_, i) => `key:${i}`).join(',');
  for (const topics of [',', 'votes', 'key:', 'key:%25', `key:${'x'.repeat(5000)}`, many]) {
    const { status, json } = await send(`/v1/feed?topics=${topics}`);
    expect([status, json['option']], topics).toEqual([400, 'topics']);
  }
  for (const id of ['x', 'WyJhIl0', 'eyJhIjoxfQ']) {
    const { status, json } = await send('/v1/feed?topics=cluster', { headers: { 'last-event-id': id } });
    expect([status, json['header']], id).toEqual([400, 'last-event-id']);
  }
});
