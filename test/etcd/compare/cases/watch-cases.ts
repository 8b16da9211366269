/** Cases of the Watch service. */
import type { GrpcStream, Message } from '../grpc-client.ts';
import type { Case, Side } from '../side.ts';
import { ALL, deleteOp, exchange, LONG_TTL, MAX_INT64, put, putMany, putOp, putSample } from './requests.ts';

const create = (request: Message): Message => ({ create_request: request });
const cancel = (watch_id: number): Message => ({ cancel_request: { watch_id } });
const PROGRESS = { progress_request: {} };

/**
 * Reads the events of all watches until `count` of them have had an event of the key `last`. The
 * timing decides how a server groups revisions into responses, so the result has only the events.
 */
export async function eventsUntil(stream: GrpcStream, last: string, count = 1): Promise<Record<string, Message[]>> {
  const events: Record<string, Message[]> = {};
  for (let ended = 0; ended < count;) {
    const answer = await stream.next();
    if (answer['created'] === true && answer['canceled'] !== true) continue;
    const next = answer['events'] as Message[] | undefined;
    if (next === undefined) throw new Error(`expected events, not ${JSON.stringify(answer)}`);
    const earlier = (events[String(answer['watch_id'] ?? 0)] ??= []);
    if (earlier.at(-1)?.['kv'].mod_revision === next[0]!['kv'].mod_revision) throw new Error('a revision was split');
    earlier.push(...next);
    if (next.some(({ kv }) => kv.key === last)) ended++;
  }
  return events;
}

/** Records all answers of a watch of the past: `created`, and its events or its end. */
async function watchPast(side: Side, request: Message): Promise<GrpcStream> {
  // The first response has the events that the member has applied.
  await side.call('KV.Range', { key: 'a' });
  const stream = side.stream('Watch.Watch');
  await exchange(side, stream, create(request));
  side.record('the next answer', await stream.next());
  return stream;
}

