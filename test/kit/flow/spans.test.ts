/** Tests the spans of runs with a small tracer. test/otel has the real SDK. */
import { afterEach, beforeEach, expect, test } from 'vitest';

import { currentTrace, NonRetryableError, service } from '../../../src/kit/index.ts';
import type { ActiveTracer } from '../../../src/kit/index.ts';
import { simCluster } from '../../../src/testing/index.ts';
import type { SimCluster } from '../../../src/testing/index.ts';
import type { Span, TraceContext } from '../../../src/tracing.ts';
import { simService } from '../sim.ts';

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
    let text = `${id} ${name}${parent === undefined ? '' : `, child of ${Number(parent.spanContext().spanId)}`}`;
    return {
      spanContext: () => ({ traceId, spanId: String(id).padStart(16, '0'), traceFlags: 1 }),
      setAttribute: () => undefined,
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
    expect.stringMatching(/^2 step charge card, child of 1: .* timeout of 100 ms$/u),
    '3 step charge card, child of 1',
    '4 undo charge card, child of 1',
  ]);
  expect(headers).toEqual([2, 3].map((id) => `00-${traceId}-${String(id).padStart(16, '0')}-01`));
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
