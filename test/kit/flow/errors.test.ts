/** Tests the errors that flows and their callers catch. */
import { afterEach, beforeEach, describe, expect, test } from 'vitest';

import { KvorumError } from '../../../src/errors.ts';
import type { ErrorCode } from '../../../src/errors.ts';
import type { Flows } from '../../../src/kit/flow/flows.ts';
import { readRun } from '../../../src/kit/flow/record/read-run.ts';
import { restoredError, storedError, storedMessage } from '../../../src/kit/flow/stored/stored-error.ts';
import { CancelledError, NonRetryableError } from '../../../src/kit/index.ts';
import * as fc from '../../support/property.ts';
import { FlowWorld } from './flow-world.ts';

/** Fields of an error that a program can read, with its causes. */
function visible(error: unknown): unknown {
  if (!(error instanceof Error)) return error;
  const { name, message, cause } = error;
  return { type: error.constructor.name, name, message, fields: Object.entries(error), cause: visible(cause) };
}

function declined(body: unknown): NonRetryableError {
  const cause = new KvorumError('ERR_HTTP_RESPONSE', 'POST /charges has status 402', {
    outcome: 'unknown',
    details: { status: 402, body },
  });
  return new NonRetryableError(cause.message, { cause });
}

describe('a flow', () => {
  let world: FlowWorld;

  beforeEach(async () => {
    world = await FlowWorld.create(33);
  });

  afterEach(() => world.cluster.close());

  test('catches the same error before and after a crash, with the status of the response', async () => {
    const caught: unknown[] = [];
    const declare = (flows: Flows): void => {
      flows.declare('pay', async (run) => {
        const charge = run.step('charge', () => {
          throw declined({ reason: 'no money' });
        });
        await charge.catch((error: unknown) => caught.push(error));
        await run.waitFor('continue');
        return charge;
      });
    };
    const first = await world.owner(declare);
    await world.cluster.run(world.caller.flows.startRun('pay', world.id, undefined));
    await world.cluster.advance(100);
    first.die();
    await world.owner(declare);
    await world.cluster.run(world.caller.flows.send('pay', world.id, 'continue', undefined));
    const result = world.caller.flows.execute('pay', world.id, undefined);
    caught.push(await world.cluster.run(result.catch((error: unknown) => error)));
    expect(caught).toHaveLength(3);
    for (const error of caught) {
      expect(error).toMatchObject({ cause: { code: 'ERR_HTTP_RESPONSE', details: { status: 402 } } });
      expect(error).toMatchObject({ details: { status: 402, body: { reason: 'no money' } } });
      expect(visible(error)).toEqual(visible(caught[0]));
    }
  });

  test('that cannot connect names the innermost cause in its reason', async () => {
    const refused = Object.assign(new AggregateError([new Error('connect ECONNREFUSED ::1:80')]), { code: 'E' });
    const call = (): Promise<never> => Promise.reject(new TypeError('fetch failed', { cause: refused }));
    await world.owner((flows) => void flows.declare('pay', (run) => run.step('call', call, { retryFor: '1h' })));
    await world.cluster.run(world.caller.flows.startRun('pay', world.id, undefined));
    await world.cluster.advance('30s');
    const run = await world.cluster.run(
      readRun(world.cluster.client(), { service: 'orders', flow: 'pay', id: world.id }),
    );
    expect(run?.reason).toMatch(/: fetch failed: connect ECONNREFUSED ::1:80$/u);
  });
});

test('code and status stay beside fields that are too long or refer to themselves', () => {
  const restored = restoredError(storedError(declined('x'.repeat(5000))));
  expect(restored.cause).toMatchObject({ code: 'ERR_HTTP_RESPONSE', status: 502, retryable: true, outcome: 'unknown' });
  expect(restored.cause).toMatchObject({ details: { status: 402 } });
  const response = Object.assign(new Error('refused'), { text: 'x'.repeat(5000), code: 'E42', status: 418 });
  expect(restoredError(storedError(Object.assign(response, { response })))).toMatchObject({ code: 'E42', status: 418 });
});

test('an error with many long causes stays short', () => {
  let error = new Error('x'.repeat(5000));
  for (let i = 0; i < 10; i++)
    error = Object.assign(new Error('x'.repeat(5000), { cause: error }), { i, a: 'x'.repeat(900) });
  error.cause = error;
  expect(JSON.stringify(storedError(error)).length).toBeLessThan(7000);
});

test.each(['other words', 'the answer to POST http://bank/charges has status 404'])(
  'the stored status of a response counts, and not the message %j',
  (message) => {
    const cause = new KvorumError('ERR_HTTP_RESPONSE', message, { details: { status: 402 } });
    const restored = restoredError(storedError(new NonRetryableError(message, { cause })));
    expect(restored.cause).toMatchObject({ code: 'ERR_HTTP_RESPONSE', details: { status: 402 } });
  },
);

