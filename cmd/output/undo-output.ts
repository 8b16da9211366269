/** Shows the plan, the progress and the result of `kvorum undo`. */
import { isUtf8 } from 'node:buffer';

import type { ByteKey } from '../../src/kv/types.ts';
import { showMeasuredBytes } from '../parsing/parse.ts';
import type { Step, StepProgress } from '../undo/key-states.ts';
import type { Counts, Plan, Verdict } from '../undo/undo-plan.ts';
import { printable } from './output.ts';

const HEADINGS: readonly (readonly [Verdict, string])[] = [
  ['restored', 'missing keys to restore'],
  ['replaced', 'later values to overwrite'],
  ['deleted', 'later keys to delete'],
  ['kept', 'keys that were written later, and stay without --overwrite'],
  ['skipped', 'keys of leases, of the kit or of the cluster, which stay'],
];

const STEPS: Readonly<Record<Step, string>> = {
  checking: 'checking the snapshot',
  reading: 'reading the past keys',
  comparing: 'comparing with the present keys',
  writing: 'writing',
};

/** Time between two lines of progress. A quick undo shows none. */
const PROGRESS_MS = 2000;

/** Shows a key as `kvorum ls` does. */
export function showKey(key: ByteKey): string {
  const bytes = Buffer.from(key, 'latin1');
  return isUtf8(bytes) ? printable(bytes.toString()) : `base64url:${bytes.toString('base64url')}`;
}

export function showPlan({ counts, examples, lostTypes }: Plan, origin: string): string {
  const lines = [`compared with ${origin}:`];
  for (const [verdict, heading] of HEADINGS) {
    if (counts[verdict] === 0) continue;
    lines.push(`${heading}: ${counts[verdict]}`, ...examples[verdict].map((key) => `  ${showKey(key)}`));
    const more = counts[verdict] - examples[verdict].length;
    if (more > 0) lines.push(`  and ${more} more`);
  }
  if (counts.unchanged > 0) lines.push(`keys that are as they were: ${counts.unchanged}`);
  if (lostTypes > 0) lines.push(`keys that lose their content type, which is not printable ASCII: ${lostTypes}`);
  return lines.join('\n');
}

export function showCounts(counts: Counts): string {
  const shown = Object.entries(counts).filter(([verdict, count]) => count > 0 || verdict === 'restored');
  return `${shown.map(([verdict, count]) => `${verdict} ${count}`).join(', ')}\n`;
}

/** Returns a function that writes the progress to standard error, a line every PROGRESS_MS. */
export function progressLines(): StepProgress {
  let nextMs = performance.now() + PROGRESS_MS;
  return (step, done, total) => {
    if (performance.now() < nextMs) return;
    nextMs = performance.now() + PROGRESS_MS;
    const show = step === 'checking' ? showMeasuredBytes : String;
    console.error(`${STEPS[step]}: ${show(done)}${total === null ? '' : ` of ${show(total)}`}`);
  };
}
