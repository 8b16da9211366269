/** Tests the spans of runs with a small tracer. test/suites/otel has the real SDK. */
import { afterEach, beforeEach, expect, test } from 'vitest';
import * as z from 'zod';

import { currentTrace, NonRetryableError, runInContext, service, topic } from '../../../../../src/kit/index.ts';
import { TraceState, validTraceState } from '../../../../../src/kit/calls/trace-state.ts';
import type { ActiveTracer } from '../../../../../src/kit/index.ts';
import { simCluster } from '../../../../../src/testing/index.ts';
import type { SimCluster } from '../../../../../src/testing/index.ts';
import type { Span, TraceContext } from '../../../../../src/base/tracing.ts';
import { simService } from '../../../sim.ts';

let cluster: SimCluster;

beforeEach(async () => {
  cluster = await simCluster({ seed: 44, nodes: 1 });
});

afterEach(() => cluster.close());

/** `ended` gets `ID NAME, child of ID` for each span. With `traceId` 0, it is like no SDK. */
function tracerOf(ended: string[], traceId: string): ActiveTracer {
  let count = 0;
  const startSpan = (name: string, _options: unknown, context?: TraceContext): Span => {
    const id = ++count;
    const parent = context?.getValue(Symbol.for('OpenTelemetry Context Key SPAN')) as Span | undefined;
    const { traceState } = parent?.spanContext() ?? { traceState: new TraceState('root=1') };
    let text = `${id} ${name}${parent === undefined ? '' : `, child of ${Number(parent.spanContext().spanId)}`}`;
    return {
      spanContext: () => ({ traceId, spanId: String(id).padStart(16, '0'), traceFlags: 1, traceState }),
      setAttribute: (key, value) => (text += ` [${key} ${value}]`),
      addEvent: () => undefined,
      setStatus: ({ message }) => (text += `: ${message}`),
      end: () => void ended.push(text),
    };
  };
  return { startSpan, startActiveSpan: (name, options, context, work) => work(startSpan(name, options, context)) };
}

test('each attempt of a step and of its undo is a child of the start, and the parent of its calls', async () => {
  const ended: string[] = [];
  const traceId = 'a'.repeat(32);
  const headers: unknown[] = [];
  const orders = simService(cluster, 'orders', { tracer: tracerOf(ended, traceId), onError: () => undefined });
  const bank = orders.httpClient('bank', {
    url: 'http://bank.test',
    fetch: (_url, init) => {
      const isFirst = headers.push(new Headers(init?.headers).get('traceparent')) === 1;
      return isFirst ? new Promise(() => undefined) : Promise.resolve(new Response());
    },
  });
  const pay = orders.flow('pay', async (run) => {
    await run.step('charge card', () => bank.post('/charges'), { timeout: 100, undo: () => null });
    throw new NonRetryableError('sold out');
  });
  await cluster.run(orders.start());
  await expect(cluster.run(orders.execute(pay, '1'))).rejects.toThrow('sold out');
  await cluster.run(orders.close());
  expect(ended).toEqual([
    '1 start pay',
    expect.stringMatching(/^2 step charge card, child of 1: .* timeout of 100 ms \[error.type ERR_TIMEOUT\]$/u),
    '3 step charge card, child of 1',
    '4 undo charge card, child of 1',
  ]);
  expect(headers).toEqual([2, 3].map((id) => `00-${traceId}-${String(id).padStart(16, '0')}-01`));
});

test('the span of a failed attempt has the code of its error, or else its class', async () => {
  class CardError extends Error {}
  const ended: string[] = [];
  const errors: unknown[] = [new CardError(), new TypeError(), Object.assign(new Error(), { code: 'EPIPE' }), 'text'];
  const orders = simService(cluster, 'orders', { tracer: tracerOf(ended, 'a'.repeat(32)), onError: () => undefined });
  const pay = orders.flow('pay', (run) =>
    run.step('charge', () => {
      if (errors.length > 0) throw errors.shift();
    }),
  );
  await cluster.run(orders.start());
  await cluster.run(orders.execute(pay, '1'));
  await cluster.run(orders.close());
  expect(ended.flatMap((text) => /error.type (\w+)/u.exec(text)?.[1] ?? [])).toEqual([
    'CardError',
    'TypeError',
    'EPIPE',
    '_OTHER',
  ]);
});

test.each([true, false])('tracestate passes events, rounds and children (tracer: %s)', async (hasTracer) => {
  const states: Record<string, string | null> = {};
  const events = topic('orders', { placed: z.object({ id: z.string() }) }, { key: 'id' });
  const app = await cluster.startProcess(
    async (options) => {
      const orders = service('orders', { ...options, ...(hasTracer && { tracer: tracerOf([], 'a'.repeat(32)) }) });
      const bank = orders.httpClient('bank', { url: 'http://bank.test' });
      const child = orders.flow('child', (run) => run.step('charge', () => bank.post(`/${run.id}`)));
      const pay = orders.flow('pay', (run, round: number) =>
        round === 1 ? run.continueAsNew(2) : run.child(child, run.id),
      );
      orders.on(events.placed, ({ key }, tx) => tx.start(pay, key, 1));
      await orders.start();
      return { orders, pay };
    },
    { db: cluster.database() },
  );
  cluster.serve('bank.test', ({ url, headers }) => {
    states[new URL(url).pathname] = headers.get('tracestate');
    return Response.json(null);
  });
  const context = { trace: `00-${'a'.repeat(32)}-${'b'.repeat(16)}-01`, traceState: ['ot=th:8', ' dd=s:1,bad'] };
  await app.run(({ orders }) => runInContext(context, () => orders.publish(events.placed, { id: 'event' })));
  await app.run(({ orders, pay }) => orders.execute(pay, 'span', 1));
  await cluster.until(() => '/event' in states, 'the event has started its run');
  expect(states).toEqual({ '/event': 'ot=th:8,dd=s:1', '/span': hasTracer ? 'root=1' : null });
});

test('tracestate loses whole members if it is too long, and a sampler can change it', () => {
  expect(validTraceState(`a=1,b=${'x'.repeat(510)},c=\n,d=4`)).toBe('a=1,d=4');
  expect([undefined, '', 5, ','].map(validTraceState)).toEqual([undefined, undefined, undefined, undefined]);
  const state = new TraceState('a=1,ab=2').set('ab', '3');
  expect([state.serialize(), state.get('a'), state.unset('a').unset('ab').serialize()]).toEqual(['ab=3,a=1', '1', '']);
});

test('a tracer without an SDK gives a run no trace', async () => {
  const orders = simService(cluster, 'orders', { tracer: tracerOf([], '0'.repeat(32)) });
  const pay = orders.flow('pay', (run) => run.step('look', () => currentTrace().traceId ?? 'none'));
  await cluster.run(orders.start());
  expect(await cluster.run(orders.execute(pay, '1'))).toBe('none');
  expect(await cluster.run(orders.run(pay, '1'))).toMatchObject({ trace: null });
  await cluster.run(orders.close());
});

test('a tracer that cannot make a span active is refused', () => {
  const tracer = { startSpan: () => null } as unknown as ActiveTracer;
  expect(() => service('orders', { tracer })).toThrow('tracer must be a Tracer of OpenTelemetry');
});