export const WATCH_CASES: readonly Case[] = [
  {
    name: 'Watch: events as they happen',
    async run(side) {
      await side.call('Lease.LeaseGrant', { ID: -7, TTL: LONG_TTL });
      for (const prev_kv of [false, true]) {
        const stream = side.stream('Watch.Watch');
        await exchange(side, stream, create({ key: 'a', range_end: '\xff', prev_kv }));
        const writes: [string, Message][] = [
          ['KV.Put', { key: 'a', value: '1' }],
          ['KV.Put', { key: 'a', value: '\xff\0' }],
          ['KV.Txn', { success: [putOp('c'), putOp('outside\xff'), deleteOp('a'), putOp('b', '2'), putOp('A')] }],
          ['KV.DeleteRange', ALL],
          ['KV.Put', { key: 'l', lease: -7 }],
          prev_kv ? ['Lease.LeaseRevoke', { ID: -7 }] : ['KV.DeleteRange', { key: 'l' }],
        ];
        for (const [name, request] of writes) {
          await side.call(name, request);
          side.record('its events', await stream.next());
        }
      }
    },
  },
  {
    name: 'Watch: ids, cancellation and progress',
    async run(side) {
      const stream = side.stream('Watch.Watch');
      for (const watch_id of [0, 0, 3, 3, 0, 0, 1, -5, MAX_INT64]) {
        await exchange(side, stream, create({ key: 'a', watch_id }));
      }
      for (const range_end of ['b', 'a']) await exchange(side, stream, create({ key: 'b', range_end }));
      await exchange(side, stream, cancel(1));
      // These requests get no answer.
      for (const request of [cancel(1), cancel(99), {}]) stream.send(request);
      await exchange(side, stream, create({ key: 'a' }));
      await exchange(side, stream, create({ key: 'a', watch_id: 1, progress_notify: true }));
      await exchange(side, stream, cancel(0));
      await put(side, 'other');
      await exchange(side, stream, PROGRESS);
      await put(side, 'a');
      side.record('events by id', await eventsUntil(stream, 'a', 7));
    },
  },
  {
    name: 'Watch: ranges and filters',
    async run(side) {
      const stream = side.stream('Watch.Watch');
      const requests = [
        { key: '' },
        { key: '\0' },
        { key: '', range_end: '\0' },
        { key: '', range_end: 'b' },
        ...[['NOPUT'], ['NODELETE'], [7], ['NOPUT', 'NODELETE']].map((filters) => ({ ...ALL, filters })),
      ];
      for (const request of requests) await exchange(side, stream, create(request));
      await putSample(side);
      await side.call('KV.DeleteRange', { key: 'a', range_end: 'c' });
      await put(side, '\0');
      await side.call('KV.DeleteRange', { key: '\0' });
      const events: Message[][] = requests.map(() => []);
      for (let count = 0; count < 52;) {
        const answer = await stream.next();
        events[(answer['watch_id'] ?? 0) as number]!.push(...(answer['events'] as Message[]));
        count += answer['events'].length as number;
      }
      side.record('events by id', events);
      await exchange(side, stream, PROGRESS);
    },
  },
  {
    name: 'Watch: history and future',
    async run(side) {
      const now = await putSample(side);
      await side.call('KV.DeleteRange', { key: 'a', range_end: 'c' });
      await put(side, 'other');
      for (const more of [{}, { prev_kv: true }, { filters: ['NODELETE'] }]) {
        const past = side.stream('Watch.Watch');
        await exchange(side, past, create({ key: 'a', range_end: '\0', start_revision: now - 6, ...more }));
        side.record('events', await eventsUntil(past, 'other'));
      }
      await watchPast(side, { key: 'a', range_end: 'g', start_revision: now - 6, filters: ['NOPUT'] });
      await watchPast(side, { key: 'e', start_revision: now });
      const stream = side.stream('Watch.Watch');
      for (const start_revision of [now + 5, MAX_INT64])
        await exchange(side, stream, create({ key: 'a', start_revision }));
      // The watches outlive the last request.
      stream.end();
      for (const value of '123') await put(side, 'a', value);
      side.record('the first event', await stream.next());
    },
  },
  {
    name: 'Watch: compaction',
    async run(side) {
      const now = await putSample(side);
      await side.call('KV.Compact', { revision: now - 1, physical: true });
      for (const start_revision of [now - 1, now]) {
        const stream = side.stream('Watch.Watch');
        await exchange(side, stream, create({ ...ALL, start_revision, prev_kv: true }));
        side.record('events', await eventsUntil(stream, 'e'));
      }
      for (const start_revision of [now - 2, 1]) {
        const stream = await watchPast(side, { ...ALL, start_revision, watch_id: 5 });
        await exchange(side, stream, create({ key: 'a', watch_id: 5 }));
        await exchange(side, stream, cancel(5));
      }
      await put(side, 'z');
      const { header } = await side.call('KV.Txn', { success: [deleteOp('a'), deleteOp('z'), putOp('b')] });
      await side.call('KV.Compact', { revision: header.revision, physical: true });
      await watchPast(side, { key: 'a', range_end: 'c', start_revision: header.revision });
    },
  },
  {
    name: 'Watch: odd requests',
    async run(side) {
      const negative = side.stream('Watch.Watch');
      await exchange(side, negative, create({ key: 'a', start_revision: -1 }));
      for (const watches of [[], [{ key: 'a', start_revision: MAX_INT64 }]]) {
        const stream = side.stream('Watch.Watch');
        for (const request of watches) await exchange(side, stream, create(request));
        stream.send(PROGRESS);
        await exchange(side, stream, create({ key: 'b' }));
      }
    },
  },
  {
    name: 'Watch: a thousand watches on a stream',
    isSlow: true,
    async run(side) {
      const stream = side.stream('Watch.Watch');
      for (let at = 0; at < 1000; at++)
        stream.send(create({ key: `k${String(at).padStart(5, '0')}`, range_end: '\0' }));
      for (let at = 0; at < 1000; at++) side.record('created', await stream.next());
      await putMany(side, 'k', 130);
      await put(side, 'last');
      side.record('events by id', await eventsUntil(stream, 'last', 1000));
    },
  },
  {
    name: 'Watch: fragments',
    isSlow: true,
    async run(side) {
      for (const key of 'abcde') await side.client.call('KV.Put', { key, value: 'v'.repeat(800_000) });
      const { header } = await side.call('KV.DeleteRange', ALL);
      for (const fragment of [false, true]) {
        const stream = side.stream('Watch.Watch');
        await exchange(side, stream, create({ ...ALL, start_revision: header.revision, prev_kv: true, fragment }));
        while (side.record('a response', await stream.next())['fragment'] === true);
      }
    },
  },
];
