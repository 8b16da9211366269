/** Runs commands of docs/operate/members.md. */
import { spawnSync } from 'node:child_process';
import { lstatSync, mkdirSync, readdirSync, symlinkSync, writeFileSync } from 'node:fs';
import path from 'node:path';

import { expect, test } from 'vitest';

import { readPage } from '../support/pages.ts';
import { testDirectory } from '../support/temporary-directory.ts';

/** Text of a section, up to the next heading. */
function sectionOf(heading: string): string {
  const [, rest = ''] = readPage('docs/operate/members.md').split(`## ${heading}\n`);
  return rest.split(/^#{2,3} /mu)[0]!;
}

function blocks(section: string): readonly string[] {
  return Array.from(section.matchAll(/```bash\n(.*?)```/gsu), ([, block = '']) => block);
}

function firstBlock(section: string): string {
  return blocks(section)[0] ?? '';
}

function runShell(script: string): void {
  const { status, stderr } = spawnSync('bash', ['-c', script], { encoding: 'utf8' });
  expect({ status, stderr }).toEqual({ status: 0, stderr: '' });
}

test.each(['a directory', 'a link, as with DynamicUser= of systemd'])('the data of %s is moved or deleted', (what) => {
  const section = sectionOf('Emptying a data directory');
  const [, remove = ''] = /^To delete it instead: `(.+)`$/mu.exec(section) ?? [];
  const parent = testDirectory();
  const [data, old] = [path.join(parent, 'kvorum'), path.join(parent, 'kvorum.old')];
  const isLink = what !== 'a directory';
  const real = isLink ? path.join(parent, 'private') : data;
  mkdirSync(real);
  if (isLink) symlinkSync(real, data);
  const fill = (): void => {
    mkdirSync(path.join(real, 'db'));
    for (const name of ['.marker', 'db/000001.ldb']) writeFileSync(path.join(real, name), name);
  };
  const at = (command: string): string => command.replaceAll('/var/lib/kvorum', data);
  fill();
  runShell(at(firstBlock(section)));
  expect([readdirSync(real), readdirSync(old).toSorted()]).toEqual([[], ['.marker', 'db']]);
  fill();
  runShell(at(remove));
  expect([readdirSync(real), lstatSync(data).isSymbolicLink()]).toEqual([[], isLink]);
});
