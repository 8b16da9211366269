/** The resolver of a process, on a model of libuv's two threads and of silent name servers. */
import { afterEach, beforeEach, expect, test, vi } from 'vitest';

import { NameResolver } from '../../src/base/name-resolver.ts';
import * as fc from '../support/property.ts';

const SILENCE_MS = 20_000;

beforeEach(() => void vi.useFakeTimers());
afterEach(() => void vi.useRealTimers());

const sleep = (ms: number): Promise<void> => new Promise((resolve) => void setTimeout(resolve, ms));

function machine() {
  const addresses = new Map<string, string>();
  const silent = new Set<string>();
  /** Names that are silent only with a search domain, so a query for the bare name is answered. */
  const misleading = new Set<string>();
  /** Names of the lookups that block a thread. */
  const blocked: string[] = [];
  const counts = { lookups: 0, mostBlocked: 0 };
  const resolver = new NameResolver({
    async lookup(host) {
      counts.lookups++;
      if (silent.has(host)) {
        counts.mostBlocked = Math.max(counts.mostBlocked, blocked.push(host));
        await sleep(SILENCE_MS);
        blocked.splice(blocked.indexOf(host), 1);
        throw Object.assign(new Error(`getaddrinfo EAI_AGAIN ${host}`), { code: 'EAI_AGAIN' });
      }
      await sleep(5);
      const address = addresses.get(host);
      if (address === undefined) throw Object.assign(new Error(`getaddrinfo ENOTFOUND ${host}`), { code: 'ENOTFOUND' });
      return [{ address, family: 4 }];
    },
    async answers(host) {
      const answers = !silent.has(host) || misleading.has(host);
      await sleep(answers ? 5 : 1000);
      return answers;
    },
    after(delayMs, task) {
      const timer = setTimeout(task, delayMs);
      return () => clearTimeout(timer);
    },
  });
  /** Returns what a dial has got after `ms`: an address, the code of an error, or nothing. */
  const dial = async (host: string, ms = 300): Promise<string | undefined> => {
    let outcome: string | undefined;
    resolver.lookup(host, {}, (error, address) => (outcome = error?.code ?? (address as string)));
    await vi.advanceTimersByTimeAsync(ms);
    return outcome;
  };
  return { addresses, silent, misleading, blocked, counts, dial };
}

test('silent names take one thread, and each dial gets the newest known address without delay', async () => {
  const name = fc.constantFrom('n1', 'n2', 'n3', 'n4', 'n5');
  const step = fc.record({
    name,
    event: fc.constantFrom('dial', 'dial', 'dial', 'move', 'silence'),
    pauseMs: fc.constantFrom(0, 0, 3000, 15_000),
  });
  const property = fc.property(fc.array(step, { minLength: 30, maxLength: 60 }), async (steps) => {
    const { addresses, silent, counts, dial } = machine();
    const known = new Map<string, string | undefined>();
    for (const [at, { name: host, event, pauseMs }] of steps.entries()) {
      if (event === 'silence') silent.add(host);
      if (event === 'move' || !addresses.has(host)) addresses.set(host, `10.0.0.${at}`);
      if (!silent.has(host)) known.set(host, addresses.get(host));
      const outcome = await dial(host);
      expect(outcome === 'EAI_AGAIN' ? undefined : outcome).toBe(known.get(host));
      await vi.advanceTimersByTimeAsync(pauseMs);
    }
    expect(counts.mostBlocked).toBeLessThanOrEqual(1);
    vi.clearAllTimers();
  });
  await fc.assert(property, { numRuns: 40 });
});

test('dials join the lookup in flight, and get its error if the name has never resolved', async () => {
  const { silent, counts, dial } = machine();
  silent.add('n1');
  for (let at = 0; at < 6; at++) expect(await dial('n1', 3000)).toBeUndefined();
  expect(await dial('n1', 3000)).toBe('EAI_AGAIN');
  expect(counts.lookups).toBe(1);
});

test('a name that no longer exists loses its last known address', async () => {
  const { addresses, silent, dial } = machine();
  addresses.set('n1', '10.0.0.1');
  expect(await dial('n1')).toBe('10.0.0.1');
  addresses.delete('n1');
  expect(await dial('n1')).toBe('ENOTFOUND');
  silent.add('n1');
  expect(await dial('n1')).toBeUndefined();
});

test('a name that answers again gets its turn beside a name that stays silent', async () => {
  const { addresses, silent, dial } = machine();
  const dialBoth = async (ms: number): Promise<string | undefined> => {
    for (let at = 0; at < ms; at += 2000) for (const host of ['n1', 'n2']) await dial(host, 1000);
    return dial('n2');
  };
  silent.add('n1').add('n2');
  await dialBoth(3 * SILENCE_MS);
  silent.delete('n2');
  addresses.set('n2', '10.0.0.2');
  expect(await dialBoth(2 * SILENCE_MS)).toBe('10.0.0.2');
});

test('a silent name whose query is answered takes the second thread only once', async () => {
  const { silent, misleading, blocked, dial } = machine();
  for (const host of ['n1', 'n2']) for (const names of [silent, misleading]) names.add(host);
  for (let at = 0; at < 5 * SILENCE_MS; at += 2000) {
    for (const host of silent) await dial(host, 1000);
    expect(blocked.length).toBeLessThanOrEqual(at < SILENCE_MS ? 2 : 1);
  }
});

test('localhost waits for no other name', async () => {
  const { addresses, silent, dial } = machine();
  silent.add('n1');
  addresses.set('localhost', '127.0.0.1');
  await dial('n1');
  expect(await dial('localhost', 5)).toBe('127.0.0.1');
});
