/** Tests steps whose HTTP requests may still take effect after the step has failed. */
import { afterEach, beforeEach, expect, test } from 'vitest';

import { KvorumError } from '../../../../../src/errors.ts';
import { CircuitBreaker } from '../../../../../src/kit/http/circuit-breaker.ts';
import { HttpClient } from '../../../../../src/kit/http/http-client.ts';
import { NonRetryableError } from '../../../../../src/kit/index.ts';
import type { Flows } from '../../../../../src/kit/flow/flows.ts';
import type { Run, StepContext, StepOptions } from '../../../../../src/kit/flow/api/types.ts';
import { KitMetrics } from '../../../../../src/kit/health/metrics.ts';
import { ServiceKeys } from '../../../../../src/kit/keys.ts';
import { kitEnvironment, runWithSockets } from '../../../sim.ts';
import { FlowWorld } from '../../flow-world.ts';

/**
 * Reaction to a request: status of the response, `refused` connection, or `lost`: the client gets
 * no response, and the request takes effect much later.
 */
type Reaction = number | 'refused' | 'lost';

let world: FlowWorld;
/** Requests that have taken effect, with their idempotency keys, in their order. */
let effects: string[];
let http: HttpClient;
/** Request without its key → next reactions. Without one, the status is 200. */
let reactions: Record<string, Reaction[]>;

const TIMEOUT_MS = 1000;
const OPTIONAL = { attempts: 2, optional: true, undo: undefined };

beforeEach(async () => {
  world = await FlowWorld.create(37);
  effects = [];
  reactions = {};
  const environment = kitEnvironment(world.cluster);
  const breaker = new CircuitBreaker(environment, {
    name: 'bank',
    failures: 1000,
    resetMs: 1000,
    onChange: () => undefined,
  });
  const context = {
    service: 'orders',
    environment,
    client: world.cluster.client(),
    database: null,
    instance: null,
    keys: new ServiceKeys('orders'),
    metrics: new KitMetrics(),
    report: () => undefined,
  };
  const options = { url: 'http://bank.test', timeout: TIMEOUT_MS, retry: { attempts: 1 }, fetch: respond };
  http = new HttpClient(context, 'bank', options, {
    breaker,
    pick: () => {
      throw new Error('the client has a URL');
    },
  });
});

afterEach(() => world.cluster.close());

const respond: typeof fetch = (url, { method, headers } = {}) => {
  const request = `${method} ${new URL(url instanceof Request ? url.url : url).pathname}`;
  const key = new Headers(headers).get('idempotency-key')?.replace(/^.*\/(?=step)/u, '');
  const apply = (): void => {
    const effect = `${request} ${key}`;
    if (method !== 'GET' && !effects.includes(effect)) effects.push(effect);
  };
  const reaction = reactions[request]?.shift() ?? 200;
  const { promise, resolve, reject } = Promise.withResolvers<Response>();
  const { time } = world.cluster;
  if (reaction === 'lost') time.schedule(TIMEOUT_MS * 3, apply);
  else {
    time.schedule(10, () => {
      if (reaction === 200) apply();
      const cause = Object.assign(new Error('refused'), { code: 'ECONNREFUSED' });
      if (reaction === 'refused') reject(new TypeError('fetch failed', { cause }));
      else resolve(new Response('', { status: reaction }));
    });
  }
  return promise;
};

/** Runs a flow with one step that fails, and returns the error that the flow has caught. */
async function failure(step: (attempt: StepContext) => Promise<unknown>, options: StepOptions): Promise<unknown> {
  const { cluster, caller, id } = world;
  let caught: unknown;
  await world.owner((flows) => {
    flows.declare('pay', async (run: Run) => {
      try {
        await run.step('step', step, { undo: () => http.post('/refunds'), ...options });
      } catch (error) {
        caught = error;
        throw error;
      }
    });
  });
  await runWithSockets(
    cluster,
    caller.flows.execute('pay', id, undefined).catch(() => null),
    10,
  );
  await cluster.advance(TIMEOUT_MS * 5);
  return caught;
}