test('errors in the journals of other versions are readable', () => {
  const stored = { name: 'KvorumError', message: 'too long', type: 'kvorum' } as const;
  const codes = [undefined, 'ERR_OF_TOMORROW' as ErrorCode];
  for (const code of codes) {
    expect(restoredError({ ...stored, fields: { code } })).toMatchObject({ code: 'ERR_INTERNAL', status: 500 });
  }
  expect(restoredError(stored)).toMatchObject({ message: 'too long', retryable: false });
  const message = 'the answer to POST http://bank/charges has status 402';
  const refused = restoredError({ name: 'NonRetryableError', message, type: 'nonRetryable' });
  expect(refused.cause).toMatchObject({ code: 'ERR_HTTP_RESPONSE', details: { status: 402 } });
});

test('a thrown object keeps its fields, and its message shows them', () => {
  const declined = { statusCode: 400, error: { code: 'CARD_EXPIRED' }, cause: ['expired'] };
  expect(restoredError(storedError(declined))).toMatchObject({ ...declined, message: JSON.stringify(declined) });
  const named = { name: 'Decline', message: 'no money', code: 51 };
  expect(restoredError(storedError(named))).toMatchObject(named);
  expect(restoredError(storedError(new Response(null, { status: 402 })))).toMatchObject({ status: 402 });
  expect([['a'], 'a', null].map(storedMessage)).toEqual(['["a"]', 'a', 'null']);
});

test('an error of a subclass keeps the name of its class, unless it has set a name', () => {
  class OutOfStock extends NonRetryableError {}
  class Late extends RangeError {}
  class Named extends Error {
    override name = 'Other';
  }
  class Declined extends Error {
    override name = 'Declined';
  }
  class CardExpired extends Declined {}
  class Withdrawn extends CancelledError {}
  const errors = [new OutOfStock(''), new Late(''), new Named(''), new Withdrawn(''), new TypeError('')];
  const restored = errors.map((error) => restoredError(storedError(restoredError(storedError(error)))));
  expect(restored.map(({ name }) => name)).toEqual(['OutOfStock', 'Late', 'Other', 'CancelledError', 'TypeError']);
  expect(NonRetryableError.is(restored[0])).toBe(true);
  expect(storedError(new CardExpired('')).name).toBe('Declined');
});

test('a stored error has only well-formed texts without NUL, wherever it is cut', async () => {
  const text = fc.string({ unit: fc.constantFrom('😀', '\uD83D', '\uDE00', '\0', '\\', 'u0000', 'a') });
  const long = fc.tuple(text, fc.nat(2100)).map(([start, count]) => start + '😀'.repeat(count));
  const property = fc.property(long, long, text, (message, inner, field) => {
    const error = Object.assign(new Error(message, { cause: new Error(inner) }), { [`a${field}`]: [field] });
    const texts = [storedMessage(error)];
    JSON.stringify(storedError(error), (name, part: unknown) => {
      texts.push(name, typeof part === 'string' ? part : '');
      return part;
    });
    expect(texts.filter((each) => !each.isWellFormed() || each.includes('\0'))).toEqual([]);
  });
  await fc.assert(property);
  expect(storedError(new Error(String.raw`C:\u0000`)).message).toBe(String.raw`C:\u0000`);
});

test('the error of a response keeps the message of its cause, even if its own fields are long', () => {
  const cause = new KvorumError('ERR_HTTP_RESPONSE', 'status 401: '.padEnd(300, 'x'), { details: { status: 401 } });
  const error = Object.assign(new NonRetryableError(cause.message, { cause }), { order: 'x'.repeat(3950) });
  expect(restoredError(storedError(error)).cause).toMatchObject({ message: cause.message, details: { status: 401 } });
});

test('the innermost of many causes is stored', () => {
  let error = new Error('ECONNREFUSED');
  for (let i = 0; i < 10; i++) error = new Error(`layer ${i}`, { cause: error });
  expect(storedMessage(error)).toBe('layer 9: ECONNREFUSED');
});

test('the headers in the error of an SDK are stored without credentials', () => {
  const headers = { Authorization: 'Bearer hidden', 'set-cookie': 'hidden', 'X-Api-Key': 'hidden', 'request-id': '7' };
  const error = storedError({ status: 401, request: { headers }, headers: new Headers(headers) });
  expect(JSON.stringify(error)).not.toContain('hidden');
  expect(error.fields).toMatchObject({ headers: { 'request-id': '7' }, request: { headers: { 'request-id': '7' } } });
});

test('long headers of a response do not displace its body', () => {
  const details = { status: 402, headers: { link: 'x'.repeat(2000) }, body: { text: 'x'.repeat(3000) } };
  const { fields } = storedError(new KvorumError('ERR_HTTP_RESPONSE', 'declined', { details }));
  expect(fields?.['details']).toEqual({ status: 402, body: details.body });
});
