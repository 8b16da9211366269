/** Reads server-sent events: the examples of the standard, in chunks that are cut anywhere. */
import { describe, expect, test } from 'vitest';

import { REAL_ENVIRONMENT } from '../../../src/base/environment.ts';
import { EventStream, type ServerSentEvent } from '../../../src/client/transport/event-stream.ts';

const bytes = (text: string): Uint8Array => new TextEncoder().encode(text);

async function read(chunks: readonly Uint8Array[]): Promise<ServerSentEvent[]> {
  const stream = new EventStream(ReadableStream.from(chunks), {
    endpoint: 'http://n1',
    environment: REAL_ENVIRONMENT,
    idleMs: 60_000,
    abort: () => undefined,
    parse: (event) => event,
  });
  const events: ServerSentEvent[] = [];
  for (let event = await stream.next(); event !== null; event = await stream.next()) events.push(event);
  return events;
}

const message = (data: string, id = ''): ServerSentEvent => ({ event: 'message', data, id });

describe('HTML standard, §9.2.6', () => {
  const rows: readonly [string, string, ServerSentEvent[]][] = [
    ['several lines of data', 'data: YHOO\ndata: +2\ndata: 10\n\n', [message('YHOO\n+2\n10')]],
    [
      'comments, ids, an empty id, a space that is kept',
      ': test stream\n\ndata: first event\nid: 1\n\ndata:second event\nid\n\ndata:  third event\n\n',
      [message('first event', '1'), message('second event'), message(' third event')],
    ],
    ['empty data; a block that never ends', 'data\n\ndata\ndata\n\ndata:', [message(''), message('\n')]],
    ['with and without a space', 'data:test\n\ndata: test\n\n', [message('test'), message('test')]],
    ['names', 'event: add\ndata: 1\n\ndata: 2\n\n', [{ event: 'add', data: '1', id: '' }, message('2')]],
    ['CR and CRLF', 'data: a\r\rdata: b\r\n\r\ndata: c\n\r\n', [message('a'), message('b'), message('c')]],
    ['a byte order mark', '\ufeffdata: a\n\n', [message('a')]],
    ['an id with NUL is none', 'id: 1\nid: a\0b\ndata: x\n\n', [message('x', '1')]],
    ['an id stays', 'id: 7\ndata: a\n\ndata: b\n\n', [message('a', '7'), message('b', '7')]],
    ['an event without data is none, and its name is forgotten', 'event: x\n\ndata: y\n\n', [message('y')]],
    ['unknown fields, and retry', 'retry: 10\nfoo: bar\ndatax: 1\ndata: a\n\n', [message('a')]],
    ['a colon in a value', 'data: {"a":1}\n\n', [message('{"a":1}')]],
    ['characters of several bytes', 'data: ä🦉\n\n', [message('ä🦉')]],
  ];
  test.each(rows)('%s', async (_, stream, events) => {
    const all = bytes(stream);
    for (let cut = 0; cut <= all.length; cut++) {
      expect(await read([all.subarray(0, cut), all.subarray(cut)]), `cut at ${cut}`).toEqual(events);
    }
    expect(await read(Array.from(all, (byte) => Uint8Array.of(byte)))).toEqual(events);
  });
});

test('a long line in many chunks is put together once', async () => {
  const chunks = Array<Uint8Array>(20_000).fill(bytes('x'.repeat(1000)));
  const [event] = await read([bytes('data: '), ...chunks, bytes('\n\n')]);
  expect(event!.data.length).toBe(20_000_000);
});

test.each([
  ['a line', ''],
  ['an event', '\n'],
])('%s that does not end is refused', async (_, end) => {
  const chunks = Array<Uint8Array>(257).fill(bytes(`data: ${'x'.repeat(2 ** 20)}${end}`));
  await expect(read(chunks)).rejects.toMatchObject({ code: 'ERR_TOO_LARGE' });
});