test('a step is repeated beyond its attempts after the write of a parallel branch', async () => {
  reactions = { 'POST /charges': ['refused', 'refused', 402] };
  const step = ({ key }: StepContext): Promise<unknown> =>
    Promise.all([
      http.post('/charges'),
      http.get('/stock').then(() => http.post('/parcels', null, { idempotencyKey: `${key}/2` })),
    ]);
  await failure(step, { attempts: 2 });
  expect(effects).toEqual(['POST /parcels step/2', 'POST /refunds step/undo']);
});

test('a refund follows its charge if the step has failed with another request', async () => {
  reactions = { 'POST /charges': ['lost'], 'GET /charges/1': ['lost'] };
  await failAfter(async () => {
    try {
      await http.post('/charges');
    } catch {
      await http.get('/charges/1');
    }
  });
  expect(effects).toEqual(['POST /charges step', 'POST /refunds step/undo']);
});

/** Catches the errors of a charge. */
const charge = (): Promise<unknown> => http.post('/charges').catch(() => 'charged later');

/** Runs a flow that fails after a step. */
async function failAfter(step: () => unknown): Promise<void> {
  const { cluster, caller, id } = world;
  await world.owner((flows) => {
    flows.declare('pay', async (run: Run) => {
      await run.step('step', step, { undo: () => http.post('/refunds') });
      throw new Error('not packed');
    });
  });
  const ended = caller.flows.execute('pay', id, undefined).catch(() => null);
  await runWithSockets(cluster, ended, 10);
  await cluster.advance(TIMEOUT_MS * 5);
}

test('a refund follows its charge if the step has caught the timeout of the charge', async () => {
  reactions = { 'POST /charges': ['lost'] };
  await failAfter(charge);
  expect(effects).toEqual(['POST /charges step', 'POST /refunds step/undo']);
});

test('a step that does not wait for its charge is repeated once before its refund', async () => {
  reactions = { 'POST /charges': Array.from({ length: 20 }, () => 200) };
  await failAfter(() => void charge());
  expect(reactions['POST /charges']).toHaveLength(18);
  expect(effects).toEqual(['POST /charges step', 'POST /refunds step/undo']);
});

test('a step that catches all errors of a receiver is undone after ten repetitions', async () => {
  reactions = { 'POST /charges': ['lost', ...Array.from({ length: 20 }, () => 'refused' as const)] };
  await failAfter(charge);
  expect(reactions['POST /charges']).toHaveLength(10);
  expect(effects.at(-1)).toBe('POST /refunds step/undo');
});

test('a refund follows a charge with an idempotency key of its own', async () => {
  reactions = { 'POST /charges': ['lost'], 'POST /parcels': ['refused', 'refused'] };
  await failAfter(() =>
    Promise.all([
      http.post('/charges', null, { idempotencyKey: 'step-charge' }),
      http.post('/parcels', null, { idempotencyKey: 'step-parcel' }),
    ]),
  );
  expect(effects.indexOf('POST /refunds step/undo')).toBe(2);
});

test('a request that was never sent is no lost response, so a later 401 is a refusal', async () => {
  reactions = { 'POST /charges': ['refused', 'refused', 401] };
  const error = await failure(() => http.post('/charges'), { attempts: 2 });
  expect(error).toMatchObject({ cause: { details: { status: 401 } } });
  expect(effects).toEqual(['POST /refunds step/undo']);
});

test('the error of an optional step whose requests were never sent says that it has had no effect', async () => {
  reactions = { 'POST /charges': ['refused', 'refused'] };
  const error = await failure(() => http.post('/charges'), OPTIONAL);
  expect([error, effects]).toMatchObject([{ code: 'ERR_UNAVAILABLE', outcome: 'none' }, []]);
});

