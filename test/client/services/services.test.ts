/**
 * Tests the service registry on a simulated cluster: instances of dead processes disappear, checks
 * fail and recover, watches continue, and pickers follow the registry.
 */
import { afterEach, beforeEach, describe, expect, onTestFinished, test, vi } from 'vitest';

import { createClient } from '../../../src/client/client.ts';
import type { Client } from '../../../src/client/client.ts';
import { text } from '../../../src/client/codec.ts';
import type { ServiceView } from '../../../src/client/services/instance.ts';
import type { RegisterOptions, Registration } from '../../../src/client/services/registration.ts';
import { instanceKey, SERVICES_PREFIX } from '../../../src/client/services/instance.ts';
import { KvorumError } from '../../../src/errors.ts';
import { simCluster, type SimCluster } from '../../../src/testing/index.ts';
import { SimTransport } from '../../../src/testing/sim-transport.ts';
import { failure } from '../fake-time.ts';

let cluster: SimCluster;
let client: Client;

beforeEach(async () => {
  cluster = await simCluster({ seed: 77 });
  client = cluster.client();
});

afterEach(async () => {
  await cluster.run(client.close()).catch(() => undefined);
  cluster.close();
});

const ADDRESS = '10.0.0.7:8080';
const idsOf = ({ instances }: ServiceView): string[] => instances.map(({ instance }) => instance);

async function passing(name = 'payments'): Promise<string[]> {
  return idsOf(await cluster.run(client.services.list(name, { passing: true })));
}

/** Health check with a result that the test sets. */
function scripted(): { well: boolean | 'silent'; asked: number; run: (signal: AbortSignal) => Promise<void> } {
  const script = {
    well: true as boolean | 'silent',
    asked: 0,
    run: async () => {
      script.asked++;
      if (script.well === 'silent') await new Promise(() => undefined);
      if (script.well === false) throw new Error('the database is away');
    },
  };
  return script;
}

