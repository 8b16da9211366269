import { expect, onTestFinished, test } from 'vitest';

import { parseSchedule } from '../../../src/kit/flow/schedules/schedule.ts';
import { service, type FlowOptions } from '../../../src/kit/index.ts';
import { simCluster } from '../../../src/testing/index.ts';
import { SimProcess } from '../sim-process.ts';

test('the next time respects the time zone, also when its clocks change', () => {
  const schedule = parseSchedule('0 3 * * *', 'Europe/Berlin');
  const times = ['2026-03-27T12:00:00Z', '2026-03-28T12:00:00Z'].map((after) => schedule.next(Date.parse(after)));
  expect(times.map((time) => new Date(time!).toISOString())).toEqual([
    '2026-03-28T02:00:00.000Z',
    '2026-03-29T01:00:00.000Z',
  ]);
});

test('a schedule without a further time has no next one', () => {
  expect(parseSchedule('0 0 30 2 *').next(Date.parse('2026-01-01T00:00:00Z'))).toBeNull();
});

test.each([
  ['0 0 30 2 *', false],
  ['0 0 31 4,6 *', false],
  ['0 0 29 2 *', true],
  ['0 0 3 ? * MON', true],
  ['0 3 1 * ?', true],
  ['0 0 29 2 1#5', true],
  // A time that has passed is no mistake.
  ['0 0 0 1 1 * 2020', true],
])('%s matches some time: %s', (cron, hasTimes) => {
  expect(parseSchedule(cron, 'Europe/Berlin').hasTimes).toBe(hasTimes);
});

test('an expression that never fires is reported, and its service starts all the same', async () => {
  const cluster = await simCluster({ seed: 1, nodes: 1 });
  onTestFinished(() => cluster.close());
  const errors: unknown[] = [];
  const orders = new SimProcess(cluster).service('orders', { onError: (error) => void errors.push(error) });
  const report = orders.flow('report', () => 'made', { cron: '0 0 30 2 *' });
  await cluster.run(orders.start());
  expect(await cluster.run(orders.execute(report, 'by hand', undefined))).toBe('made');
  await cluster.run(orders.close());
  expect(errors).toMatchObject([
    { code: 'ERR_INVALID_ARGUMENT', message: expect.stringContaining('"0 0 30 2 *" never fires') },
  ]);
});

const NIGHTLY = { cron: '0 3 * * *' };

test.each<[string, number, FlowOptions | null, string]>([
  ['has run without it', 0, {}, '20m'],
  ['has run without it only during a deploy', 1, {}, '1m'],
  ['has had only a standby', 1, null, '20m'],
])('after the service %s, a schedule catches up on %i runs', async (_, count, between, time) => {
  const cluster = await simCluster({ seed: 1, nodes: 1 });
  onTestFinished(() => cluster.close());
  let runs = 0;
  const deploy = async (flow: FlowOptions | null, duration: string): Promise<void> => {
    const app = await cluster.startProcess(async (options) => {
      const shop = service('shop', options);
      if (flow !== null) shop.flow('reminders', (run) => run.step('send', () => runs++), flow);
      await shop.start();
      return shop;
    });
    await cluster.advance('5s');
    await cluster.jumpClocks(duration);
    await cluster.advance('5s');
    await app.run((shop) => shop.close());
  };
  await deploy(NIGHTLY, '20m');
  await deploy(between, time);
  await cluster.jumpClocks('30d');
  await deploy(NIGHTLY, '1m');
  expect(runs).toBe(count);
});

test('a wrong expression or time zone is refused, with its text', () => {
  for (const [cron, zone] of [
    ['every day', undefined],
    ['0 25 * * *', undefined],
    // The dialect of AWS, which ends with the year.
    ['0 3 * * ? *', undefined],
    ['0 3 ? * 2 *', undefined],
    ['0 3 * * *', 'Berlin/Europe'],
  ] as const) {
    expect(() => parseSchedule(cron, zone)).toThrow(expect.objectContaining({ code: 'ERR_INVALID_ARGUMENT' }));
    expect(() => parseSchedule(cron, zone)).toThrow(cron);
  }
});

/** Returns the times of a schedule in the 26 hours after a time, as HH:MM in UTC. */
function timesAfter(start: string, cron: string, zone: string): string[] {
  const schedule = parseSchedule(cron, zone);
  const begin = Date.parse(start);
  const end = begin + 26 * 3_600_000;
  const times: number[] = [];
  for (let time = schedule.next(begin)!; time <= end; time = schedule.next(time)!) times.push(time);
  // An owner that takes over at any time finds the same times.
  for (let now = begin; now <= end; now += 30 * 60_000) {
    expect(schedule.last(begin, now)).toBe(times.findLast((time) => time <= now) ?? null);
  }
  return times.map((time) => new Date(time).toISOString().slice(11, 16));
}

test.each([
  ['0 2,14 * * *', '2026-03-28T22:00Z', 'Europe/Berlin', ['01:00', '12:00', '00:00']],
  ['0 2,14 * * *', '2026-10-24T22:00Z', 'Europe/Berlin', ['00:00', '13:00']],
  ['0,30 2 * * *', '2026-03-28T21:00Z', 'Europe/Berlin', ['01:00']],
  ['0,30 2 * * *', '2026-10-24T22:00Z', 'Europe/Berlin', ['00:00', '00:30']],
  ['30 1-3 * * *', '2026-10-24T22:00Z', 'Europe/Berlin', ['23:30', '00:30', '02:30']],
  ['0 0,30 2,3 * * *', '2026-03-28T21:00Z', 'Europe/Berlin', ['01:00', '01:30']],
  // The gap begins at midnight.
  ['0 0,12 * * *', '2026-09-06T00:00Z', 'America/Santiago', ['04:00', '15:00']],
  // Clocks go back by half an hour.
  ['45 1,13 * * *', '2026-04-04T12:00Z', 'Australia/Lord_Howe', ['14:45', '03:15']],
])('each time of day in %s occurs once when the clocks change after %s in %s', (cron, start, zone, expected) => {
  expect(timesAfter(start, cron, zone)).toEqual(expected);
});

test.each(['2026-03-28T22:00Z', '2026-10-24T22:00Z'])('an interval keeps its pace in the night after %s', (start) => {
  expect(timesAfter(start, '15 * * * *', 'Europe/Berlin')).toHaveLength(26);
});
