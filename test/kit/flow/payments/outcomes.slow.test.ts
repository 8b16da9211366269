/** An attempt succeeds, is refused, or has an unknown outcome. */
import { expect, test } from 'vitest';

import {
  NonRetryableError,
  service,
  type RunDescription,
  type StepContext,
  type StepOptions,
} from '../../../../src/kit/index.ts';
import { PaymentWorld, type Answer, type Code, type Tools } from './payment-world.ts';

type Work = (tools: Tools, step: StepContext) => Promise<unknown>;

const viaClient: Work = ({ post }) => post('first')();
const viaSdk: Work = ({ sdk }, { key }) => sdk('first', key);
const transient = (name: string) => (): Response => new Response(null, { status: 422, headers: { [name]: 'true' } });

/** Charges a second card if it gets the error of the first. */
const twoCards =
  (work: Work, options: StepOptions = {}): Code =>
  (run, tools) =>
    run.step('first', (step) => work(tools, step), options).catch(() => run.step('second', tools.post('second')));

const ANSWERS: [string, Answer[], 'refused' | 'unknown'][] = [
  ['402', [402], 'refused'],
  ['422', [422], 'refused'],
  ['400 after a 429', [429, 400], 'refused'],
  ['402 after a lost response', ['lost', 402], 'refused'],
  ['400 after a lost response', ['lost', 400], 'unknown'],
  ['422 after a lost response', ['lost', 422], 'unknown'],
  ['422 after 503', [503, 422], 'unknown'],
  ['401 after a lost response', ['lost', 401], 'unknown'],
  ['303', [303], 'unknown'],
  ['422 with transient-error', [transient('transient-error')], 'unknown'],
  ['422 with stripe-should-retry', [transient('stripe-should-retry')], 'unknown'],
];

for (const [client, work] of Object.entries({ httpClient: viaClient, 'an SDK': viaSdk })) {
  test.for(ANSWERS)(`a charge through ${client} that gets %s`, async ([, answers, outcome]) => {
    const world = await PaymentWorld.start(twoCards(work), { first: [...answers] });
    const order = await world.after('3m', hasStop);
    if (outcome === 'refused') return expect([order.state, world.count('second')]).toEqual(['finished', 1]);
    expect([order.stop, world.count('second')]).toEqual([{ kind: 'unknownOutcome', step: 'first', of: 'step' }, 0]);
    world.script['first'] = ['ok'];
    expect([(await world.after('2m')).result, world.bookings]).toEqual(['first is booked', ['first']]);
  });
}

test('a charge whose responses are all lost stays open behind the open breaker', async () => {
  const world = await PaymentWorld.start(twoCards(viaClient), { first: ['lost'] });
  const { reason } = await world.after('3m');
  expect([reason, world.count('second')]).toEqual([expect.stringContaining('the circuit breaker of "bank"'), 0]);
  world.script['first'] = ['ok'];
  expect([(await world.after('2m')).result, world.bookings]).toEqual(['first is booked', ['first']]);
});

test.for<[string, Work]>([
  ['the status of a read', ({ post, bank }) => post('first')().then(() => bank.get('/missing'))],
  ['the status of a read after an SDK', (tools, step) => viaSdk(tools, step).then(() => tools.bank.get('/missing'))],
  [
    'a 404 to a second write',
    ({ post, bank }, { key }) => post('first')().then(() => bank.post('/missing', {}, { idempotencyKey: `${key}/2` })),
  ],
  [
    'a transaction that throws',
    ({ post, shop }, { key }) => post('first')().then(() => shop.transact(fail, { once: key })),
  ],
])('%s after the charge is no refusal', async ([, work]) => {
  const world = await PaymentWorld.start(twoCards(work), { missing: [404] });
  expect([(await world.after('3m', hasStop)).stop?.kind, world.bookings]).toEqual(['unknownOutcome', ['first']]);
});

function hasStop({ stop }: RunDescription): boolean {
  return stop !== undefined;
}

function fail(): never {
  throw new Error('the wallet is empty');
}

test('a status after a failed read is no refusal if an SDK has sent the key before', async () => {
  const work: Work = (tools, step) => viaSdk(tools, step).then(() => tools.bank.get('/missing'));
  const world = await PaymentWorld.start(twoCards(work), { first: ['ok', 422], missing: [404] });
  expect([(await world.after('3m', hasStop)).stop?.kind, world.count('second')]).toEqual(['unknownOutcome', 0]);
});

test('a status after a failed read is no refusal for an irreversible step without a key either', async () => {
  const work: Work = ({ sdk, bank }) => sdk('first').then(() => bank.get('/missing'));
  const code = twoCards(work, { irreversible: true, retryFor: '1h' });
  const world = await PaymentWorld.start(code, { first: ['ok', 422], missing: [404] });
  expect([(await world.after('20s')).state, world.count('second')]).toEqual(['running', 0]);
});

test('a status after a crash is no refusal, but it is one after a deploy between two rejected attempts', async () => {
  const code = twoCards(viaSdk);
  const crashed = await PaymentWorld.start(code, { first: ['hangs', 422] });
  await crashed.crash();
  expect([(await crashed.after('2m')).state, crashed.count('second')]).toEqual(['stuck', 0]);
  const deployed = await PaymentWorld.start(code, { first: [429] });
  await deployed.app.run(({ shop }) => shop.close());
  deployed.script['first'] = [422];
  await deployed.up(code);
  expect((await deployed.after('10s')).result).toBe('second is booked');
});

