/** Tests `checkReplay` with files as shells and older versions produce them. */
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { describe, expect, test } from 'vitest';

import type { JournalEntry } from '../../../../../src/kit/flow/stored/journal-entry.ts';
import { Journal } from '../../../../../src/kit/flow/stored/journal.ts';
import { checkReplay } from '../../../../../src/testing/index.ts';
import { testDirectory } from '../../../../support/temporary-directory.ts';
import { startOrders } from './flow-versions.ts';
import type { FlowCode } from './flow-versions.ts';
import { inRow } from './same-code-cases.ts';

const OLDER: JournalEntry = { type: 'step', order: 1, begun: 1 };
const CHARGED = { charge: { ...OLDER, isOptional: false } };
const PAY = { work: inRow('pay') };

function exportOf(entries: Record<string, JournalEntry>): string {
  const runs = [{ flow: 'checkout', id: '1', record: { run: 'r' }, entries, decisions: {} }];
  return JSON.stringify({ format: 1, service: 'orders', runs }, null, 1);
}

async function reasonsOf(content: string | Buffer, checkout: FlowCode): Promise<string[]> {
  const directory = testDirectory();
  const file = join(directory, 'runs.json');
  writeFileSync(file, content);
  return (await checkReplay((options) => startOrders(options, { checkout }), file)).map(({ reason }) => reason);
}

test.each(['utf8', 'utf16le'] as const)('a file in %s with a byte order mark and CRLF is read', async (encoding) => {
  const content = Buffer.from(`\uFEFF${exportOf(CHARGED).replaceAll('\n', '\r\n')}`, encoding);
  expect(await reasonsOf(content, PAY)).toEqual([expect.stringContaining('and not for charge')]);
});

test('a renamed step of an older version is named, although it holds no run', async () => {
  const file = exportOf({ charge: OLDER });
  expect(await reasonsOf(file, PAY)).toEqual([expect.stringContaining('would execute pay')]);
  expect(await reasonsOf(file, { ...PAY, removed: ['charge'] })).toEqual([]);
  expect(await reasonsOf(file, { work: inRow('charge', 'ship') })).toEqual([]);
});

test('a run that an early release has begun may leave out its elapsed sleep, unlike a later run', async () => {
  const later = {
    'sleep/until': { type: 'sleep', isOptional: false, after: 1, duration: 1500, order: 2, begun: 2 },
    ship: { type: 'step', isOptional: false, order: 3, begun: 3 },
  } as const;
  const code = { work: inRow('charge', 'ship') };
  expect(await reasonsOf(exportOf({ charge: OLDER, ...later }), code)).toEqual([]);
  expect(await reasonsOf(exportOf({ ...CHARGED, ...later }), code)).toEqual([expect.stringContaining('sleep/until')]);
});

test('code that no longer asks for an open child neither continues nor ends the run', async () => {
  const children = { flow: 'parcel', count: 1, ids: ['1'], call: 'c', digest: 'd', slotted: 1, swept: 1, checkAt: 0 };
  const file = exportOf({ ...CHARGED, 'child%2Fparcel%2F1': { type: 'child', isOptional: false, children } });
  for (const work of [inRow('charge', 'ship'), inRow('charge')])
    expect(await reasonsOf(file, { work })).toEqual([expect.stringContaining('child/parcel/1')]);
});

test('a renamed step behind the added steps of parallel branches leaves their skips unproven', async () => {
  const work: FlowCode['work'] = ({ step }) =>
    Promise.all(['pay', 'ship'].map((name) => step(`check ${name}`, { added: 'skip' }).then(() => step(name))));
  expect(await reasonsOf(exportOf(CHARGED), { work })).toEqual([
    expect.stringContaining('nothing shows that the run is past check'),
  ]);
});