describe('register', () => {
  test('is listed with all its fields, in the order of the ids', async () => {
    const more = { version: '1.4.2', weight: 7, metadata: { zone: 'a', n: [1] } };
    await cluster.run(client.services.register('payments', { address: ADDRESS, instance: 'b', ...more }));
    const me = await cluster.run(client.services.register('payments', { address: 'https://x', instance: 'a/ü%' }));
    const { name, revision, instances } = await cluster.run(client.services.list('payments'));
    expect([name, revision > 0]).toEqual(['payments', true]);
    expect(instances).toMatchObject([
      { name: 'payments', instance: 'a/ü%', address: 'https://x', version: null, weight: 1, metadata: {} },
      { instance: 'b', address: ADDRESS, ...more, status: 'passing', note: null },
    ]);
    expect(instances[0]!.lease).toBe(me.lease);
    const { owner } = await cluster.run(client.leaseInfo(me.lease));
    expect(owner).toEqual({ service: me.name, instance: me.instance });
    expect(await cluster.run(client.services.names())).toEqual([{ name: 'payments', instances: 2, passing: 2 }]);
    expect(idsOf(await cluster.run(client.services.list('payment')))).toEqual([]);
  });

  test('names that contain each other are apart', async () => {
    for (const name of ['a', 'a/b', 'a%2Fb', 'ab', '%']) {
      await cluster.run(client.services.register(name, { address: name, instance: name }));
    }
    for (const name of ['a', 'a/b', 'a%2Fb', 'ab', '%']) {
      expect(await passing(name)).toEqual([name]);
    }
    expect((await cluster.run(client.services.names())).map(({ name }) => name).sort()).toEqual(
      ['%', 'a', 'a%2Fb', 'a/b', 'ab'].sort(),
    );
  });

  test('warns of an address that leads callers on other machines to themselves', async () => {
    const warned = vi.spyOn(process, 'emitWarning').mockImplementation(() => undefined);
    onTestFinished(() => warned.mockRestore());
    for (const address of ['127.0.0.1:8080', ADDRESS, 'http://[::1]:8080/pay', '0.0.0.0:8080']) {
      await cluster.run(client.services.register('payments', { address }));
      await cluster.advance(10);
    }
    expect(warned.mock.calls.map(([text]) => /only this machine can reach (\S+),/u.exec(String(text))?.[1])).toEqual([
      '127.0.0.1:8080',
      'http://[::1]:8080/pay',
      '0.0.0.0:8080',
    ]);
  });

  test('an id is created by default', async () => {
    const [one, other] = await cluster.run(
      Promise.all([1, 2].map(() => client.services.register('payments', { address: ADDRESS }))),
    );
    expect(one!.instance).toMatch(/^[0-9a-v]{16}$/u);
    expect(other!.instance).not.toBe(one!.instance);
  });

  test('invalid arguments are refused by name, and nothing is written', async () => {
    const wrong: readonly (readonly [string, string, RegisterOptions])[] = [
      ['name', '', { address: 'a' }],
      ['name', '..', { address: 'a' }],
      ['name', 'ü'.repeat(257), { address: 'a' }],
      ['instance', 'n', { address: 'a', instance: '\ud800' }],
      ['instance', 'n', { address: 'a', instance: 'x'.repeat(513) }],
      ['address', 'n', { address: '' }],
      ['address', 'n', { address: 'x'.repeat(513) }],
      ['version', 'n', { address: 'a', version: 'x'.repeat(129) }],
      ['weight', 'n', { address: 'a', weight: 0 }],
      ['weight', 'n', { address: 'a', weight: 1.5 }],
      ['metadata', 'n', { address: 'a', metadata: { x: 'y'.repeat(4096) } }],
      ['metadata', 'n', { address: 'a', metadata: [] as never }],
      ['node', 'n', { address: 'a', node: 'n1' }],
      ['ttl', 'n', { address: 'a', ttl: 'soon' }],
      ['check.http', 'n', { address: 'a', check: { http: 'ftp://x' } }],
      ['check.tcp', 'n', { address: 'a', check: { tcp: true } }],
      ['check.interval', 'n', { address: 'a:1', check: { tcp: true, interval: 1 } }],
      ['check.failures', 'n', { address: 'a:1', check: { tcp: true, failures: 0 } }],
      ['check.ttl', 'n', { address: 'a:1', check: { ttl: 0 } }],
    ];
    for (const [option, name, options] of wrong) {
      const refused = await cluster.run(failure(client.services.register(name, options)));
      expect(refused, option).toMatchObject({ code: 'ERR_INVALID_ARGUMENT', details: { option } });
    }
    const { entries } = await cluster.run(client.list({ prefix: SERVICES_PREFIX }));
    expect(entries).toEqual([]);
  });

  test('close: the instance and its lease are removed at once', async () => {
    const me = await cluster.run(client.services.register('payments', { address: ADDRESS }));
    await cluster.run(me.close());
    await cluster.run(me.close());
    expect(await passing()).toEqual([]);
    expect(await cluster.run(failure(client.leaseInfo(me.lease)))).toMatchObject({ code: 'ERR_LEASE_NOT_FOUND' });
    expect(me.signal.aborted).toBe(true);
    expect(await cluster.run(failure(me.report('warning')))).toMatchObject({ code: 'ERR_REGISTRATION_LOST' });
  });

  test('with a lease of the caller: close removes the instance and keeps the lease; the instance ends with the lease', async () => {
    const lease = await cluster.run(client.lease());
    const me = await cluster.run(client.services.register('payments', { address: ADDRESS, lease }));
    await cluster.run(me.close());
    expect(await passing()).toEqual([]);
    await cluster.run(client.leaseInfo(lease.id));
    const again = await cluster.run(client.services.register('payments', { address: ADDRESS, lease }));
    await cluster.run(lease.close());
    expect(await passing()).toEqual([]);
    await cluster.until(() => again.signal.aborted, 'it knows');
    expect(() => again.guard()).toThrow(/its lease has ended/u);
    expect(
      await cluster.run(failure(client.services.register('payments', { address: ADDRESS, lease: '999' }))),
    ).toMatchObject({
      code: 'ERR_LEASE_NOT_FOUND',
    });
  });

  test('with the id of a lease that another client renews: the instance learns of its end within its TTL', async () => {
    const lease = await cluster.run(client.lease());
    const given = { address: ADDRESS, lease: lease.id };
    const silent = await cluster.run(client.services.register('payments', given));
    const talking = await cluster.run(client.services.register('payments', given));
    await cluster.run(lease.close());
    expect(await cluster.run(failure(talking.report('warning')))).toMatchObject({ code: 'ERR_REGISTRATION_LOST' });
    await cluster.until(() => silent.signal.aborted, 'it knows', 15_000);
    for (const one of [silent, talking]) expect(() => one.guard()).toThrow(/its lease has ended/u);
  });

  test('two of one id on one lease: the one before learns of it, and takes nothing from the one after', async () => {
    const lease = await cluster.run(client.lease());
    const given = { instance: 'a', lease };
    const register = (address: string, id = 'a'): Promise<Registration> =>
      cluster.run(client.services.register('payments', { ...given, instance: id, address }));
    const there = async (): Promise<unknown[]> =>
      (await cluster.run(client.services.list('payments'))).instances.map(({ address, status }) => [address, status]);
    const [talking, closing, silent] = [await register('a:1'), await register('a:2'), await register('a:3')];
    const last = await register('a:4');
    expect(await cluster.run(failure(talking.report('critical')))).toMatchObject({ code: 'ERR_REGISTRATION_LOST' });
    await cluster.run(closing.close());
    expect(await there()).toEqual([['a:4', 'passing']]);
    await cluster.until(() => silent.signal.aborted, 'it knows', 15_000);
    for (const one of [talking, silent]) expect(() => one.guard()).toThrow(/registered by another/u);
    // An operator's write does not change the owner of the registration.
    await cluster.run(
      client.put(instanceKey('payments', 'a'), '{"address":"a:4","status":"critical"}', { lease: lease.id }),
    );
    await cluster.run(last.report('warning'));
    expect(await there()).toEqual([['a:4', 'warning']]);
    await cluster.run(last.close());
    expect(await there()).toEqual([]);
    await cluster.run(client.leaseInfo(lease.id));
  });

  test('stores the time of the registration, which makes no other instance of it', async () => {
    let time = 1_800_000_000_000;
    const environment = {
      now: () => cluster.time.now,
      random: () => 0.5,
      wallNow: () => time++,
      after: (delayMs: number, task: () => void) => cluster.time.schedule(delayMs, task),
    };
    const dated = createClient([new SimTransport(cluster.leader!)], text, { environment });
    const lease = await cluster.run(client.lease());
    const register = (): Promise<Registration> =>
      cluster.run(dated.services.register('payments', { instance: 'a', lease, address: ADDRESS }));
    const [first] = [await register(), await register()];
    await cluster.run(first.report('warning', 'draining'));
    const { instances } = await cluster.run(client.services.list('payments'));
    expect(instances).toMatchObject([{ status: 'warning', since: 1_800_000_000_000 }]);
    await cluster.run(dated.close());
  });

  test('the client closes: deregistered', async () => {
    const other = cluster.client();
    await cluster.run(other.services.register('payments', { address: ADDRESS }));
    await cluster.run(other.close());
    expect(await passing()).toEqual([]);
  });

  test('invalid values that were written by hand under the prefix are ignored', async () => {
    await cluster.run(client.services.register('payments', { address: ADDRESS, instance: 'a' }));
    for (const [key, value] of [
      ['payments/x', 'not JSON'],
      ['payments/y', '{"address":7,"status":"passing"}'],
      ['payments/z', '{"address":"a","status":"well"}'],
      ['payments/z/z', '{"address":"a","status":"passing"}'],
      ['payments/%7A', '{"address":"a","status":"passing"}'],
      ['payments/', '{"address":"a","status":"passing"}'],
    ]) {
      await cluster.run(client.put(SERVICES_PREFIX + key!, value!));
    }
    await cluster.run(client.put(`${SERVICES_PREFIX}payments/b`, '{"address":"b","status":"passing","more":1}'));
    expect(await passing()).toEqual(['a', 'b']);
    expect(await cluster.run(client.services.names())).toEqual([{ name: 'payments', instances: 2, passing: 2 }]);
  });
});

