/**
 * `.ci/release behaviour`: compares the outcomes of calls, requests and commands with those of the
 * last release. Clients and commands also meet the node of the other version, as during an upgrade.
 *
 *   node test/compatibility/behaviour/compare.ts
 *
 * - `BREAK`: a case has worked and now fails, or a field is gone or has another type. Exit code 1.
 *   If the break is intended, describe it in the upgrade notes, and take the case out of cases.ts.
 * - `DIFFERS`: a case has failed, and now has another outcome. Somebody must judge that.
 */
import { execFile } from 'node:child_process';
import { join } from 'node:path';
import { promisify } from 'node:util';

import { LAST_RELEASE, releasedVersion } from '../../support/processes/released-version.ts';
import type { Outcome } from './record.ts';

type Outcomes = Readonly<Record<string, Outcome>>;

const ROOT = join(import.meta.dirname, '../../..');
/** If fewer cases work in a release, the recording itself has failed. */
const LEAST_WORKING = 100;

async function record(root: string, nodeRoot: string): Promise<Outcomes> {
  const args = ['--no-warnings', join(import.meta.dirname, 'record.ts'), root, nodeRoot];
  const { stdout } = await promisify(execFile)(process.execPath, args, { maxBuffer: 2 ** 26, timeout: 600_000 });
  return JSON.parse(stdout) as Outcomes;
}

function changeOf(before: Outcome, after: Outcome): { readonly isBreak: boolean; readonly text: string } | null {
  if (before.code !== after.code) {
    const isAddition = after.isOk && /INVALID_ARGUMENT|BAD_KEY|TypeError|^exit 2/u.test(before.code);
    return isAddition ? null : { isBreak: before.isOk, text: `${before.code} -> ${after.code}` };
  }
  // A field that was null may have a value now.
  const lost = before.fields.filter((field) => !after.fields.includes(field) && !/\w: null$/u.test(field));
  return lost.length === 0 ? null : { isBreak: true, text: `no longer has ${lost.join(', ')}` };
}

function report(title: string, before: Outcomes, after: Outcomes): void {
  const labels = Object.keys(after);
  const working = labels.filter((label) => before[label]!.isOk).length;
  console.log(`${title}: ${labels.length} cases, of which ${working} have worked`);
  if (working < LEAST_WORKING) throw new Error('too few cases work in the release');
  for (const label of labels) {
    const change = changeOf(before[label]!, after[label]!);
    if (change !== null) console.log(`  ${change.isBreak ? 'BREAK  ' : 'DIFFERS'} ${label}: ${change.text}`);
    if (change?.isBreak === true) process.exitCode = 1;
  }
}

const { commit, version } = LAST_RELEASE;
const current = await record(ROOT, ROOT);
const release = releasedVersion(commit);
try {
  const before = await record(release.root, release.root);
  report(`${version}, all new`, before, current);
  report(`${version}, old client at a new node`, before, await record(release.root, ROOT));
  report(`${version}, new client at an old node`, before, await record(ROOT, release.root));
} finally {
  release.remove();
}