test('code that throws before the point that the run has reached is named', async () => {
  const expected = [expect.stringContaining('the code throws (no total) before it asks for')];
  const failure = (): Promise<never> => Promise.reject(new TypeError('no total'));
  expect(await reasonsOf(exportOf(CHARGED), { work: failure })).toEqual(expected);
  const waiting = exportOf({ ...CHARGED, 'wait/packed/1': { type: 'message' } });
  expect(await reasonsOf(waiting, { work: ({ step }) => step('charge').then(failure) })).toEqual(expected);
});

test.each([
  ['a mistyped service', '{"format":1,"service":"ordres","runs":[]}'],
  ['a run without a journal', '{"format":1,"service":"orders","runs":[{"flow":"checkout","id":"1"}]}'],
])('the export of %s is refused', async (_, content) => {
  await expect(reasonsOf(content, PAY)).rejects.toMatchObject({ code: 'ERR_INVALID_ARGUMENT' });
});

describe('an open added wait', () => {
  const work: FlowCode['work'] = async ({ run, step }) => {
    await run.waitFor('approval', { added: 'skip' });
    await step('charge');
  };
  const approval = { type: 'message', isOptional: true, after: 0, isAwaited: true, awaitedAt: 3 } as const;

  test('does not keep the check from the calls behind it', async () => {
    expect(await reasonsOf(exportOf({ ...CHARGED, 'wait/approval/1': approval }), { work })).toEqual([]);
  });

  test('is named if the code has moved it before a finished step', async () => {
    const file = exportOf({ ...CHARGED, 'wait/approval/1': { ...approval, waitsForReplay: true } });
    expect(await reasonsOf(file, { work })).toEqual([expect.stringContaining('before it asks for charge')]);
  });

  test.each([
    [3, true],
    [1, false],
  ])('or step waits for the replay only if no older release has moved the run (%i)', (awaitedAt, expected) => {
    const entries = { ...CHARGED, check: { type: 'step', isOptional: true, waitsForReplay: true, awaitedAt } } as const;
    const journal = Journal.of('run/', { flow: 'checkout', id: '1', record: { run: 'r' }, decisions: {}, entries });
    journal.checkAwaited();
    expect(journal.entries.get('check')!.waitsForReplay).toBe(expected);
  });

  test('is part of the first commit of a large write', () => {
    const entries = { ...CHARGED, 'wait/approval/1': approval };
    const journal = Journal.of('run/', { flow: 'checkout', id: '1', record: { run: 'r' }, decisions: {}, entries });
    for (let i = 0; i < 80; i++) journal.set(`sleep/${i}`, { type: 'sleep', after: 1 });
    const { operations, isComplete } = journal.write();
    const first = { key: 'run/s/wait/approval/1', value: expect.stringContaining('"awaitedAt":83') };
    expect([operations[0], isComplete]).toMatchObject([first, false]);
  });

  test('is no longer certain if an older release has moved the run', () => {
    const awaitedWith = (entries: Record<string, JournalEntry>): readonly string[] => {
      const run = { flow: 'checkout', id: '1', record: { run: 'r' }, decisions: {} };
      const journal = Journal.of('run/', { ...run, entries: { ...entries, 'wait/approval/1': approval } });
      journal.checkAwaited();
      return [...journal.entries].flatMap(([name, { isAwaited }]) => (isAwaited === true ? name : []));
    };
    expect(awaitedWith(CHARGED)).toEqual(['wait/approval/1']);
    expect(awaitedWith({ ...CHARGED, 'wait/packed/1': { type: 'message', after: 1 } })).toEqual([]);
  });
});

test('a result rewrites only one of many open added steps', () => {
  const open = { type: 'step', isOptional: true, waitsForReplay: true } as const;
  const entries = Object.fromEntries(Array.from({ length: 40 }, (_, at) => [`mail-${at}`, open]));
  const journal = Journal.of('run/', { flow: 'checkout', id: '1', record: { run: 'r' }, decisions: {}, entries });
  journal.set('charge', { type: 'step', order: journal.nextOrder() });
  expect(journal.write().operations).toHaveLength(2);
});