describe('an instance whose process dies', () => {
  test('is removed within its TTL, and a second at most', async () => {
    const { client: other, die } = mortal();
    await cluster.run(other.services.register('payments', { address: ADDRESS, instance: 'dead', ttl: '5s' }));
    await cluster.run(client.services.register('payments', { address: ADDRESS, instance: 'alive', ttl: '5s' }));
    await cluster.advance(20_000);
    expect(await passing()).toEqual(['alive', 'dead']);
    const seen: string[][] = [];
    const watching = (async () => {
      for await (const view of client.services.watch('payments')) seen.push(idsOf(view));
    })();
    await cluster.until(() => seen.length === 1, 'the watch stands');
    const died = cluster.now;
    die();
    await cluster.until(() => seen.length === 2, 'it is gone');
    expect(seen).toEqual([['alive', 'dead'], ['alive']]);
    expect(cluster.now - died).toBeLessThanOrEqual(6000 + 500);
    await cluster.run(client.close());
    await cluster.run(watching);
  });

  test('a restarted instance replaces its predecessor at once, and late writes of that one are ignored', async () => {
    const options = { address: ADDRESS, instance: 'shop-1', ttl: '5s' };
    const before = await cluster.run(client.services.register('payments', { ...options, version: '1' }));
    const other = cluster.client();
    const after = await cluster.run(other.services.register('payments', { ...options, version: '2' }));
    expect(await cluster.run(failure(before.report('critical', 'from the past')))).toMatchObject({
      code: 'ERR_REGISTRATION_LOST',
    });
    expect(before.signal.aborted).toBe(true);
    await cluster.advance(20_000);
    const { instances } = await cluster.run(client.services.list('payments'));
    expect(instances).toMatchObject([{ version: '2', status: 'passing', lease: after.lease }]);
    await cluster.run(other.close());
  });

  test('an operator deregisters: the process learns of it with its next report, and stays out', async () => {
    const me = await cluster.run(client.services.register('payments', { address: ADDRESS, instance: 'a' }));
    expect(await cluster.run(client.services.deregister('payments', 'a'))).toBe(true);
    expect(await cluster.run(client.services.deregister('payments', 'a'))).toBe(false);
    expect(await cluster.run(failure(me.report('warning')))).toMatchObject({ code: 'ERR_REGISTRATION_LOST' });
    expect(() => me.guard()).toThrow(/deregistered/u);
    expect(await passing()).toEqual([]);
  });

  test('an instance without a change to report learns of the loss within its TTL', async () => {
    const quiet = (instance: string): Promise<Registration> =>
      cluster.run(client.services.register('payments', { address: ADDRESS, instance, ttl: '5s' }));
    const [taken, removed, kept] = [await quiet('a'), await quiet('b'), await quiet('c')];
    const other = cluster.client();
    await cluster.run(other.services.register('payments', { address: 'b:1', instance: 'a' }));
    await cluster.run(client.services.deregister('payments', 'b'));
    await cluster.advance(6000);
    expect(() => taken.guard()).toThrow(/registered by another/u);
    expect(() => removed.guard()).toThrow(/deregistered/u);
    kept.guard();
    expect(await passing()).toEqual(['a', 'c']);
    await cluster.run(other.close());
  });
});

