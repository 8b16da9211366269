import { expect, test } from 'vitest';

import { duration, timeOrAge, wait } from '../../cmd/parsing/parse.ts';
import { durationMs } from '../../src/base/duration-option.ts';
import { parseDuration } from '../../src/base/duration.ts';
import { showDuration } from '../../src/base/duration-text.ts';
import { durationField } from '../../src/http/request/body.ts';
import { duration as durationOption } from '../../src/http/request/query.ts';
import * as fc from '../support/property.ts';

const MAX_MS = Number.MAX_SAFE_INTEGER;
const UNITS = { '': 1n, ms: 1n, s: 1000n, m: 60_000n, h: 3_600_000n, d: 86_400_000n } as const;
const context = { base: '/' };

test('the command line, a body, a query and the client read every text as the same duration', async () => {
  const digits = (maxLength: number) =>
    fc.string({ unit: fc.constantFrom(...'0123456789'.split('')), minLength: 1, maxLength });
  const units = fc.constantFrom(...(Object.keys(UNITS) as (keyof typeof UNITS)[]));
  const property = fc.property(digits(15), fc.option(digits(6)), units, (whole, fraction, unit) => {
    const text = `${whole}${fraction === null ? '' : `.${fraction}`}${unit}`;
    const exact = Number(BigInt(whole + (fraction ?? '').padEnd(6, '0')) * UNITS[unit]) / 1e6;
    fc.pre(exact < MAX_MS / 2);
    const ms = durationMs('ttl', text);
    expect(Number.isInteger(ms)).toBe(true);
    expect(Math.abs(ms - exact)).toBeLessThanOrEqual(0.5 + 4 * Number.EPSILON * exact);
    const onCommandLine = (): number => duration(0, MAX_MS)(text, context);
    if (unit === '' && exact > 0) expect(onCommandLine).toThrow('needs a unit');
    else expect(onCommandLine()).toBe(ms);
    expect(durationField('', 0, MAX_MS, '1s').parse(text, 'ttl')).toBe(ms);
    expect(durationOption('', 0, MAX_MS).parse(text)).toBe(ms);
  });
  await fc.assert(property, { numRuns: 1000 });
});

test('a body and the client round every number in the same way, and its shown form reads back', async () => {
  const property = fc.property(fc.double({ min: 0, max: 1e14, noNaN: true }), (value) => {
    const ms = Math.round(value);
    expect(durationField('', 0, MAX_MS, '1s').parse(value, 'ttl')).toBe(ms);
    // The client takes a larger number for a timestamp.
    if (ms < 1e12) expect(durationMs('ttl', value)).toBe(ms);
    else expect(() => durationMs('ttl', value)).toThrow('ttl must be a duration');
    expect(parseDuration(showDuration(ms))).toBe(ms);
  });
  await fc.assert(property, { numRuns: 300 });
});

/** Writes nanoseconds as `time.Duration.String` of Go does. */
function printedByGo(ns: bigint): string {
  const decimal = (count: bigint, digits: number): string => {
    const text = String(count).padStart(digits + 1, '0');
    return `${text.slice(0, -digits)}.${text.slice(-digits)}`.replace(/\.?0*$/u, '');
  };
  if (ns < 1000n) return ns === 0n ? '0s' : `${ns}ns`;
  if (ns < 1_000_000_000n) return ns < 1_000_000n ? `${decimal(ns, 3)}µs` : `${decimal(ns, 6)}ms`;
  const minutes = ns / 60_000_000_000n;
  const before = minutes >= 60n ? `${minutes / 60n}h${minutes % 60n}m` : minutes > 0n ? `${minutes}m` : '';
  return `${before}${decimal(ns % 60_000_000_000n, 9)}s`;
}

test('all that Go prints is a duration, wherever one is read', async () => {
  const property = fc.property(fc.bigInt(0n, 2n ** 63n - 1n), fc.integer({ min: 0, max: 62 }), (bits, shift) => {
    const ns = bits >> BigInt(shift);
    const text = printedByGo(ns);
    const ms = durationMs('ttl', text);
    expect(Math.abs(ms - Number(ns) / 1e6)).toBeLessThan(0.51);
    expect(duration(0, MAX_MS)(text, context)).toBe(ms);
    expect(timeOrAge(text, context)).toEqual({ agoMs: ms });
    expect(durationField('', 0, MAX_MS, '1s').parse(text, 'ttl')).toBe(ms);
    expect(durationOption('', 0, MAX_MS).parse(text)).toBe(ms);
  });
  await fc.assert(property, { numRuns: 1000 });
});

test('a wait may last forever, on the command line and in the client', () => {
  expect([wait('forever', context), durationMs('wait', 'forever', { endless: true })]).toEqual([Infinity, Infinity]);
});

test.each([
  [0, 0],
  [250, 250],
  ['250', 250],
  ['250ms', 250],
  ['1.5s', 1500],
  ['15s', 15_000],
  ['5m', 300_000],
  ['1h', 3_600_000],
  ['2d', 172_800_000],
  ['1m0s', 60_000],
  ['1d2h', 93_600_000],
  ['1h0m30.000000001s', 3_630_000],
  ['2000µs', 2],
  ['2000us', 2],
  ['900ns', 0],
])('%j is %d ms', (value, ms) => {
  expect(parseDuration(value)).toBe(ms);
});

test.each([
  '',
  's',
  '1.s',
  '.5s',
  'forever',
  '-1',
  '+1',
  '1 s',
  '1w',
  'soon',
  '1m30',
  '1m 30s',
  '1.2.3',
  '1.0000000001s',
  '1e3',
  '999999999999999h',
  -1,
  NaN,
  Infinity,
  null,
  true,
  {},
])('%j is no duration', (value) => {
  expect(parseDuration(value)).toBeNull();
});

test.each([
  [0, '0ms'],
  [1500, '1500ms'],
  [15_000, '15s'],
  [90_000, '90s'],
  [86_400_000, '24h'],
])('%d ms are shown as %s', (ms, text) => {
  expect(showDuration(ms)).toBe(text);
});