test('an optional step that leaves an endless loop of requests fails all the same', async () => {
  let isOver = false;
  const poll = async (): Promise<void> => {
    while (!isOver) await http.get('/charges/1');
  };
  const step = (): Promise<unknown> => Promise.all([poll(), Promise.reject(new NonRetryableError('no'))]);
  expect(await failure(step, OPTIONAL)).toMatchObject({ message: 'no' });
  isOver = true;
});

test('the outcome of an optional step is unknown if one of its attempts may take effect later', async () => {
  reactions = { 'POST /charges': ['lost', 'refused'] };
  const error = await failure(() => http.post('/charges'), OPTIONAL);
  expect(error).toMatchObject({ code: 'ERR_UNAVAILABLE', outcome: 'unknown' });
  expect(effects).toEqual(['POST /charges step']);
});

test('the outcome of a step is unknown if its error does not come from an HTTP client', async () => {
  const step = (): never => {
    throw new KvorumError('ERR_UNAVAILABLE', 'error of another flow', { outcome: 'none' });
  };
  expect(await failure(step, { attempts: 1, undo: undefined })).toMatchObject({ outcome: 'unknown' });
});

test('a charge that an earlier owner may have sent is repeated before its refund', async () => {
  reactions = { 'POST /charges': ['lost', 'refused', 'refused', 200] };
  const { cluster, caller, id } = world;
  const declare = (flows: Flows): void => {
    flows.declare('pay', async (run) => {
      await run.step('step', () => http.post('/charges'), { attempts: 2, undo: () => http.post('/refunds') });
      throw new Error('not packed');
    });
  };
  const first = await world.owner(declare);
  await cluster.run(caller.flows.startRun('pay', id, undefined));
  await cluster.until(() => reactions['POST /charges']!.length === 3, 'the first owner sends the charge');
  first.die();
  await world.owner(declare);
  await runWithSockets(
    cluster,
    caller.flows.execute('pay', id, undefined).catch(() => null),
    10,
  );
  expect(reactions['POST /charges']).toEqual([]);
  expect(effects).toEqual(['POST /charges step', 'POST /refunds step/undo']);
});

test('status 409 after a lost request is repeated, because that request may be in progress', async () => {
  reactions = { 'POST /charges': ['lost', 409, 409, 402] };
  const error = await failure(() => http.post('/charges'), { attempts: 10 });
  expect(error).toMatchObject({ cause: { details: { status: 402 } } });
  expect(reactions['POST /charges']).toEqual([]);
});

test('status 409 after a lost request is no refusal in the last attempt either', async () => {
  reactions = { 'POST /charges': ['lost', ...Array.from({ length: 5 }, () => 409), 402] };
  const error = await failure(() => http.post('/charges'), { attempts: 4 });
  expect(error).toMatchObject({ cause: { details: { status: 402 } } });
});

test('status 409 is a refusal at once if no other request was sent', async () => {
  reactions = { 'POST /charges': [409, 402] };
  const error = await failure(() => http.post('/charges'), { attempts: 10 });
  expect(error).toMatchObject({ cause: { details: { status: 409 } } });
});

test('status 409 is a refusal at once in a step that no earlier owner can have begun', async () => {
  reactions = { 'POST /charges': [409, 402] };
  const { cluster, caller, id } = world;
  const declare = (flows: Flows): void => {
    flows.declare('pay', async (run) => {
      await run.waitFor('pay');
      await run.step('step', () => http.post('/charges'));
    });
  };
  const first = await world.owner(declare);
  await cluster.run(caller.flows.startRun('pay', id, undefined));
  await cluster.advance(100);
  first.die();
  await world.owner(declare);
  await cluster.run(caller.flows.send('pay', id, 'pay', null));
  const result = caller.flows.execute('pay', id, undefined).catch((error: unknown) => error);
  expect(await runWithSockets(cluster, result, 10)).toMatchObject({ cause: { details: { status: 409 } } });
});