/** Client whose process can end, so that none of its timers runs any more. */
function mortal(): { readonly client: Client; readonly die: () => void } {
  let alive = true;
  const rng = cluster.random.fork();
  const environment = {
    now: () => cluster.time.now,
    random: () => rng.float(),
    after: (delayMs: number, task: () => void) =>
      cluster.time.schedule(delayMs, () => {
        if (alive) task();
      }),
  };
  const transports = cluster.nodes.map((node) => new SimTransport(node));
  return { client: createClient(transports, text, { environment }), die: () => (alive = false) };
}

describe('a cluster that cannot be reached for longer than the TTL', () => {
  test('the lease ends, and the instance registers again with its last state', async () => {
    const me = await cluster.run(client.services.register('payments', { address: ADDRESS, instance: 'a', ttl: '3s' }));
    const { lease } = me;
    for (const node of cluster.nodes) node.pause();
    const reported = me.report('warning', 'alone').catch((error: unknown) => error);
    await cluster.advance(5000);
    for (const node of cluster.nodes) node.resume();
    await cluster.run(reported);
    await cluster.until(() => me.lease !== lease, 'another lease');
    await cluster.advance(5000);
    const { instances } = await cluster.run(client.services.list('payments'));
    expect(instances).toMatchObject([{ instance: 'a', status: 'warning', note: 'alone', lease: me.lease }]);
    me.guard();
    await cluster.run(me.close());
    expect(idsOf(await cluster.run(client.services.list('payments')))).toEqual([]);
  });

  test('the lease of the new registration ends as well: the instance uses another one', async () => {
    const transports = cluster.nodes.map((node) => new SimTransport(node));
    const leases = new Set<string>();
    for (const transport of transports) {
      const { txn } = transport;
      transport.txn = async (request, attempt) => {
        const [step] = request.then;
        const lease = step !== undefined && 'put' in step ? String(step.put.lease) : '';
        // The second lease is the first one for the re-registration.
        if (leases.size === 1 && !leases.has(lease)) await client.revoke(lease);
        leases.add(lease);
        return txn.call(transport, request, attempt);
      };
    }
    const rng = cluster.random.fork();
    const environment = {
      now: () => cluster.time.now,
      random: () => rng.float(),
      after: (delayMs: number, task: () => void) => cluster.time.schedule(delayMs, task),
    };
    const other = createClient(transports, text, { environment });
    const me = await cluster.run(other.services.register('payments', { address: ADDRESS, instance: 'a', ttl: '24h' }));
    await cluster.run(client.revoke(me.lease));
    await cluster.run(me.report('warning'));
    expect(leases.size).toBe(3);
    expect((await cluster.run(client.services.list('payments'))).instances).toMatchObject([
      { status: 'warning', lease: me.lease },
    ]);
    await cluster.run(other.close());
  });

  test('its lease is revoked: it registers again, unless another instance has its id by then', async () => {
    const me = await cluster.run(client.services.register('payments', { address: ADDRESS, instance: 'a', ttl: '3s' }));
    await cluster.run(client.revoke(me.lease));
    expect(await passing()).toEqual([]);
    await cluster.advance(4000);
    expect(await passing()).toEqual(['a']);
    await cluster.run(client.revoke(me.lease));
    await cluster.run(me.report('warning'));
    expect(idsOf(await cluster.run(client.services.list('payments')))).toEqual(['a']);
    const other = cluster.client();
    await cluster.run(client.revoke(me.lease));
    const taken = await cluster.run(other.services.register('payments', { address: 'b', instance: 'a' }));
    await cluster.until(() => me.signal.aborted, 'it knows');
    expect(() => me.guard()).toThrow(/registered by another/u);
    const { instances } = await cluster.run(client.services.list('payments'));
    expect(instances).toMatchObject([{ address: 'b', lease: taken.lease }]);
    await cluster.run(other.close());
  });
});

