import { expect, test } from 'vitest';

import { PermitLog, RATE_MS, type Rate } from '../../../src/kit/rate-limit/permit-log.ts';
import { Random } from '../../../src/testing/random.ts';
import { fullestWindow } from './permit-times.ts';

const SEED = Number(process.env['KVORUM_TEST_SEED'] ?? 1);
const random = new Random(SEED);
const newLog = (): PermitLog => new PermitLog(() => random.float());
const RATE: Rate = { limit: 50, intervalMs: 1000 };

/** Writes a batch that is used at `now`. */
function take(log: PermitLog, rate: Rate, count: number, now: number): string {
  const text = log.text(rate, { id: log.newId(), count, at: now }, now);
  log.wrote(text, now);
  return text;
}

test(`instances with any clocks and delays never overfill a window, in a small key (seed ${SEED})`, () => {
  for (const limit of [1, 7, 300]) {
    const rate = { limit, intervalMs: 1000 };
    const instance = (): { log: PermitLog; offset: number } => ({ log: newLog(), offset: random.between(-1e9, 1e9) });
    const instances = [instance(), instance(), instance()];
    const times: number[] = [];
    let text: string | undefined;
    for (let now = 0; now < 20_000; now += random.between(1, 8)) {
      if (random.chance(0.002)) instances[random.between(0, 2)] = instance();
      const { log, offset } = random.pick(instances);
      log.read(text, now + offset);
      const count = Math.min(log.room(rate, now + offset), random.between(1, 2));
      const batch = { id: log.newId(), count, at: now + offset + 100 };
      log.wrote((text = log.text(rate, batch, now + offset)), now + offset);
      for (let i = 0; i < count; i++) times.push(now + random.between(0, 100));
      expect(text.length).toBeLessThan(1200);
    }
    expect(fullestWindow(times, 1000)).toBe(limit);
    expect(times.length).toBeGreaterThan(limit * 20 * 0.8);
  }
});

test('batches that are merged count until the later of them has left the window', () => {
  const log = newLog();
  const rate = { limit: 100, intervalMs: 1000 };
  for (let i = 0; i < 100; i++) take(log, rate, 1, i * 10);
  for (let i = 0; i < 100; i++)
    expect(log.room(rate, 999 + i * 10)).toSatisfy((room: number) => room <= i && room > i - 8);
});

test('the rates of all instances hold, and a rate that is no longer used binds for a minute', () => {
  const [strict, lax] = [newLog(), newLog()];
  lax.read(take(strict, { limit: 8, intervalMs: 5000 }, 3, 0), 0);
  expect([lax.room(RATE, 0), lax.room(RATE, 4999), lax.room(RATE, 5000)]).toEqual([5, 5, 8]);
  expect([lax.room(RATE, RATE_MS - 1), lax.room(RATE, RATE_MS)]).toEqual([8, 50]);
  expect(strict.room(RATE, 5000)).toBe(50);
});

test('an instance with a short interval keeps the batches that a long interval counts', () => {
  const [daily, fast] = [newLog(), newLog()];
  const day = { limit: 10, intervalMs: 86_400_000 };
  fast.read(take(daily, day, 6, 0), 0);
  daily.read(take(fast, RATE, 1, 3_600_000), 3_600_000);
  expect(daily.room(day, 3_600_000)).toBe(3);
});

test('the permits that 0.10.0 adds to a window count from then on, and the others keep their age', () => {
  const log = newLog();
  const { window, taken } = JSON.parse(take(log, RATE, 10, 0)) as { window: number; taken: number };
  log.read(JSON.stringify({ window, taken: taken + 5, age: 0 }), 600);
  expect([600, 1000, 1600].map((now) => log.room(RATE, now))).toEqual([35, 45, 50]);
});

test.each(['', 'null', '5', '{"window":1,"taken":-1}', '{"window":1,"taken":1,"log":[[1,"2",3]]}', '{"log":7}'])(
  'the value %j, which was written by hand, counts as empty',
  (text) => {
    const log = newLog();
    log.read(text, 0);
    expect(log.room(RATE, 0)).toBe(50);
  },
);
