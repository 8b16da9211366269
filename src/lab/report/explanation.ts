/** Says in plain words what is wrong with a history. Times of operations are in microseconds. */
import type { FailedPart, Operation } from '../../checker/index.ts';
import { actionText, valueText } from '../../checker/words.ts';
import type { FaultRecord } from '../faults/fault-log.ts';

export interface Explanation {
  readonly sentence: string;
  /** Operations that the sentence speaks of. */
  readonly culprits: readonly Operation[];
}

/** The cause of a failed invariant or assertion, and the time that the picture should show. */
export interface Blame {
  readonly sentence: string;
  readonly span?: readonly [fromMs: number, toMs: number];
}

/** `faults`: those since the invariant last passed. `moments`: texts of their marks. */
export function blameFaults(faults: readonly FaultRecord[], moments: readonly string[]): Blame {
  if (faults.length === 0) return { sentence: 'No fault was injected since it last passed.' };
  const what = faults.map((fault) => `${fault.nemesis}: ${fault.what}`).join('; ');
  const hit = [...new Set(moments)].filter((text) => !what.includes(text)).slice(0, 5);
  return {
    sentence: `It had passed before ${what}${hit.length === 0 ? '' : ` (${hit.join('; ')})`}.`,
    span: [Math.min(...faults.map(({ startMs }) => startMs)), Math.max(...faults.map(({ healedMs }) => healedMs))],
  };
}

export function explain(part: FailedPart, model: string, init: unknown): Explanation {
  const onKey = part.key === null || part.key === '' ? '' : ` on ${valueText(part.key)}`;
  const broken = model === 'counter' ? brokenSum(part.operations, typeof init === 'number' ? init : 0, onKey) : null;
  if (broken !== null) return broken;
  const { culprits } = part;
  const [first, ...others] = culprits.map((each) => `${actionText(each)} at ${timeOf(each)}`);
  if (first === undefined)
    return { sentence: `No correct ${model} gives the answers that clients got${onKey}.`, culprits };
  const rest = others.length === 0 ? 'the operations before it' : others.slice(0, 2).join(' and ');
  return { sentence: `A client got a wrong answer${onKey}: ${first} contradicts ${rest}.`, culprits };
}

/**
 * The checker names the first operation that fits into no order, which is often only a victim. If a
 * counter only grows, its sums form a chain, and the first break in the chain shows the cause.
 */
function brokenSum(operations: readonly Operation[], init: number, onKey: string): Explanation | null {
  const amount = ({ input }: Operation): number => (typeof input === 'number' ? input : 1);
  const hasSum = (add: Operation): boolean => add.return !== null && typeof add.output === 'number';
  const adds = operations.filter(({ op }) => op === 'add');
  if (adds.some((add) => amount(add) <= 0)) return null;
  /** Total of the adds without a sum, which may fill gaps of the chain. */
  let spare = adds.filter((add) => !hasSum(add)).reduce((sum, add) => sum + amount(add), 0);
  const base = (add: Operation): number => Number(add.output) - amount(add);
  let before: Operation | undefined;
  for (const add of adds.filter(hasSum).sort((a, b) => base(a) - base(b) || a.return! - b.return!)) {
    const sum = before === undefined ? init : Number(before.output);
    const culprits = before === undefined ? [add] : [before, add];
    const gap = base(add) - sum;
    if (gap > spare) {
      const sentence = `An update was applied more than once${onKey}: one add ${amount(add)} took the sum from ${before === undefined ? 'its initial ' : ''}${sum} to ${Number(add.output)}, at ${timeOf(add)}.`;
      return { sentence, culprits };
    }
    if (gap < 0) {
      if (before === undefined || base(before) !== base(add)) return null;
      const what =
        amount(before) === amount(add)
          ? `two calls of add ${amount(add)} both returned ${sum}`
          : `add ${amount(before)} and add ${amount(add)} both started from ${base(add)}`;
      return { sentence: `An update was lost${onKey}: ${what}, at ${timeOf(before)} and at ${timeOf(add)}.`, culprits };
    }
    spare -= gap;
    before = add;
  }
  return null;
}

/** Names the faults at the time of the culprits, or else the last fault before them. */
export function causeOf(culprits: readonly Operation[], faults: readonly FaultRecord[]): string {
  if (culprits.length === 0) return '';
  const [fromMs, toMs] = spanOf(culprits);
  const earlier = faults.filter(({ startMs }) => startMs <= toMs);
  const active = earlier.filter(({ healedMs }) => healedMs >= fromMs);
  if (active.length > 0)
    return `At that time, ${active
      .slice(-3)
      .map(({ what }) => what)
      .join('; ')}.`;
  const last = earlier.at(-1);
  return last === undefined ? 'No fault had been injected yet.' : `The last fault before that: ${last.what}.`;
}

/** Milliseconds from the first call to the last answer. */
export function spanOf(operations: readonly Operation[]): [fromMs: number, toMs: number] {
  const times = operations.flatMap(({ call, return: returned }) => [call, returned ?? call]).sort((a, b) => a - b);
  return [times[0]! / 1000, times.at(-1)! / 1000];
}

function timeOf({ call, return: returned }: Operation): string {
  return `${((returned ?? call) / 1e6).toFixed(2)} s`;
}
