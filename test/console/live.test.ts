/** The stream of a tab, with a page and a cluster that the test controls. */
import { join } from 'node:path';

import { afterEach, beforeEach, expect, test, vi } from 'vitest';
import { NODE_HEADERS, nodeJson } from '../support/node-headers.ts';

/** A path that the compiler does not follow: it checks these files with the types of a browser. */
const LIVE: string = join(import.meta.dirname, '../../console/tab/live.ts');

interface Live {
  readonly start: () => void;
  readonly needsToken: { value: boolean };
  readonly changes: { readonly value: number };
  readonly clusterNow: () => number;
  readonly events: { readonly value: readonly { readonly id: number }[] | null };
  readonly services: { readonly value: readonly unknown[] | null };
  readonly readEvents: (kind?: string) => Promise<void>;
}

interface Tab {
  readonly live: Live;
  /** Paths of the requests so far. */
  readonly requests: string[];
  readonly setHidden: (isHidden: boolean) => void;
}

/** Answer of the cluster to a request. */
let answer: (path: string, init: RequestInit) => Response;

/** Opens a tab. Its modules are its own, as in a browser. */
async function openTab({ hidden = false } = {}): Promise<Tab> {
  const document = Object.assign(new EventTarget(), { hidden });
  const storage = { getItem: () => null, setItem: () => undefined, removeItem: () => undefined };
  const requests: string[] = [];
  vi.stubGlobal('document', document);
  vi.stubGlobal('location', { href: 'http://n1.test/', protocol: 'http:', hash: '' });
  vi.stubGlobal('sessionStorage', storage);
  vi.stubGlobal('localStorage', storage);
  vi.stubGlobal('fetch', (url: string | URL | Request, init: RequestInit = {}) => {
    const { pathname, search } = new URL(url instanceof Request ? url.url : url);
    const path = (pathname + search).replace(/[?&]timeout=\d+$/u, '');
    requests.push(path);
    // An endless loop of requests would leave no time for the test.
    if (requests.length > 50) return new Promise(() => undefined);
    return Promise.resolve(answer(path, init));
  });
  vi.resetModules();
  const live = (await import(LIVE)) as Live;
  live.start();
  const setHidden = (isHidden: boolean): void => {
    document.hidden = isHidden;
    document.dispatchEvent(new Event('visibilitychange'));
  };
  return { live, requests, setHidden };
}

/** A stream that begins with this text and ends when the tab closes it. */
function streamOf(init: RequestInit, text = ''): Response {
  const body = new ReadableStream({
    start(controller) {
      controller.enqueue(new TextEncoder().encode(`:\n\n${text}`));
      init.signal?.addEventListener('abort', () => controller.error(init.signal!.reason));
    },
  });
  return new Response(body, { headers: { ...NODE_HEADERS, 'content-type': 'text/event-stream', 'x-served-by': 'n1' } });
}

function refusal(status: number, code: string, details: object = {}): Response {
  return Response.json(
    { code, message: code, ...details },
    { status, headers: { ...NODE_HEADERS, 'x-request-id': 'r' } },
  );
}

beforeEach(() => {
  vi.useFakeTimers();
  answer = (_, init) => streamOf(init);
});
afterEach(() => {
  vi.useRealTimers();
  vi.unstubAllGlobals();
});

test('a tab that asks for a token sends nothing when it becomes visible again', async () => {
  answer = () => refusal(401, 'ERR_UNAUTHENTICATED');
  const { live, requests, setHidden } = await openTab();
  await vi.waitFor(() => expect(live.needsToken.value).toBe(true));
  setHidden(true);
  setHidden(false);
  await vi.advanceTimersByTimeAsync(100);
  expect(requests).toHaveLength(1);
  answer = (_, init) => streamOf(init);
  live.needsToken.value = false;
  await vi.advanceTimersByTimeAsync(100);
  expect(requests).toHaveLength(2);
});

test('a tab has no stream until it is visible, and closes it after 10 s in the background', async () => {
  const open = new Set<RequestInit>();
  answer = (_, init) => {
    open.add(init);
    init.signal?.addEventListener('abort', () => open.delete(init));
    return streamOf(init);
  };
  const { setHidden } = await openTab({ hidden: true });
  await vi.advanceTimersByTimeAsync(1000);
  expect(open.size).toBe(0);
  setHidden(false);
  await vi.advanceTimersByTimeAsync(1000);
  expect(open.size).toBe(1);
  setHidden(true);
  await vi.advanceTimersByTimeAsync(9000);
  expect(open.size).toBe(1);
  await vi.advanceTimersByTimeAsync(2000);
  expect(open.size).toBe(0);
});

/** Text of events of the feed, each with its data. */
function feedOf(...frames: readonly (readonly [event: string, data: unknown])[]): string {
  return frames
    .map(([event, data], at) => `id: ${event}-${at}\nevent: ${event}\ndata: ${JSON.stringify(data)}\n\n`)
    .join('');
}

test('lists are read again when the log grows, also without a write of a client', async () => {
  const frame = (appliedIndex: number): [string, unknown] => [
    'stats',
    { timeMs: 0, members: [{ name: 'n1', roundTripMs: null, now: null, appliedIndex }] },
  ];
  const changesAfter = async (...positions: readonly number[]): Promise<number> => {
    answer = (_, init) => streamOf(init, feedOf(...positions.map(frame)));
    const { live } = await openTab();
    const before = live.changes.value;
    await vi.advanceTimersByTimeAsync(100);
    return live.changes.value - before;
  };
  expect(await changesAfter(7, 7, 7)).toBe(1);
  expect(await changesAfter(7, 7, 8)).toBe(2);
});

test('the time of the cluster does not depend on the clock of the browser', async () => {
  const timeMs = Date.now() + 3_600_000;
  answer = (_, init) => streamOf(init, feedOf(['stats', { timeMs, members: [] }]));
  const { live } = await openTab();
  await vi.advanceTimersByTimeAsync(100);
  expect(Math.abs(live.clusterNow() - timeMs)).toBeLessThan(1000);
});

test('a caller without the role monitor is asked for a token', async () => {
  answer = () => refusal(403, 'ERR_FORBIDDEN', { principal: 'shop', permission: 'monitor' });
  const { live, requests } = await openTab();
  await vi.advanceTimersByTimeAsync(100);
  expect([live.needsToken.value, requests.length]).toEqual([true, 1]);
});

test('a tab that was hidden continues after its last event', async () => {
  const ids: (string | null)[] = [];
  answer = (path, init) => {
    if (!path.startsWith('/v1/feed')) return nodeJson({ events: [], next: 0 });
    ids.push(new Headers(init.headers).get('last-event-id'));
    return streamOf(init, feedOf(['events', { events: [], next: 0 }]));
  };
  const { setHidden } = await openTab();
  await vi.advanceTimersByTimeAsync(100);
  setHidden(true);
  await vi.advanceTimersByTimeAsync(11_000);
  setHidden(false);
  await vi.advanceTimersByTimeAsync(100);
  expect(ids).toEqual([null, 'events-0']);
});

test('events of a kind that are older than the stream are read once', async () => {
  const event = { id: 1, timeMs: 1, node: 'n1', kind: 'service', subject: 'pay/a', detail: {} };
  answer = (path, init) =>
    path === '/v1/events?kind=service' ? nodeJson({ events: [event], next: 1 }) : streamOf(init);
  const { live, requests } = await openTab();
  await live.readEvents('service');
  await live.readEvents('service');
  expect(live.events.value).toEqual([event]);
  expect(requests.filter((path) => path.startsWith('/v1/events'))).toHaveLength(1);
});