test("the user's NonRetryableError is a refusal after a lost response, unless its own request is open", async () => {
  const work: Work = (tools, step) => viaClient(tools, step).catch(() => Promise.reject(new NonRetryableError('no')));
  const world = await PaymentWorld.start(twoCards(work), { first: ['lost'] });
  expect([(await world.after('30s')).state, world.count('second')]).toEqual(['running', 0]);
  world.script['first'] = [400];
  expect((await world.after('2m')).result).toBe('second is booked');
});

test('422 of an own service is a refusal after a lost response', async () => {
  const world = await PaymentWorld.start(() => null);
  const answers = [504, 422];
  await world.cluster.startProcess(async (options, network) => {
    network.serve('payments-1:80', () => new Response(null, { status: answers.shift()! }));
    await service('payments', options).start({ address: 'payments-1:80' });
  });
  await world.deploy((run, { shop }) => run.step('pay', () => shop.httpClient('payments').post('/charges')));
  await world.app.run(({ shop, flow }) => shop.startRun(flow, '2', null));
  await world.cluster.advance('10s');
  expect([(await world.order({ service: 'shop', flow: 'order', id: '2' })).state, answers]).toEqual(['failed', []]);
});

test.for(['transact', 'tx'] as const)('a step whose %s throws under its key has had no effect', async (call) => {
  const work: Work = ({ shop }, { key }) => shop[call](fail, { once: key });
  const world = await PaymentWorld.start(twoCards(work, { irreversible: true, attempts: 1 }));
  expect((await world.order()).result).toBe('second is booked');
});

test('an optional step gives the flow its error, although its outcome is unknown', async () => {
  const world = await PaymentWorld.start(twoCards(viaSdk, { optional: true }), { first: ['lost'] });
  expect([(await world.after('3m')).result, world.count('first')]).toEqual(['second is booked', 10]);
});

test('a step without a key is guarded only if a lost owner has left it open', async () => {
  const code = twoCards(({ sdk }) => sdk('first'));
  const plain = await PaymentWorld.start(code, { first: [503] });
  await plain.deploy(code);
  expect((await plain.after('4m')).result).toBe('second is booked');
  const crashed = await PaymentWorld.start(code, { first: ['hangs', 503] });
  await crashed.crash();
  expect([(await crashed.after('4m')).stop, crashed.count('first')]).toMatchObject([{ obstacle: 'noKey' }, 11]);
});

test.for([
  ['before', 'finished'],
  ['after', 'stuck'],
] as const)('a refused wait for a permit %s the step has read its key', async ([when, state]) => {
  const world = await PaymentWorld.start(async (run, { shop, sdk }) => {
    const limit = shop.rateLimit('bank', { limit: 1, interval: '20s' });
    await run.step('use the permits', async () => {
      while (await limit.tryAcquire());
    });
    const charge = async (step: StepContext): Promise<unknown> => {
      const early = when === 'after' ? step.key : undefined;
      await limit.acquire({ timeout: '1s' });
      return await sdk('charge', early ?? step.key);
    };
    await run.step('charge', charge, { irreversible: true, attempts: 1 });
  });
  expect((await world.after('1m')).state).toBe(state);
});

test('no undo runs while the outcome of any step is unknown', async () => {
  const world = await PaymentWorld.start(
    (run, { post }) =>
      Promise.all(['a', 'b'].map((name) => run.step(name, post(name), { undo: post(`undo-${name}`) }))),
    { a: ['lost'] },
  );
  await world.repair({ action: 'cancel' });
  await world.after('30s');
  expect(world.bookings).toEqual(['a', 'b']);
  world.script['a'] = ['ok'];
  expect([(await world.after('2m')).state, world.bookings]).toEqual(['cancelled', ['a', 'b', 'undo-b', 'undo-a']]);
});

test('a failed run repeats a step without an undo, and needs no operator', async () => {
  const world = await PaymentWorld.start(
    async (run, { post }) => {
      await run.step('reserve', post('reserve'), { undo: post('release') });
      await Promise.all([run.step('notify', post('notify')), run.sleep('5s').then(() => run.step('pay', post('pay')))]);
    },
    { notify: ['lost'], pay: [402] },
  );
  expect([(await world.after('1m')).state, world.count('release')]).toEqual(['undoing', 0]);
  world.script['notify'] = ['ok'];
  expect([(await world.after('2m')).state, world.bookings]).toEqual(['failed', ['reserve', 'notify', 'release']]);
});

test('a settle without effect is refused during the attempt that another operator has permitted', async () => {
  const world = await PaymentWorld.start(
    (run, { post }) =>
      run
        .step('pay', post('pay'), { irreversible: true, attempts: 1 })
        .catch(() => run.step('other card', post('other'))),
    { pay: [503, 'hangs'] },
  );
  await world.repair({ action: 'retry' });
  await expect(world.settle('pay', { withoutEffect: true })).rejects.toThrow('is under way');
  expect([(await world.after('1m')).state, world.bookings]).toEqual(['stuck', ['pay']]);
});