describe('health', () => {
  test('reports: only changes are written', async () => {
    const me = await cluster.run(client.services.register('payments', { address: ADDRESS, instance: 'a' }));
    const revision = async (): Promise<number> => (await cluster.run(client.services.list('payments'))).revision;
    const before = await revision();
    await cluster.run(me.report('passing'));
    expect(await revision()).toBe(before);
    await cluster.run(me.report('critical', 'full'));
    expect(await revision()).toBe(before + 1);
    await cluster.run(me.report('critical', 'full'));
    expect(await revision()).toBe(before + 1);
    expect((await cluster.run(client.services.list('payments'))).instances).toMatchObject([
      { status: 'critical', note: 'full' },
    ]);
    expect(await passing()).toEqual([]);
    await cluster.run(me.report('passing'));
    expect(await passing()).toEqual(['a']);
    for (const [status, note] of [
      ['well', undefined],
      ['passing', 'x'.repeat(513)],
    ] as const) {
      expect(await cluster.run(failure(me.report(status as never, note)))).toMatchObject({
        code: 'ERR_INVALID_ARGUMENT',
      });
    }
  });

  test('many reports at once are one write or two, and the last counts', async () => {
    const me = await cluster.run(client.services.register('payments', { address: ADDRESS, instance: 'a' }));
    const before = (await cluster.run(client.services.list('payments'))).revision;
    await cluster.run(Promise.all(Array.from({ length: 50 }, (_, i) => me.report('warning', `turn ${i}`))));
    const { revision, instances } = await cluster.run(client.services.list('payments'));
    expect(instances).toMatchObject([{ note: 'turn 49' }]);
    expect(revision - before).toBeLessThanOrEqual(2);
  });

  test('a check: critical until the first success, and after three failures in a row', async () => {
    const script = scripted();
    const check = { run: script.run, interval: '1s', timeout: '500ms' };
    const me = await cluster.run(client.services.register('payments', { address: ADDRESS, instance: 'a', check }));
    await cluster.until(() => me.status === 'passing', 'the first check');
    await cluster.advance(500);
    const first = (await cluster.run(client.services.list('payments'))).instances[0]!;
    expect(first).toMatchObject({ status: 'passing', note: null, version: null });
    await cluster.advance(20_000);
    expect(script.asked).toBeGreaterThan(15);
    expect((await cluster.run(client.services.list('payments'))).instances[0]!.modRevision).toBe(first.modRevision);

    // Two failures do not change the status yet.
    const asked = script.asked;
    script.well = false;
    await cluster.until(() => script.asked === asked + 2, 'two failures');
    script.well = true;
    await cluster.advance(10_000);
    expect((await cluster.run(client.services.list('payments'))).instances[0]!.modRevision).toBe(first.modRevision);

    script.well = false;
    await cluster.until(() => me.status === 'critical', 'three failures');
    await cluster.advance(100);
    expect((await cluster.run(client.services.list('payments'))).instances).toMatchObject([
      { status: 'critical', note: 'the database is away' },
    ]);
    script.well = 'silent';
    await cluster.advance(20_000);
    script.well = true;
    await cluster.advance(2000);
    expect(await passing()).toEqual(['a']);
    script.well = 'silent';
    await cluster.advance(6000);
    expect((await cluster.run(client.services.list('payments'))).instances).toMatchObject([
      { status: 'critical', note: 'no answer within 500 ms' },
    ]);
    await cluster.run(me.close());
    const { asked: end } = script;
    await cluster.advance(10_000);
    expect(script.asked).toBe(end);
  });

  test('the status is the worse one of the report and the check', async () => {
    const script = scripted();
    const check = { run: script.run, interval: '1s', failures: 1 };
    const me = await cluster.run(client.services.register('payments', { address: ADDRESS, instance: 'a', check }));
    await cluster.until(() => me.status === 'passing', 'the first check');
    await cluster.run(me.report('warning', 'draining'));
    expect((await cluster.run(client.services.list('payments'))).instances).toMatchObject([{ note: 'draining' }]);
    script.well = false;
    await cluster.advance(2000);
    expect((await cluster.run(client.services.list('payments'))).instances).toMatchObject([{ status: 'critical' }]);
    await cluster.run(me.report('passing'));
    expect(me.status).toBe('critical');
    script.well = true;
    await cluster.advance(2000);
    expect(await passing()).toEqual(['a']);
  });

  test('ttl: an instance without a report in time is critical', async () => {
    const check = { ttl: '5s' };
    const me = await cluster.run(client.services.register('payments', { address: ADDRESS, instance: 'a', check }));
    expect((await cluster.run(client.services.list('payments'))).instances).toMatchObject([
      { status: 'critical', note: 'no report yet' },
    ]);
    for (let i = 0; i < 5; i++) {
      await cluster.run(me.report('passing'));
      expect(await passing()).toEqual(['a']);
      await cluster.advance(4000);
    }
    await cluster.advance(2000);
    expect((await cluster.run(client.services.list('payments'))).instances).toMatchObject([
      { status: 'critical', note: 'no report within 5000 ms' },
    ]);
  });

  test('http and tcp are asked of the checker, at the address', async () => {
    const asked: string[] = [];
    const checker = {
      http: async (url: string) => void asked.push(url),
      tcp: async (address: string) => void asked.push(address),
    };
    const register = async (address: string, check: object): Promise<void> => {
      const options = { address, checker, check: check as { tcp: true } };
      const me = await cluster.run(client.services.register('payments', options));
      await cluster.until(() => me.status === 'passing', `${address} is checked`);
    };
    await register('10.0.0.7:8080', { http: '/healthz?deep=1' });
    await register('https://shop.example/api', { http: '/healthz' });
    await register('10.0.0.7:8080', { http: 'http://10.0.0.7:9090/live' });
    await register('10.0.0.7:5432', { tcp: true });
    await register('https://shop.example', { tcp: '[::1]:5432' });
    expect(asked).toEqual([
      'http://10.0.0.7:8080/healthz?deep=1',
      'https://shop.example/healthz',
      'http://10.0.0.7:9090/live',
      '10.0.0.7:5432',
      '[::1]:5432',
    ]);
  });
});

