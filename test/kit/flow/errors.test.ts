/** Tests the errors that flows and their callers catch. */
import { afterEach, beforeEach, describe, expect, test } from 'vitest';

import { KvorumError } from '../../../src/errors.ts';
import type { ErrorCode } from '../../../src/errors.ts';
import type { Flows } from '../../../src/kit/flow/flows.ts';
import { restoredError, storedError } from '../../../src/kit/flow/stored-error.ts';
import { NonRetryableError } from '../../../src/kit/index.ts';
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
      expect(visible(error)).toEqual(visible(caught[0]));
    }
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
