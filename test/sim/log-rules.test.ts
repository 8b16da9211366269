/** Tests the model of the log at a limit that few seeds reach: the window of a session. */
import { expect, test } from 'vitest';

import { encodeCommand } from '../../src/machine/command.ts';
import type { Command, CommandResult } from '../../src/machine/types.ts';
import { CoverageMarks } from './coverage-marks.ts';
import { LogRules } from './log-rules.ts';
import { Replay } from './replay.ts';

type Write = Pick<Command, 'once' | 'operation'>;

const add = (sequence: number, lowestUnanswered: number): Write => ({
  once: { session: '1', sequence, lowestUnanswered },
  operation: { type: 'counterAdd', name: 'orders', delta: 1 },
});

/** The index of each write is its sequence + 1. The last two repeat the write 1,025. */
const WRITES: readonly Write[] = [
  { once: null, operation: { type: 'leaseGrant', ttlMs: 10_000, owner: '' } },
  ...Array.from({ length: 1025 }, (_, i) => add(i + 1, 1)),
  add(1025, 1),
  add(1025, 2),
];

/** Returns the results by index. `forged`: results that the model gets instead of the real ones. */
function play(forged: Readonly<Record<number, CommandResult>> = {}): readonly CommandResult[] {
  const rules = new LogRules(new CoverageMarks());
  const entries = WRITES.map((write, i) => {
    const data = encodeCommand({ version: 1, group: 0, time: 1, principal: null, authRevision: 0, ...write });
    return { index: i + 1, term: 1, kind: 'command', data } as const;
  });
  void new Replay({
    committed: [undefined, ...entries],
    committedAt: [],
    digests: new Map(),
    visit: (step, machine) => rules.visit({ ...step, result: forged[step.index] ?? step.result }, machine),
  });
  return rules.steps.map((step) => step!.result);
}

test('the model demands the refusal of a write exactly while its session keeps 1,024 results', () => {
  const results = play();
  const full = { code: 'ERR_OVERLOADED' };
  expect(results.slice(1025)).toMatchObject([{ value: 1024 }, full, full, { value: 1025 }]);
  const [refusal, success] = [results[1026]!, results[1028]!];
  expect(() => play({ 1025: refusal })).toThrow('entry 1025: its session keeps 1023 of 1024');
  expect(() => play({ 1026: success })).toThrow('entry 1026: its session keeps 1024 of 1024');
  expect(() => play({ 1028: refusal })).toThrow('entry 1028: its session keeps 1023 of 1024');
});