describe('watch', () => {
  test('the passing instances, again when they change, whichever node is killed', async () => {
    const seen: string[] = [];
    const stop = new AbortController();
    const watching = (async () => {
      for await (const { instances } of client.services.watch('payments', { signal: stop.signal })) {
        seen.push(instances.map(({ instance, weight }) => `${instance}:${weight}`).join());
      }
    })();
    await cluster.until(() => seen.length === 1, 'the watch stands');
    const other = cluster.client();
    const made = [];
    for (let i = 0; i < 9; i++) {
      made.push(
        await cluster.run(other.services.register('payments', { address: ADDRESS, instance: `i${i}`, weight: i + 1 })),
      );
      if (i % 3 === 0) cluster.nodes[(i / 3) % 3]!.crash();
      if (i % 3 === 2) await cluster.start();
    }
    await cluster.run(made[0]!.report('critical'));
    await cluster.run(made[0]!.report('critical', 'still'));
    await cluster.run(made[0]!.report('passing'));
    await cluster.run(made[8]!.close());
    const all = Array.from({ length: 9 }, (_, i) => `i${i}:${i + 1}`);
    const states = [
      ...Array.from({ length: 10 }, (_, count) => all.slice(0, count).join()),
      all.slice(1).join(),
      all.join(),
      all.slice(0, 8).join(),
    ];
    await cluster.until(() => seen.at(-1) === states.at(-1), 'all is seen');
    expect(seen).toEqual(states);
    stop.abort();
    await cluster.run(watching);
    await cluster.run(other.close());
  });

  test('all instances, when it is asked for', async () => {
    const me = await cluster.run(client.services.register('payments', { address: ADDRESS, instance: 'a' }));
    const watch = client.services.watch('payments', { passing: false });
    expect((await cluster.run(watch.next())).value).toMatchObject({ instances: [{ status: 'passing' }] });
    await cluster.run(me.report('critical'));
    expect((await cluster.run(watch.next())).value).toMatchObject({ instances: [{ status: 'critical' }] });
    await cluster.run(watch.close());
  });

  test('after a compaction the watch continues with the complete list', async () => {
    const me = await cluster.run(client.services.register('payments', { address: ADDRESS, instance: 'a' }));
    const watch = client.services.watch('payments');
    await cluster.run(watch.next());
    for (let i = 0; i < 5; i++) await cluster.run(me.report('warning', String(i)));
    await cluster.run(client.services.register('payments', { address: ADDRESS, instance: 'b' }));
    const { revision } = await cluster.run(client.put('x', 'y'));
    await cluster.run(client.compact(revision));
    // The changes before the compaction may still arrive one by one.
    let ids: readonly string[] = ['a'];
    while (ids.length === 0 || ids[0] === 'a') ids = idsOf((await cluster.run(watch.next())).value!);
    expect(ids).toEqual(['b']);
    await cluster.run(watch.close());
  });

  test('a name that cannot be', () => {
    expect(() => client.services.watch('')).toThrow(KvorumError);
  });
});
